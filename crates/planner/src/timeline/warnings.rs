//! Says where a choice may not be what the user expects.

use std::time::Duration;

use swarm_types::Timestamp;
use swarm_types::text::human_duration;

use super::StateKind::OldCopy;
use super::{Choice, Subject, Timeline};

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

impl Timeline {
    /// `time` is the one that the user wants to go back to.
    pub(super) fn warnings(&self, choice: &Choice, time: Timestamp) -> Vec<String> {
        let mut warnings = Vec::new();
        let is_removed = self.volumes.values().all(|it| it.created_at.is_none());
        if is_removed && matches!(self.subject, Subject::Stack(_)) {
            warnings.push(
                "removed volumes without history are not listed: restore their backups with `swarm \
                 volume restore VOLUME`"
                    .to_owned(),
            );
        }
        for state in &choice.states {
            let name = &state.volume;
            if let Some((own, running)) = state.revision.zip(choice.revision())
                && own != running
            {
                warnings.push(format!(
                    "the snapshot of volume {name} is from revision {}, and may not match those \
                     from revision {}",
                    own.number, running.number
                ));
            }
            let mut old = self.states.iter().filter(|it| it.volume == *name && it.kind == OldCopy);
            if old.any(|it| state.until < it.until && it.until < time) {
                warnings.push(format!(
                    "volume {name} changed to another copy between this snapshot and that time; \
                     `swarm volume snapshots {name}` lists the old copy, which is newer"
                ));
            }
            let volume = self.volumes.get(name);
            if let Some(rewind) = volume.and_then(|it| it.lineage.rewind_after(state, time)) {
                warnings.push(format!(
                    "a restore or failover took volume {name} back {} before that time, and no snapshot \
                     since then is available: the snapshots that it abandoned are skipped",
                    human_duration(time.since(rewind.at)).to_lowercase()
                ));
            }
            if state.kind == OldCopy
                && self.volumes.get(name).is_some_and(|it| it.node != state.node)
            {
                warnings.push(format!(
                    "the old copy of volume {name} has the time and the revision at which the volume \
                     left {}: if that node had failed earlier, its data is older",
                    state.host
                ));
            }
            let mates = self.volumes.get(name).map_or(&[][..], |it| &it.mates);
            let mut later = choice.states.iter().filter(|it| it.volume > *name);
            if let Some(mate) =
                later.find(|it| mates.contains(&it.volume) && it.moment() != state.moment())
            {
                warnings.push(format!(
                    "a task mounts the volumes {name} and {} together, but their snapshots were \
                     not taken together",
                    mate.volume
                ));
            }
        }
        warnings.extend(time_gap(choice));
        warnings
    }
}
