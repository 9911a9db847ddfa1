//! Replaces a file in one step: readers see the old or the new content, never a part of it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// What a write syncs to the disk before it returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// Nothing. After a power loss the file may be empty.
    None,
    /// The content, before the rename. After a power loss the file is the old or the new one.
    Content,
    /// The content, and the directory after the rename. The new file survives a power loss.
    Full,
}

/// How to replace a file.
#[derive(Clone, Copy, Debug)]
pub struct AtomicWrite<'a> {
    /// The temporary file, in the directory of the target. The next write replaces one that a crash
    /// has left, so two writers must not use the same path at the same time.
    pub draft: &'a Path,
    /// Permissions of the new file, before the umask.
    pub mode: u32,
    /// What to sync.
    pub durability: Durability,
}

impl AtomicWrite<'_> {
    /// Writes `bytes` to the draft and renames it to `path`.
    ///
    /// # Errors
    ///
    /// A file operation fails. The draft is then removed.
    pub fn replace(self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut draft = tempfile::Builder::new()
            .prefix(self.draft.file_name().unwrap_or_default())
            .rand_bytes(0)
            .make_in(directory(self.draft), |draft| create(draft, self.mode))?;
        draft.as_file_mut().write_all(bytes)?;
        if self.durability != Durability::None {
            draft.as_file().sync_all()?;
        }
        draft.persist(path)?;
        if self.durability == Durability::Full {
            File::open(directory(path))?.sync_all()?;
        }
        Ok(())
    }
}

/// Creates a file. An existing file is removed, because it could have less strict permissions.
fn create(path: &Path, mode: u32) -> io::Result<File> {
    let open = || File::options().write(true).create_new(true).mode(mode).open(path);
    match open() {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            fs::remove_file(path)?;
            open()
        }
        opened => opened,
    }
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn write_replaces_file_and_draft_left_by_crash() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let draft = dir.path().join("key.new");
        fs::write(&path, "old").unwrap();
        fs::write(&draft, "left by a crash").unwrap();

        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::Full };
        write.replace(&path, b"new").unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
