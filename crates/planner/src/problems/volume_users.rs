//! Problems with the number of services that use a volume.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::problem::{Problem, ProblemKind, Severity};

use super::fault;
use super::volumes::{key, of_volume};
use crate::VolumeStatus;
use crate::deployment::jobs::is_finished;
use crate::volumes::other_stacks;
use crate::volumes::writers::{
    Data, Writer, WriterIndex, container_host, describe_several, is_declared, on_foreign_storage,
    written,
};

pub(super) fn second_writers(view: &Snapshot, statuses: &[VolumeStatus]) -> Vec<Problem> {
    let (mut index, mut all) = (WriterIndex::new(view), Vec::new());
    for volume in statuses.iter().map(|it| &it.volume).filter(|it| it.scope == VolumeScope::Single)
    {
        let data = Data::Volume(volume.name().to_owned());
        let mut writers = index.among(&view.possible_users(volume.name()), &data);
        if describe_several(view, &data, &writers).is_none() {
            continue;
        }
        writers.retain(|it| !is_finished(view, it.service));
        all.extend(second_writer(view, &key(volume), &volume.stack, &data, &writers));
    }
    for ((stack, data), writers) in untracked_writers(view) {
        if is_declared(view, &data, &writers) {
            continue;
        }
        let key = format!("stack/{stack}/{data}");
        let mut rivals = writers.iter().map(|it| on_foreign_storage(*it, &writers));
        all.extend(rivals.find_map(|it| second_writer(view, &key, stack, &data, &it)));
    }
    for service in view.services() {
        let Some(text) = other_stacks::second_writer(view, service) else { continue };
        let (name, stack) = (&service.spec.annotations.name, service.spec.annotations.stack());
        all.push(Problem {
            severity: Severity::Warning,
            stack: stack.to_owned(),
            advice: "stop one of them, or give each its own folder".to_owned(),
            ..fault(format!("service/{name}/second_writer"), ProblemKind::SecondWriter, name, &text)
        });
    }
    all
}

/// The writers of host folders and of volumes with options, by stack.
fn untracked_writers(view: &Snapshot) -> BTreeMap<(&str, Data), Vec<Writer<'_>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for service in view.services().map(|it| &**it) {
        let stack = service.spec.annotations.stack();
        let mut mounts = service.spec.task.container().into_iter().flat_map(|it| &it.mounts);
        if stack.is_empty()
            || mounts.all(|it| Data::untracked(it).is_none())
            || is_finished(view, service)
        {
            continue;
        }
        for (data, tasks) in written(view, service.id, &service.spec) {
            if !matches!(data, Data::Volume(_)) {
                all.entry((stack, data)).or_default().push(Writer { service, tasks });
            }
        }
    }
    all
}

fn second_writer(
    view: &Snapshot,
    key: &str,
    stack: &str,
    data: &Data,
    writers: &[Writer<'_>],
) -> Option<Problem> {
    let names = describe_several(view, data, writers)?;
    if container_host(view, data).is_none() && is_declared(view, data, writers) {
        return None;
    }
    let text =
        format!("{data} has a second writer, which can corrupt a database: {names} write to it");
    let service = writers.first()?.name();
    Some(Problem {
        severity: Severity::Warning,
        stack: stack.to_owned(),
        advice: format!("stop all but one, or mount it read-only; {}", data.how_to_share(view)),
        ..fault(format!("{key}/second_writer"), ProblemKind::SecondWriter, service, &text)
    })
}

pub(super) fn unused(status: &VolumeStatus) -> Option<Problem> {
    let (volume, name) = (&*status.volume, status.volume.name());
    let has_data = volume.scope == VolumeScope::PerNode || volume.copy.has_data();
    (status.services.is_empty() && has_data && !status.copies.is_empty()).then(|| {
        let text = format!("volume {name} has data, and no service mounts it");
        let advice = format!(
            "mount it again (in a compose file, give the volume `name: {name}`), or remove it if you \
             do not need it; `swarm volume inspect {name}` shows where it is"
        );
        let (key, kind) = (format!("{}/unused_volume", key(volume)), ProblemKind::UnusedVolume);
        Problem { severity: Severity::Warning, ..of_volume(volume, key, kind, &text, &advice) }
    })
}

/// Marked copies whose volume the state lacks, as after a restore of the managers to an earlier time.
pub(super) fn unrecorded(view: &Snapshot) -> Vec<Problem> {
    let mut all = Vec::new();
    for node in view.nodes().filter(|node| node.status.state == NodeState::Ready) {
        for copy in &node.volumes {
            let name = &copy.name;
            if copy.mark.is_none_or(|it| view.volume(&it.volume).is_some())
                || view.volume_by_name(name).is_some()
            {
                continue;
            }
            let host = node.reference(view.namesakes(node));
            let key = format!("node/{}/unused_volume/{name}", node.id);
            let text = format!(
                "volume {name} on {host} has data that this cluster has no record of, and no service \
                 mounts it"
            );
            let advice = format!(
                "deploy a service that mounts it, and adopt the copy as `swarm doctor` then advises; \
                 if you do not need its data: `swarm volume rm --node {host} {name}`"
            );
            let problem = fault(key, ProblemKind::UnusedVolume, name, &text);
            all.push(Problem { severity: Severity::Warning, advice, ..problem });
        }
    }
    all
}
