//! What the managers learn about a log: that it is damaged, doesn't appear, or would be worth a label.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::fs::Dir;

use super::{Log, damage_in, may_be_split, open_beneath, path_of, read_record};
use crate::volumes::{Error, Volumes};
use crate::volumes::{Volume, store};

/// File in a volume's folder with the path that the last start has asked for.
pub(super) const WANTED: &str = "wanted-log";
/// File in a volume's folder with the path of a busy log. It is written once.
const SUGGESTED: &str = "suggested-log";
/// How long the suggestion is reported.
const SUGGESTION_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// A log is busy if this many of its files have changed within [`BUSY_PERIOD`].
const BUSY_FILES: usize = 4;
const BUSY_PERIOD: Duration = Duration::from_secs(3600);
/// The search for a log enters at most this many entries of a folder, and two levels, as for `18/docker`.
const MAX_ENTRIES: usize = 16;
const MAX_LEVELS: usize = 2;

/// The last damage that was found, by the volume's subvolume. It stands while the log is locked.
static DAMAGE: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());

/// Why the parts of a split volume don't match; `None` if they do. Never waits for the log's lock.
pub(in crate::volumes) fn damage(dir: &Path, volume: &Volume) -> Option<String> {
    let known = || DAMAGE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut found = None;
    if may_be_split(dir, volume) && volume.mountpoint.is_dir() {
        let Ok(log) = Log::lock_within(dir, volume, Duration::ZERO) else {
            return known().get(&volume.mountpoint).cloned();
        };
        found = log.check_parts().err().as_ref().and_then(damage_in);
    }
    match &found {
        Some(reason) => known().insert(volume.mountpoint.clone(), reason.clone()),
        None => known().remove(&volume.mountpoint),
    };
    found
}

/// The path that the last start has asked for, while it is not a folder with files.
pub(in crate::volumes) fn missing(dir: &Path, volume: &Volume) -> Option<String> {
    if !volume.is_pooled || may_be_split(dir, volume) {
        return None;
    }
    let wanted = fs::read_to_string(dir.join(&volume.name).join(WANTED)).ok()?;
    let is_there = has_files(&volume.mountpoint, Path::new(&wanted)).unwrap_or(false);
    (!is_there).then_some(wanted)
}

/// The path of a busy log, for one day after it was first found.
pub(in crate::volumes) fn suggested(dir: &Path, volume: &Volume) -> Option<String> {
    let file = dir.join(&volume.name).join(SUGGESTED);
    if age(&file.metadata().ok()?)? > SUGGESTION_PERIOD {
        return None;
    }
    let path = fs::read_to_string(file).ok()?;
    (!path.is_empty()).then_some(path)
}

pub(super) fn has_files(files: &Path, path: &Path) -> io::Result<bool> {
    match open_beneath(File::open(files)?, path) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(false),
        opened => Ok(names(&opened?)?.next().is_some()),
    }
}

/// The names in a folder from [`open_beneath`]. Its access time stays, or the copy would look changed.
fn names(folder: &File) -> io::Result<impl Iterator<Item = String> + use<>> {
    let entries = Dir::read_from(folder)?.map_while(Result::ok);
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    Ok(names.filter(|name| name != "." && name != ".."))
}

impl Log {
    /// Changes nothing: a split or join that was cut off is left to the next start.
    fn check_parts(&self) -> io::Result<()> {
        if read_record(&self.files)?.is_some_and(|record| record.is_changing) {
            return Ok(());
        }
        match self.settle()? {
            Some(record) => self.refuse_other_mount(&record),
            None => Ok(()),
        }
    }
}

impl Volumes {
    /// Records the busy logs of the pooled volumes that have had no suggestion yet.
    pub(in crate::volumes) async fn find_busy_logs(&self) -> Result<(), Error> {
        const ACTION: &str = "look for busy logs";
        let work = |dir: &Path| {
            for volume in store::list(dir)? {
                let file = dir.join(&volume.name).join(SUGGESTED);
                if !volume.is_pooled || file.exists() || may_be_split(dir, &volume) {
                    continue;
                }
                let top = File::open(&volume.mountpoint);
                let Ok(top) = top.and_then(|top| open_beneath(top, Path::new("."))) else {
                    continue;
                };
                if let Some(path) = busy_log(&top, MAX_LEVELS) {
                    fs::write(file, path).map_err(Error::io(ACTION))?;
                }
            }
            Ok(())
        };
        self.on_disk(ACTION, work).await
    }
}

/// The path of a busy `pg_wal` in `folder`, or that many `levels` below it.
fn busy_log(folder: &File, levels: usize) -> Option<String> {
    const NAME: &str = "pg_wal";
    if let Ok(log) = open_beneath(folder, Path::new(NAME)) {
        let is_recent = |found: &fs::Metadata| {
            found.is_file() && age(found).is_some_and(|age| age < BUSY_PERIOD)
        };
        let paths = names(&log).ok()?.map(|name| path_of(&log).join(name));
        let recent = paths.filter_map(|path| path.symlink_metadata().ok()).filter(is_recent);
        return (recent.take(BUSY_FILES).count() == BUSY_FILES).then(|| NAME.to_owned());
    }
    let levels = levels.checked_sub(1)?;
    names(folder).ok()?.take(MAX_ENTRIES).find_map(|name| {
        let below = open_beneath(folder, Path::new(&name)).ok()?;
        Some(format!("{name}/{}", busy_log(&below, levels)?))
    })
}

fn age(found: &fs::Metadata) -> Option<Duration> {
    Some(found.modified().ok()?.elapsed().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn log_is_busy_with_four_recent_files_behind_no_link() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("data/18/docker/pg_wal");
        fs::create_dir_all(&log).unwrap();
        fs::create_dir(dir.path().join("other")).unwrap();
        std::os::unix::fs::symlink(&log, dir.path().join("other/pg_wal")).unwrap();
        let files = ["1", "2", "3", "4"].map(|name| File::create(log.join(name)).unwrap());
        let find = |name: &str| busy_log(&File::open(dir.path().join(name)).unwrap(), MAX_LEVELS);

        assert_eq!(find("data").as_deref(), Some("18/docker/pg_wal"));
        assert_eq!(find("other"), None);
        files[0].set_modified(SystemTime::now() - 2 * BUSY_PERIOD).unwrap();
        assert_eq!(find("data"), None);
    }
}
