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
type ServiceVersion = (ServiceId, u64);

/// The failed tasks on one node with their times, in the order in which they were noted.
type FailedTasks = VecDeque<(TaskId, ClusterTime)>;

/// Recent failures by service, spec version and node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures(BTreeMap<ServiceVersion, BTreeMap<NodeId, FailedTasks>>);

impl Failures {
    /// Counts the task if it has failed. Repeated calls for the same task count once. Tasks of
    /// global services are ignored, because they cannot choose a node.
    pub(crate) fn note(&mut self, task: &Task) {
        let (Some(service), Some(node)) = (task.service(), task.node) else { return };
        if !task.has_failed() || task.template.global {
            return;
        }
        let failed_at = task.status.applied_at;
        let version = (service, task.spec_version());
        // This version fails for the first time. Clean up, so that updates don't pile up entries.
        if !self.0.contains_key(&version) {
            self.forget_old_versions(service, failed_at);
        }
        let failures = self.0.entry(version).or_default().entry(node).or_default();
        let is_counted = failures.iter().any(|(id, _)| *id == task.id);
        if !is_counted {
            failures.push_back((task.id, failed_at));
        }
        if failures.len() > MAX_FAILURES {
            failures.pop_front();
        }
    }

    /// Removes deleted services.
    pub(crate) fn retain(&mut self, stays: impl Fn(&ServiceId) -> bool) {
        self.0.retain(|(service, _), _| stays(service));
    }

    /// Removes the spec versions of a service that have no recent failure.
    fn forget_old_versions(&mut self, service: ServiceId, now: ClusterTime) {
        self.0.retain(|(id, _), nodes| {
            if *id != service {
                return true;
            }
            nodes.values().flatten().any(|(_, at)| is_recent(*at, now))
        });
    }

    /// The nodes to avoid, each with its number of failures. Nodes with few failures are left out.
    pub(super) fn avoided_nodes(
        &self,
        service: Option<ServiceId>,
        version: u64,
        now: ClusterTime,
    ) -> AvoidedNodes {
        let mut avoided = BTreeMap::new();
        let nodes = service.and_then(|service| self.0.get(&(service, version)));
        for (node, failures) in nodes.into_iter().flatten() {
            let recent = failures.iter().filter(|(_, at)| is_recent(*at, now)).count();
            if let Ok(recent) = u32::try_from(recent)
                && recent >= FAULTY_NODE_FAILURES
            {
                avoided.insert(*node, recent);
            }
        }
        AvoidedNodes(avoided)
    }
}

/// The nodes to avoid.
pub(super) struct AvoidedNodes(BTreeMap<NodeId, u32>);

impl AvoidedNodes {
    /// Number of failures on a node; 0 if there are few.
    pub(super) fn failures_on(&self, node: NodeId) -> u32 {
        if self.0.is_empty() { 0 } else { self.0.get(&node).copied().unwrap_or(0) }
    }
}

fn is_recent(at: ClusterTime, now: ClusterTime) -> bool {
    now.since(at) < FAILURE_WINDOW
}
