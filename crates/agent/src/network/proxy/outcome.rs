//! Whether a task is to blame for a request, for services with an error limit.
//!
//! Traefik also answers 5xx to malformed requests, and its metrics have only the status. Without this
//! step, any visitor could roll back a healthy release.
//!
//! Traefik runs `plugin/outcome.go`, whose result becomes a label in the metrics. Pure.

use serde_json::{Value, json};
use swarm_types::proxy::{OUTCOME_HEADER, PLUGIN};
use swarm_types::route::requests::Tally;

/// It must follow each forward auth, or it would mistake that request for the request to the task.
pub(super) fn middleware(is_grpc: bool) -> Value {
    json!({"plugin": {PLUGIN: {"step": "record-outcome", "header": OUTCOME_HEADER, "grpc": is_grpc}}})
}

/// What these requests with one outcome and one status count as.
pub(super) fn tally(outcome: &str, status: u16, requests: u64) -> Tally {
    match (outcome, status) {
        ("failed", _) => Tally { requests, errors: requests },
        // The client has left, or has asked for something that the server doesn't implement.
        (_, 499 | 501) => Tally::default(),
        // Statuses below 100 are those of gRPC, or mean that there was no response.
        ("excused", ..100 | 500..) => Tally::default(),
        (_, 500..=599) => Tally { requests, errors: requests },
        _ => Tally { requests, errors: 0 },
    }
}
