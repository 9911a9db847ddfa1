//! buildah's store. containerd has every image that a user needs, so the store can always be removed.
//!
//! Builds share a lock. Only its sole holder removes anything, so no build loses a layer.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::OwnedRwLockReadGuard;

use super::buildah::Buildah;
use super::{BuildError, context};
use crate::free_space::FreeSpace;
use crate::{Error, Runtime};

/// A larger cache is removed. On a small disk, the limit is half of the free space.
const MAX_BYTES: u64 = 10 << 30;
/// How long a build waits for the end of others, before it lets a cache grow beyond its limit.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often, and at which interval, the removal of a cgroup is tried while its killed processes end.
const CGROUP_ATTEMPTS: (u32, Duration) = (50, Duration::from_millis(100));
const CGROUPS: &str = "/sys/fs/cgroup";

impl Runtime {
    /// Bytes of the layers in the build cache, uncompressed.
    #[must_use]
    pub fn build_cache_size(&self) -> u64 {
        let layers = list(&self.build_store(), "layers");
        layers.iter().filter_map(|layer| layer["diff-size"].as_u64()).sum()
    }

    /// Whether a build has ever begun on this node.
    #[must_use]
    pub fn has_built(&self) -> bool {
        self.options.build_dir.exists()
    }

    /// Removes the build cache, unless a build runs. Returns the freed bytes.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if files cannot be removed.
    pub async fn prune_builds(&self) -> Result<u64, Error> {
        let Ok(_alone) = self.builds.try_write() else { return Ok(0) };
        let size = self.build_cache_size();
        self.remove_build_store().await?;
        Ok(size)
    }

    /// Removes what killed builds left behind, and a cache that is too large. Does nothing while a build runs:
    /// the last build calls it again.
    pub async fn tidy_builds(&self) {
        let Ok(_alone) = self.builds.try_write() else { return };
        if !self.has_built() {
            return;
        }
        let has_leftovers = self.remove_build_containers().await.is_err();
        let is_removed = has_leftovers || self.is_build_cache_full();
        if is_removed {
            tracing::info!(
                bytes = self.build_cache_size(),
                has_leftovers,
                "remove the build cache"
            );
        }
        if (is_removed || self.options.build_dir.join("removed").exists())
            && let Err(error) = self.remove_build_store().await
        {
            tracing::warn!(?error, "cannot remove the build cache");
        }
        for _ in 0..CGROUP_ATTEMPTS.0 {
            if remove_cgroups(&self.options.cgroup_parent) {
                break;
            }
            tokio::time::sleep(CGROUP_ATTEMPTS.1).await;
        }
    }

    /// Takes the lock for a build. Builds that always overlap must not let the cache grow without limit.
    pub(super) async fn enter_build_cache(&self) -> Result<OwnedRwLockReadGuard<()>, Error> {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.options.build_dir);
        made.map_err(Error::io("make the directory of the build cache"))?;
        if self.is_build_cache_full()
            && let Ok(_alone) = tokio::time::timeout(DRAIN_TIMEOUT, self.builds.write()).await
        {
            self.remove_build_store().await?;
        }
        Ok(self.builds.clone().read_owned().await)
    }

    pub(super) fn build_store(&self) -> PathBuf {
        self.options.build_dir.join("store")
    }

    pub(super) fn build_space(&self) -> FreeSpace {
        FreeSpace::of(&self.options.build_dir, self.options.disk_reserve)
    }

    fn is_build_cache_full(&self) -> bool {
        let space = self.build_space();
        let free = space.space().map_or(u64::MAX, |it| it.free.saturating_sub(space.reserve));
        self.build_cache_size() > MAX_BYTES.min(free / 2)
    }

    async fn remove_build_containers(&self) -> Result<(), BuildError> {
        let store = self.build_store();
        if !list(&store, "containers").is_empty() {
            let dir = context::directory(&self.options.spool_dir)?;
            Buildah::new(&store, dir.path())?.output(&["rm", "--all"]).await?;
        }
        Ok(())
    }

    /// The store is renamed first, because buildah would use a half-removed one.
    async fn remove_build_store(&self) -> Result<(), Error> {
        let (store, removed) = (self.build_store(), self.options.build_dir.join("removed"));
        let or_absent = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        };
        let failed = |error| Error::io("remove the build cache")(error);
        or_absent(tokio::fs::remove_dir_all(&removed).await).map_err(failed)?;
        or_absent(fs::rename(store, &removed)).map_err(failed)?;
        or_absent(tokio::fs::remove_dir_all(&removed).await).map_err(failed)
    }
}

pub(super) fn has_image(store: &Path, id: &str) -> bool {
    list(store, "images").iter().any(|image| image["id"] == id)
}

/// The store's list of its `layers`, `images` or `containers`; empty if it cannot be read. Reading the file
/// saves a start of buildah, and works after buildah was uninstalled.
pub(super) fn list(store: &Path, kind: &str) -> Vec<Value> {
    let text = fs::read(store.join(format!("overlay-{kind}/{kind}.json"))).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Removes the cgroups of builds from all hierarchies. Returns whether none stays.
fn remove_cgroups(parent: &str) -> bool {
    let entries =
        |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().collect::<Vec<_>>();
    let hierarchies = entries(Path::new(CGROUPS)).into_iter().map(|it| it.path());
    let parents =
        hierarchies.chain([CGROUPS.into()]).map(|it| it.join(parent.trim_start_matches('/')));
    let cgroups = parents.flat_map(|parent| entries(&parent));
    let ours = cgroups.filter(|it| it.file_name().to_string_lossy().starts_with(context::PREFIX));
    ours.filter(|it| fs::remove_dir(it.path()).is_err()).count() == 0
}
