//! Finds the volumes and host folders of a container that hold no data yet.

use std::fs;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;

use super::list;
use crate::{Error, Runtime};
use swarm_storage::volumes::store;

/// A tree with more entries counts as data, even if they are all folders.
const MAX_ENTRIES: usize = 100;

impl Runtime {
    /// The host paths of the container's volumes and bind mounts that contain only folders, links and hidden
    /// files, such as `lost+found` or `.gitkeep`.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], [`Error::Unavailable`] and the like.
    pub fn empty_folders<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Vec<PathBuf>, Error>> {
        Box::pin(async move {
            let record = list::extension(&self.container(id).await?);
            let work = move |dir: &Path| {
                let volumes = record.volumes.iter();
                let volumes = volumes.map(|it| store::data(dir, &it.name).join(&it.subpath));
                Ok(volumes.chain(record.binds).filter(|it| is_empty(it)).collect())
            };
            self.on_disk("look for empty volumes", work).await
        })
    }
}

fn is_empty(top: &Path) -> bool {
    let mut folders = vec![top.to_owned()];
    let mut count = 0;
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(folder) else { return false };
        for entry in entries.flatten() {
            count += 1;
            let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
            match entry.file_type() {
                _ if count > MAX_ENTRIES => return false,
                Ok(kind) if kind.is_dir() => folders.push(entry.path()),
                Ok(kind) if kind.is_file() && !is_hidden => return false,
                _ => {}
            }
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_visible_file_is_data() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("18/docker")).unwrap();
        fs::write(dir.path().join(".gitkeep"), "").unwrap();
        std::os::unix::fs::symlink("/", dir.path().join("data")).unwrap();
        assert!(is_empty(dir.path()));

        fs::write(dir.path().join("18/docker/PG_VERSION"), "18").unwrap();

        assert!(!is_empty(dir.path()));
        assert!(!is_empty(&dir.path().join(".gitkeep")));
    }
}
