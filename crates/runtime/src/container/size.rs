//! Measures the files of a container, without its volumes.

use std::path::Path;
use std::time::{Duration, Instant};

use containerd_client::services::v1::snapshots::StatSnapshotRequest;
use futures::future::BoxFuture;

use super::{list, top_layer};
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime};
use swarm_storage::volumes::size::measure;

const CALL: &str = "measure a container";
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);

/// The files of a container, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ContainerSize {
    /// The files that the container has created or changed.
    pub written: u64,
    /// The unpacked layers of its image.
    pub image: u64,
}

impl Runtime {
    /// Measures a container, running or not.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], and [`Error::TimedOut`] if it has too many files for 10 s.
    pub fn container_size<'a>(
        &'a self,
        id: &'a str,
    ) -> BoxFuture<'a, Result<ContainerSize, Error>> {
        Box::pin(async move {
            let stack = list::extension(&self.container(id).await?).stack;
            // A stopped task may have released its image.
            if self.mounts(id).await?.is_none() {
                return Ok(ContainerSize { written: 0, image: 0 });
            }
            let layers = self.layers(id).await?;
            let work = move |_: &Path| {
                let Some(upper) = layers.written() else { return Ok(0) };
                let usage = measure(upper, Instant::now() + MEASURE_TIMEOUT);
                let usage = usage.ok_or(Error::TimedOut { call: CALL, waited: MEASURE_TIMEOUT })?;
                Ok(usage.content.saturating_sub(top_layer::bytes(upper)))
            };
            let mut size =
                ContainerSize { written: self.walk(&stack, CALL, work).await?, image: 0 };
            let mut layer = self.parent_snapshot(id).await?;
            while !layer.is_empty() {
                let bytes = self.layer_size(&layer).await?.unwrap_or_default();
                size.image = size.image.saturating_add(bytes);
                layer = self.parent_snapshot(&layer).await?;
            }
            Ok(size)
        })
    }

    /// The name of the snapshot below another one; empty below the first layer of an image.
    async fn parent_snapshot(&self, snapshot: &str) -> Result<String, Error> {
        let snapshotter = self.options.snapshotter.clone();
        let key = snapshot.to_owned();
        let request = StatSnapshotRequest { snapshotter, key };
        let found = rpc("stat snapshot", RPC_TIMEOUT, self.link.snapshots().stat(request)).await?;
        Ok(found.info.unwrap_or_default().parent)
    }
}
