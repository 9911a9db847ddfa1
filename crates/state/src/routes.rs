//! The routes of all services. The index of claims has their addresses, so no query reads a service
//! without routes.

use std::sync::Arc;

use swarm_types::route::{HostName, OwnCertificate, Route};
use swarm_types::{ObjectId, Service};

use crate::Snapshot;
use crate::claims::Claim;
use crate::index::Tables;
use crate::range::range;

impl Tables {
    /// The routes of one host name or of all, with their services; sorted by host name and path.
    pub(crate) fn routes<'t>(
        &'t self,
        host: Option<&HostName>,
    ) -> impl Iterator<Item = (&'t Arc<Service>, Route)> + use<'t> {
        let end = char::MAX.to_string();
        let (first, last) = host.map_or(("", end.as_str()), |it| (it.as_str(), it.as_str()));
        let first = Claim::Route(first.to_owned(), String::new());
        let last = Claim::Route(last.to_owned(), end.clone());
        range(self.claims.root(), first, last).filter_map(|(claim, holder)| {
            let ObjectId::Service(id) = holder else { return None };
            let service = self.services.get(id)?;
            let route = service.spec.routes().into_iter().find(|it| Claim::route(it) == *claim)?;
            Some((service, route))
        })
    }
}

impl Snapshot {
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
