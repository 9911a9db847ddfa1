//! Checks of folders on the host: of a repository, and of the part of a volume to save.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use super::run::OPEN_TIMEOUT;
use super::{DATA, Repository};
use crate::transfer::Error;

impl Repository {
    /// The folder of the repository, or `None` if it is on a server.
    pub(super) fn folder(&self) -> Option<&Path> {
        self.address.starts_with('/').then(|| Path::new(&self.address))
    }

    /// Fails with [`Error::NoRepository`] only if the user's folder exists and has no repository.
    pub(super) async fn check_folder(&self) -> Result<(), Error> {
        let Some(folder) = self.folder().map(Path::to_owned) else { return Ok(()) };
        let address = self.address.clone();
        let state = blocking(move || {
            if folder.join("config").try_exists()? {
                return Ok(Ok(()));
            }
            if has_entries(&folder.join("snapshots")).unwrap_or(false) {
                let message = "the file `config` is missing".to_owned();
                return Ok(Err(Error::Damaged { address, message }));
            }
            let parent = folder.parent().unwrap_or(&folder);
            let root = match parent.parent() {
                Some(root) if parent.ends_with("volumes") => root,
                _ => parent,
            };
            require_root(root).map(|()| Err(Error::NoRepository { address }))
        });
        state.await.map_err(|cause| self.unreachable(cause.to_string()))?
    }

    /// Creates the folder of the repository, which is `depth` levels below the user's folder.
    pub(super) async fn create_folder(&self, depth: usize) -> Result<(), Error> {
        let Some(folder) = self.folder().map(Path::to_owned) else { return Ok(()) };
        let created = blocking(move || {
            require_root(folder.ancestors().nth(depth).unwrap_or(&folder))?;
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)
        });
        created.await.map_err(|cause| self.unreachable(cause.to_string()))
    }
}

/// The user's folder is never created: without its mount, backups would go to the local disk.
fn require_root(root: &Path) -> io::Result<()> {
    if root.try_exists()? {
        return Ok(());
    }
    let root = root.display();
    Err(io::Error::other(format!("folder {root} does not exist: create it, or mount its disk")))
}

/// The path in the sandbox of the folder `path` of a volume.
///
/// A container can swap in a link after this check. That link then resolves within the sandbox.
pub(super) async fn resolve(volume: &Path, path: &str) -> Result<PathBuf, Error> {
    let invalid = |cause: &str| {
        let advice = "name a folder with files, relative to the volume";
        Error::invalid("backup path", format!("{path:?}: {cause}"), advice)
    };
    let parts = Path::new(path).components().filter(|part| *part != Component::CurDir);
    let relative: PathBuf = parts.collect();
    let is_below = relative.components().all(|part| matches!(part, Component::Normal(_)));
    if !is_below || relative.as_os_str().is_empty() {
        return Err(invalid("not below the top of the volume"));
    }
    let target = Path::new(DATA).join(&relative);
    let mut current = volume.to_owned();
    let checked = blocking(move || {
        for part in &relative {
            current.push(part);
            if !fs::symlink_metadata(&current)?.is_dir() {
                return Err(io::Error::other("a link or a file"));
            }
        }
        has_entries(&current)
    });
    match checked.await {
        Ok(true) => Ok(target),
        Ok(false) => Err(invalid("the folder is empty")),
        Err(cause) => Err(invalid(&cause.to_string())),
    }
}

fn has_entries(folder: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(folder)?.next().transpose()?.is_some())
}

/// Runs file system calls with a deadline, because they hang when an NFS server is gone.
pub(super) async fn blocking<T: Send + 'static>(
    calls: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::time::timeout(OPEN_TIMEOUT, tokio::task::spawn_blocking(calls)).await??
}
