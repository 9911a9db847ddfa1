//! Chooses the state to which each volume goes back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_types::history::SnapshotReason::{Periodic, Release, Removed, Replaced};
use swarm_types::timeline::{
    Choice, SavedState, Subject, Target, Unchanged, UnchangedReason, find_state,
};
use swarm_types::{NodeId, Timestamp};

use super::StateKind::{Backup, History, OldCopy};
use super::{ChoiceError, Timeline, TimelineVolume};

/// A snapshot this close to the requested time beats any backup, which takes far longer to list and to
/// restore. History that has not been thinned is always this close.
const CLOSE_ENOUGH: Duration = Duration::from_secs(120);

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
    /// Whether volumes without a state of the named moment are chosen by time.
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

    fn choose_within(
        &self,
        target: &Target,
        node: Option<NodeId>,
        steps_left: usize,
    ) -> Result<Choice, ChoiceError> {
        let mut homes = self.volumes.values().filter(|it| it.has_history && it.is_node_ready);
        if let Some(gap) = homes.find_map(|it| self.node_gap(it.node)).filter(|_| node.is_none()) {
            return Err(ChoiceError::HomeSilent(gap.clone()));
        }
        let volumes = self.outside_volumes();
        if self.states.is_empty() && self.gaps.is_empty() && !volumes.is_empty() {
            return Err(ChoiceError::OnlyOutside { subject: self.subject.clone(), volumes });
        }
        let goal = self.goal(target)?;
        let candidates = self.candidates(goal, node);
        let mut choice = Choice { gaps: self.gaps.clone(), ..Choice::default() };
        for (name, volume) in &self.volumes {
            choice.without_data.extend(volume.node.is_none().then(|| name.clone()));
            match pick(name, volume, &candidates) {
                // The managers don't know which data the volume got instead.
                Some(state)
                    if goal.goes_by_time()
                        && state.kind == History(Replaced)
                        && !volume.lineage.records_end_of(state) =>
                {
                    let subject = self.subject.clone();
                    return Err(ChoiceError::ReplacedBefore { subject, volume: name.clone() });
                }
                Some(state) => {
                    let node = state.node.or(self.destination(volume, node));
                    choice.states.push(SavedState { node, ..state.clone() });
                }
                None => {
                    let reason = self.why_unchanged(name, volume, goal);
                    choice.unchanged.push(Unchanged { volume: name.clone(), reason });
                }
            }
        }
        leave_removed(&mut choice, goal);
        if choice.states.is_empty() {
            let subject = self.subject.clone();
            return Err(if let Some(state) = goal.named.filter(|_| node.is_some()) {
                ChoiceError::Elsewhere { host: state.host.clone() }
            } else if self.states.is_empty() && self.gaps.is_empty() {
                ChoiceError::NothingSaved(subject)
            } else {
                ChoiceError::TooEarly { subject, gaps: choice.gaps }
            });
        }
        // One volume's last snapshot is from before a release, and another's from after it. No code fits both.
        let points = choice.states.iter().filter(|it| it.kind == History(Release));
        if let Some(point) = points.min_by_key(|it| it.until).filter(|_| goal.named.is_none()) {
            let time = self.find(&point.id)?.until;
            if time < goal.time && choice.states.iter().any(|it| it.until > time) {
                let steps_left = steps_left.checked_sub(1).ok_or_else(|| {
                    ChoiceError::NoCommonRelease { subject: self.subject.clone() }
                })?;
                return self.choose_within(&Target::At(time), node, steps_left);
            }
        }
        choice.warnings = self.warnings(&choice, goal.time);
        if let (Target::BeforeRelease(_), Some(point)) = (target, goal.named) {
            choice.warnings.extend(self.failure_before(point));
            choice.warnings.extend(self.point_before(point));
            if *target == Target::BeforeRelease(None) {
                choice
                    .warnings
                    .extend(self.repeat_after(point).or_else(|| self.failures_after(point)));
            }
        }
        Ok(choice)
    }

    pub(super) fn find(&self, id: &str) -> Result<&SavedState, ChoiceError> {
        Ok(find_state(&self.subject, &self.states, &self.gaps, id)?)
    }

    /// The volumes whose backups could change the choice from this timeline, which has none yet.
    pub(super) fn repositories_for(&self, target: &Target, node: Option<NodeId>) -> Vec<String> {
        let goal = self.goal(target).ok();
        let is_local = goal.is_some_and(|goal| !goal.goes_by_time());
        if is_local || matches!(target, Target::BeforeRelease(_)) {
            return Vec::new();
        }
        let chosen = self.choose(target, node).unwrap_or_default().states;
        let mut names = BTreeSet::from_iter(self.needing_backups(&chosen));
        for state in &chosen {
            let is_distant = goal.is_some_and(|it| it.time.since(state.until) > CLOSE_ENOUGH);
            let last_backup = self.volumes.get(&state.volume).and_then(|it| it.last_backup);
            if is_distant && last_backup > Some(state.until) {
                names.insert(state.volume.clone());
            }
        }
        Vec::from_iter(names)
    }

    /// The volumes that may have a better backup than their `chosen` state; all if nothing is chosen.
    fn needing_backups(&self, chosen: &[SavedState]) -> Vec<String> {
        let needy = self.volumes.iter().filter(|(name, volume)| {
            let is_covered = volume.has_history
                && chosen.iter().any(|it| it.volume == **name && it.node == volume.node);
            // A volume that was created again has no record of its predecessor's backups.
            let may_have_backup = volume.last_backup.is_some()
                || chosen
                    .iter()
                    .all(|it| it.volume != **name && volume.created_at > Some(it.until));
            volume.exclusion.is_none() && may_have_backup && !is_covered
        });
        needy.map(|(name, _)| name.clone()).collect()
    }

    fn destination(&self, volume: &TimelineVolume, node: Option<NodeId>) -> Option<NodeId> {
        let answers = volume.is_node_ready && self.node_gap(volume.node).is_none();
        node.filter(|_| !answers || matches!(self.subject, Subject::Volume(_)))
    }

    fn goal(&self, target: &Target) -> Result<Goal<'_>, ChoiceError> {
        let named = match target {
            Target::At(time) => return Ok(Goal { time: *time, named: None }),
            Target::Id(id) => self.find(id)?,
            Target::BeforeRelease(revision) => self.restore_point(*revision)?,
        };
        Ok(Goal { time: named.until, named: Some(named) })
    }

    /// The states that each volume may go back to. Volumes without one are left out.
    fn candidates(&self, goal: Goal<'_>, node: Option<NodeId>) -> Candidates<'_> {
        let is_named = |it: &SavedState| goal.named.is_some_and(|by| by.moment() == it.moment());
        let named = self.states.iter().filter(|it| is_named(it) && it.is_whole());
        let named = BTreeSet::from_iter(named.map(|it| &it.volume));
        let was_live = |state: &SavedState| {
            let volume = self.volumes.get(&state.volume);
            state.until <= goal.time
                && volume.is_some_and(|it| it.lineage.leads_to(state, goal.time))
        };
        let live = self.states.iter().filter(|it| was_live(it));
        // A node that is cut off keeps taking snapshots of a copy that a reset or an adoption has replaced.
        let generations = BTreeSet::from_iter(live.filter_map(|it| it.generation));
        let newest_generations = BTreeMap::from_iter(generations);
        let mut candidates = Candidates::new();
        for state in self.states.iter().filter(|it| it.is_whole()) {
            let Some(volume) = self.volumes.get(&state.volume) else { continue };
            let follows_mate = volume.mates.iter().any(|it| named.contains(it))
                && goal.named.is_some_and(|it| it.kind != History(Removed));
            let fits = if named.contains(&state.volume) || follows_mate {
                is_named(state)
            } else {
                goal.goes_by_time()
                    && was_live(state)
                    && state.kind != OldCopy
                    && (volume.stack.is_empty() || volume.stack == state.stack)
                    && state
                        .generation
                        .is_none_or(|(id, it)| newest_generations.get(&id) == Some(&it))
            };
            let node = self.destination(volume, node);
            let is_elsewhere = node.zip(state.node).is_some_and(|(wanted, it)| wanted != it);
            if fits && !is_elsewhere && volume.exclusion.is_none() {
                candidates.entry(&state.volume).or_default().push(state);
            }
        }
        candidates
    }

    fn why_unchanged(
        &self,
        name: &str,
        volume: &TimelineVolume,
        goal: Goal<'_>,
    ) -> UnchangedReason {
        let own = || self.states.iter().filter(|it| it.volume == name && it.kind != OldCopy);
        let has_history = volume.has_history || own().any(|it| it.kind.is_history());
        let has_backup = volume.last_backup.is_some() || own().any(SavedState::is_whole);
        // A release creates its new volumes a moment before its restore point is taken.
        let release = goal.named.and_then(|it| it.revision).map(|it| it.number.saturating_add(1));
        let release = self.deployments.iter().find(|it| Some(it.revision) == release);
        let time = release.map_or(goal.time, |it| it.created_at.min(goal.time));
        if let Some(reason) = volume.exclusion {
            reason
        } else if self.node_gap(volume.node).is_some() && (has_history || has_backup) {
            UnchangedReason::Missing
        } else if goal.named.is_some_and(|it| matches!(it.kind, History(Replaced) | OldCopy)) {
            UnchangedReason::NotReplaced
        } else if volume.created_at.is_none_or(|it| it >= time) {
            UnchangedReason::Absent
        } else if !has_history && !has_backup {
            UnchangedReason::Unprotected
        } else if !has_history && !goal.goes_by_time() {
            UnchangedReason::NoHistory
        } else {
            UnchangedReason::Missing
        }
    }
}

/// States by the name of their volume.
type Candidates<'t> = BTreeMap<&'t str, Vec<&'t SavedState>>;

/// The newest candidate that the volume's mates have too, or else its newest. Prefers its own node.
fn pick<'t>(
    name: &str,
    volume: &TimelineVolume,
    candidates: &Candidates<'t>,
) -> Option<&'t SavedState> {
    let is_shared = |state: &SavedState| {
        let mut mates = volume.mates.iter().filter_map(|it| candidates.get(it.as_str()));
        // Volumes are removed one by one, but only after their writers have stopped.
        matches!(state.kind, History(Removed | Replaced))
            || mates.all(|all| {
                all.iter().any(|it| it.node == state.node && it.moment() == state.moment())
            })
    };
    let own = candidates.get(name)?.iter().copied();
    own.max_by_key(|it| (is_shared(it), it.until, it.node == volume.node, it.node))
}

/// A volume that was removed by the requested time stays so, unless that leaves nothing to restore.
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
