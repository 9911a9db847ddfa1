//! Lets the backup of a pooled volume skip the files that haven't changed since the previous one.
//!
//! restic takes a file from the parent snapshot if its inode, size, mtime and ctime are the same. Between two
//! btrfs snapshots, that is wrong for a file that was being written while the first one was taken: its ctime is
//! set when a `write` begins or a mapped page gets dirty, but the data may miss the snapshot. A freeze would
//! prevent that, but a single pooled volume is never frozen.
//!
//! Such a file's ctime lies close to the parent's moment. So those files get a new ctime in the backup's private
//! snapshot, and restic reads them again. Any later write changes the ctime, also through a mapping, because the
//! snapshot has written the dirty pages and so made them fault again.
//!
//! The first backup of each week reads everything. That limits the harm of a clock that was set back.

use std::fs::{File, FileTimes};
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use swarm_types::Timestamp;

use super::{Snapshot, Tags};
use crate::transfer::Error;
use crate::transfer::beneath::Beneath;
use crate::transfer::changes;
use crate::transfer::process::blocking;

/// How far from a snapshot's moment the ctime of a file in flux may lie. Linux writes a dirty page after 30 s.
const MARGIN: Duration = Duration::from_secs(60);
const DAY_NANOS: i64 = 24 * 3600 * 1_000_000_000;

/// Which files a backup reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reading {
    /// Every file.
    All,
    /// The changed ones, where that is safe. The folder must be a private, writable snapshot of the subvolume that
    /// holds this generation of the volume. The backup changes some ctimes in it.
    Changed,
}

/// The newest of `all` if the backup with these tags may take files from it.
pub(super) fn parent<'s>(
    all: &'s [Snapshot],
    tags: &Tags<'_>,
    cluster: &str,
) -> Option<&'s Snapshot> {
    let now = *tags.taken?.start();
    let parent = all.iter().rfind(|it| it.path.is_none())?;
    let then = *parent.taken.as_ref()?.end();
    // In another generation the files are those of another subvolume, or of an earlier state.
    let is_same_copy = parent.cluster == cluster
        && parent.volume == tags.volume
        && parent.generation == tags.generation;
    (is_same_copy && then <= now && week(then) == week(now)).then_some(parent)
}

/// Weeks begin on Monday, in UTC. The epoch was a Thursday.
const fn week(time: Timestamp) -> i64 {
    (time.0.div_euclid(DAY_NANOS) + 3).div_euclid(7)
}

/// Gives a new ctime to each file in `folder` whose last change was close to the moment `taken`.
pub(super) async fn touch_doubtful(
    folder: &Path,
    taken: &RangeInclusive<Timestamp>,
) -> Result<(), Error> {
    const ACTION: &str = "mark files for another read";
    let seconds = |time: Timestamp| time.0 as f64 / 1e9;
    let period = seconds(taken.start().before(MARGIN))..=seconds(taken.end().after(MARGIN));
    let doubtful = changes::last_changed_in(folder, period).await?;
    doubtful.error.map_or(Ok(()), Err)?;
    let lists = Vec::from_iter(doubtful.dense.into_iter().chain(doubtful.sparse));
    let folder = folder.to_owned();
    blocking(ACTION, move || touch(&folder, lists).map_err(Error::io(ACTION))).await
}

fn touch(folder: &Path, lists: Vec<File>) -> io::Result<()> {
    let folder = Beneath::open(folder)?;
    for list in lists {
        for path in changes::paths(list)? {
            let file = folder.read(&path?)?.ok_or(io::ErrorKind::NotFound)?;
            // Setting the atime to its own value changes only the ctime, which no restore brings back.
            file.set_times(FileTimes::new().set_accessed(file.metadata()?.accessed()?))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parent_is_the_last_backup_of_the_same_copy_in_the_same_week() {
        // Day 4 after the epoch was a Monday.
        let on = |day: i64| Timestamp(day * DAY_NANOS)..=Timestamp(day * DAY_NANOS + 1);
        let good = Snapshot {
            id: "good".into(),
            cluster: "a".into(),
            volume: "v".into(),
            generation: 2,
            taken: Some(on(4)),
            ..Snapshot::default()
        };
        let newer = || Snapshot { id: "newer".into(), taken: Some(on(5)), ..good.clone() };
        for (last, day, expected) in [
            (newer(), 10, Some("newer")),
            (newer(), 11, None),
            (newer(), 4, None),
            (Snapshot { path: Some("dumps".into()), taken: None, ..newer() }, 6, Some("good")),
            (Snapshot { taken: None, ..newer() }, 6, None),
            (Snapshot { generation: 1, ..newer() }, 6, None),
            (Snapshot { volume: "w".into(), ..newer() }, 6, None),
            (Snapshot { cluster: "b".into(), ..newer() }, 6, None),
        ] {
            let all = [good.clone(), last];
            let taken = on(day);
            let tags = Tags { volume: "v", generation: 2, taken: Some(&taken), ..Tags::default() };

            let found = parent(&all, &tags, "a").map(|it| it.id.as_str());

            assert_eq!(found, expected, "{:?} on day {day}", all[1]);
        }
    }
}
