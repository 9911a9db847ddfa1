//! Finds the secret and the service that protect the routes of a service.
//!
//! The proxy's configuration, the status of a route and admission all ask here. So they agree on which
//! routes are closed.

use swarm_types::ServiceId;
use swarm_types::fault::RouteFault;
use swarm_types::route::htpasswd;
use swarm_types::spec::service::ServiceSpec;

use crate::Snapshot;
use crate::kind::networks_of;

/// The authentication that protects the routes of a service.
#[derive(Default)]
pub struct RouteAuth<'s> {
    /// The lines of `NAME:HASH`; empty without basic auth.
    pub users: Vec<&'s str>,
    /// The service for forward auth.
    pub service: Option<ServiceId>,
}

impl Snapshot {
    /// The logins that the labels of `spec` ask for.
    ///
    /// # Errors
    ///
    /// A login cannot be set up, so the proxy answers all requests with 503.
    pub fn route_auth(&self, spec: &ServiceSpec) -> Result<RouteAuth<'_>, RouteFault> {
        let options = &spec.annotations.fields.route_options;
        let mut auth = RouteAuth::default();
        if let Some(forward) = &options.forward_auth {
            auth.service = Some(self.auth_service(spec, &forward.service)?);
        }
        if let Some(name) = &options.basic_auth {
            let file = self.secret_by_name(name).map_or(&[][..], |it| it.spec.data.expose());
            auth.users = htpasswd::parse(file).map_err(|it| RouteFault::InvalidUsers {
                secret: name.clone(),
                reason: it.to_string(),
            })?;
        }
        Ok(auth)
    }

    /// The proxy must not connect two stacks that no network connects. A deployer needs a grant for that network.
    fn auth_service(&self, spec: &ServiceSpec, name: &str) -> Result<ServiceId, RouteFault> {
        let auth = self
            .service_by_name(name)
            .ok_or_else(|| RouteFault::AuthMissing { service: name.into() })?;
        let may_reach = auth.spec.annotations.stack() == spec.annotations.stack()
            || networks_of(&spec.task).any(|own| networks_of(&auth.spec.task).any(|it| it == own));
        match (may_reach, auth.spec.is_routed()) {
            (false, _) => Err(RouteFault::AuthForeign { service: name.into() }),
            (true, false) => Err(RouteFault::AuthNotRouted { service: name.into() }),
            (true, true) => Ok(auth.id),
        }
    }
}
