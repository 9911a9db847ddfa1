//! Events of containers that belong to no task: these start and end more than once.

use std::collections::BTreeMap;

use swarm_client::LocalTask;
use swarm_proto::v1::LocalContainer;
use swarm_proto::v1::local_container::Phase;
use swarm_types::{TaskId, Timestamp};

use super::Event;
use super::containers::event;
use crate::view::json;

/// The containers at the last call of [`Self::changes`]; `None` before the first one.
#[derive(Debug, Default)]
pub(super) struct Plain(Option<BTreeMap<TaskId, LocalTask>>);

impl Plain {
    /// Events since the last call. The first call returns none: its containers existed before.
    pub(super) fn changes(&mut self, found: Vec<LocalTask>, now: Timestamp) -> Vec<Event> {
        let found: BTreeMap<TaskId, LocalTask> =
            found.into_iter().map(|local| (local.task.id, local)).collect();
        let Some(before) = self.0.replace(found.clone()) else { return Vec::new() };
        let mut events = Vec::new();
        for (id, local) in &found {
            for (action, at) in steps(before.get(id), local, now) {
                let mut event = event(&local.task, &action, at);
                if let Some(before) = before.get(id).filter(|_| action == "rename") {
                    event
                        .attributes
                        .insert("oldName".to_owned(), format!("/{}", before.task.name()));
                }
                if action == "die" {
                    let seconds = at.since(local.task.ran_at).as_secs();
                    event.attributes.insert("execDuration".to_owned(), seconds.to_string());
                }
                events.push(event);
            }
        }
        for (_, local) in before.iter().filter(|(id, _)| !found.contains_key(id)) {
            if runs(local) {
                events.push(event(&local.task, "die", now));
            }
            events.push(event(&local.task, "destroy", now));
        }
        events
    }
}

fn runs(local: &LocalTask) -> bool {
    let phase = local.container.as_ref().map(|container| container.phase());
    matches!(phase, Some(Phase::Running | Phase::Paused))
}

/// What happened to a container, in order.
fn steps(before: Option<&LocalTask>, now: &LocalTask, at: Timestamp) -> Vec<(String, Timestamp)> {
    let empty = LocalContainer::default();
    let was = before.and_then(|local| local.container.as_deref()).unwrap_or(&empty);
    let is = now.container.as_deref().unwrap_or(&empty);
    let mut steps = Vec::new();
    let mut step = |action: &str, at: Timestamp| steps.push((action.to_owned(), at));
    if before.is_none() {
        step("create", now.task.meta.created_at);
    } else if before.is_some_and(|it| it.task.name() != now.task.name()) {
        step("rename", at);
    }
    let has_started = is.started_at_ns != was.started_at_ns;
    if has_started {
        if was.finished_at_ns < was.started_at_ns {
            step("die", at);
        }
        step("start", Timestamp(is.started_at_ns));
    }
    match (was.phase(), is.phase()) {
        (Phase::Running, Phase::Paused) => step("pause", at),
        (Phase::Paused, Phase::Running) if !has_started => step("unpause", at),
        _ => {}
    }
    if is.finished_at_ns >= is.started_at_ns && is.finished_at_ns != was.finished_at_ns {
        if now.task.status.container.as_ref().is_some_and(|it| it.out_of_memory) {
            step("oom", Timestamp(is.finished_at_ns));
        }
        step("die", Timestamp(is.finished_at_ns));
    }
    let health =
        |local: &LocalTask| json::health(local).filter(|it| *it != "starting" && runs(local));
    if let Some(word) = health(now).filter(|word| before.and_then(health) != Some(word)) {
        step(&format!("health_status: {word}"), at);
    }
    steps
}

#[cfg(test)]
mod tests {
    use swarm_types::TaskState;

    use super::*;
    use crate::view::fixture;

    fn container(phase: Phase, started_at_ns: i64, finished_at_ns: i64) -> LocalTask {
        let container = LocalContainer {
            phase: phase.into(),
            started_at_ns,
            finished_at_ns,
            ..LocalContainer::default()
        };
        LocalTask {
            task: fixture::task(TaskState::Running),
            health: None,
            container: Some(Box::new(container)),
        }
    }

    #[test]
    fn each_run_emits_events() {
        let mut plain = Plain::default();
        let mut reported = |found: Vec<LocalTask>| {
            let events = plain.changes(found, Timestamp(99));
            events.into_iter().map(|event| event.action).collect::<Vec<_>>()
        };

        assert_eq!(reported(vec![]), [""; 0]);
        assert_eq!(reported(vec![container(Phase::Created, 0, 0)]), ["create"]);
        assert_eq!(reported(vec![container(Phase::Running, 5, 0)]), ["start"]);
        assert_eq!(reported(vec![container(Phase::Paused, 5, 0)]), ["pause"]);
        assert_eq!(reported(vec![container(Phase::Running, 5, 0)]), ["unpause"]);
        assert_eq!(reported(vec![container(Phase::Running, 7, 0)]), ["die", "start"]);
        assert_eq!(reported(vec![container(Phase::Exited, 7, 8)]), ["die"]);
        assert_eq!(reported(vec![container(Phase::Exited, 9, 10)]), ["start", "die"]);
        assert_eq!(reported(vec![]), ["destroy"]);
        assert_eq!(reported(vec![container(Phase::Exited, 9, 10)]), ["create", "start", "die"]);
    }
}
