//! Finds the secret and the service that protect the routes of a service.
//!
//! The proxy's configuration, the status of a route and admission all ask here. So they agree on which
//! routes are closed.

use swarm_types::ServiceId;
use swarm_types::route::LABEL;
use swarm_types::route::htpasswd::{self, InvalidUsers};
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

/// Why the proxy answers all requests for a service with 503.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RouteClosed {
    /// The secret with this name has no valid users.
    #[error("invalid users in secret {0}: {1}")]
    Users(String, InvalidUsers),
    /// No service has this name.
    #[error(
        "auth service not found: {0}; deploy it, or use the name that `swarm service ls` shows"
    )]
    NoService(String),
    /// The protected service may not reach this service.
    #[error("auth service {0} belongs to another stack: attach both services to one network")]
    Foreign(String),
    /// This service is not on the proxy's network.
    #[error(
        "auth service {0} has no route, so the proxy cannot reach it: give it the label {LABEL}"
    )]
    NotRouted(String),
}

impl Snapshot {
    /// The logins that the labels of `spec` ask for.
    ///
    /// # Errors
    ///
    /// A login cannot be set up, so the routes are closed.
    pub fn route_auth(&self, spec: &ServiceSpec) -> Result<RouteAuth<'_>, RouteClosed> {
        let options = &spec.annotations.fields.route_options;
        let mut auth = RouteAuth::default();
        if let Some(forward) = &options.forward_auth {
            auth.service = Some(self.auth_service(spec, &forward.service)?);
        }
        if let Some(name) = &options.basic_auth {
            let file = self.secret_by_name(name).map_or(&[][..], |it| it.spec.data.expose());
            auth.users =
                htpasswd::parse(file).map_err(|it| RouteClosed::Users(name.clone(), it))?;
        }
        Ok(auth)
    }

    /// The proxy must not connect two stacks that no network connects. A deployer needs a grant for that network.
    fn auth_service(&self, spec: &ServiceSpec, name: &str) -> Result<ServiceId, RouteClosed> {
        let auth = self.service_by_name(name).ok_or_else(|| RouteClosed::NoService(name.into()))?;
        let may_reach = auth.spec.annotations.stack() == spec.annotations.stack()
            || networks_of(&spec.task).any(|own| networks_of(&auth.spec.task).any(|it| it == own));
        match (may_reach, auth.spec.is_routed()) {
            (false, _) => Err(RouteClosed::Foreign(name.into())),
            (true, false) => Err(RouteClosed::NotRouted(name.into())),
            (true, true) => Ok(auth.id),
        }
    }
}
