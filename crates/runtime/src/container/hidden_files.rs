//! Notices that a volume hides files that a new image has changed.
//!
//! A file beside the volume's data records, for each user and path, what the last image had there. So the
//! old image isn't needed, and the record lasts as long as the volume. Managers can't check this,
//! because they download no layers.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use swarm_disk::{AtomicWrite, Durability};
use swarm_types::spec::mount::anonymous_prefix;

use super::{IMAGE, list};
use crate::container::{fill, fingerprint};
use crate::rootfs::Layers;
use crate::{Error, Runtime};
use swarm_storage::volumes::store;

/// Start of the names of the records.
const RECORD: &str = "image-files-";

/// A mount whose volume has other files than the image has at that path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HiddenFiles {
    /// The name of the volume.
    pub volume: String,
    /// The path in the container.
    pub path: String,
}

/// What the images of one user had at the path of one mount.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Record {
    /// The digest of the last image.
    image: String,
    /// The fingerprint of its files.
    files: String,
    /// The fingerprint of the image's files that the volume is assumed to have.
    copied: String,
    /// The version that changed `files` to something that the volume lacks.
    hidden_in: Option<u64>,
}

impl Record {
    /// `in_volume` returns the fingerprint of the volume.
    fn next(
        last: Option<Self>,
        image: String,
        files: String,
        version: u64,
        in_volume: impl FnOnce() -> Option<String>,
    ) -> Self {
        match last {
            Some(last) if last.files == files => Self { image, ..last },
            Some(last) if files.is_empty() || last.copied == files => {
                Self { image, files, hidden_in: None, ..last }
            }
            Some(last) if in_volume().as_ref() != Some(&files) => {
                Self { image, files, hidden_in: Some(version), ..last }
            }
            _ => Self { image, copied: files.clone(), files, hidden_in: None },
        }
    }
}

/// A container whose mounts are compared.
struct Comparison {
    user: String,
    version: u64,
    image: String,
    layers: Layers,
}

impl Runtime {
    /// The mounts of a new container at which this `version` of its `user`, such as a service, has changed
    /// the image's files, and whose volumes lack them. All containers of a version get the same answer.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], and failures to read the image or to write a record.
    pub fn hidden_files<'a>(
        &'a self,
        id: &'a str,
        user: &'a str,
        version: u64,
    ) -> BoxFuture<'a, Result<Vec<HiddenFiles>, Error>> {
        Box::pin(async move {
            let record = self.container(id).await?;
            let own = anonymous_prefix(id);
            let volumes = list::extension(&record).volumes.into_iter();
            let mounts = volumes
                .filter(|it| !it.name.starts_with(&own))
                .filter_map(|it| Some(HiddenFiles { volume: it.name, path: it.filled_from? }));
            let mut mounts = Vec::from_iter(mounts);
            if mounts.is_empty() {
                return Ok(mounts);
            }
            let layers = self.mounts(id).await?.and_then(|it| Layers::of(&it));
            let layers = layers.ok_or_else(|| Error::NotFound { id: id.into() })?.image();
            let image = record.labels.get(IMAGE).cloned().unwrap_or_default();
            let comparison = Comparison { user: user.to_owned(), version, image, layers };
            // Replicas take turns, and the first one does the work. No volume has such a name.
            let held =
                self.storage().hold_volumes(BTreeSet::from([format!("/{RECORD}{user}")])).await?;
            let work = move |dir: &Path| {
                let _held = held;
                mounts.retain(|mount| {
                    comparison.is_hidden(dir, mount).unwrap_or_else(|error| {
                        tracing::warn!(?mount, %error, "cannot compare a volume with the image");
                        false
                    })
                });
                Ok(mounts)
            };
            self.on_disk("compare volumes with the image", work).await
        })
    }
}

impl Comparison {
    fn is_hidden(&self, dir: &Path, mount: &HiddenFiles) -> io::Result<bool> {
        let path = self.record_path(dir, mount);
        let last: Option<Record> =
            fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
        if let Some(last) = last.as_ref().filter(|it| it.image == self.image) {
            return Ok(last.hidden_in == Some(self.version));
        }
        // Without a record, each start would read a folder with too many files again.
        let files = self.in_image(dir, &mount.path).unwrap_or_else(|error| {
            tracing::warn!(?mount, %error, "cannot read the image's files");
            String::new()
        });
        let in_volume =
            || File::open(store::data(dir, &mount.volume)).and_then(fingerprint::of).ok();
        let record = Record::next(last, self.image.clone(), files, self.version, in_volume);
        let draft = path.with_extension("new");
        // A lost record only costs one warning.
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::None };
        write.replace(&path, &serde_json::to_vec(&record)?)?;
        Ok(record.hidden_in == Some(self.version))
    }

    fn record_path(&self, dir: &Path, mount: &HiddenFiles) -> PathBuf {
        let key = fingerprint::hex(&Sha256::digest(format!("{}:{}", self.user, mount.path)));
        dir.join(&mount.volume).join(format!("{RECORD}{key:.16}.json"))
    }

    fn in_image(&self, dir: &Path, path: &str) -> io::Result<String> {
        let read = || match fill::directory(&self.layers.mount(dir)?, path)? {
            Some(folder) => fingerprint::of(folder),
            None => Ok(String::new()),
        };
        // The thread never returns to the original mount namespace.
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, read)?;
            thread.join().map_err(|_| io::Error::other("reading the image broke off"))?
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each version has a new image with these files. Returns the versions that warn.
    fn warned(in_volume: &str, versions: &[&str]) -> Vec<u64> {
        let mut last = None;
        let mut warned = Vec::new();
        for (version, files) in (1..).zip(versions) {
            let image = version.to_string();
            let in_volume = || Some(in_volume.to_owned());
            let record = Record::next(last, image, (*files).to_owned(), version, in_volume);
            warned.extend(record.hidden_in.filter(|it| *it == version));
            last = Some(record);
        }
        warned
    }

    #[test]
    fn only_the_version_that_changes_the_files_warns() {
        assert_eq!(warned("a", &["a", "a", "b", "b", "c"]), [3, 5]);
        assert_eq!(warned("data", &["", "", "a", ""]), [3]);
        assert_eq!(warned("a and uploads", &["a", "b", "a", "b"]), [2, 4], "3 is a rollback");
        assert!(warned("b", &["a", "b"]).is_empty(), "the volume already has the new files");
    }
}
