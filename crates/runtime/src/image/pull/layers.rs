//! Downloads the layers of an image in parallel, and unpacks each as soon as those below it are unpacked.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use tokio::sync::watch;

use super::{Listener, MAX_CONCURRENT_LAYERS, Phase, Report, Store};
use crate::Error;
use crate::archive::Descriptor;
use crate::registry::Remote;

/// Digests of the layers that are stored and checked.
type Downloaded = BTreeSet<String>;

impl Store<'_> {
    /// A failed unpack ends the downloads at once. A failed download lets the current unpack finish,
    /// so that no half-written snapshot stays under the lease.
    pub(super) async fn layers(
        &self,
        remote: &Remote,
        layers: &[Descriptor],
        diff_ids: &[String],
        progress: Listener<'_>,
    ) -> Result<(), Error> {
        let (sender, receiver) = watch::channel(Some(Downloaded::new()));
        let download = async {
            let result = self.download(remote, layers, progress, &sender).await;
            if result.is_err() {
                sender.send_replace(None);
            }
            Ok::<_, Error>(result)
        };
        let unpack = self.unpack_downloaded(layers, diff_ids, progress, receiver);
        let (downloaded, ()) = futures::future::try_join(download, unpack).await?;
        downloaded
    }

    /// Starts with the lowest layers, because they are unpacked first.
    async fn download(
        &self,
        remote: &Remote,
        layers: &[Descriptor],
        progress: Listener<'_>,
        downloaded: &watch::Sender<Option<Downloaded>>,
    ) -> Result<(), Error> {
        let mut seen = BTreeSet::new();
        let mut reports = Vec::new();
        for layer in layers {
            if seen.insert(layer.digest.as_str()) {
                reports.push(Report::new(layer, progress));
            }
        }
        futures::stream::iter(reports.iter().map(Ok))
            .try_for_each_concurrent(MAX_CONCURRENT_LAYERS, |report| async move {
                self.fetch(remote, report).await?;
                downloaded.send_modify(|digests| {
                    digests.get_or_insert_default().insert(report.layer.digest.clone());
                });
                Ok::<_, Error>(())
            })
            .await
    }

    /// Returns early, without an error, when `downloaded` becomes `None`: a download has failed.
    async fn unpack_downloaded(
        &self,
        layers: &[Descriptor],
        diff_ids: &[String],
        progress: Listener<'_>,
        mut downloaded: watch::Receiver<Option<Downloaded>>,
    ) -> Result<(), Error> {
        let report = |layer: &Descriptor, done: bool| {
            let phase = if done { Phase::Done } else { Phase::Unpacking };
            Report::new(layer, progress).whole(phase);
        };
        for (index, layer) in layers.iter().enumerate() {
            let ended = downloaded
                .wait_for(|digests| digests.as_ref().is_none_or(|it| it.contains(&layer.digest)));
            let is_stored = ended.await.is_ok_and(|digests| digests.is_some());
            if !is_stored {
                break;
            }
            self.unpack_from(index, &layers[..=index], diff_ids, &report).await?;
        }
        Ok(())
    }
}
