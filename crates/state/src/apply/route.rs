//! The rules of routes that need the whole state.
//!
//! A host name belongs to one stack, and an address to one service. While there are routes, no service
//! publishes the ports of the proxy. The secrets of a route exist.
//!
//! A group is checked as a whole, so that a deploy can move an address to another service, and a
//! rotation can move a name to another secret.

use swarm_types::route::{HostName, PROXY_PORTS, Route};
use swarm_types::spec::service::{Protocol, ServiceSpec};
use swarm_types::{Object, ObjectId, Refusal, Secret, ServiceId, proxy};

use super::{Txn, invalid};
use crate::claims::{Claim, NameOf};
use crate::index::Tables;
use crate::references::Removal;

impl Txn {
    /// Checks the objects in the events from `first` on.
    pub(super) fn check_routes(&self, first: usize) -> Result<(), Refusal> {
        for event in self.events.iter().skip(first) {
            match (event.before(), event.after()) {
                (Some(Object::Service(old)), Some(Object::Service(new)))
                    if old.spec == new.spec => {}
                (_, Some(Object::Service(written))) => {
                    let Some(service) = self.tables.services.get(&written.id) else { continue };
                    self.tables.check_routes(service.id, &service.spec)?;
                }
                (Some(Object::Secret(old)), _) => self.check_route_secret(old)?,
                (Some(Object::Cluster(old)), Some(Object::Cluster(new)))
                    if old.spec.https.ui_host != new.spec.https.ui_host =>
                {
                    self.tables.check_ui_host()?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Refuses if no secret has the name of `old` any more, and a route or a rollback needs it.
    fn check_route_secret(&self, old: &Secret) -> Result<(), Refusal> {
        let tables = &self.tables;
        let name = &old.spec.annotations.name;
        if tables.secret_by_name(name).is_some() {
            return Ok(());
        }
        let referrers = tables.referrers().filter(|it| it.has_route_secret(name));
        let checked = Removal::Named.check(name, referrers);
        checked.map(drop).map_err(|it| it.refusal(ObjectId::Secret(old.id)))
    }
}

impl Tables {
    /// Refuses `spec` for the service `id` if it breaks a rule of routes.
    pub(crate) fn check_routes(&self, id: ServiceId, spec: &ServiceSpec) -> Result<(), Refusal> {
        let name = &spec.annotations.name;
        let routes = spec.routes();
        routes.iter().try_for_each(|route| self.check_address(id, spec, route))?;
        for secret in spec.route_secrets() {
            // A deploy removes older versions, and a rollback renames them.
            let is_usable =
                |it: &Secret| !it.internal && it.spec.annotations.version_of().is_none();
            if !self.secret_by_name(secret).is_some_and(is_usable) {
                return invalid(format!(
                    "secret not found: {secret}, for the routes of service {name}; create it, or \
                     use the name that `swarm secret ls` shows"
                ));
            }
        }
        if let Some(route) = routes.first() {
            self.need_proxy_ports(&route.host, Some(id))?;
        }
        if name == proxy::NAME {
            return Ok(());
        }
        let mut ports = spec.endpoint.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
        let port = ports.find(|it| PROXY_PORTS.contains(&it.published));
        let Some(port) = port else { return Ok(()) };
        let others = self.routes(None).filter(|(it, _)| it.id != id).map(|(_, route)| route);
        let host = routes.into_iter().chain(others).next().map(|route| route.host);
        let Some(host) = host.or_else(|| self.ui_host().filter(|it| !it.is_internal())) else {
            return Ok(());
        };
        Err(port_conflict(name, port.published, &host))
    }

    fn check_address(
        &self,
        id: ServiceId,
        spec: &ServiceSpec,
        route: &Route,
    ) -> Result<(), Refusal> {
        let host = &route.host;
        // Browsers send the page's cookie to every port of its host.
        if self.ui_host().as_ref() == Some(host) {
            return Err(Refusal::Taken(format!(
                "host name {host} is that of the web page (--ui-host): use another name"
            )));
        }
        for (other, theirs) in self.routes(Some(host)).filter(|(it, _)| it.id != id) {
            let name = &other.spec.annotations.name;
            let stack = other.spec.annotations.stack();
            if stack != spec.annotations.stack() {
                let owner = if stack.is_empty() { "no stack" } else { stack };
                return Err(Refusal::Taken(format!(
                    "host name {host} is in use by service {name} (of {owner}), and a host name \
                     belongs to one stack: use another name, or remove it there"
                )));
            }
            if theirs.path == route.path {
                return Err(Refusal::Taken(format!(
                    "route {} is in use by service {name}: give service {} another name or path",
                    route.address(),
                    spec.annotations.name
                )));
            }
        }
        Ok(())
    }

    fn check_ui_host(&self) -> Result<(), Refusal> {
        let Some(host) = self.ui_host() else { return Ok(()) };
        if let Some((service, _)) = self.routes(Some(&host)).next() {
            return Err(Refusal::Taken(format!(
                "host name {host} is in use by service {}: give the web page a name of its own",
                service.spec.annotations.name
            )));
        }
        // The proxy answers the challenges for a public name.
        if host.is_internal() { Ok(()) } else { self.need_proxy_ports(&host, None) }
    }

    /// Refuses if a service other than `except` publishes a port that the proxy needs for `host`.
    fn need_proxy_ports(&self, host: &HostName, except: Option<ServiceId>) -> Result<(), Refusal> {
        for port in PROXY_PORTS {
            let others = self.port_holders(Protocol::Tcp, port).filter(|id| Some(*id) != except);
            let mut names =
                others.filter_map(|id| Some(&self.services.get(&id)?.spec.annotations.name));
            if let Some(name) = names.find(|name| *name != proxy::NAME) {
                return Err(port_conflict(name, port, host));
            }
        }
        Ok(())
    }

    fn ui_host(&self) -> Option<HostName> {
        self.cluster.as_ref()?.spec.https.ui_host()
    }

    fn secret_by_name(&self, name: &str) -> Option<&Secret> {
        match self.claims.get(&Claim::name(NameOf::Secret, name))? {
            ObjectId::Secret(id) => self.secrets.get(id).map(|it| &**it),
            _ => None,
        }
    }
}

fn port_conflict(service: &str, port: u16, host: &HostName) -> Refusal {
    Refusal::Taken(format!(
        "service {service} publishes port {port}, which the proxy needs for https://{host}: remove \
         that port from the service, and reach it by the label swarm.https instead"
    ))
}
