//! The options that protect a volume's data.
//!
//! A deploy's plan lists those that it drops, and the user must confirm that. No rollback brings them back.

use swarm_state::Snapshot;
use swarm_types::ServiceId;
use swarm_types::labels::Kind;
use swarm_types::notice::Notice;
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_policy::VolumePolicy;

use super::declaration::mounts_of;

/// Something that a volume can lose when its labels change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protection {
    Schedule,
    Retention,
    PreBackupCommand,
    History,
    OlderHistory,
    Standby,
    AutoFailover,
}

impl Protection {
    /// What `old` has and `new` lacks. An option that only refines a dropped one isn't listed.
    pub(crate) fn dropped(old: &VolumePolicy, new: &VolumePolicy) -> Vec<Self> {
        let drops_schedule = old.schedule.is_some() && new.schedule.is_none()
            || new.is_backup_off && !old.is_backup_off;
        let drops_command = old.before.is_some() && new.before.is_none();
        let drops_failover = old.auto_failover.is_some() && new.auto_failover.is_none();
        let old_retention = old.retention.unwrap_or_default();
        let new_retention = new.retention.unwrap_or_default();
        // The old rules keep some backups that the new ones don't.
        let keeps_less = old_retention.union(new_retention) != new_retention;
        // Retention and the command refine the schedule, and a failover refines the standby copy.
        let all = [
            (Self::Schedule, drops_schedule),
            (Self::Retention, keeps_less && !drops_schedule),
            (Self::PreBackupCommand, drops_command && !drops_schedule),
            (Self::History, old.history.is_some() && new.history.is_none()),
            (Self::OlderHistory, new.history.is_some() && new.history < old.history),
            (Self::Standby, old.standby.is_some() && new.standby.is_none()),
            (Self::AutoFailover, drops_failover && new.standby.is_some()),
        ];
        all.into_iter().filter(|(_, is_dropped)| *is_dropped).map(|(it, _)| it).collect()
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Schedule => "backup schedule",
            Self::Retention => "backup retention",
            Self::PreBackupCommand => "pre-backup command",
            Self::History => "history",
            Self::OlderHistory => "older history",
            Self::Standby => "standby copy",
            Self::AutoFailover => "automatic failover",
        }
    }
}

/// A warning for each protection that the `earlier` spec of a service asks for, and that a release has dropped
/// since.
pub(crate) fn still_dropped(view: &Snapshot, id: ServiceId, earlier: &ServiceSpec) -> Vec<Notice> {
    let mut notices = Vec::new();
    for volume in view.volumes() {
        for mount in mounts_of(volume, id, earlier) {
            let wanted = &mount.fields.policy;
            let declared = Annotations::of(Kind::Volume, String::new(), volume.declared.clone());
            let undeclared = Protection::dropped(wanted, &declared.fields.policy);
            for protection in Protection::dropped(wanted, volume.policy()) {
                // `swarm volume update` has dropped it, not a release.
                if !undeclared.contains(&protection) {
                    continue;
                }
                // The spec says nothing about backups, so it doesn't ask for the default retention either.
                if protection == Protection::Retention
                    && wanted.retention.is_none()
                    && wanted.schedule.is_none()
                {
                    continue;
                }
                notices.push(Notice::about(volume.name(), |name| {
                    format!(
                        "volume {name} stays without its {}, because a rollback changes no labels: \
                         put the label back, and deploy again",
                        protection.name()
                    )
                }));
            }
        }
    }
    notices
}
