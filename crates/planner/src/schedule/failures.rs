//! Counts the recent failures of each service on each node.
//!
//! The reaper can delete failed tasks before the five minutes are over, so the count is kept here.
//! A new leader only knows the failures that are still in the state.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swarm_types::{ClusterTime, NodeId, ServiceId, Task, TaskId};

/// Period in which a failure counts.
const FAILURE_WINDOW: Duration = Duration::from_secs(300);
/// Number of failures from which a node is avoided.
pub(super) const FAULTY_NODE_FAILURES: u32 = 5;
/// Maximum number of stored failures of a service on a node.
const MAX_FAILURES: usize = 64;

/// A service with a version of its spec.
type Of = (ServiceId, u64);

/// Recent failures by service, spec version and node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures(BTreeMap<Of, BTreeMap<NodeId, VecDeque<(TaskId, ClusterTime)>>>);

impl Failures {
    /// Counts the task if it has failed. Repeated calls for the same task count once. Tasks of
    /// global services are ignored, because they cannot choose a node.
    pub(crate) fn note(&mut self, task: &Task) {
        let (Some(service), Some(node)) = (task.service(), task.node) else { return };
        if !task.has_failed() || task.template.global {
            return;
        }
        let at = task.status.applied_at;
        let of = (service, task.spec_version());
        if !self.0.contains_key(&of) {
            self.forget_before(service, at);
        }
        let failures = self.0.entry(of).or_default().entry(node).or_default();
        if !failures.iter().any(|(other, _)| *other == task.id) {
            failures.push_back((task.id, at));
        }
        if failures.len() > MAX_FAILURES {
            failures.pop_front();
        }
    }

    /// Removes deleted services.
    pub(crate) fn retain(&mut self, stays: impl Fn(&ServiceId) -> bool) {
        self.0.retain(|(service, _), _| stays(service));
    }

    /// Removes other spec versions of a service if none of their failures still counts.
    fn forget_before(&mut self, service: ServiceId, now: ClusterTime) {
        self.0.retain(|(of, _), nodes| {
            let recent =
                |failures: &VecDeque<_>| failures.iter().any(|(_, at)| is_recent(*at, now));
            *of != service || nodes.values().any(recent)
        });
    }

    /// The nodes to avoid, each with its number of failures. Nodes with few failures are left out.
    pub(super) fn many(&self, service: Option<ServiceId>, version: u64, now: ClusterTime) -> Many {
        let nodes = service.and_then(|service| self.0.get(&(service, version)));
        let count = |failures: &VecDeque<(TaskId, ClusterTime)>| {
            failures.iter().filter(|(_, at)| is_recent(*at, now)).count()
        };
        let counts = nodes.into_iter().flatten().map(|(node, failures)| (*node, count(failures)));
        let counts = counts.filter_map(|(node, count)| Some((node, u32::try_from(count).ok()?)));
        Many(counts.filter(|(_, count)| *count >= FAULTY_NODE_FAILURES).collect())
    }
}

/// The nodes to avoid.
pub(super) struct Many(BTreeMap<NodeId, u32>);

impl Many {
    /// Number of failures on a node; 0 if there are few.
    pub(super) fn on(&self, node: NodeId) -> u32 {
        if self.0.is_empty() { 0 } else { self.0.get(&node).copied().unwrap_or(0) }
    }
}

fn is_recent(at: ClusterTime, now: ClusterTime) -> bool {
    now.since(at) < FAILURE_WINDOW
}
