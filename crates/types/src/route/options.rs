//! What the proxy does with the requests of a service, besides passing them on.
//!
//! The list is closed, and each value is parsed here. No text of a user becomes a setting of Traefik.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnetwork::IpNetwork;

use super::{is_path, items};
use crate::names::is_compose_name;

/// Label of a service: the client addresses and ranges that get an answer.
pub const ALLOW_LABEL: &str = "swarm.https.allow";
/// Label of a service: the name of the secret with its users.
pub const BASIC_AUTH_LABEL: &str = "swarm.https.basic-auth";
/// Label of a service: `SERVICE` or `SERVICE/PATH`, which authorizes each request.
pub const FORWARD_AUTH_LABEL: &str = "swarm.https.forward-auth";
/// Label of a service: how long a task may take to begin its response.
pub const RESPONSE_TIMEOUT_LABEL: &str = "swarm.https.response-timeout";

/// Maximum number of address ranges in one list.
pub(crate) const MAX_RANGES: usize = 200;
/// Maximum number of headers in one label.
const MAX_HEADERS: usize = 32;
/// Longest name of a header. It is a key in the file of Traefik, which fails as a whole at a key over 1,024 bytes.
const MAX_HEADER_NAME: usize = 128;
/// Longest label with headers, in bytes.
const MAX_HEADER_BYTES: usize = 8192;
/// Headers that delimit messages. A balancer sends the requests of all stacks over one connection.
const FRAMING_HEADERS: [&str; 8] = [
    "connection",
    "content-length",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The options of all routes of one service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RouteOptions {
    /// The addresses of the clients that get an answer; empty for all.
    pub allow: Vec<IpNetwork>,
    /// Name of the secret with the users, see [`htpasswd`](super::htpasswd).
    pub basic_auth: Option<String>,
    /// The service that authorizes each request.
    pub forward_auth: Option<ForwardAuth>,
    /// Headers of each response, by their names in lower case. An empty value removes the header.
    pub headers: BTreeMap<String, String>,
    /// The proxy compresses responses.
    pub compress: bool,
    /// A cookie keeps each client with one task.
    pub sticky: bool,
    /// How long a task may take to begin its response. Zero means no limit, and `None` means
    /// [`RESPONSE_TIMEOUT`](crate::proxy::RESPONSE_TIMEOUT).
    pub response_timeout: Option<Duration>,
}

impl RouteOptions {
    /// Number of logins that a request must pass.
    #[must_use]
    pub fn login_count(&self) -> u8 {
        u8::from(self.basic_auth.is_some()) + u8::from(self.forward_auth.is_some())
    }
}

/// A service that gets the headers of each request first. A status 2xx lets the request pass.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardAuth {
    /// The full name of the service.
    pub service: String,
    /// The path that the proxy requests there; empty for `/`.
    pub path: String,
    /// Headers of the auth service's response that replace the request's headers.
    pub headers: Vec<String>,
}

impl ForwardAuth {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (service, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        (is_compose_name(service) && is_path(path.strip_suffix('/').unwrap_or(path))).then(|| {
            Self { service: service.to_owned(), path: path.to_owned(), headers: Vec::new() }
        })
    }
}

/// Parses a list of addresses and ranges.
pub(crate) fn ranges(list: &str) -> Option<Vec<IpNetwork>> {
    let ranges: Vec<_> = items(list).map(|it| it.parse().ok()).collect::<Option<_>>()?;
    (1..=MAX_RANGES).contains(&ranges.len()).then_some(ranges)
}

/// Parses a list of header names.
pub(crate) fn header_names(list: &str) -> Result<Vec<String>, String> {
    check_size(list, items(list).count())?;
    items(list).map(header_name).collect()
}

/// Parses lines of the form `NAME: VALUE`.
pub(crate) fn headers(text: &str) -> Result<BTreeMap<String, String>, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    check_size(text, lines.clone().count())?;
    let mut headers = BTreeMap::new();
    for line in lines {
        let (name, value) = line.split_once(':').ok_or("write each line as NAME: VALUE")?;
        let name = header_name(name)?;
        let value = value.trim();
        if !value.bytes().all(|it| matches!(it, b' '..=b'~')) {
            return Err(format!("the value of {name} must be printable ASCII"));
        }
        if headers.insert(name.clone(), value.to_owned()).is_some() {
            return Err(format!("{name} twice"));
        }
    }
    Ok(headers)
}

fn check_size(text: &str, count: usize) -> Result<(), String> {
    if (1..=MAX_HEADERS).contains(&count) && text.len() <= MAX_HEADER_BYTES {
        return Ok(());
    }
    Err(format!("list 1 to {MAX_HEADERS} headers, in at most {MAX_HEADER_BYTES} bytes"))
}

fn header_name(text: &str) -> Result<String, String> {
    let name = text.to_ascii_lowercase();
    if !(1..=MAX_HEADER_NAME).contains(&name.len())
        || !name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
    {
        return Err(format!(
            "a header name must have 1 to {MAX_HEADER_NAME} letters, digits and hyphens"
        ));
    }
    if FRAMING_HEADERS.contains(&name.as_str()) {
        return Err(format!("only the proxy sets the header {name}"));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use crate::labels::{Kind, check};

    #[test]
    fn hostile_values_are_refused_with_the_name_of_their_label() {
        for (option, value) in [
            ("allow", "10.0"),
            ("allow", "10.0.0.0/33"),
            ("allow", " , "),
            ("allow", "192.0.2.1, {{env}}"),
            ("basic-auth", "ann:$apr1$a$b"),
            ("basic-auth", "/etc/passwd"),
            ("forward-auth", "http://169.254.169.254/"),
            ("forward-auth", "auth:8402"),
            ("forward-auth", "auth@host"),
            ("forward-auth", "auth/../metrics"),
            ("forward-auth.headers", "Remote-User"),
            ("headers", "Content-Length: 0"),
            ("headers", &format!("{}: b", "a".repeat(1100))),
            ("headers", "a.b: c"),
            ("headers", "A: b\rC: d"),
            ("headers", "A: \u{2551}"),
            ("headers", "A: b\na: c"),
            ("redirect", "a.example"),
            ("redirect", "*.a.example"),
            ("redirect", "b.example/path"),
            ("hsts", "yes"),
        ] {
            let key = format!("swarm.https.{option}");
            let labels = [("swarm.https", "a.example/app"), (&key, value)];
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            assert!(check(Kind::Service, &labels).is_err_and(|it| it.contains(&key)), "{value}");
        }
    }
}
