//! Asks the leader for a backup in the repository, and waits for it.

use std::time::Duration;

use anyhow::{Context, ensure};
use swarm_client::{Client, ClusterBackupView};
use swarm_types::fault::Fault;
use tokio::time::{Instant, sleep};

use crate::output::Printer;

const STATE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const IMAGES_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn save(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    client.request_backup().await?;
    let backup = out
        .during("saving the cluster", wait_until(|it| !it.is_requested, STATE_TIMEOUT, client))
        .await?;
    if let Some(failure) = backup.failure {
        anyhow::bail!(Fault::from(failure).with_advice());
    }
    out.line(format_args!("Saved the cluster as snapshot {:.8}.", backup.snapshot))?;
    out.line(super::NO_VOLUME_DATA)?;
    wait_for_images(client, out).await;
    Ok(())
}

/// Only warns, because the state is saved.
pub(in crate::cmd) async fn wait_for_images(client: &Client, out: &mut Printer) {
    let ended = out
        .during("saving the images", wait_until(|it| it.images.is_some(), IMAGES_TIMEOUT, client))
        .await;
    match ended.map(|it| it.images.and_then(|it| it.fault)) {
        Ok(None) => {}
        Ok(Some(fault)) => out.warn(Fault::from(fault).with_advice()),
        Err(error) => out.warn(format_args!("the images may not be saved yet: {error:#}")),
    }
}

async fn wait_until(
    has_ended: fn(&ClusterBackupView) -> bool,
    timeout: Duration,
    client: &Client,
) -> anyhow::Result<ClusterBackupView> {
    let deadline = Instant::now() + timeout;
    loop {
        let backup = client.cluster().await?.backup.context("backups were turned off")?;
        if has_ended(&backup) {
            return Ok(backup);
        }
        ensure!(
            Instant::now() < deadline,
            "the backup is still running: `swarm doctor` will report it if it fails"
        );
        sleep(POLL_INTERVAL).await;
    }
}
