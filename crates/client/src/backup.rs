//! Unencrypted backups of a cluster's state. The callers encrypt them.

use std::io;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::Sensitive;
use swarm_types::spec::node::Availability;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use v1::restore_request::{End, Part, Settings};

use crate::{CALL_DEADLINE, Client, ClientError, Founded};

/// Maximum number of chunks that wait for the daemon.
const IN_FLIGHT: usize = 4;

/// The state of a cluster, with all its secrets.
#[derive(Debug)]
pub struct Backup {
    stream: Streaming<v1::BackupResponse>,
    target: String,
}

impl Backup {
    /// The next chunk; `None` at the end.
    ///
    /// # Errors
    ///
    /// [`ClientError::Interrupted`] or [`ClientError::Refused`]. The backup is incomplete then.
    pub async fn next(&mut self) -> Result<Option<Sensitive>, ClientError> {
        let message = self.stream.message().await;
        let message = message.map_err(|status| ClientError::of_read(&self.target, status))?;
        let records = message.and_then(|message| message.records);
        Ok(records.map(|mut records| Sensitive::new(std::mem::take(&mut records.value))))
    }
}

/// Settings of the node that becomes the manager of a restored cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Restoring {
    /// Identifies the backup for a repeated restore.
    pub backup: String,
    /// Address of the backup repository. If it is empty, the cluster keeps its saved address.
    pub repository: String,
    /// As in [`crate::NewCluster`].
    pub advertise: String,
    /// As in [`crate::Joining`].
    pub listen: String,
    /// As in [`crate::Joining`].
    pub data_path: String,
    /// Whether the node runs tasks.
    pub availability: Availability,
    /// Whether the restored cluster is a drill.
    pub is_drill: bool,
}

impl Client {
    /// Starts to read the present state, which a quorum of the managers has confirmed.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is not a manager, or without a quorum.
    pub fn backup(&self) -> BoxFuture<'_, Result<Backup, ClientError>> {
        Box::pin(async move {
            let mut local = self.local();
            let stream = self.read_once(local.backup(v1::BackupRequest {}), CALL_DEADLINE).await?;
            Ok(Backup { stream, target: self.target.clone() })
        })
    }

    /// Makes the node the only manager of the cluster in a backup. `next` returns the chunks from
    /// [`Backup::next`], and `None` at the end.
    ///
    /// The call has no deadline of its own, but the daemon aborts it when chunks stop arriving.
    ///
    /// # Errors
    ///
    /// [`ClientError::Backup`] if `next` fails. The daemon restores no state in that case.
    /// [`ClientError::Refused`] if the node is part of a cluster, or cannot restore the state.
    pub async fn restore(
        &self,
        settings: &Restoring,
        next: impl FnMut() -> io::Result<Option<Sensitive>>,
    ) -> Result<Founded, ClientError> {
        let (sender, receiver) = mpsc::channel(IN_FLIGHT);
        let mut local = self.local();
        let mut restore = std::pin::pin!(local.restore(ReceiverStream::new(receiver)));
        let answer = tokio::select! {
            answer = &mut restore => answer,
            sent = send(settings, next, sender) => {
                sent.map_err(ClientError::Backup)?;
                restore.await
            }
        };
        let answer = answer.map_err(|status| ClientError::of(&self.target, status))?;
        self.read_founded(answer.into_inner())
    }
}

/// Sends settings, chunks and end. Stops early if the daemon has aborted the call. The daemon's
/// answer has the reason.
async fn send(
    settings: &Restoring,
    mut next: impl FnMut() -> io::Result<Option<Sensitive>>,
    sender: mpsc::Sender<v1::RestoreRequest>,
) -> io::Result<()> {
    let mut part = Part::Settings(Settings {
        backup: settings.backup.clone(),
        repository: settings.repository.clone(),
        listen_addr: settings.listen.clone(),
        advertise_addr: settings.advertise.clone(),
        data_path_addr: settings.data_path.clone(),
        availability: field::put_word(settings.availability),
        is_drill: settings.is_drill,
    });
    loop {
        let is_end = matches!(part, Part::End(_));
        let sent = sender.send(v1::RestoreRequest { part: Some(part) }).await;
        if is_end || sent.is_err() {
            return Ok(());
        }
        part = next()?.map_or(Part::End(End {}), |records| Part::Records((&records).into()));
    }
}
