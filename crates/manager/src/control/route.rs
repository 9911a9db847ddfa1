//! Routes: the list, and the check that a new host name can get a certificate.

use swarm_planner::route_statuses;
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::Timestamp;
use swarm_types::route::{CERTIFICATE_LABEL, HostName, Route};
use swarm_types::spec::service::ServiceSpec;
use tonic::Status;

use super::Control;
use super::read::cluster;

impl Control {
    pub(super) async fn routes(
        &self,
        request: v1::ListRoutesRequest,
    ) -> Result<v1::ListRoutesResponse, Status> {
        let view = self.view(request.stale).await?;
        let root = cluster(&view.snapshot)?.internal_root.as_ref();
        let routes = route_statuses(&view.snapshot, Timestamp::now());
        Ok(v1::ListRoutesResponse {
            routes: routes.iter().map(Into::into).collect(),
            internal_root: root.map(|it| it.chain.clone()).unwrap_or_default(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }
}

/// Refuses a public host name that would get no certificate. `specs` are written together. A service
/// that keeps its routes passes, so that it can still be scaled and updated.
pub(super) fn check_issuers(snapshot: &Snapshot, specs: &[&ServiceSpec]) -> Result<(), Status> {
    if !specs.iter().any(|it| it.is_routed())
        || snapshot.cluster().is_none_or(|it| !it.spec.https.acme_email.is_empty())
    {
        return Ok(());
    }
    let is_written = |name: &str| specs.iter().any(|it| it.annotations.name == name);
    let remaining = snapshot.routes().filter(|(it, _)| !is_written(&it.spec.annotations.name));
    let routes = remaining.map(|(_, route)| route).chain(specs.iter().flat_map(|it| it.routes()));
    let certified: Vec<HostName> =
        routes.filter(|it| it.certificate.is_some()).map(|it| it.host).collect();
    for spec in specs {
        let name = &spec.annotations.name;
        let known = snapshot.service_by_name(name).map(|it| it.spec.routes()).unwrap_or_default();
        let lacks_issuer = |it: &Route| {
            !it.host.is_internal() && !certified.contains(&it.host) && !known.contains(it)
        };
        if let Some(Route { host, .. }) = spec.routes().into_iter().find(lacks_issuer) {
            return Err(Status::failed_precondition(format!(
                "no certificate can be ordered for {host} of service {name}: an admin must first \
                 run `swarm update --acme-email ADDRESS`; or use a name under .internal, or the \
                 label {CERTIFICATE_LABEL}"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use swarm_types::route::LABEL;
    use swarm_types::spec::cluster::ClusterSpec;
    use swarm_types::{Change, IdSource, Service};

    use super::*;
    use crate::testing::World;

    fn routed(name: &str, labels: &[(&str, &str)]) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        spec.annotations.name = name.to_owned();
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        spec.annotations.labels = labels.collect();
        swarm_types::labels::derive(&mut spec);
        spec
    }

    #[tokio::test]
    async fn new_public_name_needs_an_email_or_a_certificate() {
        let world = World::new().await;
        let plain = world.core.raft.snapshot();
        let api = routed("api", &[(LABEL, "shop.example/api")]);
        let web = routed("web", &[(LABEL, "shop.example"), (CERTIFICATE_LABEL, "pem")]);
        let wiki = routed("wiki", &[(LABEL, "wiki.internal")]);
        let mut settings = ClusterSpec::default();
        settings.https.acme_email = "ops@example.com".to_owned();
        let with_email = plain.after(&[Change::UpdateCluster(Box::new(settings))]).unwrap();
        let stored = Service::new(IdSource::system().draw(), api.clone());
        let with_api = plain.after(&[Change::CreateService(Box::new(stored))]).unwrap();

        let refusal = check_issuers(&plain, &[&api]).unwrap_err();

        assert!(refusal.message().contains("--acme-email"), "{refusal}");
        check_issuers(&plain, &[&api, &web, &wiki]).unwrap();
        check_issuers(&with_email, &[&api]).unwrap();
        check_issuers(&with_api, &[&api]).unwrap();
    }
}
