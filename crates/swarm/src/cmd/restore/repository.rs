//! Reads the swarm's backup from the backup repository.

use std::fs::File;
use std::time::SystemTime;

use anyhow::{Context, bail};
use swarm_client::Client;
use swarm_crypto::backup::FILE_IN_REPOSITORY;
use swarm_planner::catalog_source;
use swarm_storage::transfer::restic::{Root, Snapshot, select};
use swarm_types::spec::secret::SecretSpec;
use swarm_types::text::human_duration;
use swarm_types::{Secret, Sensitive};
use tempfile::NamedTempFile;

/// Number of snapshots that an error offers.
const MAX_LISTED: usize = 20;

/// The address and the env file that the user gave.
pub(super) struct Source {
    address: String,
    env_file: Sensitive,
    root: Root,
}

impl Source {
    pub(super) fn open(address: &str, env_file: Sensitive) -> anyhow::Result<Self> {
        let root = Root::parse(address, env_file.expose())?;
        Ok(Self { address: address.to_owned(), env_file, root })
    }

    pub(super) const fn root(&self) -> &Root {
        &self.root
    }

    /// Returns the `wanted` snapshot of the swarm, and the one that [`catalog_source`] selects.
    pub(super) async fn choose(
        &self,
        wanted: Option<&str>,
        last_saved: &str,
    ) -> anyhow::Result<(Snapshot, Snapshot)> {
        let snapshots = self.root.cluster().snapshots().await?;
        if snapshots.is_empty() {
            bail!("no backup of a cluster in {}: check the address", self.address);
        }
        let Ok(snapshot) = select(&snapshots, wanted) else {
            let newest = snapshots.iter().rev().take(MAX_LISTED).map(describe);
            let newest = Vec::from_iter(newest).join("\n  ");
            bail!("--snapshot must match exactly one backup: choose one of these:\n  {newest}");
        };
        Ok((snapshot.clone(), catalog_source(&snapshots, snapshot, last_saved).clone()))
    }

    /// Returns the sealed backup in a file without a name.
    pub(super) async fn download(&self, snapshot: &str) -> anyhow::Result<File> {
        let file =
            NamedTempFile::with_prefix("swarm-backup-").context("create a temporary file")?;
        self.root.cluster().load_file(snapshot, FILE_IN_REPOSITORY, file.path()).await?;
        Ok(file.into_file())
    }

    /// Gives the restored swarm this env file, because the keys of the storage may have been replaced.
    pub(super) async fn store_secret(&self, client: &Client) -> anyhow::Result<()> {
        let stored = client.cluster().await?.spec.backup;
        let stored = stored.context("the restored cluster has no backup repository")?;
        let secret = client.payload::<Secret>(&stored.secret).await?;
        let spec = SecretSpec { data: self.env_file.clone(), ..secret.spec.clone() };
        client.roll_out(&secret, &spec).await?;
        Ok(())
    }
}

/// For example "snapshot 4f1c9a02, taken 2 hours ago".
pub(super) fn describe(snapshot: &Snapshot) -> String {
    let age = SystemTime::now().duration_since(snapshot.time).unwrap_or_default();
    format!("snapshot {:.8}, taken {} ago", snapshot.id, human_duration(age).to_lowercase())
}
