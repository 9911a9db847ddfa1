//! Connects the node's [`Volumes`] with its containers.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use swarm_storage::volumes::{self, Held, Host, IO_TIMEOUT, Idle, Volume, VolumeSize, Volumes};

use crate::{Error, Runtime, Status};

impl Runtime {
    /// The volumes of this node.
    #[must_use]
    pub fn storage(&self) -> Volumes {
        Volumes::new(Arc::clone(&self.volumes), Arc::new(self.clone()))
    }

    /// Disk usage in bytes, by the name of the volume. Leaves out volumes with options, and those that
    /// cannot be measured within `limit`.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] when the directory of volumes cannot be read.
    pub fn volume_sizes(
        &self,
        limit: Duration,
    ) -> BoxFuture<'_, Result<BTreeMap<String, VolumeSize>, Error>> {
        let end = Instant::now() + limit;
        let measure = move |dir: &Path| Ok(volumes::size::measure_all(dir, end)?);
        Box::pin(self.walk("all volumes", "measure volumes", measure))
    }

    /// [`Volumes::change`], for work that fails with this crate's errors.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        held: &Held,
        call: &'static str,
        work: impl FnOnce(&Path) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.storage().change(held, call, |dir| Ok(work(dir))).await?
    }

    /// [`Volumes::on_disk`], for work that fails with this crate's errors.
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        call: &'static str,
        work: impl FnOnce(&Path) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.storage().on_disk(call, |dir| Ok(work(dir))).await?
    }

    /// As [`Self::on_disk`], for long work that any caller can start. The thread holds a permit, because it
    /// keeps running after its caller is cancelled.
    pub(crate) async fn walk<T: Send + 'static>(
        &self,
        owner: &str,
        call: &'static str,
        work: impl FnOnce(&Path) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let permit = tokio::time::timeout(IO_TIMEOUT, self.walks.acquire(owner)).await;
        let permit = permit.map_err(|_| Error::TimedOut { call, waited: IO_TIMEOUT })?;
        self.on_disk(call, move |dir| {
            let _permit = permit;
            work(dir)
        })
        .await
    }
}

impl Host for Runtime {
    fn volume_users(&self) -> BoxFuture<'_, Result<HashMap<String, Vec<String>>, volumes::Error>> {
        Box::pin(async { Ok(self.volume_users().await?) })
    }

    fn is_live<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<bool, volumes::Error>> {
        Box::pin(async move {
            let status = self.status(container).await?;
            Ok(matches!(status, Status::Created | Status::Running { .. } | Status::Paused { .. }))
        })
    }

    fn hold_idle<'a>(&'a self, volume: &'a Volume) -> BoxFuture<'a, Result<Idle, volumes::Error>> {
        Box::pin(self.hold_idle(volume))
    }

    fn make_room(&self) -> BoxFuture<'_, ()> {
        self.make_room()
    }

    fn created(&self, volume: &str) {
        self.events.volume("create", volume);
    }

    fn removed(&self, volume: &str) {
        self.forget_starts(volume);
        self.events.volume("destroy", volume);
    }
}
