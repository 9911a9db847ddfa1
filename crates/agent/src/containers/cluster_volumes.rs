//! Containers that write to a volume of the cluster. They pass no admission, so their node warns the
//! user and reports them to the managers. A database server among them obeys the same rule as that of a task.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use swarm_proto::v1::local_container::Phase;
use swarm_runtime::{Earlier, Owners, Status, Tenure};
use swarm_types::labels::Kind;
use swarm_types::object::host_facts::CrashingContainer;
use swarm_types::spec::Annotations;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::MountKind;
use swarm_types::{Task, TaskId};
use tokio::sync::watch;

use super::Containers;
use super::peers::Peers;
use crate::standalone::Standalone;
use crate::store::LocalTasks;
use crate::tenure;

impl Standalone for Containers {
    fn has(&self, id: TaskId) -> bool {
        self.all().contains_key(&id) || self.0.parts.records.has(id.as_str())
    }

    fn written_volumes(&self) -> BTreeSet<String> {
        let runs =
            |phase: Phase| matches!(phase, Phase::Running | Phase::Paused | Phase::Restarting);
        let running: Vec<TaskId> = (self.all().iter())
            .filter(|(_, entry)| runs(entry.view.borrow().container.phase()))
            .map(|(id, _)| *id)
            .collect();
        let specs = running.into_iter().filter_map(|id| self.spec(id));
        specs.filter_map(|it| it.container().map(written)).flatten().collect()
    }

    fn crashing(&self) -> Vec<CrashingContainer> {
        let crashing = self.list().into_iter().filter(|it| it.is_crash_looping);
        let tasks = crashing.filter_map(|it| Task::try_from(it.task?).ok());
        tasks.map(|task| CrashingContainer { name: task.name() }).collect()
    }
}

/// Tells the runtime which servers keep their data while they are down.
#[derive(Debug)]
pub(super) struct NodeOwners {
    pub(super) peers: watch::Receiver<Peers>,
    /// `None` until an agent has loaded them.
    pub(super) tasks: Option<LocalTasks>,
}

impl Owners for NodeOwners {
    fn tenure(&self, earlier: Earlier<'_>) -> Tenure {
        let Ok(id) = earlier.container.parse() else { return Tenure::Released };
        if let Some(peer) = self.peers.borrow().get(&id) {
            return if peer.will_restart { Tenure::Kept } else { Tenure::Released };
        }
        // After a reboot, plain containers start before the agent does.
        let Some(tasks) = &self.tasks else { return Tenure::Kept };
        let tasks = tasks.subscribe();
        let tasks = tasks.borrow();
        let Some(local) = tasks.get(&id) else { return Tenure::Released };
        let newcomer = earlier.newcomer.parse().ok().and_then(|id| tasks.get(&id));
        let newcomer = newcomer.map(|it| &it.task);
        tenure::of_task(&tasks, &local.task, earlier.target, newcomer, Instant::now())
    }
}

impl Containers {
    /// From now on, the runtime also learns which of these tasks keep their data.
    pub(crate) fn answer_for(&self, tasks: LocalTasks) {
        let parts = &self.0.parts;
        let owners = NodeOwners { peers: parts.peers.subscribe(), tasks: Some(tasks) };
        parts.executor.runtime.set_owners(Arc::new(owners));
    }

    /// A warning for each `single` volume in use to which a new container may write.
    pub(super) async fn second_writer_warnings(&self, spec: &ContainerSpec) -> Vec<String> {
        let mut warnings = Vec::new();
        for name in written(spec) {
            let Some(task) = self.task_on(&name).await else { continue };
            warnings.push(format!(
                "volume {name} gets a second writer, which can corrupt a database: task {task} \
                 runs on it; mount it read-only, or stop that service first"
            ));
        }
        warnings
    }

    /// A task that runs on a marked copy that is not shared. Errors of the runtime give `None`: they
    /// also fail the creation of the container.
    async fn task_on(&self, name: &str) -> Option<TaskId> {
        let runtime = &self.0.parts.executor.runtime;
        runtime.storage().reported_volume(name).await.ok()??.mark?;
        let labels = runtime.storage().volume(name).await.ok()??.labels;
        if Annotations::of(Kind::Volume, name.to_owned(), labels).fields.policy.is_shared {
            return None;
        }
        let users = runtime.volume_users().await.ok()?.remove(name)?;
        for id in users {
            let Some(task) = id.parse::<TaskId>().ok().filter(|it| !self.has(*it)) else {
                continue;
            };
            if let Ok(Status::Running { .. } | Status::Paused { .. }) = runtime.status(&id).await {
                return Some(task);
            }
        }
        None
    }
}

fn written(spec: &ContainerSpec) -> BTreeSet<String> {
    let volumes = spec.mounts.iter().filter(|it| it.kind == MountKind::Volume && !it.read_only);
    volumes.map(|it| it.source.clone()).filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::mount::Mount;

    use super::*;

    #[test]
    fn only_named_writable_volumes_count() {
        let mount = |kind, source: &str, read_only| Mount {
            kind,
            source: source.into(),
            read_only,
            ..Mount::default()
        };
        let mounts = vec![
            mount(MountKind::Volume, "db", false),
            mount(MountKind::Volume, "assets", true),
            mount(MountKind::Volume, "", false),
            mount(MountKind::Bind, "/srv", false),
        ];

        let names = written(&ContainerSpec { mounts, ..ContainerSpec::default() });

        assert_eq!(Vec::from_iter(names), ["db"]);
    }
}
