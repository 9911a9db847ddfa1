//! Recognizes file systems that several hosts can mount.

use std::path::Path;
use std::time::Duration;

use swarm_disk::mountinfo;
use swarm_runtime::{Mount, Runtime};
use swarm_types::object::folder::is_shared_file_system;
use tokio::fs;
use tokio::time::timeout;

/// A path on a share hangs while its server is away.
const DEADLINE: Duration = Duration::from_secs(5);

/// Whether a writable mount is on a shared file system. A source that cannot be read counts as shared.
pub(super) async fn is_written(runtime: &Runtime, mounts: &[Mount]) -> bool {
    for mount in mounts {
        if timeout(DEADLINE, writes_to_share(runtime, mount)).await != Ok(Some(false)) {
            return true;
        }
    }
    false
}

async fn writes_to_share(runtime: &Runtime, mount: &Mount) -> Option<bool> {
    let path = match mount {
        Mount::Bind { source, read_only: false, .. } => source.clone(),
        Mount::Volume { name, options, read_only: false, .. } => {
            // A volume that existed before the task keeps its own options.
            let existing =
                if name.is_empty() { None } else { runtime.storage().volume(name).await.ok()? };
            let options = existing.as_ref().map_or(options, |it| &it.options);
            if options.get("type").is_some_and(|it| is_shared_file_system(it)) {
                return Some(true);
            }
            let Some(device) = options.get("device").filter(|it| it.starts_with('/')) else {
                return Some(false);
            };
            device.into()
        }
        _ => return Some(false),
    };
    let path = fs::canonicalize(path).await.ok()?;
    let table = fs::read("/proc/self/mountinfo").await.ok()?;
    Some(is_on_share(&path, &String::from_utf8_lossy(&table)))
}

fn is_on_share(path: &Path, table: &str) -> bool {
    let above = mountinfo::mounts(table).filter(|it| path.starts_with(&it.point));
    above
        .max_by_key(|it| it.point.as_os_str().len())
        .is_some_and(|it| is_shared_file_system(&it.kind))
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
