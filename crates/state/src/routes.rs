//! The routes of all services. An index has their addresses, so no query reads a service without routes.

use std::sync::Arc;

use swarm_types::route::{HostName, OwnCertificate, Route};
use swarm_types::{Service, ServiceId};

use crate::Snapshot;
use crate::index::Tables;

/// Host name, path and service of a route. Within a group, two services can have the same address.
pub(crate) type RouteKey = (String, String, ServiceId);

fn entries(service: &Service) -> impl Iterator<Item = (RouteKey, Route)> + use<> {
    let id = service.id;
    let routes = service.spec.routes();
    routes.into_iter().map(move |route| ((route.host.to_string(), route.path.clone(), id), route))
}

impl Tables {
    pub(crate) fn reindex_routes(&mut self, old: Option<&Service>, new: Option<&Service>) {
        for (key, _) in old.into_iter().flat_map(entries) {
            self.routes.remove(&key);
        }
        for (key, route) in new.into_iter().flat_map(entries) {
            self.routes.insert(key, Arc::new(route));
        }
    }

    /// The routes of one host name or of all, with their services; sorted by host name and path.
    pub(crate) fn routes<'t>(
        &'t self,
        host: Option<&HostName>,
    ) -> impl Iterator<Item = (&'t Arc<Service>, Route)> + use<'t> {
        let end = char::MAX.to_string();
        let (first, last) = host.map_or(("", end.as_str()), |it| (it.as_str(), it.as_str()));
        let first = (first.to_owned(), String::new(), ServiceId::MIN);
        let last = (last.to_owned(), end.clone(), ServiceId::MAX);
        let found = self.routes.range(first, last);
        found.filter_map(|((_, _, id), route)| Some((self.services.get(id)?, Route::clone(route))))
    }
}

impl Snapshot {
    /// The service of the proxy.
    #[must_use]
    pub fn proxy(&self) -> Option<&Arc<Service>> {
        self.service_by_name(swarm_types::proxy::NAME)
    }

    /// The network between the proxy and the routed tasks.
    #[must_use]
    pub fn proxy_network(&self) -> Option<&Arc<swarm_types::Network>> {
        self.network_by_name(swarm_types::proxy::NAME)
    }

    /// True while a service has a route, or the page's host name needs answers to challenges.
    #[must_use]
    pub fn needs_proxy(&self) -> bool {
        let page = self.cluster().and_then(|cluster| cluster.spec.https.ui_host());
        self.routes().next().is_some() || page.is_some_and(|host| !host.is_internal())
    }

    /// Every route with its service, sorted by host name and path.
    pub fn routes(&self) -> impl Iterator<Item = (&Arc<Service>, Route)> {
        self.tables().routes(None)
    }

    /// The routes of a host name with their services, sorted by path.
    pub fn routes_of<'s>(
        &'s self,
        host: &HostName,
    ) -> impl Iterator<Item = (&'s Arc<Service>, Route)> + use<'s> {
        self.tables().routes(Some(host))
    }

    /// The secrets with the user's certificate for a host name. If several services of the name
    /// have one, the first path decides.
    #[must_use]
    pub fn own_certificate(&self, host: &HostName) -> Option<OwnCertificate> {
        self.routes_of(host).find_map(|(_, route)| route.certificate)
    }
}
