//! Mount points that runc makes in folders of the host.
//!
//! A secret or config can appear below a bind mount. runc then makes an empty file in that folder of the
//! host, as root. The record of each such container lists these files, and the last container that has
//! one removes it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::spec::{Planned, Source};
use super::{File, list};
use crate::{Error, Runtime};
use swarm_storage::volumes::Held;

impl Runtime {
    /// The mount points that runc will make for `files`, outer folders first, and their locks. Hold the locks
    /// until the container's record lists them.
    pub(super) async fn mount_points(
        &self,
        id: &str,
        files: &[File],
        mounts: &[Planned],
    ) -> Result<(Vec<PathBuf>, Option<Held>), Error> {
        let points: Vec<PathBuf> =
            files.iter().flat_map(|file| below_bind(&file.target, mounts)).collect();
        if points.is_empty() {
            return Ok((points, None));
        }
        let held = self.storage().hold_volumes(names(&points)).await?;
        let known = self.known_points(id).await?;
        let made = move |_: &Path| {
            let is_made = |path: &PathBuf| known.contains(path) || !path.exists();
            Ok(points.into_iter().filter(is_made).collect())
        };
        Ok((self.on_disk("look for mount points", made).await?, Some(held)))
    }

    /// Removes the mount points of a container that has ended, unless other containers use them.
    pub(super) async fn remove_mount_points(
        &self,
        id: &str,
        points: Vec<PathBuf>,
    ) -> Result<(), Error> {
        if points.is_empty() {
            return Ok(());
        }
        let held = self.storage().hold_volumes(names(&points)).await?;
        let known = self.known_points(id).await?;
        let work = move |_: &Path| {
            for path in points.iter().rev().filter(|path| !known.contains(*path)) {
                // Keep files and directories with content: a user may need them.
                let _ = match fs::symlink_metadata(path) {
                    Ok(found) if found.is_dir() => fs::remove_dir(path),
                    Ok(found) if found.is_file() && found.len() == 0 => fs::remove_file(path),
                    _ => Ok(()),
                };
            }
            Ok(())
        };
        self.change(&held, "remove mount points", work).await
    }

    /// The mount points of all containers but one.
    async fn known_points(&self, id: &str) -> Result<BTreeSet<PathBuf>, Error> {
        let records = self.container_records().await?;
        let others = records.iter().filter(|record| record.id != id);
        Ok(others.flat_map(|record| list::extension(record).mount_points).collect())
    }
}

/// Names of locks. Volumes have no slash in their names.
fn names(points: &[PathBuf]) -> BTreeSet<String> {
    points.iter().map(|path| path.to_string_lossy().into_owned()).collect()
}

/// The host paths of a container file and its parent folders, outermost first. Empty if the file is not below
/// a bind mount.
fn below_bind(target: &str, mounts: &[Planned]) -> Vec<PathBuf> {
    let inside = mounts.iter().filter_map(|mount| {
        let rest = Path::new(target).strip_prefix(&mount.target).ok()?;
        (!rest.as_os_str().is_empty()).then_some((mount, rest))
    });
    let innermost = inside.min_by_key(|(_, rest)| rest.components().count());
    let Some((Planned { source: Source::Bind(host, _), .. }, rest)) = innermost else {
        return Vec::new();
    };
    let parts = rest.components().scan(host.clone(), |path, part| {
        path.push(part);
        Some(path.clone())
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BindOptions, TmpfsOptions};

    #[test]
    fn only_files_below_bind_mount_have_host_path() {
        let mount =
            |target: &str, source| Planned { target: target.into(), source, read_only: false };
        let mounts = [
            mount("/data", Source::Bind("/srv".into(), BindOptions::default())),
            mount("/data/tmp", Source::Tmpfs(TmpfsOptions::default())),
        ];

        let place = |target| below_bind(target, &mounts);

        assert_eq!(place("/data/a/b"), [Path::new("/srv/a"), Path::new("/srv/a/b")]);
        for elsewhere in ["/data", "/data/tmp/a", "/database", "/etc/a"] {
            assert!(place(elsewhere).is_empty(), "{elsewhere}");
        }
    }
}
