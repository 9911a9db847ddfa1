//! Downloads one layer directly into containerd, resuming an interrupted attempt.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use tokio::io::AsyncReadExt;
use tokio_util::io::StreamReader;

use super::super::store::Store;
use super::{Listener, Phase, Progress};
use crate::archive::Descriptor;
use crate::content::{self, Labels, Upload};
use crate::registry::{Backoff, Remote};
use crate::{Error, RegistryError, lease};

/// Minimum time between two progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Reports the progress of a layer.
pub(in crate::image) struct Report<'a> {
    pub(in crate::image) layer: &'a Descriptor,
    listener: Listener<'a>,
    last: Mutex<Option<Instant>>,
}

impl<'a> Report<'a> {
    pub(in crate::image) fn new(layer: &'a Descriptor, listener: Listener<'a>) -> Self {
        Self { layer, listener, last: Mutex::default() }
    }

    /// Reports a phase that concerns the whole layer.
    pub(in crate::image) fn whole(&self, phase: Phase) {
        let done = if phase == Phase::Waiting { 0 } else { self.layer.size };
        self.report_progress(phase, done);
    }

    /// Reports the bytes that were transferred, at most ten times a second.
    pub(in crate::image) fn bytes(&self, phase: Phase, done: u64) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() >= PROGRESS_INTERVAL) {
            *last = Some(Instant::now());
            drop(last);
            self.report_progress(phase, done);
        }
    }

    fn report_progress(&self, phase: Phase, done: u64) {
        let Descriptor { digest, size, .. } = self.layer;
        (self.listener)(&Progress { digest: digest.clone(), phase, done, total: *size });
    }
}

impl Store<'_> {
    /// Ensures that the layer is in containerd's store and verified.
    pub(super) async fn fetch(&self, remote: &Remote, report: &Report<'_>) -> Result<(), Error> {
        let digest = &report.layer.digest;
        report.whole(Phase::Waiting);
        // Any registry can name a common layer and send it slowly. Pulls from other registries must not wait.
        let name = format!("swarm-fetch-{}-{digest}", remote.domain);
        let _turn = self.shared.blobs.lock(&name).await;
        lease::hold(&self.link, self.lease, "content", digest).await?;
        if content::holds(&self.link, digest).await? {
            report.whole(Phase::Present);
            return Ok(());
        }
        let mut backoff = Backoff::default();
        loop {
            let have = content::unfinished(&self.link, &name).await?;
            let rest = self.rest(remote, report, &name, have);
            let Err(failure) = self.shared.disk.guard(digest, rest).await else {
                report.whole(Phase::Downloaded);
                return Ok(());
            };
            match understood(digest, failure) {
                // The part from an earlier try may be corrupt, so start again without it.
                Error::Registry(RegistryError::Mismatch { .. }) if have > 0 => {
                    content::abort(&self.link, &name).await?;
                }
                refused
                @ (Error::Registry(RegistryError::Mismatch { .. }) | Error::DiskFull(_)) => {
                    content::abort(&self.link, &name).await?;
                    return Err(refused);
                }
                failure => {
                    if content::unfinished(&self.link, &name).await.unwrap_or(0) > have {
                        backoff.progress();
                    }
                    tracing::debug!(%failure, %digest, "a layer download was interrupted");
                    let wait = match &failure {
                        Error::Registry(failure) => failure.wait(),
                        _ => Duration::ZERO,
                    };
                    if !super::may_go_away(&failure) || !backoff.pause(wait).await {
                        return Err(failure);
                    }
                }
            }
        }
    }

    /// Downloads the bytes after the first `have` and completes the blob.
    async fn rest(
        &self,
        remote: &Remote,
        report: &Report<'_>,
        name: &str,
        have: u64,
    ) -> Result<(), Error> {
        let Descriptor { digest, size, .. } = report.layer;
        let labels = Labels::new();
        let size = *size;
        let upload = Upload { digest, size, labels: &labels };
        if have > size {
            return Err(longer(digest, size).into());
        }
        if have == size {
            return content::append(&self.link, name, upload, have, tokio::io::empty()).await;
        }
        report.bytes(Phase::Downloading, have);
        let (response, begins) = remote.blob(digest, have).await?;
        let host = response.url().host_str().unwrap_or_default().to_owned();
        let mut done = begins;
        let pieces = response.bytes_stream().map(move |piece| {
            let broken = |why: reqwest::Error| crate::registry::broken(&host, &why);
            let piece = piece.map_err(broken).map_err(std::io::Error::other)?;
            done = done.saturating_add(piece.len() as u64);
            if done > size {
                return Err(std::io::Error::other(longer(digest, size)));
            }
            report.bytes(Phase::Downloading, done);
            Ok(piece)
        });
        let mut source = StreamReader::new(Box::pin(pieces));
        // A host without support for range requests sends the whole blob again.
        let again = have.saturating_sub(begins);
        let mut known = (&mut source).take(again);
        let skipped = tokio::io::copy(&mut known, &mut tokio::io::sink()).await;
        skipped.map_err(Error::io("read a blob"))?;
        content::append(&self.link, name, upload, have, source).await
    }
}

fn longer(digest: &str, size: u64) -> RegistryError {
    RegistryError::Mismatch {
        what: format!("layer {digest}"),
        found: "longer".into(),
        announced: format!("{size} bytes"),
    }
}

/// Translates a failed write: to the error of the source, or to containerd's digest mismatch.
fn understood(digest: &str, failure: Error) -> Error {
    match failure {
        Error::Io { doing, source } => match source.downcast::<RegistryError>() {
            Ok(refusal) => refusal.into(),
            Err(source) => Error::Io { doing, source },
        },
        Error::Containerd { status, .. }
            if matches!(
                status.code(),
                tonic::Code::FailedPrecondition | tonic::Code::OutOfRange
            ) =>
        {
            let found = status.message().split([' ', ',']).find(|word| word.starts_with("sha256:"));
            RegistryError::Mismatch {
                what: format!("layer {digest}"),
                found: found.unwrap_or("of another size").into(),
                announced: digest.into(),
            }
            .into()
        }
        other => other,
    }
}
