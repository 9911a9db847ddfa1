//! Snapshots, and the rules that select and retain them.

use std::time::{Duration, SystemTime};

use serde::Deserialize;

use super::DATA;
use crate::Error;

pub(super) const BACKUP_TAG: &str = "swarm.backup=";
pub(super) const BYTES_TAG: &str = "swarm.bytes=";
/// The number of files that a snapshot of a whole volume must have. If restic cannot read a file, it
/// saves the snapshot without that file, and with no sign of the failure.
pub(super) const FILES_TAG: &str = "swarm.files=";

/// One saved state of a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// The full id that restic gave it.
    pub id: String,
    /// When the backup started, on the clock of its node.
    pub time: SystemTime,
    /// [`BackupOptions::id`](super::BackupOptions::id), or empty if the snapshot has none.
    pub backup: String,
    /// The folder that was saved, or `None` for the whole volume.
    pub path: Option<String>,
    /// [`BackupOptions::bytes`](super::BackupOptions::bytes), or zero if unknown.
    pub bytes: u64,
}

#[derive(Deserialize)]
struct Listed {
    id: String,
    time: String,
    paths: Option<Vec<String>>,
    tags: Option<Vec<String>>,
}

/// Reads the output of `restic snapshots --json`, and sorts it oldest first.
pub(super) fn parse_list(json: &str) -> Option<Vec<Snapshot>> {
    let listed: Option<Vec<Listed>> = serde_json::from_str(json).ok()?;
    let snapshots = listed.into_iter().flatten().map(|listed| {
        let tag = |prefix| listed.tags.iter().flatten().find_map(|tag| tag.strip_prefix(prefix));
        let path = listed.paths.iter().flatten().find(|path| *path != DATA);
        Some(Snapshot {
            time: listed.time.parse::<jiff::Timestamp>().ok()?.try_into().ok()?,
            backup: tag(BACKUP_TAG).unwrap_or_default().to_owned(),
            path: path.map(|path| path.strip_prefix("/data/").unwrap_or(path).to_owned()),
            bytes: tag(BYTES_TAG).and_then(|bytes| bytes.parse().ok()).unwrap_or(0),
            id: listed.id,
        })
    });
    let mut snapshots = snapshots.collect::<Option<Vec<_>>>()?;
    snapshots.sort_by_key(|snapshot| snapshot.time);
    Some(snapshots)
}

/// Finds the snapshot that a user names: `latest` or `None`, a backup id, or a prefix of an id.
///
/// A backup that was retried may have several snapshots. Its id selects the newest.
///
/// # Errors
///
/// [`Error::NoSnapshot`] if no snapshot matches, or several ids have the prefix.
pub fn select<'s>(snapshots: &'s [Snapshot], wanted: Option<&str>) -> Result<&'s Snapshot, Error> {
    let fail = |reason: String| Error::NoSnapshot { reason };
    let Some(wanted) = wanted.filter(|wanted| *wanted != "latest") else {
        let newest = snapshots.iter().max_by_key(|snapshot| snapshot.time);
        return newest.ok_or_else(|| fail("there is no backup; check the name and address".into()));
    };
    let candidates = || snapshots.iter().filter(|_| !wanted.is_empty());
    let of_backup = candidates().filter(|snapshot| snapshot.backup == wanted);
    if let Some(snapshot) = of_backup.max_by_key(|snapshot| snapshot.time) {
        return Ok(snapshot);
    }
    let mut matches = candidates().filter(|snapshot| snapshot.id.starts_with(wanted));
    match (matches.next(), matches.next()) {
        (Some(snapshot), None) => Ok(snapshot),
        (Some(_), Some(_)) => {
            Err(fail(format!("several ids begin with {wanted:?}; give more digits")))
        }
        (None, _) => Err(fail(format!("no id matches {wanted:?}; see `swarm volume snapshots`"))),
    }
}

/// Which snapshots stay. A snapshot stays if any rule keeps it, and zero turns a rule off.
///
/// The rules count for each saved path alone, so dumps never push out the last whole backup.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Keep {
    /// All snapshots this close to the newest, rounded up to hours.
    pub within: Duration,
    /// This many of the newest.
    pub last: u32,
    /// The newest of each hour, for this many hours with a snapshot.
    pub hourly: u32,
    /// The same for days.
    pub daily: u32,
    /// The same for weeks.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
    /// The same for years.
    pub yearly: u32,
}

impl Keep {
    /// restic overflows at 292 years.
    const MAX_HOURS: u128 = 100 * 365 * 24;

    pub(super) fn arguments(&self) -> Vec<String> {
        let hours = self.within.as_nanos().div_ceil(3_600_000_000_000).min(Self::MAX_HOURS);
        let counts = [
            ("last", self.last),
            ("hourly", self.hourly),
            ("daily", self.daily),
            ("weekly", self.weekly),
            ("monthly", self.monthly),
            ("yearly", self.yearly),
        ];
        let counts = counts.into_iter().filter(|(_, count)| *count > 0);
        let counts = counts.map(|(rule, count)| format!("--keep-{rule}={count}"));
        counts.chain((hours > 0).then(|| format!("--keep-within={hours}h"))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = r#"[
        {"id":"ab2","time":"2026-01-01T11:00:00.5Z","paths":["/data/dump"],
         "tags":["swarm.backup=x"]},
        {"id":"ab1","time":"2026-01-01T12:00:00+02:00","paths":["/data"]}
    ]"#;

    #[test]
    fn select_by_latest_prefix_or_backup_finds_one() {
        let snapshots = parse_list(LIST).unwrap();

        let id = |wanted| select(&snapshots, wanted).unwrap().id.as_str();

        assert_eq!([id(None), id(Some("latest")), id(Some("x"))], ["ab2"; 3]);
        assert_eq!(select(&snapshots, Some("ab1")).unwrap(), &snapshots[0]);
    }

    #[test]
    fn select_none_or_several_fails() {
        let snapshots = parse_list(LIST).unwrap();

        let error = |wanted| select(&snapshots, Some(wanted)).unwrap_err().to_string();

        assert!(error("ab").contains("several"));
        assert!(error("c").contains("no id") && error("").contains("no id"));
        assert!(select(&[], None).is_err());
    }

    #[test]
    fn keep_partial_hour_rounds_up() {
        let keep = Keep { within: Duration::from_secs(3601), daily: 7, ..Keep::default() };

        assert_eq!(keep.arguments(), ["--keep-daily=7", "--keep-within=2h"]);
    }
}
