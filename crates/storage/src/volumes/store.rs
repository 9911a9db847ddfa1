//! Creates and removes volumes on disk, completely or not at all.
//!
//! A new volume is created under a temporary name and then renamed. A volume is renamed before its
//! files are removed. Temporary names begin with a dot, which names of volumes cannot. The next
//! change removes what a crash has left. Callers hold the volume's lock.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use swarm_disk::mountinfo;
use swarm_types::defaults::ANONYMOUS_LABEL;
use swarm_types::labels::{self, Kind};
use swarm_types::object::volume::is_volume_name;

use super::folder::Record;
use super::links::{self, DATA};
use super::{NewVolume, Volume, clear, database_log, options};
use crate::volumes::Error;

const DRIVER: &str = "local";
const META: &str = "volume.json";
/// File beside the data of a volume that is or was the copy of a cluster's volume.
pub(super) const MARK: &str = "copy.json";
/// File beside the data of an anonymous volume that outlives its container.
pub const LEFT: &str = "left";
const MAKING: &str = ".new-";
const GOING: &str = ".gone-";
/// Version of the metadata format.
const FORM: u32 = 1;

/// Held while a volume is created or removed. Otherwise a clean-up after a crash could delete a
/// volume that another thread is creating. No server is awaited in this time.
static CHANGING: Mutex<()> = Mutex::new(());

fn alone() -> MutexGuard<'static, ()> {
    CHANGING.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Serialize, Deserialize)]
struct Meta {
    form: u32,
    labels: BTreeMap<String, String>,
    options: BTreeMap<String, String>,
    /// Since the Unix epoch.
    created_at_ns: u64,
}

/// Where a volume's files are. For a pooled volume, this is a link.
#[must_use]
pub fn data(dir: &Path, name: &str) -> PathBuf {
    dir.join(name).join(DATA)
}

/// Creates a volume in `dir`, unless it exists. Publishes no event.
///
/// # Errors
///
/// [`Error::BadVolume`] when name, driver or options are invalid.
pub fn create(dir: &Path, wanted: &NewVolume) -> Result<Volume, Error> {
    let drawn = format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
    let name = if wanted.name.is_empty() { &drawn } else { &wanted.name };
    check_name(name)?;
    if !matches!(wanted.driver.as_str(), "" | DRIVER) {
        return Err(bad(name, format!("there is no driver {:?}, only local", wanted.driver)));
    }
    options::check(&wanted.options).map_err(|why| bad(name, why))?;
    labels::check(Kind::Volume, &wanted.labels).map_err(|why| bad(name, why))?;
    if let Some(found) = read(dir, name)? {
        return Ok(found);
    }
    let _alone = alone();
    if let Err(failure) = sweep(dir) {
        tracing::warn!(%failure, "cannot delete the files of a removed volume");
    }
    let mut wanted = wanted.clone();
    if wanted.name.is_empty() {
        wanted.labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
    }
    make(dir, name, &wanted).map_err(Error::io("make a volume"))?;
    read(dir, name)?.ok_or_else(|| Error::VolumeMissing { name: name.clone() })
}

fn make(dir: &Path, name: &str, wanted: &NewVolume) -> std::io::Result<()> {
    let private = |path: &Path| DirBuilder::new().recursive(true).mode(0o700).create(path);
    private(dir)?;
    let making = dir.join(format!("{MAKING}{:016x}", rand::random::<u64>()));
    private(&making.join(DATA))?;
    fs::set_permissions(making.join(DATA), fs::Permissions::from_mode(0o755))?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let meta = Meta {
        form: FORM,
        labels: wanted.labels.clone(),
        options: wanted.options.clone(),
        created_at_ns: u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
    };
    let mut file = File::create(making.join(META))?;
    file.write_all(&serde_json::to_vec(&meta)?)?;
    file.sync_all()?;
    File::open(&making)?.sync_all()?;
    fs::rename(&making, dir.join(name))?;
    File::open(dir)?.sync_all()
}

/// The volume of that name; `None` when there is none.
///
/// # Errors
///
/// [`Error::BadVolume`] when its description cannot be read.
pub fn read(dir: &Path, name: &str) -> Result<Option<Volume>, Error> {
    check_name(name)?;
    let text = match fs::read(dir.join(name).join(META)) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(Error::io("read a volume"))?,
    };
    let mut meta: Meta = serde_json::from_slice(&text)
        .map_err(|why| bad(name, format!("its {META} is damaged: {why}")))?;
    if meta.form > FORM {
        let why = format!("written by a newer version: form {}, not {FORM}", meta.form);
        return Err(bad(name, why));
    }
    // A volume that a service has adopted is no longer anonymous.
    if meta.labels.contains_key(ANONYMOUS_LABEL) && dir.join(name).join(MARK).exists() {
        meta.labels.remove(ANONYMOUS_LABEL);
    }
    let subvolume = links::target(dir, &data(dir, name));
    let record = Record::read(dir, name).map_err(Error::io("read a volume"))?;
    let own = links::files(dir, &dir.join(name));
    // While a folder gets another copy, a volume may have both a record and files of its own.
    let mountpoint = match &record {
        Some(record) if !own.exists() => record.real.clone(),
        _ => own,
    };
    Ok(Some(Volume {
        name: name.into(),
        driver: DRIVER.into(),
        is_pooled: subvolume.is_some(),
        mountpoint,
        folder: record.map(|it| it.path),
        labels: meta.labels,
        options: meta.options,
        created_at: UNIX_EPOCH + Duration::from_nanos(meta.created_at_ns),
    }))
}

pub(crate) fn list(dir: &Path) -> Result<Vec<Volume>, Error> {
    let mut volumes = Vec::new();
    for name in names(dir).map_err(Error::io("list volumes"))? {
        match read(dir, &name) {
            Ok(found) => volumes.extend(found),
            Err(failure) => tracing::warn!(name, %failure, "skipping an unreadable volume"),
        }
    }
    volumes.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(volumes)
}

/// Names of volumes, in no order.
///
/// # Errors
///
/// When `dir` cannot be read.
pub fn names(dir: &Path) -> std::io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let name = entry?.file_name().into_string().unwrap_or_default();
        if check_name(&name).is_ok() {
            names.push(name);
        }
    }
    Ok(names)
}

/// Renames an anonymous volume, which then outlives its container. Returns false if both volumes exist, or
/// neither. The caller holds both locks.
///
/// # Errors
///
/// When the disk fails.
pub fn name_anonymous(dir: &Path, old: &str, new: &str) -> std::io::Result<bool> {
    let [old, new] = [old, new].map(|name| dir.join(name));
    if old.try_exists()? && !new.try_exists()? {
        File::create(old.join(LEFT))?;
        links::sync(&old)?;
        fs::rename(&old, &new)?;
        links::sync(dir)?;
    }
    Ok(new.try_exists()? && !old.try_exists()?)
}

/// Removes a volume, if it exists. First unmounts the file system on it.
pub(crate) fn remove(dir: &Path, name: &str) -> Result<(), Error> {
    check_name(name)?;
    let place = dir.join(name);
    options::unmount(&data(dir, name)).map_err(Error::io("unmount a volume"))?;
    database_log::unmount_all(&place, &links::files(dir, &place))
        .map_err(Error::io("unmount a log"))?;
    // Otherwise the files of the mounted file system would be deleted.
    for folder in [&place, &links::files(dir, &place)] {
        if let Some(point) = mounted_below(folder).map_err(Error::io("read the mounts"))? {
            return Err(bad(name, format!("something is mounted at {}", point.display())));
        }
    }
    let _alone = alone();
    let going = dir.join(format!("{GOING}{:016x}", rand::random::<u64>()));
    match fs::rename(&place, &going) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => return Ok(()),
        renamed => renamed.map_err(Error::io("remove a volume"))?,
    }
    links::sync(dir).map_err(Error::io("remove a volume"))?;
    sweep(dir)
}

/// Cleans up after an interrupted creation or removal.
fn sweep(dir: &Path) -> Result<(), Error> {
    for folder in links::entries(dir).map_err(Error::io("list volumes"))? {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with(MAKING) || name.starts_with(GOING) {
            links::remove_all(dir, &folder)?;
            clear::remove(&folder).map_err(Error::io("remove a volume"))?;
        }
    }
    Ok(())
}

fn mounted_below(place: &Path) -> std::io::Result<Option<PathBuf>> {
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    let found = mountinfo::mounts(&mounts).find(|mount| mount.point.starts_with(place));
    Ok(found.map(|mount| mount.point))
}

fn check_name(name: &str) -> Result<(), Error> {
    if is_volume_name(name) {
        return Ok(());
    }
    // The texts for short names and for other characters are Docker's.
    let why = match name.len() {
        0 | 1 => "volume name is too short, names should be at least two alphanumeric characters"
            .to_owned(),
        256.. => "volume name is too long, names have at most 255 characters".to_owned(),
        _ => format!(
            "{name:?} includes invalid characters for a local volume name, only \
             \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use \
             absolute path"
        ),
    };
    Err(bad(name, why))
}

pub(super) fn bad(name: &str, why: impl Into<String>) -> Error {
    Error::BadVolume { name: name.into(), why: why.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(name: &str) -> NewVolume {
        let labels = [("tier".to_owned(), "back".to_owned())].into();
        NewVolume { name: name.into(), labels, ..NewVolume::default() }
    }

    #[test]
    fn a_volume_is_found_as_it_was_made_and_made_once() {
        let dir = tempfile::tempdir().unwrap();
        let dir = &dir.path().join("volumes");

        let made = create(dir, &wanted("data")).unwrap();
        fs::write(made.mountpoint.join("kept"), "x").unwrap();
        let again =
            create(dir, &NewVolume { name: "data".into(), ..NewVolume::default() }).unwrap();

        assert_eq!(again, made);
        assert_eq!(read(dir, "data").unwrap(), Some(made.clone()));
        assert!(made.mountpoint.join("kept").exists());
        assert_eq!(made.mountpoint.metadata().unwrap().permissions().mode() & 0o7777, 0o755);
        let drawn = create(dir, &NewVolume::default()).unwrap();
        assert_eq!(drawn.name.len(), 64);
        assert!(drawn.labels.contains_key(ANONYMOUS_LABEL));
        assert_eq!(list(dir).unwrap().len(), 2);
    }

    #[test]
    fn crash_leftovers_are_not_listed_and_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        for left in [".new-1/_data", ".gone-2/_data"] {
            fs::create_dir_all(dir.join(left)).unwrap();
            fs::write(dir.join(left).join("file"), "x").unwrap();
        }
        assert_eq!(list(dir).unwrap(), []);

        create(dir, &wanted("data")).unwrap();

        let left: Vec<_> = fs::read_dir(dir).unwrap().flatten().map(|it| it.file_name()).collect();
        assert_eq!(left, ["data"]);
    }

    #[test]
    fn removing_takes_all_of_it_and_may_be_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let made = create(dir, &wanted("data")).unwrap();
        let outside = dir.join("outside");
        fs::write(&outside, "x").unwrap();
        std::os::unix::fs::symlink(&outside, made.mountpoint.join("link")).unwrap();

        remove(dir, "data").unwrap();
        remove(dir, "data").unwrap();

        assert!(read(dir, "data").unwrap().is_none());
        assert!(outside.exists());
        assert_eq!(fs::read_dir(dir).unwrap().count(), 1);
    }

    #[test]
    fn names_are_no_paths() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a", ".", "..", "../x", ".new-1", "a/b", "-a", "a b", &"a".repeat(256)] {
            let refused = create(dir.path(), &wanted(name)).unwrap_err().to_string();
            assert!(refused.contains("volume name"), "{refused}");
            assert!(read(dir.path(), name).is_err() && remove(dir.path(), name).is_err());
        }
        let other = NewVolume { driver: "nfs".into(), ..wanted("data") };
        assert!(create(dir.path(), &other).unwrap_err().to_string().contains("only local"));
    }

    #[test]
    fn metadata_of_later_versions_is_refused_and_damage_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let made = create(dir.path(), &wanted("data")).unwrap();
        let meta = made.mountpoint.with_file_name(META);
        let text = fs::read_to_string(&meta).unwrap();
        fs::write(&meta, text.replace("\"form\":1", "\"form\":2")).unwrap();
        assert!(read(dir.path(), "data").unwrap_err().to_string().contains("newer version"));
        fs::write(&meta, "{").unwrap();
        assert!(read(dir.path(), "data").unwrap_err().to_string().contains("damaged"));
        assert_eq!(list(dir.path()).unwrap(), []);
    }
}
