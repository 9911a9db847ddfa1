//! Mounts a subpath of a volume into a container.
//!
//! A container can replace a path in a volume with a symbolic link between the check and the mount. So the
//! subpath is opened once, without leaving the volume, and the open file is bind-mounted at a private path.
//! runc then mounts that path, after which it is no longer needed.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, open};
use rustix::mount::mount_bind_recursive;

use swarm_storage::volumes::options;

const PLACES: &str = ".subpaths";

/// The private mount point for the subpath of a container's `index`th volume.
pub(crate) fn place(dir: &Path, container: &str, index: usize) -> PathBuf {
    places(dir, container).join(index.to_string())
}

fn places(dir: &Path, container: &str) -> PathBuf {
    dir.join(PLACES).join(container)
}

/// Whether the path is relative and has no `..`.
pub(crate) fn is_inside(subpath: &str) -> bool {
    let plain = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    !subpath.contains('\0') && Path::new(subpath).components().all(plain)
}

/// Bind-mounts the directory or file `subpath` of `data` to `place`.
pub(crate) fn show(data: &Path, subpath: &str, place: &Path) -> io::Result<()> {
    let part = beneath(data, subpath)?;
    options::unmount(place)?;
    if let Some(parent) = place.parent() {
        fs::create_dir_all(parent)?;
    }
    let opened = format!("/proc/self/fd/{}", part.as_raw_fd());
    if fs::metadata(&opened)?.is_dir() {
        fs::create_dir_all(place)?;
    } else {
        File::create(place)?;
    }
    Ok(mount_bind_recursive(opened, place)?)
}

/// Opens `subpath` without following a link out of `data`.
pub(crate) fn beneath(data: &Path, subpath: &str) -> io::Result<OwnedFd> {
    let data = open(data, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    Ok(crate::resolve::open_within(data, subpath, OFlags::PATH | OFlags::CLOEXEC, resolve)?)
}

/// Removes a container's private mount points, if it has any.
pub(crate) fn hide(dir: &Path, container: &str) -> io::Result<()> {
    let places = places(dir, container);
    let entries = match fs::read_dir(&places) {
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let place = entry?.path();
        options::unmount(&place)?;
        // This cannot delete files of the volume if it is still mounted: directories that are not
        // empty stay.
        let kind = rustix::fs::statat(CWD, &place, rustix::fs::AtFlags::SYMLINK_NOFOLLOW)?;
        match rustix::fs::FileType::from_raw_mode(kind.st_mode) {
            rustix::fs::FileType::Directory => fs::remove_dir(&place)?,
            _ => fs::remove_file(&place)?,
        }
    }
    fs::remove_dir(&places)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_never_leaves_its_volume() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir_all(data.join("in/side")).unwrap();
        fs::create_dir(dir.path().join("secret")).unwrap();
        let link = |to: &str, at: &str| std::os::unix::fs::symlink(to, data.join(at)).unwrap();
        link("../secret", "out");
        link("/etc", "host");
        link("in/side", "near");

        for good in ["in", "in/side", "near"] {
            assert!(beneath(&data, good).is_ok(), "{good}");
        }
        for bad in ["out", "host", "out/x", "../secret", "/etc", "none"] {
            assert!(beneath(&data, bad).is_err(), "{bad}");
        }
        assert!(is_inside("a/./b") && !is_inside("a/../b") && !is_inside("/a"));
    }

    #[test]
    #[ignore = "needs root"]
    fn removing_subpath_mount_points_preserves_data() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir_all(data.join("part")).unwrap();
        fs::write(data.join("part/file"), "x").unwrap();
        fs::write(data.join("single"), "y").unwrap();
        let places = [place(dir.path(), "c1", 0), place(dir.path(), "c1", 1)];

        show(&data, "part", &places[0]).unwrap();
        show(&data, "part", &places[0]).unwrap();
        show(&data, "single", &places[1]).unwrap();
        assert_eq!(fs::read_to_string(places[0].join("file")).unwrap(), "x");
        assert_eq!(fs::read_to_string(&places[1]).unwrap(), "y");
        hide(dir.path(), "c1").unwrap();
        hide(dir.path(), "c1").unwrap();

        assert!(data.join("part/file").exists());
        assert!(!places[0].parent().unwrap().exists());
    }
}
