//! Checks each writer that a request adds to data that is already in use.
//!
//! A second instance of the same program is refused, because two servers corrupt a database. Any other writer
//! gets a warning, unless one set of compose files defines all writers. Unrelated services often share storage
//! that Swarm does not own, so only services of one program count there.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::{Change, Service, ServiceId};

use super::effect::Effect;
use crate::data::refusal::WriterRefusal;
use crate::data::writers::instances::Instances;
use crate::data::writers::program::repeats;
use crate::data::writers::{
    Data, WriterIndex, container_host, describe_several, has_stopped_writing, is_declared,
    is_one_off, is_single, on_foreign_storage, second_writer, written,
};
use crate::facts::mounts::was_created_with_options;
use crate::facts::slots::is_finished;

/// An undeclared writer that a request adds.
pub(crate) struct SecondWriter {
    pub(super) service: String,
    data: Data,
    /// All writers, such as `service db and service pg`.
    writers: String,
    /// What to do.
    advice: String,
    /// The writer is probably the same program again.
    pub(crate) is_same_program: bool,
}

impl SecondWriter {
    pub(super) fn fact(&self) -> WriterRefusal {
        WriterRefusal::Unattended { data: self.data.to_string(), writers: self.writers.to_owned() }
    }

    pub(crate) fn refusal(&self) -> WriterRefusal {
        WriterRefusal::Requested {
            data: self.data.to_string(),
            writers: self.writers.to_owned(),
            advice: self.advice.to_owned(),
        }
    }

    /// The sentence for a request that is admitted.
    pub(crate) fn warning(&self) -> String {
        format!("{}; {}", second_writer(&self.data, "gets", &self.writers), self.advice)
    }
}

/// The undeclared writers that the request adds, at most one finding for each volume or path. `after` includes
/// `volume_changes`, which follow from the specs.
pub(super) fn added(
    effect: &Effect<'_>,
    after: &Snapshot,
    volume_changes: &[Change],
) -> Vec<SecondWriter> {
    let mut found = BTreeMap::new();
    let instances = second_instances(effect, after, volume_changes);
    let others = other_services(effect, after).into_iter().chain(beside_repairs(effect, after));
    // The first finding about a piece of data wins, so refusals are sorted to the front. Among them `others`
    // stay ahead: after a rename, their advice to prune is better than that for a second instance.
    let mut all = Vec::from_iter(others.chain(instances));
    all.sort_by_key(|it| !it.is_same_program);
    for writer in all {
        found.entry(writer.data.clone()).or_insert(writer);
    }
    found.into_values().collect()
}

/// The added writers that run the same program as another writer: replicas, copies of a server in its stack, and
/// services of other stacks with the same image.
fn second_instances(
    effect: &Effect<'_>,
    after: &Snapshot,
    volume_changes: &[Change],
) -> Vec<SecondWriter> {
    let earlier = Instances::new(effect.before);
    let instances = Instances::new(after);
    let mut clashes = Vec::new();
    for (_, new) in effect.services() {
        clashes.extend(instances.added(&earlier, new));
    }
    // The request changes the labels or the scope of a volume. That also affects the services that mount it and
    // whose specs stay the same.
    for change in volume_changes {
        if let Change::SetVolumeLabels(id, _) | Change::SetVolumeScope { volume: id, .. } = change
            && let Some(volume) = after.volume(id)
        {
            clashes.extend(instances.added_on(&earlier, volume.name()));
        }
    }
    let mut found = Vec::new();
    for clash in clashes {
        let advice = clash.advice(after);
        found.push(SecondWriter {
            service: clash.service.spec.annotations.name.clone(),
            writers: clash.writers(),
            advice: match left_over(effect, clash.other().as_slice()) {
                Some(prune) => format!("{prune}; otherwise {advice}"),
                None => advice,
            },
            data: clash.data,
            is_same_program: true,
        });
    }
    found
}

/// The findings about services that begin to write to data of other services, or that do so again after they had
/// stopped.
fn other_services(effect: &Effect<'_>, after: &Snapshot) -> Vec<SecondWriter> {
    let mut joined: BTreeMap<Data, BTreeSet<ServiceId>> = BTreeMap::new();
    let mut stacks = BTreeSet::new();
    for (old, new) in effect.services() {
        let stored = effect.before.service(&new.id);
        let had_stopped = stored.is_some_and(|it| has_stopped_writing(effect.before, it));
        // The service was scaled to 0 or was a finished one-shot, and starts again. Others may have begun to
        // write meanwhile, so all of its data counts as new.
        let runs_again = had_stopped && !is_finished(after, new);
        let written_before = match old {
            Some(old) if !runs_again => written(after, new.id, old),
            _ => BTreeMap::new(),
        };
        let may_have_peers = !new.spec.annotations.stack().is_empty() || is_one_off(new);
        stacks.insert(new.spec.annotations.stack());
        for data in written(after, new.id, &new.spec).into_keys() {
            if written_before.contains_key(&data) {
                continue;
            }
            // On host paths and unmanaged volumes, only writers of the same stack conflict. So a service without
            // a stack is not checked there, unless it is the job of `swarm run --like`.
            if may_have_peers || matches!(data, Data::Volume(_)) {
                joined.entry(data).or_default().insert(new.id);
            }
        }
    }
    // Host paths are not indexed, so scan all services only if the request adds a writer to such a path.
    let of_stack = LazyCell::new(|| {
        let all = after.services().map(|it| &**it);
        Vec::from_iter(all.filter(|it| stacks.contains(it.spec.annotations.stack())))
    });
    let mut index = WriterIndex::new(after);
    let mut found = Vec::new();
    for (data, joined) in &joined {
        let writers = match data {
            Data::Volume(name) | Data::Unmanaged(name) => {
                index.among(&after.possible_users(name), data)
            }
            Data::Path(_) => index.among(of_stack.as_slice(), data),
        };
        found.extend(Case { effect, after, data, joined }.judge(writers));
    }
    found
}

/// The findings about stopped or exited services that start again while a plain container or a job of
/// `swarm run --like` writes to their data. A job that began before the service's tasks had ended doesn't
/// count, because it was already admitted beside them.
pub(crate) fn beside_repairs(effect: &Effect<'_>, after: &Snapshot) -> Vec<SecondWriter> {
    let mut index = WriterIndex::new(after);
    let mut found = Vec::new();
    for (old, new) in effect.touched_services() {
        let was_down = old.is_some_and(|old| is_down(effect.before, old));
        // Only a service that this request brings back up counts.
        if !was_down || is_down(after, new) {
            continue;
        }
        // A job that waits for its schedule starts no task now, and a one-off job is itself a repair.
        if new.waits_for_schedule() || is_one_off(new) {
            continue;
        }
        let of_stack = after.services_in(new.spec.annotations.stack());
        let mut candidates = Vec::from_iter(of_stack.filter(|job| is_repair_of(after, job, new)));
        candidates.push(new);
        let joined = &BTreeSet::from([new.id]);
        for data in written(after, new.id, &new.spec).keys() {
            let writers = index.among(&candidates, data);
            // A repair job writes beside the service, or a plain container does.
            if writers.len() > 1 || container_host(after, data).is_some() {
                found.extend(Case { effect, after, data, joined }.judge(writers));
            }
        }
    }
    found
}

/// Checks the `changes` of a secret's or config's rotation, which also restarts a server that has exited.
///
/// # Errors
///
/// Such a server would start while a plain container or a job of `swarm run --like` writes to its data.
pub fn check_rotation_writers(view: &Snapshot, changes: &[Change]) -> Result<(), WriterRefusal> {
    // The write itself reports changes that the state refuses.
    let Ok(effect) = Effect::of(view, changes) else { return Ok(()) };
    let Some(writer) = beside_repairs(&effect, &effect.after).pop() else { return Ok(()) };
    Err(WriterRefusal::Requested {
        data: writer.data.to_string(),
        writers: writer.writers,
        advice: format!(
            "the rotation would start service {} again, so end the other writer first",
            writer.service
        ),
    })
}

fn is_down(view: &Snapshot, service: &Service) -> bool {
    service.is_stopped() || is_finished(view, service)
}

/// Whether `job` is an unfinished one-off job that began after all tasks of `service` had ended.
fn is_repair_of(view: &Snapshot, job: &Service, service: &Service) -> bool {
    if !is_one_off(job) || is_finished(view, job) {
        return false;
    }
    let mut statuses = view.tasks_of_service(&service.id).map(|task| &task.status);
    statuses.all(|status| status.state.is_terminal() && status.applied_at <= job.meta.created_at)
}

/// One volume or path that gets more writers.
struct Case<'a> {
    effect: &'a Effect<'a>,
    after: &'a Snapshot,
    data: &'a Data,
    /// The services that begin to write.
    joined: &'a BTreeSet<ServiceId>,
}

impl Case<'_> {
    /// The most serious finding about the services that join `writers`; `None` if all of them may write.
    fn judge(&self, mut writers: Vec<&Service>) -> Option<SecondWriter> {
        let view = self.after;
        let data = self.data;
        if self.is_allowed(&writers) {
            return None;
        }
        // On a volume that Swarm keeps as a single copy, all writers are rivals. Elsewhere only those that
        // `on_foreign_storage` selects are.
        let is_owned = match data {
            Data::Volume(name) if is_single(view, name, writers.first()?) => true,
            // An ordinary volume without the scope `single`: each node has its own copy.
            Data::Volume(name) if !was_created_with_options(view, name) => return None,
            // A host path, or storage that Swarm does not own.
            _ => false,
        };
        let is_added = |it: &Service| self.joined.contains(&it.id);
        // A server that has given up is normally still a rival, because the start of its stack brings it back.
        // It is no rival of `swarm run --like`, which is how a user repairs its files.
        let is_repair = writers.iter().filter(|it| is_added(it)).all(|it| is_one_off(it));
        let has_stopped = if is_repair { is_finished } else { has_stopped_writing };
        // An earlier writer that has stopped is no rival.
        writers.retain(|writer| is_added(writer) || !has_stopped(view, writer));
        let mut findings = Vec::new();
        for new in writers.iter().copied().filter(|writer| is_added(writer)) {
            let rivals = if is_owned { writers.clone() } else { on_foreign_storage(new, &writers) };
            findings.extend(self.finding(new, &rivals));
        }
        // A refusal comes before a warning.
        findings.into_iter().min_by_key(|finding| !finding.is_same_program)
    }

    /// The finding about `new`; `None` if it writes alone, or if the files declare all `rivals`.
    fn finding(&self, new: &Service, rivals: &[&Service]) -> Option<SecondWriter> {
        let writers = describe_several(self.after, self.data, rivals)?;
        if self.is_allowed(rivals) {
            return None;
        }
        // Both cases mean that the same program would run twice.
        let way_out = left_over(self.effect, rivals).or_else(|| self.same_command(new, rivals));
        // The job of `swarm run --like` can't be labeled, so the advice names the service beside it.
        let labeled = if is_one_off(new) {
            rivals.iter().copied().find(|rival| !is_one_off(rival)).unwrap_or(new)
        } else {
            new
        };
        let share = self.data.how_to_share(self.after, labeled.id, &labeled.spec);
        Some(SecondWriter {
            service: new.spec.annotations.name.clone(),
            data: self.data.clone(),
            writers,
            is_same_program: way_out.is_some(),
            advice: match way_out {
                Some(way_out) => format!("{way_out}; {share}"),
                None => share,
            },
        })
    }

    /// Whether one set of files declares all writers.
    fn is_allowed(&self, writers: &[&Service]) -> bool {
        // A plain container writes to the data, and no files declare those.
        if container_host(self.after, self.data).is_some() {
            return false;
        }
        // The request is no deployment, as with `swarm service update`. Then a recorded deployment must have
        // declared all writers.
        let Some(files) = &self.effect.files else {
            return is_declared(self.after, self.data, writers);
        };
        writers.iter().all(|writer| {
            files.entries.iter().any(|it| it.is_declared && it.name == writer.spec.annotations.name)
        })
    }

    /// The advice if a job of `swarm run --like` and a server would run the same command. `new` may be either.
    fn same_command(&self, new: &Service, rivals: &[&Service]) -> Option<String> {
        // `new` is a server that comes back while such a job runs.
        // The request may change its image or command, so the job is compared with both of its specs.
        let old = self.effect.before.service(&new.id);
        let repeats_new =
            |job: &Service| repeats(job, new) || old.is_some_and(|old| repeats(job, old));
        if let Some(job) = rivals.iter().find(|rival| repeats_new(rival)) {
            let name = &job.spec.annotations.name;
            return Some(format!(
                "{name} runs the same command, so first wait for its end or run `swarm service rm {name}`"
            ));
        }
        // `new` is the job, and the server still has a task.
        let has_task =
            |id| self.after.tasks_of_service(&id).any(|it| !it.status.state.is_terminal());
        let server = rivals.iter().find(|it| repeats(new, it) && has_task(it.id))?;
        Some(format!(
            "use a different command from the one that {} runs, or stop that service first",
            server.spec.annotations.name
        ))
    }
}

/// The advice if one of the `rivals` is a left-over service, as after a rename.
fn left_over(effect: &Effect<'_>, rivals: &[&Service]) -> Option<String> {
    let left = effect.left_over();
    let other = rivals.iter().find(|it| left.iter().any(|left| left.id == it.id))?;
    let name = &other.spec.annotations.name;
    Some(format!("add --prune to remove {name} first, which is not in the files"))
}
