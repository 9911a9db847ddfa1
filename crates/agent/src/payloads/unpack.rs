//! Writes an archive to the ramfs of a task.
//!
//! The ramfs is new, only root can enter it, and an archive has no links. So no path leads out of it.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

use swarm_runtime::File;
use swarm_types::archive::Entry;
use swarm_types::spec::mount::{Mount, MountKind, clean_target};

/// Maximum number of folders that are created for one mount point. Each takes memory of the node.
const MAX_DEPTH: usize = 8;

/// Creates the file or folder `top` from decoded entries.
pub(super) fn unpack(top: &Path, entries: &[Entry]) -> io::Result<()> {
    for entry in entries {
        // `join` would append a slash for the empty path.
        let path = PathBuf::from_iter(top.iter().chain(Path::new(OsStr::from_bytes(&entry.path))));
        match &entry.content {
            Some(content) => fs::write(&path, content.expose())?,
            None => fs::create_dir(&path)?,
        }
        chown(&path, Some(entry.uid), Some(entry.gid))?;
        fs::set_permissions(&path, Permissions::from_mode(entry.mode))?;
    }
    Ok(())
}

/// Creates the missing mount points inside unpacked folders. runc gets the ramfs read-only.
pub(super) fn add_mount_points(files: &[File], mounts: &[Mount]) -> io::Result<()> {
    let of_files = files.iter().map(|it| (it.target.clone(), Some(it.source.as_path())));
    let of_mounts = mounts.iter().filter_map(|it| {
        let source = (it.kind == MountKind::Bind).then_some(Path::new(&it.source));
        Some((clean_target(&it.target)?, source))
    });
    for (target, source) in of_files.chain(of_mounts) {
        let around = files.iter().filter_map(|outer| {
            let rest = Path::new(&target).strip_prefix(&outer.target).ok()?;
            (1..=MAX_DEPTH).contains(&rest.iter().count()).then_some((outer, rest))
        });
        if let Some((outer, rest)) = around.max_by_key(|(outer, _)| outer.target.len()) {
            add_mount_point(&outer.source, rest, source)?;
        }
    }
    Ok(())
}

/// `source` is the path of the host that will be mounted at `rest`, if there is one.
fn add_mount_point(top: &Path, rest: &Path, source: Option<&Path>) -> io::Result<()> {
    let mut path = top.to_owned();
    let point = top.join(rest);
    for name in rest {
        if !path.is_dir() {
            // runc reports this, with the target in its message.
            break;
        }
        path.push(name);
        if path.exists() {
            continue;
        }
        if path == point && source.is_some_and(|it| it.exists() && !it.is_dir()) {
            fs::write(&path, "")?;
        } else {
            fs::create_dir(&path)?;
            fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}
