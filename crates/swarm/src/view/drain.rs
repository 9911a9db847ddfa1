//! Tasks that hold up the drain of their node.

use std::collections::BTreeMap;

use swarm_types::fault::TaskFault;
use swarm_types::spec::node::Availability;
use swarm_types::{Node, Task, TaskId, TaskState};

use super::task_table::host;

/// The tasks that serve on a drained node although a replacement has failed, each with that failure.
/// `tasks` must contain the history.
pub(crate) fn blocked(tasks: &[Task], nodes: &[Node]) -> BTreeMap<TaskId, TaskFault> {
    let node_of = |task: &Task| nodes.iter().find(|node| Some(node.id) == task.node);
    let reason = |old: &Task| {
        let serves = old.wanted() && old.status.state == TaskState::Running && !old.template.global;
        let drained =
            node_of(old).filter(|it| serves && it.spec.availability == Availability::Drain)?;
        // Failures before the drain belong to an update or to rebalancing.
        let since = drained.meta.spec_version.max(old.meta.spec_version);
        let failed = tasks.iter().filter(|new| {
            let is_successor = (new.service(), new.slot) == (old.service(), old.slot);
            is_successor && new.has_failed() && new.meta.spec_version > since
        });
        let last = failed.max_by_key(|new| new.meta.spec_version)?;
        let node = node_of(last).map_or("a removed node", host).to_owned();
        let cause = Box::new(last.status.fault.clone()?);
        Some((old.id, TaskFault::DrainBlocked { node, cause }))
    };
    tasks.iter().filter_map(reason).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::fixture;

    #[test]
    fn drain_is_blocked_only_by_a_failed_replacement_of_a_serving_task() {
        type Edit = fn(&mut Node, &mut Task, &mut Task);
        let cases: [(Edit, bool); 6] = [
            (|_, _, _| {}, true),
            (|node, _, _| node.spec.availability = Availability::Active, false),
            (|node, _, _| node.meta.spec_version = 9, false),
            (|_, old, _| old.desired = TaskState::Shutdown, false),
            (|_, _, new| new.status.state = TaskState::Preparing, false),
            (|_, _, new| new.slot = 2, false),
        ];
        for (number, (edit, is_blocked)) in cases.into_iter().enumerate() {
            let web = fixture::service("web", 1);
            let mut w1 = fixture::node("w1", 1);
            let w2 = fixture::node("w2", 2);
            let mut old = fixture::task(&web, 1, 1);
            let mut new = fixture::task(&web, 1, 2);
            w1.spec.availability = Availability::Drain;
            old.node = Some(w1.id);
            new.node = Some(w2.id);
            new.meta.spec_version = 5;
            new.status.state = TaskState::Rejected;
            new.status.fault = Some(TaskFault::ContainerGone);
            edit(&mut w1, &mut old, &mut new);

            let cause = Box::new(TaskFault::ContainerGone);
            let reason = TaskFault::DrainBlocked { node: "w2".into(), cause };
            let expected = BTreeMap::from_iter(is_blocked.then_some((old.id, reason)));
            assert_eq!(blocked(&[old, new], &[w1, w2]), expected, "{number}");
        }
    }
}
