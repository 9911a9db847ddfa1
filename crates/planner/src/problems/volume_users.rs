//! Problems with the number of services that use a volume.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::volume_names::original;

use super::nodes;
use super::volumes::{export, key, of_volume, removal};
use super::wording::fault;
use crate::VolumeStatus;
use crate::data::writers::instances::Instances;
use crate::data::writers::{
    Data, WriterIndex, container_host, describe_several, how_to_mount, is_declared,
    on_foreign_storage, second_writer, written,
};
use crate::facts::mounts::Mounter;
use crate::facts::slots::is_finished;

/// Warns of data that has several writers: at most once for each volume, and for each host folder of a stack.
pub(super) fn second_writers(view: &Snapshot, statuses: &[VolumeStatus]) -> Vec<Problem> {
    let mut all = instance_clashes(view);
    all.extend(shared_volumes(view, statuses));
    all.extend(shared_untracked_data(view));
    // Several checks may find the same data. The first problem stays.
    let mut keys = BTreeSet::new();
    all.retain(|problem| keys.insert(problem.key.clone()));
    all
}

/// The clashes that [`Instances`] finds, except those of services that have finished.
fn instance_clashes(view: &Snapshot) -> Vec<Problem> {
    let mut all = Vec::new();
    let instances = Instances::new(view);
    for clash in view.services().flat_map(|it| instances.clashes(it)) {
        if !is_finished(view, clash.service) {
            let advice = clash.advice(view);
            all.push(problem(view, &clash.data, clash.service, &clash.writers(), advice));
        }
    }
    all
}

/// Warnings for the `single` volumes that have several writers.
fn shared_volumes(view: &Snapshot, statuses: &[VolumeStatus]) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut index = WriterIndex::new(view);
    for status in statuses {
        let volume = &status.volume;
        if volume.scope != VolumeScope::Single {
            continue;
        }
        let data = Data::Volume(volume.name().to_owned());
        let mut writers = index.among(&view.possible_users(volume.name()), &data);
        // Services that have finished write no more. `undeclared` counts the writers again without them.
        let has_several_writers = describe_several(view, &data, &writers).is_some();
        if has_several_writers {
            writers.retain(|writer| !is_finished(view, writer));
            all.extend(undeclared(view, &data, &writers));
        }
    }
    all
}

/// Warnings for the host folders and volumes with options that have several writers in one stack.
fn shared_untracked_data(view: &Snapshot) -> Vec<Problem> {
    let mut all = Vec::new();
    for ((_stack, data), writers) in untracked_writers(view) {
        // A deployment has declared that these services share the data.
        if is_declared(view, &data, &writers) {
            continue;
        }
        // Services often share a host folder on purpose. So only writers that conflict count, such as two that run
        // the same program.
        all.extend(writers.iter().find_map(|writer| {
            let rivals = on_foreign_storage(writer, &writers);
            undeclared(view, &data, &rivals)
        }));
    }
    all
}

/// The writers of host folders and of volumes with options, by stack.
fn untracked_writers(view: &Snapshot) -> BTreeMap<(&str, Data), Vec<&Service>> {
    let mut all = BTreeMap::<_, Vec<&Service>>::new();
    for service in view.services() {
        let stack = service.spec.annotations.stack();
        if stack.is_empty() {
            continue;
        }
        // Any slot will do to see whether there is such a mount, so take the first.
        let has_untracked_data = Mounter::of_service(service).untracked_writes(1).next().is_some();
        if !has_untracked_data || is_finished(view, service) {
            continue;
        }
        for data in written(view, service.id, &service.spec).into_keys() {
            if !matches!(data, Data::Volume(_)) {
                all.entry((stack, data)).or_default().push(service);
            }
        }
    }
    all
}

/// A warning if the data has several writers, and no deployment declares all of them.
fn undeclared(view: &Snapshot, data: &Data, writers: &[&Service]) -> Option<Problem> {
    let names = describe_several(view, data, writers)?;
    // No deployment can declare a writer that is a container without a service.
    let has_only_services = container_host(view, data).is_none();
    if has_only_services && is_declared(view, data, writers) {
        return None;
    }
    let first = writers.first()?;
    let advice = format!(
        "stop all but one, or mount it read-only; {}",
        data.how_to_share(view, first.id, &first.spec)
    );
    Some(problem(view, data, first, &names, advice))
}

/// The warning itself. `names` describes all writers, and `writer` is the one that it is listed under.
fn problem(view: &Snapshot, data: &Data, writer: &Service, names: &str, advice: String) -> Problem {
    let annotations = &writer.spec.annotations;
    // The managers have a record only of their own volumes. Other data is listed under the writer's stack.
    let tracked = match data {
        Data::Volume(name) => view.volume_by_name(name),
        Data::Unmanaged(_) | Data::Path(_) => None,
    };
    let stack = tracked.map_or(annotations.stack(), |volume| &volume.stack);
    let subject = match tracked {
        Some(volume) => key(volume),
        None => format!("stack/{stack}/{data}"),
    };
    let text = second_writer(data, "has", names);
    Problem {
        severity: Severity::Warning,
        stack: stack.to_owned(),
        advice: advice.into(),
        ..fault(
            format!("{subject}/second_writer"),
            ProblemKind::SecondWriter,
            &annotations.name,
            &text,
        )
    }
}

/// A warning for a volume that has data, but that no service mounts.
pub(super) fn unused(status: &VolumeStatus) -> Option<Problem> {
    let volume = &*status.volume;
    let name = status.volume.name();
    let has_data = volume.scope == VolumeScope::PerNode || volume.copy.has_data();
    if !status.services.is_empty() {
        return None;
    }
    // The volume has never been written to, or no node reports a copy of it.
    if !has_data || status.copies.is_empty() {
        return None;
    }
    let text = format!("volume {name} is not mounted by any service");
    let keep = if let Some(folder) = &volume.folder {
        format!("deploy a service that mounts {}", folder.path)
    } else if volume.anonymous_path.is_empty() {
        format!(
            "mount it again ({}); `swarm volume inspect {name}` shows where it is",
            how_to_mount(name, &volume.stack)
        )
    } else {
        format!(
            "it was the anonymous volume at {}; to keep its files, run `swarm volume export -o \
                 FILE {name}`",
            volume.anonymous_path
        )
    };
    let action = format!("if you don't need its data, run `swarm volume rm {name}`");
    let remove = match volume.folder {
        Some(_) => Remedy::harmless(format!(
            "run `swarm volume rm {name}`, which leaves the folder as it is"
        )),
        None => Remedy::losing(Loss::VolumeData, action, "deletes its data"),
    };
    let advice = Advice::of([Remedy::harmless(keep), remove]);
    let key = format!("{}/unused_volume", key(volume));
    let kind = ProblemKind::UnusedVolume;
    Some(Problem { severity: Severity::Warning, advice, ..of_volume(volume, key, kind, &text, "") })
}

/// A warning for each copy on a node that a cluster has marked as its own, but whose volume the state lacks. That
/// happens after the volume was removed, or after the managers were restored from an older backup.
pub(super) fn unrecorded(view: &Snapshot) -> Vec<Problem> {
    let mut all = Vec::new();
    for node in view.nodes().filter(|node| node.status.state == NodeState::Ready) {
        for copy in &node.volumes {
            let name = &copy.name;
            // No cluster has marked the copy.
            let Some(mark) = copy.mark else { continue };
            // The state knows its volume, or another one of that name.
            if view.volume(&mark.volume).is_some() || view.volume_by_name(name).is_some() {
                continue;
            }
            let host = node.reference(view.namesakes(node));
            let key = format!("{}/unused_volume/{name}", nodes::key(node.id));
            // A name that is derived from a volume's name belongs to a former copy of that volume.
            let (what, keep) = match original(name) {
                Some(volume) => {
                    (format!("is a copy left from a former volume {volume}"), export(&host, name))
                }
                None => (
                    "has data that this cluster has no record of".to_owned(),
                    Remedy::harmless(
                        "deploy a service that mounts it, and adopt the copy as `swarm doctor` then \
                         advises",
                    ),
                ),
            };
            let text = format!("volume {name} on {host} {what}, and no service mounts it");
            let advice = Advice::of([keep, removal(&host, name)]);
            let problem = fault(key, ProblemKind::UnusedVolume, name, &text);
            all.push(Problem { severity: Severity::Warning, advice, ..problem });
        }
    }
    all
}
