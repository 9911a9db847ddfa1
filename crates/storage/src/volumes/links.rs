//! The symbolic links through which a folder owns subvolumes of the pool, or files on another file system.
//!
//! A link is on the disk before its subvolume exists, and stays in [`TRASH`] until btrfs has committed
//! the deletion. So a power cut leaks no subvolume, and none is ever deleted just because nothing refers
//! to it. `dir` is the directory of volumes.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use crate::pool::{FOLDER, is_subvolume, subvolume};

use crate::volumes::{Error, clear};

/// Name of the folder or link with a volume's files.
pub(super) const DATA: &str = "_data";
/// The folder with the links of deleted subvolumes. A commit for each deletion would stall applications.
const TRASH: &str = ".trash";
/// The folder, on another file system, with the copies of its host folders.
const OUTSIDE: &str = ".swarm-copies";

/// The subvolume that a link owns, which may not exist. `None` for any other file.
pub(super) fn target(dir: &Path, link: &Path) -> Option<PathBuf> {
    let text = fs::read_link(link).ok()?;
    let inside = text.strip_prefix("..").ok()?;
    inside.starts_with(FOLDER).then(|| dir.join(inside))
}

/// The real folder with the files of the volume in `folder`.
pub(super) fn files(dir: &Path, folder: &Path) -> PathBuf {
    let data = folder.join(DATA);
    target(dir, &data).or_else(|| outside(&data)).unwrap_or(data)
}

/// The folder on another file system that a link owns, which may not exist. `None` for any other file.
fn outside(link: &Path) -> Option<PathBuf> {
    fs::read_link(link).ok().filter(|it| it.parent().is_some_and(|it| it.ends_with(OUTSIDE)))
}

/// Gives the volume in `folder`, which has no files yet, a place below `top`. Returns that path, which the
/// caller creates.
pub(super) fn create_outside(folder: &Path, top: &Path) -> io::Result<PathBuf> {
    let link = folder.join(DATA);
    let parent = top.join(OUTSIDE);
    let files = parent.join(format!("{:032x}", rand::random::<u128>()));
    DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
    sync(top)?;
    if link.is_dir() { fs::remove_dir(&link) } else { remove_file(&link) }?;
    symlink(&files, link)?;
    sync(folder).map(|()| files)
}

/// Creates a link in `folder`, and returns the path at which the caller creates its subvolume. Deletes
/// an earlier link of that name. The path begins with `volume`, for an admin who has only the pool left.
pub(super) fn create(
    dir: &Path,
    folder: &Path,
    name: &str,
    volume: &str,
) -> Result<PathBuf, Error> {
    create_to(dir, folder, name, &new_key(volume))
}

/// As [`create`], for a read-only snapshot. Its key begins with `@`, as no volume's name does. So a
/// backup of the host can exclude it, even with a tool whose `*` also matches a slash.
pub(super) fn create_for_snapshot(
    dir: &Path,
    folder: &Path,
    name: &str,
    volume: &str,
) -> Result<PathBuf, Error> {
    create_to(dir, folder, name, &format!("@{}", new_key(volume)))
}

fn new_key(volume: &str) -> String {
    format!("{volume:.200}-{:016x}", rand::random::<u64>())
}

fn create_to(dir: &Path, folder: &Path, name: &str, key: &str) -> Result<PathBuf, Error> {
    let link = folder.join(name);
    remove(dir, &link)?;
    // Now, because the disk may be full at the removal.
    fs::create_dir_all(dir.join(TRASH)).map_err(Error::io("link a volume to the pool"))?;
    let inside = format!("{FOLDER}/{key}/data");
    let created = symlink(format!("../{inside}"), link).and_then(|()| sync(folder));
    created.map_err(Error::io("link a volume to the pool"))?;
    Ok(dir.join(inside))
}

/// Deletes what a link owns, and a link to a subvolume too. Does nothing for any other file.
pub(super) fn remove(dir: &Path, link: &Path) -> Result<(), Error> {
    if let Some(files) = outside(link).filter(|it| it.exists()) {
        return clear::remove(&files).map_err(Error::io("remove a copy of a host folder"));
    }
    let Some(subvolume) = target(dir, link) else { return Ok(()) };
    if is_live_elsewhere(dir, link, &subvolume).map_err(Error::io("list volumes"))? {
        return fs::remove_file(link).map_err(Error::io("unlink a volume from the pool"));
    }
    let trash = dir.join(TRASH);
    let name = format!("{:016x}", rand::random::<u64>());
    let moved = fs::create_dir_all(&trash).and_then(|()| fs::rename(link, trash.join(name)));
    moved.map_err(Error::io("unlink a volume from the pool"))?;
    destroy(&subvolume);
    Ok(())
}

/// Deletes the links of a folder, and their subvolumes.
pub(super) fn remove_all(dir: &Path, folder: &Path) -> Result<(), Error> {
    let links = entries(folder).map_err(Error::io("list the links of a volume"))?;
    links.iter().try_for_each(|link| remove(dir, link))
}

/// Repeats the deletions, which a power cut or an absent pool may have undone, and makes them durable.
pub(super) fn empty_trash(dir: &Path) -> io::Result<()> {
    let pool = dir.join(FOLDER);
    let mut links = entries(&dir.join(TRASH))?;
    if links.is_empty() || !is_subvolume(&pool) {
        return Ok(());
    }
    links.retain(|link| target(dir, link).is_some_and(|it| destroy(&it)));
    rustix::fs::syncfs(File::open(pool)?)?;
    links.iter().try_for_each(|link| remove_file(link))
}

/// An absent file is not an error.
pub(super) fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Returns `false` if [`empty_trash`] must try again, as for a snapshot that is still being sent.
fn destroy(path: &Path) -> bool {
    let logged = subvolume::destroy(path).inspect_err(|error| {
        tracing::warn!(path = %path.display(), %error, "cannot delete a subvolume; retrying later");
    });
    logged.is_ok()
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
    fn removed_link_stays_in_the_trash_while_the_pool_is_not_mounted_and_other_links_own_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let [pooled, linked] = ["pooled", "linked"].map(|name| dir.join(name));
        for folder in [&pooled, &linked] {
            fs::create_dir(folder).unwrap();
        }
        let subvolume = create(dir, &pooled, DATA, "pooled").unwrap();
        symlink("../elsewhere", linked.join(DATA)).unwrap();

        remove_all(dir, &pooled).unwrap();
        remove_all(dir, &linked).unwrap();
        empty_trash(dir).unwrap();

        let trash = entries(&dir.join(TRASH)).unwrap();
        assert_eq!(Vec::from_iter(trash.iter().map(|it| target(dir, it))), [Some(subvolume)]);
        assert!(linked.join(DATA).is_symlink());
    }

    #[test]
    #[ignore = "needs root"]
    fn subvolume_whose_deletion_was_lost_goes_with_the_trash() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let pool = crate::pool::Pool::new(dir, None, 0).with_free_space(Some(0));
        pool.create().unwrap();
        let files = create(dir, dir, "link", "pg").unwrap();
        subvolume::create(&files).unwrap();
        pool.close().unwrap();
        remove(dir, &dir.join("link")).unwrap();
        pool.open().unwrap();
        let was_back = files.exists();

        empty_trash(dir).unwrap();

        let is_back = files.exists();
        pool.close().unwrap();
        assert!(was_back && !is_back);
        assert!(entries(&dir.join(TRASH)).unwrap().is_empty());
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
