//! Decides when MariaDB's table files are [made synchronous](crate::pool::innodb).
//!
//! That happens before a container starts, before a snapshot, and regularly for new tables. Copies that
//! no container has stay untouched, because a changed copy can no longer be removed automatically.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use crate::pool::innodb;
use tracing::warn;

use super::store;
use crate::volumes::{Error, Volumes};

const ACTION: &str = "look for MariaDB's table files";
/// ext4 commits its journal this often, so a new table is at risk no longer than there.
const INTERVAL: Duration = Duration::from_secs(5);

/// A failure must prevent neither a start nor the snapshot that precedes a restore. The next pass retries.
pub(super) fn protect(files: &Path) {
    if let Err(error) = innodb::make_synchronous(files) {
        warn!(path = %files.display(), %error, "a power cut may lose MariaDB's commits; retrying");
    }
}

impl Volumes {
    /// Makes MariaDB's table files in these volumes synchronous. Only logs a failure.
    pub async fn protect_tables(&self, volumes: Vec<String>) {
        if volumes.is_empty() {
            return;
        }
        let work = move |dir: &Path| {
            // The scan of the volumes reports one that cannot be read.
            let volumes = volumes.iter().filter_map(|name| store::read(dir, name).ok().flatten());
            // A volume with options may be on a server that doesn't answer.
            for volume in volumes.filter(|it| it.options.is_empty()) {
                protect(&volume.mountpoint);
            }
            Ok(())
        };
        if let Err(error) = self.on_disk(ACTION, work).await {
            warn!(%error, "cannot look for MariaDB's table files; retrying");
        }
    }

    pub(super) async fn keep_tables_protected(&self) -> Infallible {
        loop {
            tokio::time::sleep(INTERVAL).await;
            match self.used_volumes_on_btrfs().await {
                Ok(volumes) => self.protect_tables(volumes).await,
                Err(error) => warn!(%error, "cannot list the volumes in use; retrying"),
            }
        }
    }

    /// May also return others. A node without btrfs doesn't ask containerd.
    async fn used_volumes_on_btrfs(&self) -> Result<Vec<String>, Error> {
        let has_btrfs = self.pool_report().is_some()
            || self.on_disk(ACTION, |dir| Ok(crate::pool::is_on_btrfs(dir))).await?;
        if !has_btrfs {
            return Ok(Vec::new());
        }
        Ok(self.host.volume_users().await?.into_keys().collect())
    }
}
