//! Rotates the encryption key of the running store.
//!
//! Entries are never encrypted again, because their tags depend on their encrypted bytes. Instead a
//! snapshot with the new key replaces them. sled's file may still have unused copies with the old
//! key; they are never read.

use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use swarm_crypto::seal::Sealer;
use tokio::time::timeout;

use crate::error::StopReason;
use crate::raft::Raft;

/// Time after which a purge is requested again: a snapshot that is being sent holds entries back.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Raft {
    /// Encrypts the store with the newest key of `with`. Returns once no part of the store needs an
    /// older key, which requires that all present entries are committed. After an interruption the
    /// store needs both keys; call this again to finish.
    ///
    /// # Errors
    ///
    /// [`StopReason`] when the store has stopped.
    pub async fn reseal(&self, with: &Sealer) -> Result<(), StopReason> {
        tokio::select! {
            replaced = self.replace_key(with) => {
                replaced.map_err(|reason| self.0.fault.reason().unwrap_or(reason))
            }
            reason = self.0.fault.raised() => Err(reason),
        }
    }

    async fn replace_key(&self, with: &Sealer) -> Result<(), StopReason> {
        let log = &self.0.log;
        let snapshots = self.snapshots();
        snapshots.sealer().follow(with);
        let last = log.reseal().await?;
        let mut metrics = self.0.raft.metrics();
        let stopped = |_| StopReason::ShutDown;
        metrics.wait_until(|now| now.last_applied >= last).await.map_err(stopped)?;
        // This also waits for a snapshot that began with the old key.
        self.0.compactor.ensure_snapshot(last).await?;
        // openraft purges only entries covered by a snapshot it knows, and learns of new snapshots with a
        // delay.
        let known = metrics.wait_until(|now| now.snapshot >= last).await.map_err(stopped)?.snapshot;
        loop {
            let purged = log.changed();
            // Not only up to `last`: an entry of an earlier term may have replaced it.
            if log.floor() >= last {
                break;
            }
            let Some(to) = known else { break };
            let requested = self.0.raft.trigger().purge_log(snapshots.droppable(to.index)).await;
            requested.map_err(|error| self.0.stopped_by(&error))?;
            // The next round checks the result.
            let _ = timeout(RETRY_INTERVAL, purged).await;
        }
        snapshots.sealer().forget_older();
        Ok(())
    }
}
