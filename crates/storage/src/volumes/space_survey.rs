//! Finds out what holds the space of the volumes' disk while that is short, for the messages about it.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::pool::{Pool, Usage, host_share};
use swarm_disk::Space;
use swarm_types::object::space::{self, HolderKind, MAX_HOLDERS, SpaceHolder};
use tracing::warn;

use super::history::Family;
use super::staging::WORK;
use super::{VolumeSize, database_log, size, store};
use crate::volumes::{Error, Volumes};

const ACTION: &str = "find what holds the disk's space";
/// The shortest pause between two surveys.
const INTERVAL: Duration = Duration::from_secs(3);
/// A disk can stay short for weeks, so the pause is at least this many times as long as a survey.
const PAUSE_FACTOR: u32 = 20;
/// The longest time for measuring one plain volume. It then counts among the other files, which get its name.
const WALK_TIMEOUT: Duration = Duration::from_secs(2);
/// A holder is reported from this fraction of the disk's use on. A reported size follows once it is off by
/// that much, because each report is a write of the managers.
const REPORT_STEPS: u64 = 50;

/// The result of the latest survey, which all clones share.
#[derive(Clone, Debug, Default)]
pub struct SpaceHolders(Arc<Mutex<Survey>>);

#[derive(Debug, Default)]
struct Survey {
    /// The number of the disk's device; `None` for the pool's own disk.
    device: Option<u64>,
    /// Largest first; none while the disk has enough space.
    holders: Vec<SpaceHolder>,
    /// A smaller change is not reported.
    step: u64,
}

impl SpaceHolders {
    pub(super) fn list(&self) -> Vec<SpaceHolder> {
        self.lock().holders.clone()
    }

    /// As [`space::summary`], if the survey was of the disk with `dir`.
    #[must_use]
    pub fn summary(&self, dir: &Path) -> Option<String> {
        let device = dir.metadata().ok()?.dev();
        let survey = self.lock();
        if survey.device == Some(device) { space::summary(&survey.holders) } else { None }
    }

    /// Returns `false` if the new survey is too close to the known one to replace it.
    fn update(&self, mut new: Survey) -> bool {
        let mut known = self.lock();
        let is_known = |holder: &SpaceHolder| known.holders.iter().any(|it| is_same(it, holder));
        // A holder near the threshold must not come and go.
        new.holders.retain(|it| it.bytes > if is_known(it) { new.step / 2 } else { new.step });
        new.holders.sort_by_key(|it| Reverse(it.bytes));
        new.holders.truncate(MAX_HOLDERS);
        let is_close = |holder: &SpaceHolder| {
            let mut old = known.holders.iter();
            old.any(|it| is_same(it, holder) && it.bytes.abs_diff(holder.bytes) <= new.step)
        };
        if new.holders.len() == known.holders.len() && new.holders.iter().all(is_close) {
            return false;
        }
        *known = new;
        true
    }

    fn lock(&self) -> MutexGuard<'_, Survey> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_same(one: &SpaceHolder, other: &SpaceHolder) -> bool {
    one.kind == other.kind && one.volume == other.volume && one.snapshot == other.snapshot
}

impl Volumes {
    pub(super) async fn keep_holders_known(&self) -> Infallible {
        loop {
            let started = Instant::now();
            let pool = Arc::clone(&self.state.pool);
            let reserve = self.state.reserve;
            match self.on_disk(ACTION, move |dir| survey(dir, &pool, reserve)).await {
                Ok(found) => {
                    if self.state.space_holders.update(found) {
                        self.state.changes.send_replace(());
                    }
                }
                Err(error) => warn!(%error, "cannot {ACTION}; retrying"),
            }
            tokio::time::sleep(INTERVAL.max(started.elapsed() * PAUSE_FACTOR)).await;
        }
    }
}

fn survey(dir: &Path, pool: &Pool, reserve: u64) -> Result<Survey, Error> {
    // The pool's report has its faults, and a node without volumes has no folder for them.
    let usage = pool.usage().ok();
    let Ok(Some(disk)) = Space::of(dir) else { return Ok(Survey::default()) };
    let is_short = usage.map_or(disk.free < host_share(disk, reserve), |it| it.is_tight);
    if !is_short {
        return Ok(Survey::default());
    }
    let unnamed = |kind, bytes| SpaceHolder { kind, volume: String::new(), snapshot: None, bytes };
    let mut holders = Vec::new();
    // Transfer parents and copies in progress go by themselves, so they share one holder without a name.
    let mut parents = 0;
    for family in Family::all(dir)? {
        holders.extend(family.holders()?);
        parents += family.parent_bytes(dir)?;
    }
    if let Some(usage) = usage.filter(|it| is_on_other_disk(it, disk)) {
        holders.push(unnamed(HolderKind::Volume, parents));
        return Ok(Survey { device: None, holders, step: usage.used / REPORT_STEPS });
    }
    let mut named = parents + holders.iter().map(|it| it.bytes).sum::<u64>();
    if let Some(usage) = usage.filter(|it| it.is_file) {
        holders.push(unnamed(HolderKind::Spare, usage.size.saturating_sub(usage.used)));
        named = usage.size;
    }
    let staged = size::measure(&dir.join(WORK), Instant::now() + WALK_TIMEOUT);
    let staged = staged.map_or(0, |it| it.disk);
    holders.push(unnamed(HolderKind::Volume, parents + staged));
    named += staged;
    let mut unmeasured = String::new();
    for volume in store::list(dir)?
        .into_iter()
        .filter(|it| it.options.is_empty() && it.mountpoint.starts_with(dir))
    {
        // Of a pooled volume, only the log is outside the pool.
        let folders = if volume.is_pooled {
            database_log::plain_folders(&dir.join(&volume.name)).map_err(Error::io(ACTION))?
        } else {
            vec![volume.mountpoint.clone()]
        };
        for folder in folders {
            let size = size::measure(&folder, Instant::now() + WALK_TIMEOUT);
            let Some(VolumeSize { disk: bytes, .. }) = size else {
                unmeasured.clone_from(&volume.name);
                continue;
            };
            add_live_data(&mut holders, &volume.name, bytes);
            named += bytes;
        }
    }
    let rest = unnamed(HolderKind::Other, disk.used.saturating_sub(named));
    holders.push(SpaceHolder { volume: unmeasured, ..rest });
    let device = dir.metadata().map_err(Error::io(ACTION))?.dev();
    Ok(Survey { device: Some(device), holders, step: disk.used / REPORT_STEPS })
}

/// A pooled volume is a holder already, and its log adds to that.
fn add_live_data(holders: &mut Vec<SpaceHolder>, volume: &str, bytes: u64) {
    let kind = HolderKind::Volume;
    let new = SpaceHolder { kind, volume: volume.to_owned(), snapshot: None, bytes };
    match holders.iter_mut().find(|known| is_same(known, &new)) {
        Some(known) => known.bytes += bytes,
        None => holders.push(new),
    }
}

/// Each subvolume has a device number of its own, so only the size tells btrfs disks apart.
pub(super) fn is_on_other_disk(pool: &Usage, disk: Space) -> bool {
    !pool.is_file && pool.disk.size().abs_diff(disk.size()) > disk.size() / 20
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(sizes: &[u64]) -> Survey {
        let holder = |(number, &bytes)| SpaceHolder {
            kind: HolderKind::Volume,
            volume: format!("v{number}"),
            snapshot: None,
            bytes,
        };
        Survey { device: None, holders: sizes.iter().enumerate().map(holder).collect(), step: 10 }
    }

    #[test]
    fn copy_in_progress_counts_among_the_volumes() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let staging = dir.join(WORK).join("job");
        std::fs::create_dir_all(&staging).unwrap();
        let table = Vec::from_iter((0..1 << 18).map(|_| rand::random::<u8>()));
        std::fs::write(staging.join("table"), table).unwrap();

        // With this reserve, every disk is short.
        let found = super::survey(dir, &Pool::new(dir, None, 0), u64::MAX).unwrap();

        let copies = found.holders.iter().find(|it| it.kind == HolderKind::Volume);
        assert!(copies.is_some_and(|it| it.bytes >= 1 << 18), "{found:?}");
    }

    #[test]
    fn log_adds_to_the_live_data_of_its_volume() {
        let mut holders = survey(&[100]).holders;

        add_live_data(&mut holders, "v0", 20);
        add_live_data(&mut holders, "v1", 5);

        assert_eq!(holders, survey(&[120, 5]).holders);
    }

    #[test]
    fn only_notable_changes_are_reported() {
        let holders = SpaceHolders::default();
        for (sizes, is_reported, listed) in [
            (&[100, 9][..], true, &[100][..]),
            (&[110, 10], false, &[100]),
            (&[110, 11], true, &[110, 11]),
            (&[110, 6], false, &[110, 11]),
            (&[110, 200], true, &[200, 110]),
            (&[], true, &[]),
        ] {
            assert_eq!(holders.update(survey(sizes)), is_reported, "{sizes:?}");
            assert_eq!(Vec::from_iter(holders.list().iter().map(|it| it.bytes)), listed);
        }
    }
}
