//! Data that no scheduled backup contains: volumes without a schedule, host paths without a volume, volumes on a
//! server, and paths without a lasting volume.
//!
//! History and standby copies are not backups, so they don't end the warning. Their absence doesn't raise
//! it either, because they cost speed.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::volume_policy::{BACKUP_SCHEDULE_LABEL, HISTORY_LABEL};
use swarm_types::{Timestamp, Volume};

use super::observations::Observations;
use super::volumes;
use super::wording::{fault, in_words};
use crate::VolumeStatus;
use crate::data::copies::pool::is_empty;
use crate::data::images::automatic::{Ephemeral, WHY_EPHEMERAL, is_automatic};
use crate::data::placement::group::VolumeGroup;
use crate::data::policy::{backups, history};
use crate::data::writers::untracked_of;
use crate::facts::mounts::{SETTINGS_FILE_ADVICE, has_writable_bind, users_of};

/// Maximum number of volumes, and of other places, that a problem names.
const MAX_NAMED: usize = 8;

/// The unprotected data of a stack.
#[derive(Default)]
struct StackData<'v> {
    volumes: Vec<&'v Volume>,
    /// Host paths without a volume, and volumes with options.
    places: BTreeSet<String>,
}

/// One warning for each stack with unprotected data, for each such volume without a stack, and for each
/// [`ephemeral`] path.
pub(super) fn problems(
    view: &Snapshot,
    observed: &Observations,
    statuses: &[VolumeStatus],
) -> Vec<Problem> {
    let now = observed.wall_now();
    let mut stacks = BTreeMap::<&str, StackData<'_>>::new();
    for status in statuses.iter().filter(|it| needs_schedule(view, it)) {
        stacks.entry(&status.volume.stack).or_default().volumes.push(&status.volume);
    }
    for service in view.services() {
        for place in untracked_of(view, service) {
            let stack = service.spec.annotations.stack();
            stacks.entry(stack).or_default().places.insert(place.to_string());
        }
    }
    // The empty name holds what belongs to no stack. Of that, only volumes are reported.
    let stackless_volumes = stacks.remove("").unwrap_or_default().volumes;
    let mut all = Vec::new();
    for (stack, data) in &stacks {
        // A fork is a disposable copy.
        if view.fork_of(stack).is_none() {
            all.push(of_stack(view, stack, data, now));
        }
    }
    all.extend(stackless_volumes.into_iter().map(|volume| of_volume(view, volume, now)));
    all.extend(ephemeral(view, statuses));
    all.into_iter().map(|problem| Problem { severity: Severity::Warning, ..problem }).collect()
}

/// Whether the user should give this volume a backup schedule. Never in a drill, which saves nothing.
fn needs_schedule(view: &Snapshot, status: &VolumeStatus) -> bool {
    if view.is_drill() || !status.lacks_schedule() {
        return false;
    }
    let volume = &*status.volume;
    let group = VolumeGroup::of(view, volume).volumes;
    // Many images declare a `VOLUME` that they never use.
    if is_automatic(volume) && is_empty(view, volume) {
        return false;
    }
    // A named volume of the group is the better place for the label.
    !is_automatic(volume) || backups::is_too_large(volume) || group.into_iter().all(is_automatic)
}

/// One warning for each ephemeral path that a user may believe to be safe: its service also has a volume, or
/// its stack has scheduled backups.
fn ephemeral(view: &Snapshot, statuses: &[VolumeStatus]) -> Vec<Problem> {
    // Each path is listed under the first volume that makes it look safe.
    let mut volume_by_path = BTreeMap::new();
    let mut searched_stacks = BTreeSet::new();
    for status in statuses {
        let volume = &*status.volume;
        let stack = volume.stack.as_str();
        let has_stack = !stack.is_empty();
        let mut users = users_of(view, volume.name(), volume.slot);
        if has_stack {
            // Services of other stacks may mount the volume too, but their paths don't belong under this stack.
            users.retain(|user| user.spec.annotations.stack() == stack);
        }
        let mut paths = Ephemeral::of(view, users);
        // The stack's first volume with a schedule adds the paths of all services in the stack.
        if has_stack && status.backup_schedule.is_some() && searched_stacks.insert(stack) {
            paths.extend(Ephemeral::in_stack(view, stack));
        }
        for path in paths {
            volume_by_path.entry(path).or_insert(volume);
        }
    }
    let problem = |(data, volume): (Ephemeral, &Volume)| {
        let kind = ProblemKind::NoBackup;
        let key = format!("{}/{}{}", volumes::failure_key(volume, kind), data.service, data.path);
        let text = format!("no backup contains {data}: {WHY_EPHEMERAL}");
        volumes::of_volume(volume, key, kind, &text, &data.advice())
    };
    volume_by_path.into_iter().map(problem).collect()
}

fn of_volume(view: &Snapshot, volume: &Volume, now: Timestamp) -> Problem {
    let kind = ProblemKind::NoBackup;
    let key = volumes::failure_key(volume, kind);
    volumes::of_volume(volume, key, kind, &describe(&[volume], now), &advice(view, &[volume]))
}

/// The problem of a stack with unprotected data. While it has such volumes, the advice is about them, because a
/// label is the easier fix.
fn of_stack(view: &Snapshot, stack: &str, data: &StackData<'_>, now: Timestamp) -> Problem {
    let mut parts = Vec::new();
    if !data.volumes.is_empty() {
        parts.push(describe(&data.volumes, now));
    }
    if !data.places.is_empty() {
        parts.push(format!(
            "Swarm cannot back up {}",
            listed(data.places.iter().map(String::as_str))
        ));
    }
    let for_places =
        "save it with another tool, or copy it into a named volume without driver_opts";
    let advice = if !data.volumes.is_empty() {
        advice(view, &data.volumes)
    } else if view.services_in(stack).any(|service| has_writable_bind(&service.spec.task)) {
        format!("{for_places}; {SETTINGS_FILE_ADVICE}")
    } else {
        for_places.to_owned()
    };
    let text = format!("stack {stack} has unprotected data: {}", parts.join("; "));
    let problem = fault(format!("stack/{stack}/not_saved"), ProblemKind::NotSaved, stack, &text);
    Problem { stack: stack.to_owned(), advice: advice.into(), ..problem }
}

/// Says that the volumes have no schedule. For a single volume, it also says when that was last saved.
fn describe(volumes: &[&Volume], now: Timestamp) -> String {
    let names = listed(volumes.iter().map(|it| it.name()));
    let [volume] = volumes else { return format!("volumes {names} have no backup schedule") };
    match &volume.activity.last_backup {
        Some(last) => {
            let age = in_words(now.since(last.taken_at));
            format!("volume {names} has no schedule for backups, and was last saved {age} ago")
        }
        None if backups::is_too_large(volume) => {
            format!("volume {names} has no backup, because it has over 50 GB and no schedule")
        }
        None => format!("volume {names} has no backup"),
    }
}

/// How to schedule backups for the volumes. Names only the steps that are still missing.
fn advice(view: &Snapshot, volumes: &[&Volume]) -> String {
    let has_repository = view.cluster().is_some_and(|cluster| cluster.spec.backup.is_some());
    let command = format!("swarm volume update --label-add {BACKUP_SCHEDULE_LABEL}='0 3 * * *'");
    let mut advice = match volumes {
        _ if !has_repository => {
            "run `swarm update --backup-repository ADDRESS --backup-secret SECRET`".to_owned()
        }
        [volume] => format!("run `{command} {}`, or set that label to off", volume.name()),
        _ => format!("run `{command} VOLUME` for each, or set that label to off"),
    };
    if volumes.iter().any(|it| it.folder.is_none() && history::period(view, it).is_none()) {
        advice += &format!("; to undo mistakes, also add the volume label {HISTORY_LABEL}=24h");
    }
    advice
}

/// Joins the first [`MAX_NAMED`] names, and says if there are more.
fn listed<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = (names.len() > MAX_NAMED).then_some("and others");
    Vec::from_iter(names.take(MAX_NAMED).chain(more)).join(", ")
}
