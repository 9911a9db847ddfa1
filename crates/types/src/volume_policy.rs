//! The labels of a volume that are options of Swarm. Compose files can set labels, and have no other
//! field for this.

mod backup_retention;

use std::time::Duration;

pub use self::backup_retention::Retention;
use crate::schedule::{Overlap, ScheduleSpec};
use crate::spec::Annotations;
use crate::text::parse_duration;

/// Label with the cron line of a volume's backups.
pub const BACKUP_SCHEDULE_LABEL: &str = "swarm.backup.schedule";
/// Label with the time zone of that line.
pub const BACKUP_TIME_ZONE_LABEL: &str = "swarm.backup.timezone";
/// Label with the cron line at which the backups of the volume's stack are rehearsed.
pub const BACKUP_VERIFY_LABEL: &str = "swarm.backup.verify";
/// Label with the [`Retention`].
pub const BACKUP_KEEP_LABEL: &str = "swarm.backup.keep";
/// Label with a shell command that runs in a task before each backup.
pub const BACKUP_BEFORE_LABEL: &str = "swarm.backup.before";
/// Label with the service in whose task that command runs.
pub const BACKUP_SERVICE_LABEL: &str = "swarm.backup.service";
/// Label with the only folder of the volume that is saved.
pub const BACKUP_PATH_LABEL: &str = "swarm.backup.path";
/// Label with the period for which snapshots are kept.
pub const HISTORY_LABEL: &str = "swarm.volume.history";
/// Label with the directory of a pooled volume that stays on the host's file system.
pub const LOG_LABEL: &str = "swarm.volume.log";
/// Label with the interval of standby copies.
pub const STANDBY_LABEL: &str = "swarm.volume.standby";
/// Label with the longest period of writes that an automatic failover may lose.
pub const AUTO_FAILOVER_LABEL: &str = "swarm.volume.auto-failover";
/// Label with the longest time for which tasks are frozen.
pub const MAX_PAUSE_LABEL: &str = "swarm.volume.max-pause";
/// Label with the maximum rate of copies, in bytes per second.
pub const RATE_LIMIT_LABEL: &str = "swarm.volume.rate-limit";
/// Label that declares a volume to hold plain files, such as uploads, and no database.
pub const SHARED_LABEL: &str = "swarm.volume.shared";
/// Label of a service with the paths of its mounts that hold plain files. It is for mounts that can't have
/// [`SHARED_LABEL`], such as host folders.
pub const SHARED_FOLDERS_LABEL: &str = "swarm.shared-folders";
/// The limit of a freeze without [`MAX_PAUSE_LABEL`], unless [`PLAIN_MAX_PAUSE`] applies.
pub const DEFAULT_MAX_PAUSE: Duration = Duration::from_secs(2);
/// The default limit for the backup or export of a plain directory, whose pause grows with its data, and for
/// the second attempt at a restore point. Members of a replicated database don't get it, because their peers
/// would elect another primary.
pub const PLAIN_MAX_PAUSE: Duration = Duration::from_secs(20);

/// The value of a label that turns a default off.
pub const OFF: &str = "off";
/// The first level at which volumes without labels are protected.
pub const DEFAULTS_LEVEL: u32 = 3;
/// Data above this size gets its first backup only when a user asks for that, so that nobody gets a surprise bill.
pub const MAX_UNASKED_BYTES: u64 = 50_000_000_000;

/// The schedule of backups without a label.
#[must_use]
pub fn nightly() -> ScheduleSpec {
    ScheduleSpec { line: "0 3 * * *".to_owned(), zone: None, overlap: Overlap::Skip }
}

/// The options of a volume, apart from its scope.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VolumePolicy {
    /// When backups start; `None` for [`nightly`] ones, or none.
    pub schedule: Option<ScheduleSpec>,
    /// [`BACKUP_SCHEDULE_LABEL`] is [`OFF`], so only a request that names the volume saves it.
    pub is_backup_off: bool,
    /// See [`BACKUP_VERIFY_LABEL`]. It has the time zone of `schedule`.
    pub verify: Option<ScheduleSpec>,
    /// Which backups stay; see [`Retention::of_group`].
    pub retention: Option<Retention>,
    /// See [`BACKUP_BEFORE_LABEL`].
    pub before: Option<String>,
    /// See [`BACKUP_SERVICE_LABEL`].
    pub service: Option<String>,
    /// See [`BACKUP_PATH_LABEL`]. Relative to the volume, and without `..`.
    pub path: Option<String>,
    /// See [`HISTORY_LABEL`]. [`crate::Volume::history`] has the period in force.
    pub history: Option<Duration>,
    /// See [`STANDBY_LABEL`].
    pub standby: Option<Duration>,
    /// See [`AUTO_FAILOVER_LABEL`]. Only set together with `standby`.
    pub auto_failover: Option<Duration>,
    /// See [`MAX_PAUSE_LABEL`].
    pub max_pause: Option<Duration>,
    /// See [`RATE_LIMIT_LABEL`].
    pub rate_limit: Option<u64>,
    /// See [`SHARED_LABEL`].
    pub is_shared: bool,
    /// See [`LOG_LABEL`]. Relative to the volume, and without `..`. Only set with `history` or `standby`.
    pub log: Option<String>,
}

impl VolumePolicy {
    /// Whether the volume must be in its node's pool.
    #[must_use]
    pub const fn needs_pool(&self) -> bool {
        self.standby.is_some() || self.history.is_some()
    }

    /// Whether the command before a backup may run in the tasks of a service that mounts the volume.
    #[must_use]
    pub fn may_run_command_in(&self, service: &Annotations) -> bool {
        // Compose files name a service without its stack.
        let is_named = |it: &String| {
            service.name == *it || service.name == format!("{}_{it}", service.stack())
        };
        self.service.as_ref().is_none_or(is_named)
    }
}

pub(crate) fn duration(text: &str, min: Duration) -> Option<Duration> {
    parse_duration(text).ok().filter(|duration| *duration >= min)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labels::{Kind, check};
    use crate::object::volume::SCOPE_LABEL;
    use crate::spec::Annotations;

    fn read(key: &str, value: &str) -> Result<VolumePolicy, String> {
        let labels = [(key.to_owned(), value.to_owned())].into();
        check(Kind::Volume, &labels)?;
        Ok(Annotations::of(Kind::Volume, String::new(), labels).fields.policy)
    }

    #[test]
    fn group_keeps_a_backup_that_any_volume_keeps() {
        let rules = |text| Retention::parse(text).unwrap();
        let policy =
            |text| VolumePolicy { retention: Retention::parse(text), ..Default::default() };
        for (group, expected) in [
            (["", ""], Retention::default()),
            (["", "monthly=12"], rules("monthly=12")),
            (["last=2,daily=9", "last=5"], rules("last=5,daily=9")),
            (["last=2", "all"], Retention::ALL),
        ] {
            assert_eq!(Retention::of_group(&group.map(policy)), expected, "{group:?}");
        }
    }

    #[test]
    fn invalid_and_unknown_labels_are_refused_by_name() {
        for (key, valid, invalid) in [
            (SCOPE_LABEL, &["single", "per-node"][..], &["global"][..]),
            (BACKUP_SCHEDULE_LABEL, &["@daily", "0 3 * * *", "off"], &["", "daily", "61 * * * *"]),
            (BACKUP_TIME_ZONE_LABEL, &[], &["Europe/Berlin"]),
            (BACKUP_VERIFY_LABEL, &["@weekly"], &["off", "true"]),
            (BACKUP_KEEP_LABEL, &["all", "last=1, yearly=2"], &["", "7", "daily=0", "within=5m"]),
            (BACKUP_BEFORE_LABEL, &["pg_dump"], &[""]),
            (BACKUP_SERVICE_LABEL, &[], &["db"]),
            (BACKUP_PATH_LABEL, &["dumps", "a/b/"], &["", ".", "/data/dumps", "a/../../b"]),
            (HISTORY_LABEL, &["1m", "24h"], &["", "59s", "true"]),
            (LOG_LABEL, &[], &["pg_wal"]),
            (STANDBY_LABEL, &["5m"], &["", "0s", "true"]),
            (MAX_PAUSE_LABEL, &["500ms"], &["0s", "2"]),
            (RATE_LIMIT_LABEL, &["50m"], &["0", "fast"]),
            (SHARED_LABEL, &["true", "false"], &["", "yes"]),
            ("swarm.backup.shedule", &[], &["@daily"]),
            ("team", &["shop"], &[]),
        ] {
            for value in valid {
                assert!(read(key, value).is_ok(), "{key}={value}");
            }
            for value in invalid {
                assert!(read(key, value).unwrap_err().contains(key), "{key}={value}");
            }
        }
    }

    #[test]
    fn verification_follows_the_time_zone_of_the_backups() {
        let labels = [
            (BACKUP_SCHEDULE_LABEL, "@daily"),
            (BACKUP_TIME_ZONE_LABEL, "Europe/Berlin"),
            (BACKUP_VERIFY_LABEL, "0 5 * * 0"),
        ];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();

        let policy = Annotations::of(Kind::Volume, String::new(), labels).fields.policy;

        let verify = policy.verify.unwrap();
        assert_eq!(verify.line, "0 5 * * 0");
        assert_eq!(verify.zone.as_deref(), Some("Europe/Berlin"));
    }

    #[test]
    fn printed_retention_parses_to_the_same_rules() {
        for text in ["all", "within=90m", "last=1,hourly=2,daily=3,weekly=4,monthly=5,yearly=6"] {
            let rules = Retention::parse(text).unwrap();
            assert_eq!(Retention::parse(&rules.to_string()), Some(rules), "{text}");
        }
    }

    #[test]
    fn keep_label_replaces_all_default_rules() {
        let retention = |value| read(BACKUP_KEEP_LABEL, value).unwrap().retention.unwrap();

        assert_eq!(retention("within=48h,daily=7,weekly=4"), Retention::default());
        assert_eq!(retention("monthly=3"), Retention { monthly: 3, ..Retention::ALL });
        assert_eq!(retention("all"), Retention::ALL);
    }
}
