//! `--route SERVICE[:PORT]=HOST [--route-login SECRET] [--route-allow RANGE]` and `--no-route` of `swarm up`
//! and `swarm stack deploy`. The managers decide whether a fork may have the route.

use swarm_types::fork::{ForkRoute, ForkRoutes};
use swarm_types::spec::stack::StackSpec;

#[derive(clap::Args, Debug)]
pub(crate) struct ForkRouteArgs {
    /// Serve a service of the fork at this host name; needs a login or an allow list
    #[arg(long, value_name = "SERVICE[:PORT]=HOST", value_parser = parse, help_heading = "Fork")]
    route: Vec<ForkRoute>,
    /// Ask visitors of the fork to log in as a user in this htpasswd secret
    #[arg(long, value_name = "SECRET", requires = "route", help_heading = "Fork")]
    route_login: Option<String>,
    /// Admit only visitors from this address or range to the fork
    #[arg(long, value_name = "RANGE", requires = "route", help_heading = "Fork")]
    route_allow: Vec<String>,
    /// Take the fork's routes away
    #[arg(long, conflicts_with_all = ["route", "route_login", "route_allow"], help_heading = "Fork")]
    no_route: bool,
}

impl ForkRouteArgs {
    /// `None` if the routes stay as they are. A service is named as in the files, or with its stack.
    pub(crate) fn request(&self, stack: &StackSpec) -> Option<ForkRoutes> {
        if self.route.is_empty() && !self.no_route {
            return None;
        }
        let mut routes = self.route.clone();
        for route in &mut routes {
            if !stack.services.iter().any(|it| it.spec.annotations.name == route.service) {
                route.service = format!("{}_{}", stack.name, route.service);
            }
        }
        let login = self.route_login.clone().unwrap_or_default();
        Some(ForkRoutes { routes, login, allow: self.route_allow.clone() })
    }
}

fn parse(text: &str) -> Result<ForkRoute, &'static str> {
    const EXPECTED: &str = "expected SERVICE=HOST or SERVICE:PORT=HOST";
    let (target, address) = text.split_once('=').ok_or(EXPECTED)?;
    let (service, port) = match target.split_once(':') {
        Some((service, port)) => (service, Some(port.parse().map_err(|_| EXPECTED)?)),
        None => (target, None),
    };
    if service.is_empty() || address.is_empty() || port == Some(0) {
        return Err(EXPECTED);
    }
    Ok(ForkRoute { service: service.to_owned(), address: address.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_has_a_service_an_address_and_maybe_a_port() {
        let route = parse("web:8000=trial.example/api").unwrap();

        assert_eq!([route.service, route.address], ["web", "trial.example/api"]);
        assert_eq!(route.port, Some(8000));
        assert_eq!(parse("web=trial.example").unwrap().port, None);
        for text in ["trial.example", "web=", "=trial.example", "web:http=a", "web:0=a"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
