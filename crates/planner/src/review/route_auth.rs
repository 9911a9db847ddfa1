//! Names the routes that a change opens, or closes because their login cannot be set up.

use swarm_state::Snapshot;
use swarm_types::fault::RouteFault;
use swarm_types::spec::service::ServiceSpec;

use super::refusal::SpecConflict;

/// The name of each service whose routes the change closes, with a warning or a refusal.
///
/// A missing auth service is accepted, because Docker's clients create and remove the services of a
/// stack in any order. A change to another stack's auth service is accepted too, so that a route cannot block
/// that stack.
pub fn closed_routes<'s>(
    before: &'s Snapshot,
    after: &'s Snapshot,
) -> impl Iterator<Item = (&'s str, Result<String, SpecConflict>)> {
    after.services_with_login().filter_map(move |service| {
        // If the login can be set up, the routes are open and there is nothing to report.
        let why = after.route_auth(&service.spec).err()?;
        let old = before.service(&service.id).map(|it| &it.spec);
        // The routes were already closed for the same reason.
        if old.and_then(|it| before.route_auth(it).err()).as_ref() == Some(&why) {
            return None;
        }
        let name = service.spec.annotations.name.as_str();
        let is_refused = match why {
            // The secret for basic auth has no valid users.
            RouteFault::InvalidUsers { .. } => true,
            // The auth service is in another stack and shares no network with this service. If this spec is
            // unchanged, the request changes the auth service, which must stay possible.
            RouteFault::AuthForeign { .. } => old != Some(&service.spec),
            _ => false,
        };
        let warning = format!("the routes of service {name} are closed: {}", why.with_advice());
        Some((
            name,
            if is_refused { Err(SpecConflict::RouteLogin(Box::new(why))) } else { Ok(warning) },
        ))
    })
}

/// Whether `new` requires fewer logins than `old`, or admits an address that `old` refuses.
pub(crate) fn opens_routes(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    if !new.is_routed() {
        return false;
    }
    let before = &old.annotations.fields.route_options;
    let after = &new.annotations.fields.route_options;
    if after.login_count() < before.login_count() {
        return true;
    }
    // An empty list admits every address.
    if before.allow.is_empty() {
        return false;
    }
    if after.allow.is_empty() {
        return true;
    }
    // Each new range must lie within one of the old ranges.
    let were_all_allowed = after.allow.iter().all(|range| {
        before
            .allow
            .iter()
            .any(|old| old.contains(range.network()) && old.prefix() <= range.prefix())
    });
    !were_all_allowed
}

#[cfg(test)]
mod tests {
    use swarm_types::labels::Kind;
    use swarm_types::spec::Annotations;

    use super::*;

    fn spec(labels: &[(&str, &str)]) -> ServiceSpec {
        let labels = labels.iter().copied().chain([("swarm.https", "a.internal")]);
        let labels = labels
            .filter(|it| !it.1.is_empty())
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let annotations = Annotations::of(Kind::Service, "web".to_owned(), labels.collect());
        ServiceSpec { annotations, ..ServiceSpec::default() }
    }

    #[test]
    fn only_a_wider_or_missing_list_opens_routes() {
        for (old, new, expected) in [
            ("10.0.0.0/24", "", true),
            ("10.0.0.0/24", "10.0.0.0/8", true),
            ("10.0.0.0/24", "10.0.0.0/24,::1", true),
            ("10.0.0.0/8", "10.0.0.1", false),
            ("", "10.0.0.1", false),
        ] {
            let [before, after] = [old, new].map(|it| spec(&[("swarm.https.allow", it)]));
            assert_eq!(opens_routes(&before, &after), expected, "{old} to {new}");
        }
    }

    #[test]
    fn the_loss_of_one_of_two_logins_opens_routes() {
        let basic = ("swarm.https.basic-auth", "users");
        let forward = ("swarm.https.forward-auth", "login/verify");

        assert!(opens_routes(&spec(&[basic, forward]), &spec(&[basic])));
        assert!(opens_routes(&spec(&[forward]), &spec(&[])));
        assert!(!opens_routes(&spec(&[basic]), &spec(&[forward])));
    }
}
