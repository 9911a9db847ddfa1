//! Decides which route a path belongs to, and whether its slashes are merged. Pure.
//!
//! Traefik's own path cleaning is off, because it applies to all host names or none. Instead, a rule
//! matches any number of slashes, and a path with a dot segment is refused before any route sees it.

use std::collections::BTreeSet;

use swarm_proto::v1;

/// Matches the targets that a task may read as another route's path. Traefik has already decoded `%2e`
/// and `%5c`. Some servers decode `%2F` before they resolve dots, or take `\` or `;` as a delimiter.
/// A target such as `http:http://host/admin` has no path, and Traefik before 3.7.13 passes it on.
pub(super) const AMBIGUOUS: &str =
    r#"!PathPrefix("/") || PathRegexp(`(/|%2F|\\)\.\.?(/|%2F|\\|;|$)`)"#;

/// A regular expression for a route's path and all paths below it.
pub(super) fn pattern(path: &str) -> String {
    // The dot is the only special character that a valid path can have.
    format!("^{}(/|$)", path.replace('.', r"\.").replace('/', "/+"))
}

/// The hosts of the routes that share a host name with another route.
pub(super) fn shared_hosts(config: &v1::ProxyConfig) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    let mut shared = BTreeSet::new();
    for route in &config.routes {
        if !hosts.insert(route.host.as_str()) {
            shared.insert(route.host.clone());
        }
    }
    // A wildcard gets the other paths of a name, unless the name is reserved.
    let reserved = BTreeSet::from_iter(&config.reserved_hosts);
    for route in &config.routes {
        if !route.path.is_empty()
            && !reserved.contains(&route.host)
            && let Some((_, domain)) = route.host.split_once('.')
            && let Some(&wildcard) = hosts.get(format!("*.{domain}").as_str())
            && wildcard != route.host
        {
            shared.extend([wildcard.to_owned(), route.host.clone()]);
        }
    }
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_shared_if_its_requests_can_reach_two_routes() {
        let cases: [(&[&str], &[&str]); 7] = [
            (&["a.example", "b.example/s3"], &[]),
            (&["a.example", "a.example/admin", "b.example"], &["a.example"]),
            (&["*.example/s3"], &[]),
            (&["*.example", "a.example"], &[]),
            (&["*.example", "a.example/admin"], &["*.example", "a.example"]),
            (&["*.example", "a.b.example/admin"], &[]),
            (&["*.example", "reserved.example/admin"], &[]),
        ];
        for (addresses, expected) in cases {
            let route = |address: &&str| {
                let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
                v1::ProxyRoute { host: host.into(), path: path.into(), ..Default::default() }
            };
            let config = v1::ProxyConfig {
                routes: addresses.iter().map(route).collect(),
                reserved_hosts: vec!["reserved.example".into()],
                ..Default::default()
            };

            assert_eq!(Vec::from_iter(shared_hosts(&config)), expected, "{addresses:?}");
        }
    }
}
