//! Recognizes file systems that several hosts can mount.

use std::path::Path;
use std::time::Duration;

use swarm_disk::mountinfo;
use swarm_types::Task;
use swarm_types::object::folder::HostFolder;
use tokio::fs;
use tokio::time::timeout;

/// The types of shared file systems begin with these.
const KINDS: [&str; 11] = [
    "nfs",
    "cifs",
    "smb",
    "ceph",
    "glusterfs",
    "lustre",
    "gfs2",
    "ocfs2",
    "9p",
    "virtiofs",
    "fuse.",
];
/// A path on a share hangs while its server is away.
const DEADLINE: Duration = Duration::from_secs(5);

/// Whether the task writes to a shared file system without a lease. An unreadable path counts as shared.
pub(super) async fn lacks_lease(task: &Task) -> bool {
    let Some(container) = task.spec().container() else { return false };
    if !container.stop_after_disconnect.is_zero() {
        return false;
    }
    for mount in &container.mounts {
        if mount.read_only {
            continue;
        }
        let kind = mount.volume.as_ref().and_then(|it| it.driver.as_ref()?.options.get("type"));
        if kind.is_some_and(|it| is_shared(it)) {
            return true;
        }
        if HostFolder::of(mount).is_none() {
            continue;
        }
        let Ok(Ok(path)) = timeout(DEADLINE, fs::canonicalize(&mount.source)).await else {
            return true;
        };
        let Ok(table) = fs::read("/proc/self/mountinfo").await else { return true };
        if is_on_share(&path, &String::from_utf8_lossy(&table)) {
            return true;
        }
    }
    false
}

fn is_shared(kind: &str) -> bool {
    KINDS.iter().any(|it| kind.starts_with(it))
}

fn is_on_share(path: &Path, table: &str) -> bool {
    let above = mountinfo::mounts(table).filter(|it| path.starts_with(&it.point));
    above.max_by_key(|it| it.point.as_os_str().len()).is_some_and(|it| is_shared(&it.kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_mount_decides() {
        let table = "2 1 8:1 / / rw - ext4 /dev/sda1 rw\n3 2 0:9 / /mnt rw - nfs4 a:/b rw";

        assert!(is_on_share(Path::new("/mnt/db"), table));
        assert!(!is_on_share(Path::new("/mnt2/db"), table));
    }
}
