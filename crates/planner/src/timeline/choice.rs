//! Chooses the state to which each volume goes back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_types::history::SnapshotReason::{Periodic, Release, Removed, Replaced};
use swarm_types::timeline::{
    Choice, Gap, SavedState, Subject, Target, Unchanged, UnchangedReason, find_state,
};
use swarm_types::{NodeId, Timestamp};

use super::StateKind::{Backup, History, OldCopy};
use super::{ChoiceError, Timeline, TimelineVolume};

/// With a snapshot this close to the requested time, the repository is not searched for backups that the managers
/// no longer know of. History that has not been thinned is always this close.
const CLOSE_ENOUGH: Duration = Duration::from_secs(120);

/// How much later than its listed time the managers may date a backup. Lists round down to the second, and the
/// managers estimate the time from a node's report.
const BACKUP_TIME_SLACK: Duration = Duration::from_secs(5);

/// How often a choice moves back to an earlier restore point. The caller's list could ask for thousands.
const MAX_STEPS_BACK: usize = 16;

/// A [`Target`] in terms of one timeline.
#[derive(Clone, Copy)]
struct Goal<'t> {
    time: Timestamp,
    /// A state of the moment that the user has named.
    named: Option<&'t SavedState>,
}

impl Goal<'_> {
    /// Whether the state is of the moment that the user has named.
    fn names(self, state: &SavedState) -> bool {
        self.named.is_some_and(|named| named.moment() == state.moment())
    }

    /// Whether a volume without a state of the named moment gets its newest state up to that time. If not, as for a
    /// restore point, it keeps its data. Always true if the user has named only a time.
    fn goes_by_time(self) -> bool {
        self.named.is_none_or(|it| matches!(it.kind, History(Periodic | Removed) | Backup))
    }
}

impl Timeline {
    /// Chooses a state for each volume. A single volume goes to `node`. In a stack, only the volumes whose
    /// own node doesn't answer go there.
    ///
    /// # Errors
    ///
    /// No volume has a state for the target, or the state would not be what the user means.
    pub(super) fn choose(
        &self,
        target: &Target,
        node: Option<NodeId>,
    ) -> Result<Choice, ChoiceError> {
        self.choose_within(target, node, MAX_STEPS_BACK)
    }

    /// As [`Self::choose`]. If a release lies between the chosen states, chooses again at that release's restore
    /// point, at most `steps_left` times.
    fn choose_within(
        &self,
        target: &Target,
        node: Option<NodeId>,
        steps_left: usize,
    ) -> Result<Choice, ChoiceError> {
        // A volume's own node hasn't listed its history. Refuse unless the user has named a node, because an older
        // state on another node would be chosen unnoticed.
        if node.is_none()
            && let Some(gap) = self.silent_home()
        {
            return Err(ChoiceError::HomeSilent(gap.clone()));
        }
        // The stack has no saved states, but mounts volumes that it doesn't own. The user must restore those directly.
        let volumes = self.outside_volumes();
        if self.has_nothing_saved() && !volumes.is_empty() {
            return Err(ChoiceError::OnlyOutside { subject: self.subject.clone(), volumes });
        }
        let goal = self.goal(target)?;
        let mut choice = self.pick_all(goal, node)?;
        leave_removed(&mut choice, goal);
        if choice.states.is_empty() {
            return Err(self.why_no_state(goal, node));
        }
        if let Some(time) = self.release_between(&choice, goal)? {
            let Some(steps_left) = steps_left.checked_sub(1) else {
                return Err(ChoiceError::NoCommonRelease { subject: self.subject.clone() });
            };
            return self.choose_within(&Target::At(time), node, steps_left);
        }
        choice.warnings = self.warnings(&choice, goal.time);
        if let Target::BeforeRelease(revision) = target
            && let Some(point) = goal.named
        {
            choice.warnings.extend(self.point_warnings(point, *revision));
        }
        Ok(choice)
    }

    /// Says where a restore point may not be the one that the user means. `revision` is the one they named.
    fn point_warnings(&self, point: &SavedState, revision: Option<u64>) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.failure_before(point));
        warnings.extend(self.point_before(point));
        // The user has named no revision, and may not expect how far this goes back.
        if revision.is_none() {
            warnings.extend(self.repeat_after(point).or_else(|| self.failures_after(point)));
        }
        warnings
    }

    /// The gap of a node that is ready and has a volume with history, but has not answered.
    fn silent_home(&self) -> Option<&Gap> {
        let mut homes = self.volumes.values().filter(|it| it.has_history && it.is_node_ready);
        homes.find_map(|volume| self.node_gap(volume.node))
    }

    fn has_nothing_saved(&self) -> bool {
        self.states.is_empty() && self.gaps.is_empty()
    }

    /// Gives each volume its best state, or the reason why it stays as it is.
    fn pick_all(&self, goal: Goal<'_>, node: Option<NodeId>) -> Result<Choice, ChoiceError> {
        let candidates = self.candidates(goal, node);
        let mut choice = Choice { gaps: self.gaps.clone(), ..Choice::default() };
        for (name, volume) in &self.volumes {
            if volume.node.is_none() {
                choice.without_data.push(name.clone());
            }
            let Some(state) = pick(name, volume, &candidates) else {
                let reason = self.why_unchanged(name, volume, goal);
                choice.unchanged.push(Unchanged { volume: name.clone(), reason });
                continue;
            };
            // The newest state before that time is one that a restore set aside, so the volume had other data by then.
            // Refuse if the managers have no record of which data that was.
            let was_replaced = goal.goes_by_time() && state.kind == History(Replaced);
            if was_replaced && !volume.lineage.records_end_of(state) {
                let subject = self.subject.clone();
                return Err(ChoiceError::ReplacedBefore { subject, volume: name.clone() });
            }
            // A backup is on no node, so it goes to the volume's destination.
            let restored_on = state.node.or(self.destination(volume, node));
            choice.states.push(SavedState { node: restored_on, ..state.clone() });
        }
        Ok(choice)
    }

    /// The error for a choice in which no volume has a state.
    fn why_no_state(&self, goal: Goal<'_>, node: Option<NodeId>) -> ChoiceError {
        // The user has named both a state and a node, and that node lacks the state.
        if node.is_some()
            && let Some(state) = goal.named
        {
            return ChoiceError::Elsewhere { host: state.host.clone() };
        }
        let subject = self.subject.clone();
        if self.has_nothing_saved() {
            return ChoiceError::NothingSaved(subject);
        }
        ChoiceError::TooEarly { subject, gaps: self.gaps.clone() }
    }

    /// The time of a restore point, if one volume's state is from before that release and another's from after
    /// it. No code fits both.
    fn release_between(
        &self,
        choice: &Choice,
        goal: Goal<'_>,
    ) -> Result<Option<Timestamp>, ChoiceError> {
        // A moment that the user has named is never replaced by an earlier one.
        if goal.named.is_some() {
            return Ok(None);
        }
        let points = choice.states.iter().filter(|it| it.kind == History(Release));
        let Some(point) = points.min_by_key(|it| it.until) else { return Ok(None) };
        // The point as a whole was complete only when its last volume was.
        let point_time = self.find(&point.id)?.until;
        let has_later_state = choice.states.iter().any(|state| state.until > point_time);
        // If the goal already is that point's time, choosing again would give the same result.
        Ok((has_later_state && point_time < goal.time).then_some(point_time))
    }

    /// The newest state of the moment with that id.
    pub(super) fn find(&self, id: &str) -> Result<&SavedState, ChoiceError> {
        Ok(find_state(&self.subject, &self.states, &self.gaps, id)?)
    }

    /// The volumes whose backups must be listed because they could change the choice. The timeline has only the
    /// nodes' local states so far.
    pub(super) fn repositories_for(&self, target: &Target, node: Option<NodeId>) -> Vec<String> {
        // An id that no local state has may be that of a backup, so the error is ignored.
        let goal = self.goal(target).ok();
        // The target is a restore point or a similar local snapshot. Only states of exactly that moment count, and
        // no backup is one of them.
        let is_local_moment = goal.is_some_and(|goal| !goal.goes_by_time());
        if is_local_moment || matches!(target, Target::BeforeRelease(_)) {
            return Vec::new();
        }
        // An error only means that no local state fits, and `chosen` is then empty.
        let chosen = self.choose(target, node).unwrap_or_default().states;
        let mut names = BTreeSet::from_iter(self.needing_backups(&chosen));
        for state in &chosen {
            if goal.is_some_and(|goal| self.may_have_closer_backup(state, goal)) {
                names.insert(state.volume.clone());
            }
        }
        Vec::from_iter(names)
    }

    /// Whether the volume's record suggests a backup between its chosen `state` and the goal's time.
    fn may_have_closer_backup(&self, state: &SavedState, goal: Goal<'_>) -> bool {
        let last_backup = self.volumes.get(&state.volume).and_then(|volume| volume.last_backup);
        let Some(taken_at) = last_backup else { return false };
        // The user has named this state, or no backup is newer.
        if goal.names(state) || taken_at <= state.until {
            return false;
        }
        // The last backup itself lies in between.
        if taken_at <= goal.time.after(BACKUP_TIME_SLACK) {
            return true;
        }
        // The history has been thinned around that time, so an earlier backup may be closer.
        goal.time.since(state.until) > CLOSE_ENOUGH
    }

    /// The volumes that may have a better backup than their `chosen` state. If nothing is chosen, these are all
    /// volumes that can be restored.
    fn needing_backups(&self, chosen: &[SavedState]) -> Vec<String> {
        let mut needy = Vec::new();
        for (name, volume) in self.volumes.iter().filter(|(_, it)| it.exclusion.is_none()) {
            // A state from the history on the volume's own node was chosen, so no backup is needed.
            let is_own = |state: &SavedState| state.volume == *name && state.node == volume.node;
            if volume.has_history && chosen.iter().any(is_own) {
                continue;
            }
            // The volume has no chosen state, and was created after all the others' states. It may have been removed
            // and created again, and then knows nothing of the backups made under its name before.
            let may_have_predecessor = chosen.iter().all(|state| {
                state.volume != *name && volume.created_at.is_some_and(|at| at > state.until)
            });
            if volume.last_backup.is_some() || may_have_predecessor {
                needy.push(name.clone());
            }
        }
        needy
    }

    /// The `node` that the user has named, if it applies to this volume.
    fn destination(&self, volume: &TimelineVolume, node: Option<NodeId>) -> Option<NodeId> {
        let answers = volume.is_node_ready && self.node_gap(volume.node).is_none();
        // In a stack, a volume stays on its own node while that node answers.
        if answers && !matches!(self.subject, Subject::Volume(_)) {
            return None;
        }
        node
    }

    /// Looks up the state that the target names, if it names one.
    fn goal(&self, target: &Target) -> Result<Goal<'_>, ChoiceError> {
        let named = match target {
            Target::At(time) => return Ok(Goal { time: *time, named: None }),
            Target::Newest => {
                let latest = self.states.iter().map(|it| it.until).fold(self.now, Timestamp::max);
                return Ok(Goal { time: latest.after(Duration::from_nanos(1)), named: None });
            }
            Target::Id(id) => self.find(id)?,
            Target::BeforeRelease(revision) => self.restore_point(*revision)?,
        };
        Ok(Goal { time: named.until, named: Some(named) })
    }

    /// The states that each volume may go back to. Volumes without one are left out.
    fn candidates(&self, goal: Goal<'_>, node: Option<NodeId>) -> Candidates<'_> {
        let named_states = self.states.iter().filter(|state| goal.names(state) && state.is_whole());
        let volumes_in_moment = BTreeSet::from_iter(named_states.map(|state| &state.volume));
        // A node that is cut off keeps taking snapshots of a copy that a reset or an adoption has replaced. So only
        // the newest generation of each volume counts.
        let mut newest_generations = BTreeMap::new();
        for state in
            self.states.iter().filter(|it| it.kind != Backup && self.was_live(it, goal.time))
        {
            if let Some((id, number)) = state.generation {
                let newest = newest_generations.entry(id).or_insert(number);
                *newest = number.max(*newest);
            }
        }
        // A backup always passes, because the newer history may be on a node that the user has not chosen.
        let is_newest_generation = |state: &SavedState| {
            let generation = state.generation.filter(|_| state.kind != Backup);
            generation.is_none_or(|(id, number)| newest_generations.get(&id) == Some(&number))
        };

        let mut candidates = Candidates::new();
        for state in self.states.iter().filter(|it| it.is_whole()) {
            let Some(volume) = self.volumes.get(&state.volume) else { continue };
            if volume.exclusion.is_some() {
                continue;
            }
            // The user has chosen a node, and this state is on another one.
            let wanted = self.destination(volume, node);
            if wanted.is_some() && state.node.is_some() && state.node != wanted {
                continue;
            }
            // A volume must get the named moment if another volume of its task (a mate) does. The snapshot taken at a
            // removal is the exception, because volumes are removed one by one.
            let follows_mate = volume.mates.iter().any(|mate| volumes_in_moment.contains(mate))
                && goal.named.is_some_and(|named| named.kind != History(Removed));
            let fits = if volumes_in_moment.contains(&state.volume) || follows_mate {
                goal.names(state)
            } else {
                self.fits_time(state, volume, goal) && is_newest_generation(state)
            };
            if fits {
                candidates.entry(&state.volume).or_default().push(state);
            }
        }
        candidates
    }

    /// Whether the state was complete by `time`, and no restore or failover had discarded it by then. If a restore
    /// at noon went back to 9:00, the snapshot of 10:00 is not live at 13:00.
    fn was_live(&self, state: &SavedState, time: Timestamp) -> bool {
        let Some(volume) = self.volumes.get(&state.volume) else { return false };
        state.until <= time && volume.lineage.leads_to(state, time)
    }

    /// Whether a choice by time may take the state.
    fn fits_time(&self, state: &SavedState, volume: &TimelineVolume, goal: Goal<'_>) -> bool {
        if !goal.goes_by_time() {
            return false;
        }
        // An old copy is restored only by its id.
        if state.kind == OldCopy {
            return false;
        }
        // The repository may have backups of another stack under the same name.
        if !volume.stack.is_empty() && volume.stack != state.stack {
            return false;
        }
        self.was_live(state, goal.time)
    }

    /// Why the volume has no state for the goal, and so keeps its data.
    fn why_unchanged(
        &self,
        name: &str,
        volume: &TimelineVolume,
        goal: Goal<'_>,
    ) -> UnchangedReason {
        if let Some(reason) = volume.exclusion {
            return reason;
        }
        let own = || self.states.iter().filter(|it| it.volume == name && it.kind != OldCopy);
        let has_history = volume.has_history || own().any(|it| it.kind.is_history());
        let has_backup = volume.last_backup.is_some() || own().any(SavedState::is_whole);
        let is_protected = has_history || has_backup;
        // Its node has not answered, and may have the state.
        if is_protected && self.node_gap(volume.node).is_some() {
            return UnchangedReason::Missing;
        }
        // The user undoes a restore or a failover that has left this volume alone.
        if goal.named.is_some_and(|it| matches!(it.kind, History(Replaced) | OldCopy)) {
            return UnchangedReason::NotReplaced;
        }
        if !self.existed_at(volume, goal) {
            return UnchangedReason::Absent;
        }
        if !is_protected {
            return UnchangedReason::Unprotected;
        }
        // It has only backups, and no backup is part of a restore point.
        if !has_history && !goal.goes_by_time() {
            return UnchangedReason::NoHistory;
        }
        UnchangedReason::Missing
    }

    /// False for a volume that was created after the goal, or that is removed.
    fn existed_at(&self, volume: &TimelineVolume, goal: Goal<'_>) -> bool {
        // A release creates its new volumes a moment before its restore point is taken. They don't belong to the
        // saved revision, so the volume must also be older than the release that followed that revision.
        let saved_revision = goal.named.and_then(|state| state.revision);
        let next_number = saved_revision.map(|revision| revision.number.saturating_add(1));
        let next_release =
            self.deployments.iter().find(|release| Some(release.revision) == next_number);
        let time = next_release.map_or(goal.time, |release| release.created_at.min(goal.time));
        volume.created_at.is_some_and(|created_at| created_at < time)
    }
}

/// States by the name of their volume.
type Candidates<'t> = BTreeMap<&'t str, Vec<&'t SavedState>>;

/// The volume's newest candidate whose moment its mates (the volumes mounted with it) have too, or else simply its
/// newest. If two nodes keep that state, the volume's own node wins.
fn pick<'t>(
    name: &str,
    volume: &TimelineVolume,
    candidates: &Candidates<'t>,
) -> Option<&'t SavedState> {
    let own = candidates.get(name)?.iter().copied();
    let is_shared = |state: &SavedState| is_shared_with_mates(state, volume, candidates);
    // The node's id only breaks ties.
    let rest = |state: &SavedState| (state.until, state.node == volume.node, state.node);
    own.max_by(|a, b| {
        is_shared(a).cmp(&is_shared(b)).then(a.stamp().order(b.stamp())).then(rest(a).cmp(&rest(b)))
    })
}

/// Whether each of the volume's mates that has any candidate has one of the same moment on the same node.
fn is_shared_with_mates(
    state: &SavedState,
    volume: &TimelineVolume,
    candidates: &Candidates<'_>,
) -> bool {
    // Volumes are removed or replaced one by one, so these states share no moment. They still match, because their
    // writers had stopped.
    if matches!(state.kind, History(Removed | Replaced)) {
        return true;
    }
    let mut states_by_mate = volume.mates.iter().filter_map(|mate| candidates.get(mate.as_str()));
    states_by_mate.all(|states| {
        states.iter().any(|other| other.node == state.node && other.moment() == state.moment())
    })
}

/// Takes the volumes that had been removed by the requested time out of the choice. They stay in if the user has
/// named a removed volume's snapshot, or if nothing else would be restored.
fn leave_removed(choice: &mut Choice, goal: Goal<'_>) {
    let is_removed = |it: &SavedState| it.kind == History(Removed);
    if goal.named.is_some_and(is_removed) || choice.states.iter().all(is_removed) {
        return;
    }
    for state in choice.states.iter().filter(|it| is_removed(it)) {
        let volume = state.volume.clone();
        choice.unchanged.push(Unchanged { volume, reason: UnchangedReason::Absent });
    }
    choice.states.retain(|it| !is_removed(it));
}
