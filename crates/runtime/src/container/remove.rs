//! Removes a container.

use containerd_client::services::v1::DeleteContainerRequest;
use containerd_client::services::v1::snapshots::RemoveSnapshotRequest;
use containerd_client::types::v1::{Process, Status as TaskStatus};
use futures::future::BoxFuture;

use super::create::check_id;
use super::shim::Shim;
use super::{IMAGE, Status, list};
use crate::error::Tolerate;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime};

impl Runtime {
    /// Kills the process if it runs and removes everything [`Runtime::create`] and
    /// [`Runtime::start`] made: process, shim, cgroup, record, root file system, output,
    /// and the volumes of its own. Output with a [`crate::LogOrigin`] stays.
    ///
    /// Skips parts that are already gone, so removing a missing container succeeds. The record is removed
    /// after the process, so a running container always stays listed.
    ///
    /// # Errors
    ///
    /// The first failure, after trying the rest; call again.
    pub fn remove<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            check_id(id)?;
            // Wait for any start in progress.
            let _turn = self.lives.lock(id).await;
            // Each signal starts runc, also for a process that has ended. Without a process, `end`
            // waits while containerd cleans up after a dead shim.
            let is_over = |task: Process| task.status() == TaskStatus::Stopped;
            if !self.process(id).await.is_ok_and(|task| task.is_some_and(is_over)) {
                self.end(id).await?;
            }
            self.make_room().await;
            self.delete_task(id).await?;
            self.release_storage(id).await?;
            let record = match self.container(id).await {
                Ok(record) => Some(record),
                Err(Error::NotFound { .. }) => None,
                Err(failure) => return Err(failure),
            };
            if record.as_ref().is_some_and(|it| list::status(None, it) == Status::Created) {
                self.end_shim(id).await;
            }
            let extension = record.as_ref().map(list::extension);
            // Remove the sockets while the record still lists them.
            if extension.as_ref().is_none_or(|it| !it.sockets.is_empty()) {
                self.close_sockets(id).await?;
            }
            self.release_volumes(id, extension.as_ref()).await?;
            self.remove_mount_points(id, extension.unwrap_or_default().mount_points).await?;
            let request = DeleteContainerRequest { id: id.into() };
            let record =
                rpc("delete container", RPC_TIMEOUT, self.link.containers().delete(request)).await;
            let snapshot = self.remove_snapshot(id).await;
            self.remove_execs(id);
            let output = self.release_log(id).await;
            record.or_absent()?;
            snapshot?;
            output
        })
    }

    /// Kills a shim left behind by an interrupted start. containerd then ends the process, if there is one.
    pub(super) async fn end_shim(&self, id: &str) {
        let namespace = self.options.namespace.clone();
        let address = self.options.socket.to_string_lossy().into_owned();
        let shim = Shim { namespace, id: id.into(), address };
        let ended = tokio::task::spawn_blocking(move || shim.end()).await;
        if let Err(error) = ended {
            tracing::error!(%error, id, "look for a shim");
        }
    }

    /// Lets containerd collect the image of a container that never starts again. The container loses its root
    /// file system, and its record no longer holds the image's content.
    pub(crate) async fn release_image(&self, id: &str) -> Result<(), Error> {
        self.remove_snapshot(id).await?;
        self.mark(id, IMAGE, String::new()).await.or_absent().map(drop)
    }

    pub(super) async fn remove_snapshot(&self, id: &str) -> Result<(), Error> {
        let snapshotter = self.options.snapshotter.clone();
        let key = id.to_owned();
        let request = RemoveSnapshotRequest { snapshotter, key };
        let removed =
            rpc("remove snapshot", RPC_TIMEOUT * 3, self.link.snapshots().remove(request)).await;
        removed.or_absent().map(drop)
    }
}
