//! Nodes.

use swarm_types::Node;
use swarm_types::cdi::CdiDevice;
use swarm_types::object::host_facts::{
    CrashingContainer, DiskUse, ExposedPort, HostFacts, OomCause, OomKill,
};
use swarm_types::object::node::{
    NodeAttachment, NodeDescription, NodeSession, NodeState, NodeStatus, Plugin, StopNotice,
    TlsInfo,
};
use swarm_types::spec::node::{Availability, Membership, NodeRole, NodeSpec};

use crate::codec::{mirror, words};

words! {
    NodeRole { Worker, Manager }
    OomCause { Limit, Host }
    Membership { Pending, Accepted }
    Availability { Active, Pause, Drain }
    NodeState { Unknown, Down, Ready, Disconnected }
    StopNotice { Daemon, Host }
}

mirror!(NodeSpec {
    annotations: need,
    role: word,
    membership: word,
    availability: word,
    public_addr: maybe_addr,
});
mirror!(Node {
    id: id,
    meta: need,
    spec: need,
    description: need,
    status: need,
    role: word,
    key_fingerprint: same,
    session: maybe,
    attachments: list,
    volumes: list,
    pool: maybe,
    unreported_since: same,
    manager_key: same,
} as { revoked_at_ns = revoked_at: maybe_time });
mirror!(NodeDescription {
    hostname: same,
    platform: need,
    nano_cpus: same,
    memory_bytes: same,
    generic: list,
    devices: list,
    engine_version: same,
    level: same,
    engine_labels: same,
    plugins: list,
    tls: need,
    data_path_addr: maybe_addr,
    underlay_mtu: same,
    outbound_addr: maybe_addr,
    warnings: faults,
    host: filled,
    peer_port: small,
});
mirror!(CdiDevice { kind: same, name: same, units: same });
mirror!(HostFacts {
    tcp_ports: smalls,
    udp_ports: smalls,
    subnets: addrs,
    drops_forwarded: same,
    encrypts: same,
    worn_key: same,
    nearly_full_disks: list,
    has_memory_pressure: same,
    free_memory_bytes: same,
    oom_kills: list,
    exposed_ports: list,
    crashing_containers: list,
    is_renewal_overdue: same,
} as { certificate_expires_at_ns = certificate_expires_at: maybe_time });
mirror!(CrashingContainer { name: same });
mirror!(OomKill { container: id, cause: word });
mirror!(ExposedPort { port: small, protocol: word, is_ipv6: same });
mirror!(DiskUse { dir: same, percent_used: same });
mirror!(Plugin { kind: same, name: same });
mirror!(TlsInfo { trust_root: same, issuer_subject: same, issuer_public_key: same });
mirror!(NodeStatus {
    state: word,
    fault: maybe_fault,
    addr: same,
    hostname_taken: same,
    host_stops: same,
} as {
    stopped_at_ns = stopped_at: maybe_time,
    down_at_ns = down_at: maybe_time,
    returned_at_ns = returned_at: maybe_time,
    activated_at_ns = activated_at: maybe_time,
});
mirror!(NodeSession { id: id, manager: id, boot_id: same }
    as { opened_at_ns = opened_at: time });
mirror!(NodeAttachment { network: id, address: addr });
