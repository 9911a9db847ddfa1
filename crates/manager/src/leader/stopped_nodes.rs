//! Decides about nodes that announced a stop. Pure.
//!
//! A node with a stopped daemon keeps its tasks for a limited time. That time is computed from the
//! replicated state, so a change of leader does not extend it. A paused node keeps its tasks
//! without a limit.

use std::time::Duration;

use swarm_types::fault::NodeFault;
use swarm_types::object::node::NodeState;
use swarm_types::spec::node::Availability;
use swarm_types::{Change, ClusterTime, Node, NodeId, StopNotice};

use super::heartbeat_timeout::Silent;

/// Declares nodes down whose daemon has been stopped for longer than `grace`, or whose host was
/// shut down, because no task runs there.
pub(crate) fn overdue<'a>(
    nodes: impl Iterator<Item = &'a Node>,
    grace: Duration,
    now: ClusterTime,
) -> impl Iterator<Item = (NodeId, Change)> {
    nodes.filter_map(move |node| {
        let stopped_at = node.status.stopped_at?;
        let is_off = node.status.state == NodeState::Disconnected;
        let is_over = node.status.host_stops || now.since(stopped_at) >= grace;
        if !is_off || !is_over || node.spec.availability == Availability::Pause {
            return None;
        }
        let fault = if node.status.host_stops {
            NodeFault::HostStopped
        } else {
            NodeFault::DaemonStoppedTooLong { grace }
        };
        let session = node.session.as_ref().map(|session| session.id);
        Some((node.id, Change::NodeDown { node: node.id, session, fault }))
    })
}

/// The change that declares a silent node down. `None` for a paused node that announced the
/// shutdown of its host, because it keeps its tasks.
pub(crate) fn give_up_silent(node: Option<&Node>, silent: &Silent) -> Change {
    let is_in_grace = node.is_some_and(|node| {
        node.status.host_stops && node.spec.availability == Availability::Pause
    });
    if is_in_grace && let Some(session) = silent.session {
        return Change::StopNode { node: silent.node, session, notice: StopNotice::Daemon };
    }
    Change::NodeDown {
        node: silent.node,
        session: silent.session,
        fault: NodeFault::HeartbeatFailure,
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;
    use crate::leader::heartbeat_timeout::tests::node;

    const GRACE: Duration = Duration::from_secs(120);

    /// A node whose daemon was stopped at second 100.
    fn stopped() -> Node {
        let mut node = node(&mut IdSource::seeded(1));
        node.status.state = NodeState::Disconnected;
        node.status.stopped_at = Some(ClusterTime(0).after(Duration::from_secs(100)));
        node
    }

    fn is_given_up(node: &Node, second: u64) -> bool {
        let now = ClusterTime(0).after(Duration::from_secs(second));
        overdue(std::iter::once(node), GRACE, now).count() == 1
    }

    #[test]
    fn a_stopped_daemon_keeps_its_tasks_for_the_grace() {
        let mut node = stopped();

        assert_eq!([219, 220].map(|second| is_given_up(&node, second)), [false, true]);
        node.spec.availability = Availability::Pause;
        assert!(!is_given_up(&node, 1_000_000));
    }

    #[test]
    fn a_host_that_was_shut_down_keeps_its_tasks_only_if_it_is_paused() {
        let mut node = stopped();
        node.status.host_stops = true;

        assert!(is_given_up(&node, 101));
        node.spec.availability = Availability::Pause;
        assert!(!is_given_up(&node, 1_000_000));
    }

    #[test]
    fn silence_is_a_stop_only_after_a_notice() {
        let mut node = node(&mut IdSource::seeded(1));
        node.spec.availability = Availability::Pause;
        let silent = Silent { node: node.id, session: node.session.as_ref().map(|it| it.id) };
        let is_down =
            |node: &Node| matches!(give_up_silent(Some(node), &silent), Change::NodeDown { .. });

        assert!(is_down(&node));
        node.status.host_stops = true;
        assert!(!is_down(&node));
        node.spec.availability = Availability::Active;
        assert!(is_down(&node));
    }
}
