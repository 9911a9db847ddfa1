//! Files and directories that only root can read. They contain names and addresses of tasks, and
//! VXLAN identifiers.

use std::fs::{self, File, OpenOptions, Permissions};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use swarm_disk::{AtomicWrite, Durability};

use crate::error::NetError;

/// Options that open such a file. The mode only applies to new files.
pub(crate) fn options() -> OpenOptions {
    let mut options = File::options();
    options.create(true).mode(0o600);
    options
}

/// Replaces a file atomically.
pub(crate) fn write(path: &Path, text: &[u8]) -> Result<(), NetError> {
    let draft = path.with_extension("new~");
    let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::None };
    write.replace(path, text).map_err(|source| NetError::file("write", path, source))
}

/// Creates a directory if it does not exist.
pub(crate) fn create_dir(dir: &Path) -> Result<(), NetError> {
    let private = Permissions::from_mode(0o700);
    let made = fs::create_dir_all(dir).and_then(|()| fs::set_permissions(dir, private));
    made.map_err(|source| NetError::file("make", dir, source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_directories_are_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("networks");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;

        create_dir(&inner).unwrap();
        write(&inner.join("back.json"), b"{}").unwrap();

        assert_eq!((mode(&inner), mode(&inner.join("back.json"))), (0o700, 0o600));
    }
}
