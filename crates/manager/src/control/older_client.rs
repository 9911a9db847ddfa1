//! Refuses a write by which an older client would erase settings that it does not know.
//!
//! Such a client loses these fields when it decodes a spec, and sends the rest back. The check sees the
//! specs after admission. So a field that follows from a label or a default is there again, and passes.

use swarm_proto::levels::{erased, level_of};
use swarm_proto::version::Version;
use swarm_state::Snapshot;
use swarm_types::object::revision::RevisionKind;
use swarm_types::spec::Annotations;
use swarm_types::{Change, Group, known_level};
use tonic::Status;

use super::{Control, object_id};

tokio::task_local! {
    /// The client that wrote the specs of the present call.
    pub(super) static CLIENT: Version;
}

fn older_client() -> Option<Version> {
    CLIENT.try_with(Version::clone).ok().filter(|client| client.level < known_level())
}

impl Control {
    pub(super) async fn keeps_newer_fields(&self, group: &Group) -> Result<(), Status> {
        let Some(client) = older_client() else { return Ok(()) };
        let state = self.view(false).await?.snapshot;
        // A repeated request gets the first answer.
        if state.request(&group.request).is_some() {
            return Ok(());
        }
        let lost = group.changes.iter().find_map(|it| erased_by(&state, it, client.level));
        lost.map_or(Ok(()), |part| Err(too_old(&client, &part)))
    }

    /// Refuses a new service whose client could not read all of the task that it has copied.
    pub(super) async fn copies_all_fields(&self, like: Option<&[u8]>) -> Result<(), Status> {
        let (Some(client), Some(like)) = (older_client(), like) else { return Ok(()) };
        let state = self.view(false).await?.snapshot;
        match state.service(&object_id(like)?) {
            Some(source) if level_of(&source.spec.task) > client.level => {
                Err(too_old(&client, "a part of the copied service"))
            }
            _ => Ok(()),
        }
    }
}

fn erased_by(state: &Snapshot, change: &Change, level: u32) -> Option<String> {
    let base = |it: &Annotations| it.version_of().unwrap_or(&it.name).to_owned();
    match change {
        Change::UpdateCluster(new) => erased(level, &state.cluster()?.spec, new),
        Change::UpdateNode(id, new) => erased(level, &state.node(id)?.spec, new),
        Change::UpdateService(id, new) | Change::ReviseService(id, new, RevisionKind::Revival) => {
            erased(level, &state.service(id)?.spec, new)
        }
        Change::UpdateSecret(id, new) => erased(level, &state.secret(id)?.spec, new),
        Change::UpdateConfig(id, new) => erased(level, &state.config(id)?.spec, new),
        Change::SetUser(new) => erased(level, state.user(&new.id)?.as_ref(), new),
        // A rotation creates the successor of the version that has the name.
        Change::CreateSecret(new) => {
            erased(level, &state.secret_by_name(&base(&new.spec.annotations))?.spec, &new.spec)
        }
        Change::CreateConfig(new) => {
            erased(level, &state.config_by_name(&base(&new.spec.annotations))?.spec, &new.spec)
        }
        Change::CreateDeployment(new) => new.services.iter().find_map(|it| {
            erased(level, &state.service_by_name(&it.name)?.spec, it.spec.as_ref()?)
        }),
        _ => None,
    }
}

fn too_old(client: &Version, part: &str) -> Status {
    Status::failed_precondition(format!(
        "the client is too old for this change: it has {client}, and would lose a newer setting \
         ({part}); upgrade the client to {}",
        Version::own()
    ))
}

#[cfg(test)]
mod tests {
    use swarm_proto::v1;
    use swarm_proto::v1::control_client::ControlClient;
    use swarm_proto::version::HEADER;
    use tonic::Request;

    use super::*;
    use crate::access::Access;
    use crate::testing::{World, create, spec};

    fn at_level<T>(level: u32, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert(HEADER, format!("{level} 0.9.0").parse().unwrap());
        request
    }

    /// Level 1 lacks the domain name.
    fn with_domain(mut spec: v1::ServiceSpec) -> v1::ServiceSpec {
        let runtime = spec.task.as_mut().and_then(|it| it.runtime.as_mut()?.runtime.as_mut());
        let Some(v1::task_runtime::Runtime::Container(it)) = runtime else {
            panic!("no container")
        };
        it.domain_name = "example.com".to_owned();
        spec
    }

    #[tokio::test]
    async fn older_client_neither_erases_nor_copies_a_newer_field() {
        let world = World::new().await;
        let mut control = ControlClient::new(crate::control_server(&world.core, Access::Local));
        let web = control.create_service(create(with_domain(spec("web", 1)))).await.unwrap();
        let id = web.into_inner().service.unwrap().id;
        let update = |spec| v1::UpdateServiceRequest {
            id: id.clone(),
            spec_version: world
                .core
                .raft
                .snapshot()
                .service_by_name("web")
                .unwrap()
                .meta
                .spec_version,
            spec: Some(spec),
            ..Default::default()
        };
        let copy = v1::CreateServiceRequest { like: Some(id.clone()), ..create(spec("copy", 1)) };

        let scaled = control.update_service(at_level(1, update(spec("web", 2)))).await;
        let copied = control.create_service(at_level(1, copy.clone())).await;

        for refusal in [scaled.unwrap_err(), copied.unwrap_err()] {
            assert!(refusal.message().contains("it has version 0.9.0 (level 1)"), "{refusal}");
            assert!(refusal.message().ends_with(&Version::own().to_string()), "{refusal}");
        }
        control.create_service(at_level(2, copy)).await.unwrap();
        control.update_service(at_level(1, update(with_domain(spec("web", 2))))).await.unwrap();
        control.update_service(at_level(2, update(spec("web", 3)))).await.unwrap();
    }
}
