//! Loads the archive of a deployer: its images get no tags, and have lower limits.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::io::AsyncRead;

use super::{Image, repository};
use crate::archive::{BadArchive, Bundle};
use crate::{Error, Runtime};

/// How long a load waits for the end of other loads.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
/// Names of all images of an archive. Each name has a copy of the configuration in each list of images.
const MAX_NAMES: u64 = 32;
const MAX_CONFIG_BYTES: u64 = 256 << 10;

impl Runtime {
    /// As [`Self::load`], but names each image `REPOSITORY@DIGEST` with the digest of its manifest. So
    /// every name on this node keeps its meaning, whatever names the archive has.
    ///
    /// # Errors
    ///
    /// As [`Self::load`]. [`Error::TimedOut`] when the limit of concurrent loads, overall or for this
    /// `owner`, blocks the call for a minute.
    pub async fn load_by_digest(
        &self,
        archive: impl AsyncRead + Send + Unpin,
        name: Option<&str>,
        owner: &str,
    ) -> Result<Vec<Image>, Error> {
        let permit = self.images.loads_by_digest.acquire(owner);
        let permit = tokio::time::timeout(QUEUE_TIMEOUT, permit).await.ok();
        let late = Error::TimedOut { call: "wait for other image loads", waited: QUEUE_TIMEOUT };
        let mut contents = self.read_archive(archive, name, Some(permit.ok_or(late)?)).await?;
        name_by_digest(&mut contents.bundles)?;
        self.store_archive(&contents).await
    }
}

fn name_by_digest(bundles: &mut [Bundle]) -> Result<(), BadArchive> {
    let mut count = 0;
    for Bundle { names, manifest_digest, config, .. } in bundles {
        let repositories: BTreeSet<&str> = names.iter().map(|it| repository(it)).collect();
        *names = repositories.iter().map(|it| format!("{it}@{manifest_digest}")).collect();
        count += names.len().max(1) as u64;
        check_limits(count, config.size)?;
    }
    Ok(())
}

pub(super) fn check_limits(names: u64, config_bytes: u64) -> Result<(), BadArchive> {
    if names > MAX_NAMES {
        return Err(BadArchive::TooLarge { what: "names of images", limit: MAX_NAMES });
    }
    if config_bytes > MAX_CONFIG_BYTES {
        let what = "bytes in the configuration of an image";
        return Err(BadArchive::TooLarge { what, limit: MAX_CONFIG_BYTES });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::archive::Blob;

    fn bundle(names: &[&str], size: u64) -> Bundle {
        let media_type = String::new();
        let digest = String::new();
        Bundle {
            names: names.iter().map(|&it| it.to_owned()).collect(),
            manifest_type: String::new(),
            manifest: Vec::new(),
            manifest_digest: "sha256:1".to_owned(),
            config: Blob { media_type, digest, size, file: PathBuf::new() },
            layers: Vec::new(),
            diff_ids: Vec::new(),
        }
    }

    #[test]
    fn tags_and_announced_digests_give_way_to_the_real_digest() {
        let mut bundles = [bundle(&["r.io:5/a:1", "r.io:5/a:2", "r.io/b@sha256:2"], 1)];

        name_by_digest(&mut bundles).unwrap();

        assert_eq!(bundles[0].names, ["r.io/b@sha256:1", "r.io:5/a@sha256:1"]);
    }

    #[test]
    fn names_and_configurations_are_bounded() {
        let images = |count| (0..count).map(|_| bundle(&[], MAX_CONFIG_BYTES)).collect::<Vec<_>>();

        name_by_digest(&mut images(MAX_NAMES)).unwrap();
        name_by_digest(&mut images(MAX_NAMES + 1)).unwrap_err();
        name_by_digest(&mut [bundle(&[], MAX_CONFIG_BYTES + 1)]).unwrap_err();
    }
}
