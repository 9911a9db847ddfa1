//! Chooses the backups that a verification restores.
//!
//! Every state names a snapshot in the repository. A node's history or a standby copy would be faster, but would
//! prove nothing about the backup.

use swarm_types::fork::{Fork, ForkRequest};
use swarm_types::history::RestoreSource;
use swarm_types::volume_policy::BACKUP_PATH_LABEL;

use super::Verification;

/// Why a stack has no backups on which it could start.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum NoBackups {
    #[error("no volume of stack {stack} has a backup: run `swarm stack backup {stack}`")]
    None { stack: String },
    #[error("volume {volume} has a schedule, but no backup: run `swarm volume backup {volume}`")]
    Missing { volume: String },
    #[error(
        "the newest backup of volume {volume} is only a dump ({BACKUP_PATH_LABEL}), on which no \
         service can start: restore it with `swarm volume restore --as NAME {volume}`, and load it by hand"
    )]
    OnlyDump { volume: String },
}

impl Verification<'_> {
    /// The newest backup of each volume. A volume that nobody has asked to save begins empty.
    pub(crate) fn newest_backups(&self) -> Result<ForkRequest, NoBackups> {
        let mut saved = Vec::new();
        for volume in &self.volumes {
            let name = volume.name();
            match &volume.activity.last_backup {
                Some(backup) if backup.is_partial => {
                    return Err(NoBackups::OnlyDump { volume: name.to_owned() });
                }
                Some(backup) => saved.push((name, backup)),
                // A stack that passed without it would look safer than it is.
                None if self.schedules.contains_key(&volume.id) => {
                    return Err(NoBackups::Missing { volume: name.to_owned() });
                }
                None => {}
            }
        }
        // As in a stack's restore, the newest data decides which revision runs.
        let newest = saved.iter().map(|(_, backup)| backup).max_by_key(|backup| backup.taken_at);
        let Some(newest) = newest else {
            return Err(NoBackups::None { stack: self.stack.to_owned() });
        };
        let states = saved.iter().map(|(name, backup)| RestoreSource {
            taken_at: Some(backup.taken_at),
            ..RestoreSource::backup(name, &backup.snapshot)
        });
        Ok(ForkRequest {
            fork: Fork { source: self.stack.to_owned(), allows_outbound: false },
            states: states.collect(),
            taken_at: newest.taken_at,
            revision: newest.revision,
        })
    }
}
