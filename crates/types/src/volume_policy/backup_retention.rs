//! Backup retention: how many backups of a volume are kept, as by restic's `--keep-daily` and the like.

use std::fmt;
use std::time::Duration;

use super::{VolumePolicy, duration};
use crate::text::format_duration;

/// Which backups stay. The rules are those of `restic forget --keep-*`; zero means unused. Without
/// any rule, all backups stay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// Keeps all backups taken within this duration before the newest one.
    pub within: Duration,
    /// The newest backups.
    pub last: u32,
    /// The last backup of that many hours.
    pub hourly: u32,
    /// The last backup of that many days.
    pub daily: u32,
    /// The last backup of that many weeks.
    pub weekly: u32,
    /// The last backup of that many months.
    pub monthly: u32,
    /// The last backup of that many years.
    pub yearly: u32,
}

impl Default for Retention {
    fn default() -> Self {
        Self { within: Duration::from_secs(48 * 3600), daily: 7, weekly: 4, ..Self::ALL }
    }
}

/// The value of the label `swarm.backup.keep`.
impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::ALL {
            return f.write_str("all");
        }
        let counts = [
            ("last", self.last),
            ("hourly", self.hourly),
            ("daily", self.daily),
            ("weekly", self.weekly),
            ("monthly", self.monthly),
            ("yearly", self.yearly),
        ];
        let mut rules = Vec::new();
        if !self.within.is_zero() {
            rules.push(format!("within={}", format_duration(self.within)));
        }
        let used = counts.into_iter().filter(|(_, count)| *count > 0);
        rules.extend(used.map(|(name, count)| format!("{name}={count}")));
        f.write_str(&rules.join(","))
    }
}

impl Retention {
    /// No backup is deleted.
    pub const ALL: Self = Self {
        within: Duration::ZERO,
        last: 0,
        hourly: 0,
        daily: 0,
        weekly: 0,
        monthly: 0,
        yearly: 0,
    };

    /// The rules for volumes that are saved together. A restore needs a snapshot of
    /// each volume, so a backup stays if the rules of any of them keep it. The default applies only
    /// if none has rules.
    #[must_use]
    pub fn of_group(policies: &[VolumePolicy]) -> Self {
        policies.iter().filter_map(|it| it.retention).reduce(Self::union).unwrap_or_default()
    }

    /// The rules that keep each snapshot that `self` or `other` keeps.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        if self == Self::ALL || other == Self::ALL {
            return Self::ALL;
        }
        Self {
            within: self.within.max(other.within),
            last: self.last.max(other.last),
            hourly: self.hourly.max(other.hourly),
            daily: self.daily.max(other.daily),
            weekly: self.weekly.max(other.weekly),
            monthly: self.monthly.max(other.monthly),
            yearly: self.yearly.max(other.yearly),
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text == "all" {
            return Some(Self::ALL);
        }
        let mut rules = Self::ALL;
        for rule in text.split(',') {
            let (name, value) = rule.trim().split_once('=')?;
            let count = match name {
                "within" => {
                    rules.within = duration(value, Duration::from_secs(3600))?;
                    continue;
                }
                "last" => &mut rules.last,
                "hourly" => &mut rules.hourly,
                "daily" => &mut rules.daily,
                "weekly" => &mut rules.weekly,
                "monthly" => &mut rules.monthly,
                "yearly" => &mut rules.yearly,
                _ => return None,
            };
            *count = value.parse().ok().filter(|count| *count > 0)?;
        }
        Some(rules)
    }
}
