//! Routes: the HTTPS addresses under which the proxy serves a service.
//!
//! The labels of a service set its routes:
//!
//! ```text
//! swarm.https              shop.example.com, example.com/shop
//! swarm.https.port         8080
//! swarm.https.certificate  shop_chain
//! swarm.https.key          shop_key
//! ```

mod host_name;
pub mod htpasswd;
pub(crate) mod options;
pub mod requests;
mod router_name;

use std::collections::BTreeSet;

pub use self::host_name::{HostName, InvalidHostName};
pub use self::options::{
    ALLOW_LABEL, BASIC_AUTH_LABEL, FORWARD_AUTH_LABEL, ForwardAuth, RESPONSE_TIMEOUT_LABEL,
    RouteOptions,
};
pub use self::router_name::{router_name, router_prefix};
use crate::fault::RouteFault;
use crate::object::certificate::CertificateSource;
use crate::spec::service::ServiceSpec;
use crate::{ServiceId, Task, Template, Timestamp};

/// Label of a service: its addresses, each `HOST` or `HOST/PATH`, separated by commas or blanks.
pub const LABEL: &str = "swarm.https";
/// Label of a service: the port on which its tasks serve the requests.
pub const PORT_LABEL: &str = "swarm.https.port";
/// Label of a service: whether that port speaks TLS. See [`Scheme`].
pub const SCHEME_LABEL: &str = "swarm.https.scheme";
/// Label of a service: the name of the secret with its own certificate chain.
pub const CERTIFICATE_LABEL: &str = "swarm.https.certificate";
/// Label of a service: the name of the secret with the key, unless the key is beside the chain.
pub const KEY_LABEL: &str = "swarm.https.key";

/// The TCP ports of a node that the proxy takes.
pub const PROXY_PORTS: [u16; 2] = [80, 443];

/// Maximum number of addresses of one service.
const MAX_ADDRESSES: usize = 100;
/// Longest path, in bytes.
const MAX_PATH: usize = 255;

/// One address of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Route {
    /// The host name.
    pub host: HostName,
    /// Empty for the whole host, or a path such as `/api`: letters, digits and `/-._~`, without a
    /// slash at its end. It matches `/api` and `/api/...`, but not `/apis`. The longest path wins,
    /// and the task gets the path unchanged.
    pub path: String,
    /// The port in the label. Use [`Self::port_of`] to get the port of a task.
    pub port: Option<u16>,
    /// The scheme in the label. Use [`Template::scheme`] to get the scheme of a task.
    pub scheme: Option<Scheme>,
    /// The user's certificate; `None` if the cluster provides one.
    pub certificate: Option<OwnCertificate>,
    /// The host name to which the proxy redirects all requests; `None` if the tasks get them.
    pub redirect_to: Option<HostName>,
}

/// How the proxy connects to a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Scheme {
    /// Without TLS.
    #[default]
    Http,
    /// With TLS. The proxy accepts any certificate, because a task's address identifies it.
    Https,
}

impl Scheme {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "http" => Some(Self::Http),
            "https" => Some(Self::Https),
            _ => None,
        }
    }
}

impl Template {
    /// How the proxy connects to the tasks. A task keeps the scheme with which it was created.
    #[must_use]
    pub fn scheme(&self) -> Scheme {
        self.service_annotations.fields.routes.first().and_then(|it| it.scheme).unwrap_or_default()
    }
}

/// The secrets with a user's certificate, by name. So a route follows their rotation, and no task
/// restarts for it. Both names are equal if one secret has chain and key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnCertificate {
    /// Name of the secret with the chain as PEM.
    pub chain: String,
    /// Name of the secret with the private key as PEM.
    pub key: String,
}

/// Why a list of addresses describes no routes.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidRoute {
    /// An address has an invalid host name.
    #[error(transparent)]
    Host(#[from] InvalidHostName),
    /// An address has an invalid path.
    #[error("invalid path in {0:?}: use letters, digits and -._~ between single slashes")]
    Path(String),
    /// An address is listed twice.
    #[error("{0} twice")]
    Twice(String),
    /// The list is empty or too long.
    #[error("{0} addresses: list 1 to {MAX_ADDRESSES}")]
    Count(usize),
    /// A redirect begins or ends at a wildcard.
    #[error(
        "no redirect from or to {0}: use exact names here, and as the first address of {LABEL}"
    )]
    WildcardRedirect(HostName),
}

/// The state of a route, as `swarm route ls` shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteStatus {
    /// `HOST` or `HOST/PATH`.
    pub address: String,
    /// The service.
    pub service: ServiceId,
    /// Its name.
    pub service_name: String,
    /// Its stack; empty without one.
    pub stack: String,
    /// The port of its tasks; 0 while that is not known.
    pub port: u16,
    /// Where the certificate comes from; `None` without a certificate.
    pub issuer: Option<CertificateSource>,
    /// The end of the certificate; `None` without a certificate.
    pub expires_at: Option<Timestamp>,
    /// What the route still waits for; `None` when the proxy serves it.
    pub waits_for: Option<RouteNeed>,
    /// What is wrong with its requests, certificate, port, login or proxy. A route whose renewal fails has a
    /// fault and waits for nothing.
    pub faults: Vec<RouteFault>,
    /// True if waiting will not help soon: a user must act, or the next attempt is minutes away.
    pub is_stuck: bool,
    /// The requests of the last minute, on all nodes.
    pub requests: requests::RequestCounts,
    /// True if most of the last requests got a 5xx answer.
    pub is_failing: bool,
}

/// Something without which the proxy cannot serve a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RouteNeed {
    /// The port of its tasks.
    Port,
    /// Its users, or its auth service.
    Login,
    /// A running proxy.
    Proxy,
    /// A valid certificate.
    Certificate,
    /// A healthy task.
    Task,
}

impl RouteNeed {
    /// The words that follow `waits for`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Port => "a port",
            Self::Login => "its login",
            Self::Proxy => "the proxy",
            Self::Certificate => "the certificate",
            Self::Task => "a task",
        }
    }
}

impl RouteStatus {
    /// Its faults with their advice, on one line; empty without any.
    #[must_use]
    pub fn error(&self) -> String {
        Vec::from_iter(self.faults.iter().map(RouteFault::with_advice)).join("; ")
    }

    /// Whether visitors get answers from the service.
    #[must_use]
    pub fn is_served(&self) -> bool {
        self.waits_for.is_none() && !self.is_failing
    }
}

impl Route {
    /// A route to the tasks, with the defaults of all other labels.
    #[must_use]
    pub const fn new(host: HostName, path: String) -> Self {
        Self { host, path, port: None, scheme: None, certificate: None, redirect_to: None }
    }

    /// The routes for a value of [`LABEL`], without port and certificate.
    pub(crate) fn parse(list: &str) -> Result<Vec<Self>, InvalidRoute> {
        let addresses: Vec<&str> = items(list).collect();
        if !(1..=MAX_ADDRESSES).contains(&addresses.len()) {
            return Err(InvalidRoute::Count(addresses.len()));
        }
        let mut routes = Vec::<Self>::new();
        for address in addresses {
            let (host, path) = parse_address(address)?;
            let route = Self::new(host, path);
            if routes.contains(&route) {
                return Err(InvalidRoute::Twice(route.address()));
            }
            routes.push(route);
        }
        Ok(routes)
    }

    /// Adds a route for each host name in `list`, which redirects to `target`.
    pub(crate) fn add_redirects(
        routes: &mut Vec<Self>,
        list: &str,
        target: &HostName,
    ) -> Result<(), InvalidRoute> {
        let count = items(list).count();
        if !(1..=MAX_ADDRESSES).contains(&count) {
            return Err(InvalidRoute::Count(count));
        }
        for name in items(list) {
            let host: HostName = name.parse()?;
            if let Some(wildcard) = [&host, target].into_iter().find(|it| it.is_wildcard()) {
                return Err(InvalidRoute::WildcardRedirect(wildcard.clone()));
            }
            if routes.iter().any(|it| it.host == host) {
                return Err(InvalidRoute::Twice(host.to_string()));
            }
            let redirect_to = Some(target.clone());
            routes.push(Self { redirect_to, ..Self::new(host, String::new()) });
        }
        Ok(())
    }

    /// `HOST` or `HOST/PATH`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    /// The port to which the proxy sends requests for a task: the port in the label, or else the only TCP
    /// port that the task's image exposes. `None` while neither a manager nor the node has read the image.
    ///
    /// # Errors
    ///
    /// As [`Self::port_among`].
    pub fn port_of(&self, task: &Task) -> Result<Option<u16>, RouteFault> {
        match task.image_metadata() {
            Some(image) => self.port_among(&image.ports).map(Some),
            None => Ok(self.port),
        }
    }

    /// The port of the label, or else the only one of the `exposed` TCP ports of an image.
    ///
    /// # Errors
    ///
    /// Without the label, the image exposes no port or several.
    pub fn port_among(&self, exposed: &[u16]) -> Result<u16, RouteFault> {
        match (self.port, exposed) {
            (Some(port), _) | (None, &[port]) => Ok(port),
            (None, _) => Err(RouteFault::UnknownPort { exposed: exposed.to_vec() }),
        }
    }
}

impl ServiceSpec {
    /// True if the service has routes.
    #[must_use]
    pub fn is_routed(&self) -> bool {
        !self.annotations.fields.routes.is_empty()
    }

    /// The routes of a validated spec.
    #[must_use]
    pub fn routes(&self) -> Vec<Route> {
        self.annotations.fields.routes.clone()
    }

    /// The names of the secrets with its own certificate and its users. Its tasks do not mount them.
    pub fn route_secrets(&self) -> impl Iterator<Item = &str> {
        let own = self.annotations.fields.routes.first().and_then(|it| it.certificate.as_ref());
        let key = own.filter(|it| it.key != it.chain).map(|it| it.key.as_str());
        let users = self.annotations.fields.route_options.basic_auth.as_deref();
        own.map(|it| it.chain.as_str()).into_iter().chain(key).chain(users)
    }
}

/// True for `swarm.https` and the labels below it.
#[must_use]
pub fn is_label(key: &str) -> bool {
    key.strip_prefix(LABEL).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// The TCP ports among the `ExposedPorts` of an image, such as `80/tcp` or `80`.
#[must_use]
pub(crate) fn exposed_tcp_ports(exposed: &[String]) -> Vec<u16> {
    let numbers = exposed.iter().filter_map(|it| it.trim_end_matches("/tcp").parse().ok());
    numbers.collect::<BTreeSet<u16>>().into_iter().collect()
}

fn parse_address(address: &str) -> Result<(HostName, String), InvalidRoute> {
    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    // With a scheme, the error names the whole address instead of `https:`.
    let host = if host.ends_with(':') { address } else { host }.parse::<HostName>()?;
    let path = path.strip_suffix('/').unwrap_or(path);
    if !is_path(path) {
        return Err(InvalidRoute::Path(address.to_owned()));
    }
    Ok((host, path.to_owned()))
}

/// Whether the text is valid as [`Route::path`].
pub(crate) fn is_path(path: &str) -> bool {
    let is_segment = |segment: &str| {
        !["", ".", ".."].contains(&segment)
            && segment.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._~".contains(&it))
    };
    let mut segments = path.split('/');
    path.len() <= MAX_PATH && segments.next() == Some("") && segments.all(is_segment)
}

/// The items of a list with commas or blanks between them.
fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').flat_map(str::split_whitespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(labels: &[(&str, &str)]) -> Result<Vec<Route>, crate::Invalid> {
        let mut spec = ServiceSpec::default();
        spec.annotations.labels = labels.iter().map(|it| (it.0.into(), it.1.into())).collect();
        crate::labels::parse(&mut spec).map(|_| spec.routes())
    }

    #[test]
    fn label_lists_names_and_paths() {
        let list = "A.example/, b.example/Api/v1/\n c.internal";

        let routes = parse(&[(LABEL, list), (PORT_LABEL, "8080"), ("swarm.httpsx", "")]).unwrap();

        let addresses: Vec<_> = routes.iter().map(Route::address).collect();
        assert_eq!(addresses, ["a.example", "b.example/Api/v1", "c.internal"]);
        assert!(routes.iter().all(|it| it.port == Some(8080) && it.certificate.is_none()));
    }

    #[test]
    fn key_is_beside_the_chain_unless_a_label_names_its_secret() {
        let labels = [(LABEL, "a.example"), (CERTIFICATE_LABEL, "chain"), (KEY_LABEL, "key")];
        for (labels, key) in [(&labels[..2], "chain"), (&labels[..], "key")] {
            let expected = OwnCertificate { chain: "chain".into(), key: key.into() };
            assert_eq!(parse(labels).unwrap()[0].certificate, Some(expected));
        }
    }

    #[test]
    fn only_tcp_ports_of_an_image_count() {
        let exposed = ["8080/tcp", "443/udp", "80", "80/tcp"].map(String::from);

        assert_eq!(exposed_tcp_ports(&exposed), [80, 8080]);
    }

    #[test]
    fn invalid_labels_are_named() {
        let name = (LABEL, "a.example");
        for (labels, expected) in [
            (vec![(LABEL, " ")], "0 addresses"),
            (vec![(LABEL, "https://a.example")], "\"https://a.example\": write only the name"),
            (vec![(LABEL, "a.example,A.example/")], "a.example twice"),
            (vec![(LABEL, "a.example//b")], "invalid path"),
            (vec![(LABEL, "a.example/b/../c")], "invalid path"),
            (vec![(LABEL, "a.example/b`)")], "invalid path"),
            (vec![(LABEL, "a.example/*")], "invalid path"),
            (vec![name, (PORT_LABEL, "0")], "1 to 65535"),
            (vec![name, (PORT_LABEL, "http")], "1 to 65535"),
            (vec![name, (SCHEME_LABEL, "h2c")], "http or https"),
            (vec![(SCHEME_LABEL, "https")], "without the label swarm.https"),
            (vec![name, ("swarm.https.prot", "80")], "nearest name is swarm.https.port"),
            (vec![name, (KEY_LABEL, "key")], "without the label swarm.https.certificate"),
            (vec![(PORT_LABEL, "80")], "without the label swarm.https"),
        ] {
            let error = parse(&labels).unwrap_err().to_string();
            assert!(error.contains(expected), "{labels:?}: {error}");
        }
    }
}
