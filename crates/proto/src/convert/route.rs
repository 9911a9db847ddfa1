//! Routes.

use swarm_types::route::{RouteNeed, RouteStatus};

use crate::codec::{mirror, words};

mirror!(RouteStatus {
    address: same,
    service: id,
    service_name: same,
    stack: same,
    port: small,
    issuer: maybe_word,
    waits_for: maybe_word,
    faults: faults,
    is_stuck: same,
    requests: filled,
    is_failing: same,
} as { expires_at_ns = expires_at: maybe_time });

words! {
    RouteNeed { Port, Login, Proxy, Certificate, Task }
}
