//! The settings in labels.

use swarm_types::fork::Fork;
use swarm_types::labels::LabelFields;
use swarm_types::readiness::ReadinessCheck;
use swarm_types::route::{ForwardAuth, OwnCertificate, Route, RouteOptions, Scheme};
use swarm_types::schedule::{Overlap, ScheduleSpec};
use swarm_types::volume_policy::{Retention, VolumePolicy};

use crate::codec::{mirror, words};

words! {
    Overlap { Skip, Queue, Replace }
    Scheme { Http, Https }
}

mirror!(LabelFields {
    stack: same,
    fork: maybe,
    starts_empty: same,
    outlives_stack: same,
    compose_names: same,
    version_of: same,
    predefined: same,
    file_image: same,
    commit: maybe,
    error_limit: maybe,
    has_access_log: same,
    routes: list,
    route_options: filled,
    schedule: maybe,
    shares_names: same,
    max_unavailable: same,
    keeps_binds: same,
    placeholder_binds: same,
    shared_folders: same,
    macvlan_parents: same,
    is_rehearsal_check: same,
    keeps_unhealthy: same,
    readiness: maybe,
    compose_volumes: same,
    waived_constraints: same,
    scope: maybe_word,
    policy: filled,
} as { job_timeout_ns = job_timeout: maybe_span });
mirror!(Fork { source: same, allows_outbound: same });
mirror!(Route {
    host: addr,
    path: same,
    port: maybe_port,
    scheme: maybe_word,
    certificate: maybe,
    redirect_to: maybe_addr
});
mirror!(RouteOptions {
    allow: addrs,
    basic_auth: same,
    forward_auth: maybe,
    headers: same,
    compress: same,
    sticky: same
} as { response_timeout_ns = response_timeout: maybe_span });
mirror!(ForwardAuth { service: same, path: same, headers: same });
mirror!(ReadinessCheck { command: same } as { interval_ns = interval: span });
mirror!(OwnCertificate { chain: same, key: same });
mirror!(ScheduleSpec { line: same, zone: same, overlap: word });
mirror!(VolumePolicy {
    schedule: maybe,
    is_backup_off: same,
    verify: maybe,
    retention: maybe,
    before: same,
    service: same,
    path: same,
    rate_limit: same,
    log: same,
    is_shared: same,
} as {
    history_ns = history: maybe_span,
    standby_ns = standby: maybe_span,
    auto_failover_ns = auto_failover: maybe_span,
    max_pause_ns = max_pause: maybe_span,
});
mirror!(Retention {
    last: same,
    hourly: same,
    daily: same,
    weekly: same,
    monthly: same,
    yearly: same,
} as { within_ns = within: span });
