//! Finds bind mounts whose source paths lead to other files than the container has.
//!
//! A mount holds on to a file, not to its path. So a container keeps the old file after a new checkout, an
//! editor's rename or a moved link. The kernel knows what is mounted, and doesn't reuse that inode while
//! it is, so nothing needs to be stored.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use rustix::fs::{OFlags, ResolveFlags};

use super::{Status, list};
use crate::resolve::open_within;
use crate::{Error, Runtime};

/// The kernel creates and numbers the files below these folders as it likes.
const KERNEL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// A bind mount of a container.
struct Bind {
    source: PathBuf,
    target: PathBuf,
}

impl Runtime {
    /// The sources of a container's bind mounts that were replaced since its start. Empty unless it runs.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] and the like, and [`Error::TimedOut`] if a file server doesn't answer.
    pub fn replaced_binds<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Vec<PathBuf>, Error>> {
        Box::pin(async move {
            let (pid, record) = match self.status_and_record(id).await {
                Ok((Status::Running { pid } | Status::Paused { pid }, record)) => (pid, record),
                Ok(_) | Err(Error::NotFound { .. }) => return Ok(Vec::new()),
                Err(error) => return Err(error),
            };
            let spec = list::spec(&record)?;
            let sources = list::extension(&record).binds;
            let binds = spec.mounts().iter().flatten().filter_map(|mount| {
                let source = mount.source().clone().filter(|it| sources.contains(it))?;
                Some(Bind { source, target: mount.destination().clone() })
            });
            let binds = Vec::from_iter(binds);
            let work = move |_: &Path| {
                // Without its root, the process has just exited.
                let root = File::open(format!("/proc/{pid}/root"));
                Ok(root.map(|root| replaced(&root, &binds)).unwrap_or_default())
            };
            self.on_disk("check bind mounts", work).await
        })
    }
}

fn replaced(root: &File, binds: &[Bind]) -> Vec<PathBuf> {
    let is_of_kernel = |path: &Path| KERNEL_FOLDERS.iter().any(|it| path.starts_with(it));
    let hosts = binds.iter().filter(|it| !is_of_kernel(&it.source));
    let pairs = hosts.filter_map(|bind| {
        // A restart would not bring back a source that is gone.
        let wanted = fs::metadata(&bind.source).ok()?;
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let mounted = open_within(root, &bind.target, OFlags::PATH | OFlags::CLOEXEC, resolve);
        let mounted = File::from(mounted.ok()?).metadata().ok()?;
        Some((bind, (wanted.dev(), wanted.ino()), (mounted.dev(), mounted.ino())))
    });
    let pairs = Vec::from_iter(pairs);
    // Links in the image can lead two mounts to one path, where the later one hides the other.
    let is_current =
        |mounted| pairs.iter().any(|(_, wanted, found)| *wanted == mounted && *found == mounted);
    let outdated = pairs.iter().filter(|(_, _, mounted)| !is_current(*mounted));
    outdated.map(|(bind, ..)| bind.source.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// A hard link stands for the mount: it holds on to the file in the same way.
    #[test]
    fn source_counts_as_replaced_only_if_its_path_leads_to_another_file() {
        for (edit, is_replaced) in [
            ("true", false),
            ("echo 2 >>v1/f; chmod 600 v1/f", false),
            ("rm v1/f", false),
            ("rm root/f", false),
            ("cp v1/f v1/new; mv v1/new v1/f", true),
            ("rm -r v1; mkdir v1; echo 1 >v1/f", true),
            ("cp -r v1 v2; ln -sfn v2 current", true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let script =
                format!("mkdir root v1; echo 1 >v1/f; ln -s v1 current; ln v1/f root/f; {edit}");
            let status = Command::new("sh").args(["-ec", &script]).current_dir(&dir).status();
            assert!(status.unwrap().success());
            let bind = Bind { source: dir.path().join("current/f"), target: "/f".into() };

            let found = replaced(&File::open(dir.path().join("root")).unwrap(), &[bind]);

            assert_eq!(found.len(), usize::from(is_replaced), "{edit}");
        }
    }
}
