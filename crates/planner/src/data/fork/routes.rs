//! The routes of a fork, which never come from its files.
//!
//! They are stored as ordinary `swarm.https` labels. A deploy with [`ForkRoutes`] writes these, and every other
//! write gets the stored ones back. The crate `access` keeps a deployer from changing them.
//!
//! A routed task joins the proxy's network. That is no way out of the fork: the network passes only frames
//! from and to a proxy, and none to the proxy's listeners.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::fork::{Fork, ForkRoute, ForkRoutes};
use swarm_types::labels::Kind;
use swarm_types::names::has_stack_prefix;
use swarm_types::rehearsal::fork_name;
use swarm_types::route::{self, ALLOW_LABEL, BASIC_AUTH_LABEL, PORT_LABEL, SCHEME_LABEL};
use swarm_types::spec::Annotations;
use swarm_types::spec::stack::StackSpec;

use super::refusal::ForkRefusal;

type Labels = BTreeMap<String, String>;

/// The `swarm.https` labels among `labels`.
pub(super) fn among(labels: &Labels) -> Labels {
    let mut own = labels.clone();
    own.retain(|key, _| route::is_label(key));
    own
}

/// The route labels that a service of the fork `stack` has now.
pub(super) fn stored(view: &Snapshot, stack: &str, service: &str) -> Labels {
    match view.service_by_name(service).map(|service| &service.spec.annotations) {
        Some(annotations) if annotations.stack() == stack => among(&annotations.labels),
        _ => Labels::new(),
    }
}

/// The route labels that `request` gives to a service. Only its port and scheme may come from the `files`.
pub(super) fn requested(request: &ForkRoutes, files: &Annotations) -> Labels {
    let routes = routes_of(request, &files.name);
    if routes.is_empty() {
        return Labels::new();
    }
    let mut labels = files.labels.clone();
    labels.retain(|key, _| key == PORT_LABEL || key == SCHEME_LABEL);
    let addresses = Vec::from_iter(routes.iter().map(|route| route.address.as_str()));
    labels.insert(route::LABEL.to_owned(), addresses.join(", "));
    if let Some(port) = routes.iter().find_map(|route| route.port) {
        labels.insert(PORT_LABEL.to_owned(), port.to_string());
    }
    if !request.login.is_empty() {
        labels.insert(BASIC_AUTH_LABEL.to_owned(), request.login.clone());
    }
    if !request.allow.is_empty() {
        labels.insert(ALLOW_LABEL.to_owned(), request.allow.join(", "));
    }
    labels
}

fn routes_of<'r>(request: &'r ForkRoutes, service: &str) -> Vec<&'r ForkRoute> {
    request.routes.iter().filter(|route| route.service == service).collect()
}

/// Refuses a request that would show the source's data to strangers, or could not be carried out in full.
/// Invalid values, and a host name that another stack has, are refused later, as for any route.
pub(super) fn check(
    view: &Snapshot,
    stack: &StackSpec,
    fork: &Fork,
    request: &ForkRoutes,
) -> Result<(), ForkRefusal> {
    let is_deployed = |name: &str| stack.services.iter().any(|it| it.spec.annotations.name == name);
    // A service that the deploy leaves out would get no route, or keep its old one with the old protection.
    let routed = view.services_in(&stack.name).filter(|service| service.spec.is_routed());
    let routed = routed.map(|service| &service.spec.annotations.name);
    for name in request.routes.iter().map(|route| &route.service).chain(routed) {
        if !is_deployed(name) {
            return Err(ForkRefusal::RouteOfOtherService { service: name.clone() });
        }
    }
    if request.routes.is_empty() {
        return Ok(());
    }
    if stack.name == fork_name(&fork.source) {
        return Err(ForkRefusal::RouteOfRehearsal { stack: stack.name.clone() });
    }
    // The deployers of a stack can replace the data of its secrets.
    if let Some(secret) = view.secret_by_name(&request.login)
        && !secret.spec.annotations.stack().is_empty()
    {
        return Err(ForkRefusal::LoginOfStack {
            secret: request.login.clone(),
            stack: secret.spec.annotations.stack().to_owned(),
        });
    }
    // The fork's own secrets have such names, also those that this deploy or a later one creates.
    if has_stack_prefix(&request.login, &stack.name) {
        return Err(ForkRefusal::LoginOfStack {
            secret: request.login.clone(),
            stack: stack.name.clone(),
        });
    }
    for service in &stack.services {
        check_service(view, &stack.name, request, &service.spec.annotations)?;
    }
    Ok(())
}

fn check_service(
    view: &Snapshot,
    stack: &str,
    request: &ForkRoutes,
    files: &Annotations,
) -> Result<(), ForkRefusal> {
    let routes = routes_of(request, &files.name);
    let mut ports = routes.iter().filter_map(|route| route.port);
    if let Some(first) = ports.next()
        && ports.any(|port| port != first)
    {
        return Err(ForkRefusal::RoutePorts { service: files.name.clone() });
    }
    let fields = Annotations::of(Kind::Service, String::new(), requested(request, files)).fields;
    let admits_all = request.allow.is_empty()
        || fields.route_options.allow.iter().any(|range| range.prefix() == 0);
    if !routes.is_empty() && request.login.is_empty() && admits_all {
        return Err(ForkRefusal::OpenRoute);
    }
    // An exact name wins against a wildcard, so the fork would get requests that another stack serves now.
    for route in &fields.routes {
        let Some(wildcard) = route.host.wildcard() else { continue };
        if let Some((owner, _)) = view.routes_of(&wildcard).next()
            && owner.spec.annotations.stack() != stack
        {
            return Err(ForkRefusal::HostBelowWildcard {
                host: route.host.to_string(),
                service: owner.spec.annotations.name.clone(),
            });
        }
    }
    Ok(())
}
