//! What the nodes that run the proxy get: routes, certificates, and the port of each routed task.
//!
//! The tasks behind a route are not sent here. They are the serving endpoints of the proxy's network,
//! so the proxy and the routing mesh follow one rule for health and for stopping tasks.

use std::collections::{BTreeMap, BTreeSet};

use swarm_proto::{field, v1};
use swarm_state::{Event, Snapshot};
use swarm_types::route::{HostName, router_name};
use swarm_types::spec::service::PortConfig;
use swarm_types::{NodeId, Object, Service, Task};

use super::sessions::ChangeSet;

/// The configuration that was sent on one stream of assignments.
#[derive(Debug, Default)]
pub(super) struct SentProxy(Option<v1::ProxyConfig>);

impl SentProxy {
    /// The update that brings the node up to date; `None` without differences.
    pub(super) fn next(
        &mut self,
        view: &Snapshot,
        node: NodeId,
        changes: &ChangeSet,
    ) -> Option<v1::ProxyUpdate> {
        let runs = view.proxy_network().is_some()
            && view.tasks_on_node(&node).any(|task| task.template.is_proxy() && task.may_run());
        if runs == self.0.is_some() && !changes.routes {
            return None;
        }
        let config = runs.then(|| config(view));
        (config != self.0).then(|| {
            self.0.clone_from(&config);
            v1::ProxyUpdate { config }
        })
    }
}

/// Whether an event can change the configuration. A change of the cluster compares everything anyway.
pub(super) fn changes_routes(event: &Event) -> bool {
    [event.before(), event.after()].into_iter().flatten().any(|object| match object {
        Object::Service(service) => service.spec.is_routed(),
        Object::Certificate(_) | Object::Secret(_) => true,
        _ => false,
    })
}

/// The proxy's configuration, with private keys for routed names only. The key of the page stays on the
/// managers.
fn config(view: &Snapshot) -> v1::ProxyConfig {
    let mut routes = Vec::new();
    let mut certificates = BTreeMap::new();
    let https = view.cluster().map(|it| it.spec.https.clone()).unwrap_or_default();
    let mut services = BTreeMap::new();
    let mut users = BTreeMap::new();
    for (service, route) in view.routes() {
        services.entry(service.id).or_insert_with(|| proxy_service(view, service, &mut users));
        let host = route.host.as_str().to_owned();
        if let Some(issued) = view.certificate_by_name(&host).and_then(|it| it.issued.as_ref()) {
            // Several names can share one certificate.
            certificates.insert(&issued.pair.chain, &issued.pair);
        }
        routes.push(v1::ProxyRoute {
            name: router_name(service, &route),
            has_access_log: service.spec.annotations.fields.has_access_log,
            host,
            path: route.path,
            service: field::put_id(service.id),
            redirect_to: route.redirect_to.map(|it| it.to_string()).unwrap_or_default(),
        });
    }
    let certificates = certificates.into_values().map(|pair| v1::ProxyCertificate {
        chain: pair.chain.clone(),
        key: Some((&pair.key).into()),
    });
    let account = view.cluster().and_then(|cluster| cluster.acme_account.as_ref());
    v1::ProxyConfig {
        routes,
        services: services.into_values().collect(),
        trusted_proxies: https.trusted_proxies.iter().map(ToString::to_string).collect(),
        reserved_hosts: reserved_hosts(view, https.ui_host()),
        users: users.into_iter().collect(),
        health_path: https.proxy_health_path,
        certificates: certificates.collect(),
        thumbprint: account.map(|it| it.thumbprint.clone()).unwrap_or_default(),
    }
}

/// Adds the service's basic auth users to `users`, unless another service has the same secret.
fn proxy_service(
    view: &Snapshot,
    service: &Service,
    users: &mut BTreeMap<String, v1::Sensitive>,
) -> v1::ProxyService {
    let options = &service.spec.annotations.fields.route_options;
    let auth = view.route_auth(&service.spec);
    let is_closed = auth.is_err() || service.is_turned_off();
    if let Some(secret) = &options.basic_auth
        && let Ok(auth) = &auth
    {
        let lines = || v1::Sensitive { value: auth.users.join("\n").into_bytes() };
        users.entry(secret.clone()).or_insert_with(lines);
    }
    v1::ProxyService {
        id: field::put_id(service.id),
        options: Some(options.into()),
        auth_service: auth.unwrap_or_default().service.map(field::put_id).unwrap_or_default(),
        is_closed,
        has_error_limit: service.spec.annotations.fields.error_limit.is_some(),
        predecessors: service.predecessors.iter().copied().map(field::put_id).collect(),
    }
}

/// The names below a routed wildcard that the wildcard's stack does not own. Their owners may have left
/// some paths without a route, and browsers send the cookies of a name to all its paths and ports.
fn reserved_hosts(view: &Snapshot, page: Option<HostName>) -> Vec<String> {
    let mut reserved = BTreeSet::new();
    let owners = view.routes().map(|(it, route)| (route.host, Some(it.spec.annotations.stack())));
    for (host, stack) in owners.chain(page.map(|host| (host, None))) {
        if let Some(wildcard) = host.wildcard()
            && let Some((service, _)) = view.routes_of(&wildcard).next()
            && Some(service.spec.annotations.stack()) != stack
        {
            reserved.insert(host.to_string());
        }
    }
    reserved.into_iter().collect()
}

/// The port to which the proxy sends the requests for a task; `None` while it is not known.
///
/// A task keeps the port with which it was created, because a change of the port replaces the tasks.
pub(super) fn port(task: &Task) -> Option<v1::PortConfig> {
    let target =
        task.template.service_annotations.fields.routes.first()?.port_of(task).ok().flatten()?;
    Some((&PortConfig { target, ..PortConfig::default() }).into())
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use swarm_types::route::{BASIC_AUTH_LABEL, LABEL};
    use swarm_types::spec::secret::SecretSpec;
    use swarm_types::spec::service::ServiceSpec;
    use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
    use swarm_types::{Change, Sensitive};
    use testkit::objects;

    use super::*;
    use crate::testing::World;

    /// Adds services with 100 routes each. All of them use the secret `users` for basic auth.
    async fn add_stack(world: &mut World, stack: &str, count: usize, address: fn(usize) -> String) {
        for first in (0..count).step_by(100) {
            let addresses = Vec::from_iter((first..first + 100).map(address)).join(" ");
            let labels =
                [(NAMESPACE_LABEL, stack), (LABEL, &addresses), (BASIC_AUTH_LABEL, "users")];
            let mut spec = ServiceSpec::default();
            spec.annotations.name = format!("{stack}_{first}");
            spec.annotations.labels = labels.map(|(key, value)| (key.into(), value.into())).into();
            swarm_types::labels::derive(&mut spec);
            let service = Service::new(world.ids.draw(), spec);
            world.change(Change::CreateService(Box::new(service))).await;
        }
    }

    #[tokio::test]
    async fn config_of_two_stacks_is_linear_in_their_routes() {
        let mut world = World::new().await;
        let users = Vec::from_iter((0..500).map(|n| format!("user{n:0100}:{{SHA}}{n:028}")));
        let users = users.join("\n");
        let spec = SecretSpec {
            annotations: Annotations { name: "users".to_owned(), ..Annotations::default() },
            data: Sensitive::new(users.clone().into_bytes()),
            ..SecretSpec::default()
        };
        let secret = objects::secret(world.ids.draw(), spec);
        world.change(Change::CreateSecret(Box::new(secret))).await;
        add_stack(&mut world, "paths", 500, |n| format!("*.example.com/{n}")).await;
        add_stack(&mut world, "names", 500, |n| format!("host{n}.example.com")).await;

        let config = config(&world.core.raft.snapshot());

        assert_eq!(config.routes.len(), 1000);
        assert_eq!(config.reserved_hosts.len(), 500);
        assert_eq!(config.users["users"].value, users.as_bytes());
        let bytes = config.encoded_len();
        assert!(bytes < 1000 * 150 + users.len(), "{bytes}");
    }
}
