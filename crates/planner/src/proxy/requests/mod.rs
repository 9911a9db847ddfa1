//! The requests that visitors have sent to routes.
//!
//! Tasks can pass their health checks while every visitor gets 500, and only the proxy sees that. Every
//! manager counts in memory, so traffic causes no Raft write and a new leader already has the counts.
//!
//! [`RequestSeries`] has their counts. It is an input beside the snapshot, and is not replicated.
//! [`error_rate`] compares the counts of a release with its limit.

pub(crate) mod error_rate;
mod series;

pub use series::RequestSeries;
use swarm_types::proxy::{METRICS_ADDRESS, OUTCOME_HEADER, OUTCOME_LABEL, PATH_HEADER};
use swarm_types::route::requests::LATENCY_BOUNDS_MS;

/// The fields of a line in the access log. `RequestPath` is not among them, because it has the query.
const LOGGED_FIELDS: [&str; 7] = [
    "RouterName",
    "ClientHost",
    "RequestMethod",
    "RequestHost",
    "DownstreamStatus",
    "DownstreamContentSize",
    "Duration",
];

/// Traefik's variables for metrics and for the access log.
pub(crate) fn proxy_variables() -> Vec<String> {
    let buckets = LATENCY_BOUNDS_MS.map(|ms| (f64::from(ms) / 1000.0).to_string()).join(",");
    let settings = [
        &format!("ENTRYPOINTS_METRICS_ADDRESS={METRICS_ADDRESS}"),
        "METRICS_PROMETHEUS_ENTRYPOINT=metrics",
        &format!("METRICS_PROMETHEUS_BUCKETS={buckets}"),
        // A router counts the answers to clients. A service would count each attempt.
        "METRICS_PROMETHEUS_ADDROUTERSLABELS=true",
        "METRICS_PROMETHEUS_ADDSERVICESLABELS=false",
        "METRICS_PROMETHEUS_ADDENTRYPOINTSLABELS=false",
        &format!("METRICS_PROMETHEUS_HEADERLABELS_{OUTCOME_LABEL}={OUTCOME_HEADER}"),
        // Each router turns the log on for itself, so that needs no restart.
        "ENTRYPOINTS_HTTP_OBSERVABILITY_ACCESSLOGS=false",
        "ENTRYPOINTS_HTTPS_OBSERVABILITY_ACCESSLOGS=false",
        "ACCESSLOG_FORMAT=json",
        "ACCESSLOG_FIELDS_DEFAULTMODE=drop",
        &format!("ACCESSLOG_FIELDS_HEADERS_NAMES_{PATH_HEADER}=keep"),
    ];
    let fields = LOGGED_FIELDS.map(|name| format!("TRAEFIK_ACCESSLOG_FIELDS_NAMES_{name}=keep"));
    settings.iter().map(|it| format!("TRAEFIK_{it}")).chain(fields).collect()
}
