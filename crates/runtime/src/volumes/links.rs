//! The symbolic links through which a folder owns subvolumes of the pool.
//!
//! A link is on the disk before its subvolume exists, and is removed after it. So a crash leaks no
//! subvolume, and none is ever deleted just because nothing refers to it. `dir` is the directory of
//! volumes.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use swarm_pool::{FOLDER, is_subvolume, subvolume};

use crate::Error;

/// Name of the folder or link with a volume's files.
pub(super) const DATA: &str = "_data";

/// The subvolume that a link owns, which may not exist. `None` for any other file.
pub(super) fn target(dir: &Path, link: &Path) -> Option<PathBuf> {
    let text = fs::read_link(link).ok()?;
    let inside = text.strip_prefix("..").ok()?;
    inside.starts_with(FOLDER).then(|| dir.join(inside))
}

/// The real folder with the files of the volume in `folder`.
pub(super) fn files(dir: &Path, folder: &Path) -> PathBuf {
    let data = folder.join(DATA);
    target(dir, &data).unwrap_or(data)
}

/// Creates a link in `folder`, and returns the path at which the caller creates its subvolume. Deletes
/// an earlier link of that name. The path begins with `volume`, for an admin who has only the pool left.
pub(super) fn create(
    dir: &Path,
    folder: &Path,
    name: &str,
    volume: &str,
) -> Result<PathBuf, Error> {
    let link = folder.join(name);
    remove(dir, &link)?;
    let inside = format!("{FOLDER}/{volume:.200}-{:016x}/data", rand::random::<u64>());
    let created = symlink(format!("../{inside}"), link).and_then(|()| sync(folder));
    created.map_err(Error::io("link a volume to the pool"))?;
    Ok(dir.join(inside))
}

/// Deletes a link and its subvolume. Does nothing for any other file.
pub(super) fn remove(dir: &Path, link: &Path) -> Result<(), Error> {
    let Some(subvolume) = target(dir, link) else { return Ok(()) };
    if !is_live_elsewhere(dir, link, &subvolume).map_err(Error::io("list volumes"))? {
        subvolume::destroy(&subvolume)?;
    }
    fs::remove_file(link).map_err(Error::io("unlink a volume from the pool"))
}

/// Deletes the subvolumes of a folder. Returns `false` if the folder must stay until the pool is back.
pub(super) fn remove_all(dir: &Path, folder: &Path) -> Result<bool, Error> {
    let mut links = entries(folder).map_err(Error::io("list the links of a volume"))?;
    links.retain(|link| target(dir, link).is_some());
    if !links.is_empty() && !is_subvolume(&dir.join(FOLDER)) {
        return Ok(false);
    }
    links.iter().try_for_each(|link| remove(dir, link))?;
    Ok(true)
}

/// An admin who copies a volume's folder with `cp -a` gets a second link to the same files.
fn is_live_elsewhere(dir: &Path, link: &Path, subvolume: &Path) -> io::Result<bool> {
    let mut others = entries(dir)?.into_iter().map(|folder| folder.join(DATA));
    Ok(others.any(|other| other != link && target(dir, &other).as_deref() == Some(subvolume)))
}

/// The paths in a folder; none if it does not exist.
pub(super) fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(folder) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

pub(super) fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_stays_while_the_pool_is_not_mounted_and_other_links_own_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let [pooled, linked] = ["pooled", "linked"].map(|name| dir.join(name));
        for folder in [&pooled, &linked] {
            fs::create_dir(folder).unwrap();
        }
        let subvolume = create(dir, &pooled, DATA, "pooled").unwrap();
        symlink("../elsewhere", linked.join(DATA)).unwrap();

        assert!(!remove_all(dir, &pooled).unwrap());
        assert!(remove_all(dir, &linked).unwrap());

        assert_eq!(files(dir, &pooled), subvolume);
        assert_eq!(files(dir, &linked), linked.join(DATA));
    }

    #[test]
    fn removing_a_second_link_keeps_the_files() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let [first, second] = ["first", "second"].map(|name| dir.join(name));
        for folder in [&first, &second] {
            fs::create_dir(folder).unwrap();
        }
        fs::create_dir_all(create(dir, &first, DATA, "first").unwrap()).unwrap();
        symlink(fs::read_link(first.join(DATA)).unwrap(), second.join(DATA)).unwrap();

        remove(dir, &second.join(DATA)).unwrap();

        assert!(first.join(DATA).is_dir() && !second.join(DATA).exists());
    }
}
