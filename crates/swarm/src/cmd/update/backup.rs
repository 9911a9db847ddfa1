//! `swarm update --backup-repository ADDRESS --backup-secret SECRET`

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::join_all;
use swarm_client::{Client, ClusterVolume, Consistency, Sizes};
use swarm_types::fault::Fault;
use swarm_types::spec::cluster::BackupConfig;
use swarm_types::text::decimal_size;
use swarm_types::volume_policy::{BACKUP_SCHEDULE_LABEL, MAX_UNASKED_BYTES, nightly};

use crate::output::Printer;

/// How long the command waits for the first backup of the cluster.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(clap::Args, Debug)]
pub(super) struct BackupFlags {
    /// Address for the backups of the cluster and its volumes, as restic takes it; "" turns backups off
    #[arg(long, value_name = "ADDRESS")]
    backup_repository: Option<String>,
    /// Secret with the password of the repository and the keys of the storage, as lines KEY=VALUE
    #[arg(long, value_name = "SECRET")]
    backup_secret: Option<String>,
    /// Make this cluster the owner of its backup repository; the former owner stops saving there
    #[arg(long)]
    pub(super) take_over: bool,
}

impl BackupFlags {
    pub(super) const fn is_empty(&self) -> bool {
        self.backup_repository.is_none() && self.backup_secret.is_none() && !self.take_over
    }

    /// Returns the settings after the flags.
    pub(super) fn apply(&self, old: Option<BackupConfig>) -> anyhow::Result<Option<BackupConfig>> {
        if self.backup_repository.as_deref() == Some("") {
            ensure!(
                self.backup_secret.is_none(),
                "conflicting options: an empty --backup-repository turns backups off; give an \
                 address, or leave out --backup-secret"
            );
            return Ok(None);
        }
        let (repository, secret) = old.map(|old| (old.repository, old.secret)).unzip();
        match (self.backup_repository.clone().or(repository), self.backup_secret.clone().or(secret))
        {
            (Some(repository), Some(secret)) => Ok(Some(BackupConfig { repository, secret })),
            (None, None) => Ok(None),
            _ => bail!("backups are not set up: pass both --backup-repository and --backup-secret"),
        }
    }
}

/// Makes the swarm the owner of its backup repository.
pub(crate) async fn take_over(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    out.during("claiming the repository", client.take_over_repository())
        .await
        .context("cannot take the backup repository over")?;
    out.note("This cluster now owns the backup repository. No other cluster can save there.");
    Ok(())
}

/// Says what a restore needs and what will be saved, and waits for the first backup with the new settings.
pub(super) async fn report_setup(
    config: &BackupConfig,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    out.line(format_args!(
        "\nA restore from {} needs the recovery file. Write it now, and keep it outside the cluster:\n",
        config.repository
    ))?;
    out.line("    swarm backup-key backup.key\n")?;
    for line in out.during("measuring the volumes", saved_data(client)).await? {
        out.line(line)?;
    }
    let saved = out
        .during("saving the cluster", tokio::time::timeout(BACKUP_TIMEOUT, first_backup(client)))
        .await;
    let snapshot =
        saved.context("the first backup has not finished: `swarm info` shows its result")?;
    let snapshot = snapshot.context("the settings are stored, but no backup was saved")?;
    out.line(format_args!("Saved the cluster as snapshot {snapshot:.8}."))?;
    crate::cmd::backup::repository::wait_for_images(client, out).await;
    Ok(())
}

/// A line for each volume with data: its size, and when it is saved.
async fn saved_data(client: &Client) -> anyhow::Result<Vec<String>> {
    let mut volumes = client.cluster_volumes(Consistency::Linearizable).await?.value;
    volumes.retain(|it| it.volume.copy.has_data() && it.volume.annotations.fields.fork.is_none());
    let nodes = BTreeSet::from_iter(volumes.iter().filter_map(|it| it.node));
    // A node that doesn't answer only costs the sizes.
    let measure =
        async |node| (node, client.volumes_of(node, Sizes::Measure).await.unwrap_or_default());
    let copies = BTreeMap::from_iter(join_all(nodes.into_iter().map(measure)).await);
    let line = |listed: &ClusterVolume| {
        let mut on_node = listed.node.iter().flat_map(|node| &copies[node]);
        describe(listed, on_node.find(|it| it.name == listed.volume.name()).and_then(|it| it.size))
    };
    Ok(volumes.iter().map(line).collect())
}

fn describe(listed: &ClusterVolume, size: Option<u64>) -> String {
    let volume = &listed.volume;
    let is_unasked = volume.policy().schedule.is_none() && volume.activity.last_backup.is_none();
    let when = match &listed.backup_schedule {
        None if volume.policy().is_backup_off => "is not saved: its backups are off".to_owned(),
        Some(schedule) if !is_unasked || *schedule != nightly() => {
            format!("is saved at `{}`", schedule.line)
        }
        Some(_) if size.is_none_or(|it| it <= MAX_UNASKED_BYTES) => {
            "is saved within minutes, and then each night".to_owned()
        }
        _ => format!("is not saved until it has the label {BACKUP_SCHEDULE_LABEL}"),
    };
    let size = size.map_or_else(|| "size unknown".to_owned(), decimal_size);
    format!("Volume {} ({size}) {when}.", volume.name())
}

async fn first_backup(client: &Client) -> anyhow::Result<String> {
    loop {
        let backup = client.cluster().await?.backup.context("backups were turned off")?;
        if backup.has_current_keys {
            return Ok(backup.snapshot);
        }
        let faults =
            Vec::from_iter(backup.faults.into_iter().map(|it| Fault::from(it).with_advice()));
        ensure!(faults.is_empty(), faults.join("\n"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(repository: &str, secret: &str) -> BackupConfig {
        BackupConfig { repository: repository.into(), secret: secret.into() }
    }

    #[test]
    fn one_flag_changes_its_setting_but_cannot_set_up() {
        let flags = |repository: Option<&str>, secret: Option<&str>| BackupFlags {
            backup_repository: repository.map(Into::into),
            backup_secret: secret.map(Into::into),
            take_over: false,
        };
        let old = || Some(config("/a", "x"));

        assert_eq!(flags(None, None).apply(old()).unwrap(), old());
        assert_eq!(flags(Some("/b"), None).apply(old()).unwrap(), Some(config("/b", "x")));
        assert_eq!(flags(None, Some("y")).apply(old()).unwrap(), Some(config("/a", "y")));
        assert_eq!(flags(Some(""), None).apply(old()).unwrap(), None);
        assert!(flags(Some(""), Some("y")).apply(old()).is_err());
        assert!(flags(Some("/b"), None).apply(None).is_err());
    }
}
