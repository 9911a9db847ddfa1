//! Says where a choice may not be what the user expects.

use std::time::Duration;

use swarm_types::Timestamp;
use swarm_types::text::human_duration;

use super::StateKind::OldCopy;
use super::{Choice, SavedState, Subject, Timeline};

/// Periodic snapshots of the same step are closer than this.
const MAX_QUIET_GAP: Duration = Duration::from_secs(5);

/// Warns if the volumes go back to different times.
fn time_gap(choice: &Choice) -> Option<String> {
    let newest = choice.newest()?;
    let others = choice.states.iter().filter(|it| it.moment() != newest.moment());
    let oldest = others.min_by_key(|it| it.from)?;
    let gap = newest.from.since(oldest.from);
    (gap > MAX_QUIET_GAP).then(|| {
        format!(
            "volume {} goes back {} further than volume {}, so their data may not match",
            oldest.volume,
            human_duration(gap).to_lowercase(),
            newest.volume
        )
    })
}

/// Warns if the state is from another revision than the choice as a whole.
fn other_revision(choice: &Choice, state: &SavedState) -> Option<String> {
    let own = state.revision?;
    let chosen = choice.revision()?;
    if own == chosen {
        return None;
    }
    Some(format!(
        "the snapshot of volume {} is from revision {}, and may not match those from revision {}",
        state.volume, own.number, chosen.number
    ))
}

impl Timeline {
    /// All warnings about the choice. `time` is the one that the user wants to go back to.
    pub(super) fn warnings(&self, choice: &Choice, time: Timestamp) -> Vec<String> {
        let mut warnings = Vec::new();
        // Only a volume that exists has a time of creation.
        let are_all_removed = self.volumes.values().all(|volume| volume.created_at.is_none());
        if are_all_removed && matches!(self.subject, Subject::Stack(_)) {
            warnings.push(
                "removed volumes without history are not listed: restore their backups with `swarm \
                 volume restore VOLUME`"
                    .to_owned(),
            );
        }
        for state in &choice.states {
            warnings.extend(other_revision(choice, state));
            warnings.extend(self.newer_old_copy(state, time));
            warnings.extend(self.skipped_snapshots(state, time));
            warnings.extend(self.uncertain_age(state));
            warnings.extend(self.mate_apart(choice, state));
        }
        warnings.extend(time_gap(choice));
        warnings
    }

    /// Warns if an old copy is closer to `time` than the state. A choice by time skips old copies.
    fn newer_old_copy(&self, state: &SavedState, time: Timestamp) -> Option<String> {
        let name = &state.volume;
        let mut copies = self.states.iter().filter(|it| it.volume == *name && it.kind == OldCopy);
        if !copies.any(|copy| state.until < copy.until && copy.until < time) {
            return None;
        }
        Some(format!(
            "volume {name} changed to another copy between this snapshot and that time; \
             `swarm volume snapshots {name}` lists the old copy, which is newer"
        ))
    }

    /// Warns if the state is from before a restore or a failover that precedes `time`.
    fn skipped_snapshots(&self, state: &SavedState, time: Timestamp) -> Option<String> {
        let name = &state.volume;
        let rewind = self.volumes.get(name)?.lineage.rewind_after(state, time)?;
        Some(format!(
            "a restore or failover took volume {name} back {} before that time, and no snapshot \
             since then is available: the snapshots that it abandoned are skipped",
            human_duration(time.since(rewind.at)).to_lowercase()
        ))
    }

    /// Warns if the state is an old copy on a node that the volume has left.
    fn uncertain_age(&self, state: &SavedState) -> Option<String> {
        let name = &state.volume;
        if state.kind != OldCopy || self.volumes.get(name)?.node == state.node {
            return None;
        }
        Some(format!(
            "the old copy of volume {name} has the time and the revision at which the volume \
             left {}: if that node had failed earlier, its data is older",
            state.host
        ))
    }

    /// Warns if another volume of the same task goes back to another moment.
    fn mate_apart(&self, choice: &Choice, state: &SavedState) -> Option<String> {
        let name = &state.volume;
        let mates = &self.volumes.get(name)?.mates;
        // Only the volume whose name sorts first warns, so that each pair is named once.
        let mut later = choice.states.iter().filter(|it| it.volume > *name);
        let mate = later.find(|it| mates.contains(&it.volume) && it.moment() != state.moment())?;
        Some(format!(
            "a task mounts the volumes {name} and {} together, but their snapshots were \
             not taken together",
            mate.volume
        ))
    }
}
