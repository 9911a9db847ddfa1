//! Words of Docker's API for values that are enums here.

use swarm_proto::v1::RestartMode;
use swarm_types::spec::container::Isolation;
use swarm_types::spec::mount::{Consistency, MountKind};
use swarm_types::spec::service::{EndpointMode, FailureAction, PublishMode, UpdateOrder};
use swarm_types::spec::task::{NetworkTarget, RestartCondition};

/// The network of a container that names none.
pub const BRIDGE: &str = "bridge";
/// The restart policies of containers.
pub const RESTART_MODES: [(&str, RestartMode); 4] = [
    ("no", RestartMode::Unspecified),
    ("on-failure", RestartMode::OnFailure),
    ("always", RestartMode::Always),
    ("unless-stopped", RestartMode::UnlessStopped),
];

pub const fn failure_action(action: FailureAction) -> &'static str {
    match action {
        FailureAction::Pause => "pause",
        FailureAction::Continue => "continue",
        FailureAction::Rollback => "rollback",
    }
}

pub const fn update_order(order: UpdateOrder) -> &'static str {
    match order {
        UpdateOrder::StopFirst => "stop-first",
        UpdateOrder::StartFirst => "start-first",
    }
}

pub const fn endpoint_mode(mode: EndpointMode) -> &'static str {
    match mode {
        EndpointMode::Vip => "vip",
        EndpointMode::DnsRr => "dnsrr",
    }
}

pub const fn publish_mode(mode: PublishMode) -> &'static str {
    match mode {
        PublishMode::Ingress => "ingress",
        PublishMode::Host => "host",
    }
}

pub const fn mount_kind(kind: MountKind) -> &'static str {
    match kind {
        MountKind::Bind => "bind",
        MountKind::Volume => "volume",
        MountKind::Tmpfs => "tmpfs",
        MountKind::NamedPipe => "npipe",
        MountKind::Cluster => "cluster",
        MountKind::Image => "image",
    }
}

/// Empty for the default.
pub const fn consistency(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::Default => "",
        Consistency::Full => "consistent",
        Consistency::Cached => "cached",
        Consistency::Delegated => "delegated",
    }
}

pub(crate) const fn isolation(isolation: Isolation) -> &'static str {
    match isolation {
        Isolation::Default => "default",
        Isolation::Process => "process",
        Isolation::HyperV => "hyperv",
    }
}

pub(crate) const fn restart_condition(condition: RestartCondition) -> &'static str {
    match condition {
        RestartCondition::None => "none",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Any => "any",
    }
}

/// A network as clients name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NamedNetwork {
    /// The gateway bridge. Tasks that name no network are on it.
    Bridge,
    /// Another network that every node has.
    Node(NetworkTarget),
    /// A network of the cluster, by id or name.
    Cluster,
}

pub(crate) fn named_network(name: &str) -> NamedNetwork {
    match name {
        "bridge" | "default" | "" => NamedNetwork::Bridge,
        "host" => NamedNetwork::Node(NetworkTarget::Host),
        "none" => NamedNetwork::Node(NetworkTarget::None),
        _ => NamedNetwork::Cluster,
    }
}

pub fn network(target: NetworkTarget) -> String {
    match target {
        NetworkTarget::Host => "host".to_owned(),
        NetworkTarget::None => "none".to_owned(),
        NetworkTarget::Network(id) => id.to_string(),
    }
}
