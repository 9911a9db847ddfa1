//! Says where a choice may not be what the user expects.

use swarm_types::Timestamp;

use super::StateKind::OldCopy;
use super::{Choice, Subject, Timeline};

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
        warnings
    }
}
