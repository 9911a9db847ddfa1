//! Removes the remains of killed processes. It finds them on the host; no file lists them.
//!
//! Call it only while no process of the node or cluster runs. containerd's shims leave files
//! outside of the cluster's directory. The bundles inside the directory name these files.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::mount::{UnmountFlags, unmount};
use swarm_disk::mountinfo;
use swarm_storage::pool::Pool;

use crate::DevError;
use crate::paths::NodePaths;

const MOUNTS: &str = "/proc/self/mountinfo";
/// Directory for the sockets of shims. It does not depend on containerd's settings.
const SHIM_SOCKETS: &str = "/run/containerd/s";
const RUNC: &str = "/run/containerd/runc";
/// containerd's directory of bundles. It has one directory for each namespace, and in that one for
/// each task.
const BUNDLES: &str = "io.containerd.runtime.v2.task";

/// Removes what a node loses in a power failure: mounts, shims and run directories.
pub(crate) fn forget_boot(paths: &NodePaths) -> Result<(), DevError> {
    close_pool(paths);
    unmount_below(&paths.dir)?;
    remove_shims(&paths.containerd_state())?;
    for path in [paths.containerd_state(), paths.run()] {
        remove_all(&path)?;
    }
    for name in ["containerd.sock", "containerd.sock.ttrpc", "daemon.pid", "containerd.pid"] {
        remove_file(&paths.dir.join(name))?;
    }
    Ok(())
}

/// Unmounts a node's pool, even if its volumes are on another disk, and removes the immutable mount point.
pub(crate) fn close_pool(paths: &NodePaths) {
    // A node with a failed disk must still lose its power. `remove_all` reports what remains.
    let _ = Pool::new(&paths.state().join("volumes"), None, 0).close();
}

/// Removes a file. `Ok` if there is no such file.
pub(crate) fn remove_file(path: &Path) -> Result<(), DevError> {
    absent_is_fine(fs::remove_file(path)).map_err(DevError::io("remove", path))
}

/// Removes the content of a directory, as [`remove_all`] does.
pub(crate) fn empty(dir: &Path) -> Result<(), DevError> {
    entries(dir)
        .iter()
        .try_for_each(|path| if path.is_dir() { remove_all(path) } else { remove_file(path) })
}

/// Removes a directory with its content, but never crosses into a mount.
pub(crate) fn remove_all(dir: &Path) -> Result<(), DevError> {
    if let Some(mount) = mounts_below(dir)?.into_iter().next() {
        return Err(DevError::Mounted(mount));
    }
    absent_is_fine(fs::remove_dir_all(dir)).map_err(DevError::io("remove", dir))
}

/// Unmounts everything in a directory, in the reverse order of mounting.
pub(crate) fn unmount_below(dir: &Path) -> Result<(), DevError> {
    for mount in mounts_below(dir)?.into_iter().rev() {
        // If this fails, `remove_all` reports the mount.
        let _ = unmount(&mount, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    }
    Ok(())
}

/// Removes the sockets of shims and the state of runc. The bundles in containerd's state directory
/// name them.
pub(crate) fn remove_shims(state: &Path) -> Result<(), DevError> {
    for namespace in entries(&state.join(BUNDLES)) {
        for bundle in entries(&namespace) {
            let socket = fs::read_to_string(bundle.join("address")).unwrap_or_default();
            if let Some(socket) = shim_socket(&socket) {
                remove_file(&socket)?;
            }
            if let (Some(namespace), Some(id)) = (namespace.file_name(), bundle.file_name()) {
                remove_all(&Path::new(RUNC).join(namespace).join(id))?;
            }
        }
    }
    Ok(())
}

/// The path in `unix:///run/containerd/s/DIGITS`. `None` for any other form, so that no other file
/// is removed.
fn shim_socket(address: &str) -> Option<PathBuf> {
    let path = Path::new(address.trim().strip_prefix("unix://")?);
    let name = path.file_name()?.to_str()?;
    let plain = name.bytes().all(|byte| byte.is_ascii_hexdigit());
    (path.parent() == Some(Path::new(SHIM_SOCKETS)) && plain).then(|| path.to_owned())
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn absent_is_fine(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Mounts in a directory, in the order of mounting.
fn mounts_below(dir: &Path) -> Result<Vec<PathBuf>, DevError> {
    let table = fs::read_to_string(MOUNTS).map_err(DevError::io("read", Path::new(MOUNTS)))?;
    // The kernel lists mounts with resolved links. `/var` may be a link to another disk.
    let real = match dir.parent().map(Path::canonicalize).transpose() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(DevError::io("find", dir))?,
    };
    let (Some(real), Some(name)) = (real, dir.file_name()) else { return Ok(Vec::new()) };
    Ok(read_mounts(&table, &real.join(name)))
}

fn read_mounts(table: &str, dir: &Path) -> Vec<PathBuf> {
    let points = mountinfo::mounts(table).map(|mount| mount.point);
    points.filter(|point| point.starts_with(dir)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_found_by_mount_point() {
        let table = "\
1 0 8:1 / / rw - ext4 a rw
2 1 8:1 / /d/one/netns rw - nsfs nsfs rw
3 1 8:1 / /d/onemore rw - nsfs nsfs rw
4 1 8:1 / /d/one/a\\040b\\134c rw - tmpfs t rw
";
        let found = read_mounts(table, Path::new("/d/one"));

        assert_eq!(found, [Path::new("/d/one/netns"), Path::new("/d/one/a b\\c")]);
    }

    #[test]
    fn a_mount_is_found_through_a_link_above_it() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("/proc", &link).unwrap();
        let real = |path: &Path| mounts_below(path).unwrap().contains(&PathBuf::from("/proc"));

        assert!(real(Path::new("/proc")));
        // `top/` resolves to the target of the link. The link itself is not a mount.
        std::os::unix::fs::symlink("/", dir.path().join("top")).unwrap();
        assert!(real(&dir.path().join("top/proc")));
        assert!(!real(&link));
    }

    #[test]
    fn only_sockets_of_shims_are_taken_for_such() {
        let good = "unix:///run/containerd/s/00ffab\n";
        assert_eq!(shim_socket(good), Some("/run/containerd/s/00ffab".into()));
        for bad in
            ["", "unix:///etc/passwd", "unix:///run/containerd/s/../s", "/run/containerd/s/0"]
        {
            assert_eq!(shim_socket(bad), None, "{bad}");
        }
    }
}
