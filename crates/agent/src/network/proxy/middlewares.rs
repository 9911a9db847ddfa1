//! Traefik's middlewares for the options of a route. Pure.

use serde_json::{Value, json};
use swarm_proto::v1;
use swarm_types::proxy::{PATH_HEADER, PLUGIN, RELAY};

use super::{gaps, responder};

/// The header that names the target of a request to the relay. A middleware always overwrites it.
pub(super) const TARGET_HEADER: &str = "X-Swarm-Target";
/// Maximum response size of an auth service, in bytes. Traefik holds it in memory.
const MAX_AUTH_ANSWER: usize = 1 << 20;

/// Judges the address of the connection. With `proxies`, it judges the last address in
/// `X-Forwarded-For` that is not one of them: the client may have written all earlier ones.
pub(super) fn allow(ranges: &[String], proxies: &[String]) -> Value {
    match proxies {
        [] => json!({"ipAllowList": {"sourceRange": ranges}}),
        _ => {
            json!({"ipAllowList": {"sourceRange": ranges, "ipStrategy": {"excludedIPs": proxies}}})
        }
    }
}

pub(super) fn basic_auth(users: &[u8]) -> Value {
    let users = Value::from_iter(String::from_utf8_lossy(users).lines());
    json!({"basicAuth": {"users": users, "realm": "restricted", "removeHeader": true}})
}

/// Addresses the request of [`forward_auth`] to the service with the id `service`.
pub(super) fn auth_target(service: &str, host: &str) -> Value {
    // An auth service decides by these headers, and a client can forge them through a trusted proxy.
    // So they are cleared, and Traefik sets them from the request.
    json!({"headers": {"customRequestHeaders": {
        TARGET_HEADER: format!("{service}-http"),
        "X-Forwarded-Host": if host.starts_with('*') { "" } else { host },
        "X-Forwarded-Method": "", "X-Forwarded-Prefix": "", "X-Forwarded-Uri": "",
    }}})
}

/// Asks the [`auth_target`] through the relay, which balances among its tasks.
pub(super) fn forward_auth(auth: &v1::ForwardAuth) -> Value {
    let mut settings = json!({
        "address": format!("http://{RELAY}{}", auth.path), "trustForwardHeader": true,
        "preserveLocationHeader": true, "maxResponseBodySize": MAX_AUTH_ANSWER,
    });
    if !auth.headers.is_empty() {
        // CGI, WSGI and PHP also read a client's Remote_User or Remote.User as Remote-User.
        let names = auth.headers.join("|").replace('-', "[^a-z0-9]");
        settings["authResponseHeadersRegex"] = format!("(?i)^({names})$").into();
    }
    json!({"forwardAuth": settings})
}

/// Holds a request until the service with this id has a task.
pub(super) fn await_task(service: &str) -> Value {
    json!({"forwardAuth": {
        "address": format!("http://{}{}{service}", responder::ADDRESS, gaps::PATH),
        // An empty list would send all headers of the client.
        "authRequestHeaders": [TARGET_HEADER],
        "trustForwardHeader": false, "maxResponseBodySize": MAX_AUTH_ANSWER,
    }})
}

/// Sets [`TARGET_HEADER`]. An empty name removes it.
pub(super) fn relay_target(name: &str) -> Value {
    json!({"headers": {"customRequestHeaders": {TARGET_HEADER: name}}})
}

/// Traefik repeats only requests that it could not send, and each attempt takes up to
/// [`DIAL_TIMEOUT`](swarm_types::proxy::DIAL_TIMEOUT).
///
/// Only the number of attempts may limit the time. If the middleware's `timeout` expires during an
/// attempt, Traefik 3.7 discards that attempt's error and answers 200 with an empty body.
pub(super) fn retry(tasks: usize) -> Value {
    if tasks > 1 {
        // Concurrent requests share the round robin, so a retry can pick the dead task again.
        json!({"retry": {"attempts": 12, "initialInterval": "100ms"}})
    } else {
        json!({"retry": {"attempts": 3, "initialInterval": "500ms"}})
    }
}

/// Answers every request with the status. Traefik has no middleware for a fixed response, so this one allows
/// only an address that no client can have.
pub(super) fn refuse(status: u16) -> Value {
    json!({"ipAllowList": {"sourceRange": ["255.255.255.255/32"], "rejectStatusCode": status}})
}

/// Compression would hold back the events of a stream.
pub(super) fn compress() -> Value {
    json!({"compress": {"excludedContentTypes": ["text/event-stream"]}})
}

/// Keeps path and query.
pub(super) fn redirect(host: &str) -> Value {
    let replacement = format!("https://{host}/${{1}}");
    json!({"redirectRegex": {"regex": "^[^/]*//[^/]*/?(.*)", "replacement": replacement, "permanent": true}})
}

/// Traefik logs a path only with its query. The plugin puts the bare path into a header, and the log has
/// that header. A `replacePathRegex` could do that too, but Traefik 3.7.7 and later then refuse a path with `//`.
pub(super) fn log_path() -> Value {
    json!({"plugin": {PLUGIN: {"step": "log-path", "header": PATH_HEADER}}})
}

/// Answers 499 if the client leaves during a [`retry`]. It must follow [`compress`], which would answer
/// 200 first.
pub(super) fn report_abort() -> Value {
    json!({"plugin": {PLUGIN: {"step": "report-abort"}}})
}

pub(super) fn merge_slashes() -> Value {
    json!({"replacePathRegex": {"regex": "//+", "replacement": "/"}})
}
