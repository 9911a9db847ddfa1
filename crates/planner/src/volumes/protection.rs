//! The options that protect a volume's data.
//!
//! A deploy's plan lists those that it drops, and the user must confirm that. A manual rollback and a
//! restore drop none, because the user may be about to need them.

use std::collections::BTreeMap;

use swarm_types::Volume;
use swarm_types::labels::Kind;
use swarm_types::notice::Notice;
use swarm_types::spec::Annotations;
use swarm_types::volume_policy::{
    AUTO_FAILOVER_LABEL, BACKUP_BEFORE_LABEL, BACKUP_KEEP_LABEL, BACKUP_PATH_LABEL,
    BACKUP_SCHEDULE_LABEL, BACKUP_SERVICE_LABEL, BACKUP_TIME_ZONE_LABEL, HISTORY_LABEL,
    STANDBY_LABEL, VolumePolicy,
};

/// What happens to protection that a service's new spec lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MissingProtection {
    Drop,
    Keep,
}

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
        let drops_schedule = old.schedule.is_some() && new.schedule.is_none();
        let drops_command = old.before.is_some() && new.before.is_none();
        let drops_failover = old.auto_failover.is_some() && new.auto_failover.is_none();
        let retention = new.retention.unwrap_or_default();
        let keeps_less = old.retention.unwrap_or_default().union(retention) != retention;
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

    /// Its label, and those that only make sense together with it.
    const fn labels(self) -> &'static [&'static str] {
        match self {
            Self::Schedule => &[
                BACKUP_SCHEDULE_LABEL,
                BACKUP_TIME_ZONE_LABEL,
                BACKUP_KEEP_LABEL,
                BACKUP_BEFORE_LABEL,
                BACKUP_SERVICE_LABEL,
                BACKUP_PATH_LABEL,
            ],
            Self::Retention => &[BACKUP_KEEP_LABEL],
            Self::PreBackupCommand => {
                &[BACKUP_BEFORE_LABEL, BACKUP_SERVICE_LABEL, BACKUP_PATH_LABEL]
            }
            Self::History | Self::OlderHistory => &[HISTORY_LABEL],
            Self::Standby | Self::AutoFailover => &[STANDBY_LABEL, AUTO_FAILOVER_LABEL],
        }
    }
}

/// Changes the volume's next `labels` so that they drop no protection. Returns a notice if they did.
pub(super) fn keep(volume: &Volume, labels: &mut BTreeMap<String, String>) -> Option<Notice> {
    let next = Annotations::of(Kind::Volume, String::new(), labels.clone());
    let old = volume.policy();
    let new = &next.fields.policy;
    let kept = Protection::dropped(old, new);
    if kept.is_empty() {
        return None;
    }
    for &key in kept.iter().flat_map(|it| it.labels()) {
        labels.remove(key);
        labels.extend(volume.annotations.labels.get(key).map(|it| (key.to_owned(), it.clone())));
    }
    // Each retention may keep backups that the other deletes, as `last=1` and `monthly=12` do.
    let current = old.retention.unwrap_or_default();
    let both = current.union(new.retention.unwrap_or_default());
    let has_kept_rules = kept.contains(&Protection::Retention)
        || kept.contains(&Protection::Schedule) && new.retention.is_some();
    if has_kept_rules && both != current {
        labels.insert(BACKUP_KEEP_LABEL.to_owned(), both.to_string());
    }
    let names = Vec::from_iter(kept.into_iter().map(Protection::name)).join(", ");
    Some(Notice::about(volume.name(), |name| {
        format!("volume {name} keeps its {names}: to change that, use `swarm volume update`")
    }))
}
