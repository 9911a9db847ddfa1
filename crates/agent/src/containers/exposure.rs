//! Collects the host access of a container, and what it shares with services.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use swarm_proto::field;
use swarm_proto::v1::ContainerSettings;
use swarm_types::TaskId;
use swarm_types::host_access::{Exposure, host_access};
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::task::TaskSpec;

use super::Containers;
use crate::executor::host_options;

/// Fails with the reason if a container must not run, because a deployer would get its host access.
pub type HostAccessCheck =
    Box<dyn Fn(ContainerExposure) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// What the plain containers of a node can tell about an [`Exposure`]. They don't know the specs of tasks.
#[derive(Debug, Default)]
pub struct ContainerExposure {
    /// Without the host access of tasks.
    pub own: Exposure,
    /// The tasks whose network or IPC namespace it joins.
    pub joined_tasks: Vec<TaskId>,
}

type All = BTreeMap<TaskId, ContainerSettings>;

impl Containers {
    /// The exposure of a container or task, together with the plain containers that share its processes.
    #[must_use]
    pub fn exposure(&self, id: TaskId) -> ContainerExposure {
        self.exposure_with(id, None)
    }

    /// `new` has the settings of a container that does not exist yet.
    pub(super) fn exposure_with(
        &self,
        id: TaskId,
        new: Option<&ContainerSettings>,
    ) -> ContainerExposure {
        let mut all = All::from_iter(new.map(|it| (id, it.clone())));
        for (id, entry) in self.all().iter() {
            all.extend(entry.view.borrow().container.settings.clone().map(|it| (*id, it)));
        }
        exposure(&all, id)
    }
}

/// Containers that share processes reach each other's files, so they count as one.
fn exposure(all: &All, id: TaskId) -> ContainerExposure {
    let mut exposure = ContainerExposure::default();
    let group = process_group(all, id);
    // As a sidecar, a container has the host access of the containers that it joins.
    let mut pending = Vec::from_iter(group.iter().copied());
    let mut seen = group.clone();
    while let Some(member) = pending.pop() {
        let is_in_group = group.contains(&member);
        let Some(container) = all.get(&member) else {
            let tasks =
                if is_in_group { &mut exposure.own.tasks } else { &mut exposure.joined_tasks };
            tasks.push(member);
            continue;
        };
        exposure.own.settings.extend(settings(container));
        if is_in_group {
            exposure.own.volumes.extend(volumes(container));
        }
        let ipc_of = container.options.as_ref().map(|it| &it.ipc_of);
        let joined = ipc_of.into_iter().chain([&container.network_of]).filter_map(|it| other(it));
        pending.extend(joined.filter(|it| seen.insert(*it)));
    }
    exposure
}

/// The containers and tasks that share processes with `id`, also through others, and `id` itself.
fn process_group(all: &All, id: TaskId) -> BTreeSet<TaskId> {
    let links = all.iter().filter_map(|(id, it)| Some([*id, other(&it.options.as_ref()?.pid_of)?]));
    let mut links = Vec::from_iter(links);
    let mut group = BTreeSet::from([id]);
    while let Some(at) = links.iter().position(|ends| ends.iter().any(|it| group.contains(it))) {
        group.extend(links.swap_remove(at));
    }
    group
}

fn other(id: &[u8]) -> Option<TaskId> {
    field::id(id, "container").ok()
}

fn spec(container: &ContainerSettings) -> Option<TaskSpec> {
    container.spec.clone()?.try_into().ok()
}

fn volumes(container: &ContainerSettings) -> Vec<String> {
    let spec = spec(container);
    let mounts = spec.iter().filter_map(TaskSpec::container).flat_map(|it| &it.mounts);
    let named = mounts.filter(|it| it.kind == MountKind::Volume && !it.source.is_empty());
    named.map(|it| it.source.clone()).collect()
}

/// Published ports do not count: a plain container has no other mode than `host`.
fn settings(container: &ContainerSettings) -> Vec<String> {
    let options = container.options.iter().flat_map(host_options::host_access);
    let of_spec = spec(container).map(|it| host_access(&it)).unwrap_or_default();
    of_spec.into_iter().map(|it| it.setting).chain(options).collect()
}

#[cfg(test)]
mod tests {
    use swarm_proto::v1::HostOptions;
    use swarm_types::spec::container::ContainerSpec;
    use swarm_types::spec::mount::Mount;
    use swarm_types::spec::task::TaskRuntime;

    use super::*;

    fn id(name: &str) -> TaskId {
        format!("{name:0>25}").parse().unwrap()
    }

    /// Parses a container such as `a pid=b privileged`.
    fn container(text: &str) -> (TaskId, ContainerSettings) {
        let mut words = text.split(' ');
        let own = id(words.next().unwrap());
        let mut spec = ContainerSpec { ipc: "private".to_owned(), ..ContainerSpec::default() };
        let mut options = HostOptions::default();
        let mut settings = ContainerSettings::default();
        for word in words {
            match word.split_once('=') {
                Some(("pid", name)) => options.pid_of = field::put_id(id(name)),
                Some(("net", name)) => settings.network_of = field::put_id(id(name)),
                Some(("rule", rule)) => options.device_rules.push(rule.to_owned()),
                Some((_, name)) => {
                    spec.mounts.push(Mount { source: name.into(), ..Mount::default() })
                }
                None => spec.privileged = true,
            }
        }
        let runtime = TaskRuntime::Container(Box::new(spec));
        settings.spec = Some((&TaskSpec { runtime, ..TaskSpec::default() }).into());
        settings.options = Some(options);
        (own, settings)
    }

    #[test]
    fn containers_that_share_processes_count_as_one() {
        for (containers, expected) in [
            ("a volume=v, b privileged", "v"),
            ("a volume=v rule=a", "device_cgroup_rules v"),
            ("a volume=v pid=b, b privileged", "privileged v"),
            ("a volume=v, b pid=a, c pid=b privileged", "privileged v"),
            ("a volume=v net=b, b privileged", "privileged v"),
            ("a volume=v net=b, b net=c, c privileged", "privileged v"),
            ("a volume=v net=task", "v task"),
            ("b pid=a volume=v", "v a"),
            ("a privileged net=b, b volume=v", "privileged"),
            ("a pid=b privileged, b pid=task", "privileged task"),
        ] {
            let all = containers.split(", ").map(container).collect();

            let ContainerExposure { own, joined_tasks } = exposure(&all, id("a"));

            let Exposure { settings, volumes, tasks } = own;
            let tasks = tasks
                .iter()
                .chain(&joined_tasks)
                .map(|it| it.as_str().trim_start_matches('0').to_owned());
            let found = [settings, volumes, tasks.collect()].concat();
            assert_eq!(found.join(" "), expected, "{containers}");
        }
    }
}
