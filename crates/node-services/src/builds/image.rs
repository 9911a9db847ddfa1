//! The image of the builders, which the first build pulls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_runtime::{Auth, Phase, Progress};
use swarm_types::text::{decimal_size, with_causes};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use tonic::Status;
use tracing::info;

use super::BuildHost;
use crate::images::refused;

/// `docker build` connects several times, and each attempt to pull takes seconds.
const PULL_BACKOFF: Duration = Duration::from_secs(15);
/// Time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Pulls the image once for all builds that wait for it.
#[derive(Debug)]
pub(super) struct BuilderImage {
    host: Arc<BuildHost>,
    last_pull: Mutex<Option<watch::Receiver<Pull>>>,
}

#[derive(Debug, Default)]
struct Pull {
    /// By digest.
    layers: BTreeMap<String, Progress>,
    /// When it ended, and the image's digest.
    end: Option<(Instant, Result<String, Status>)>,
}

impl BuilderImage {
    pub(super) fn new(host: Arc<BuildHost>) -> Self {
        Self { host, last_pull: Mutex::default() }
    }

    /// Returns the digest. If the node lacks the image, waits for its pull, and passes lines of progress to `show`.
    pub(super) async fn digest(&self, show: impl Fn(String) + Send) -> Result<String, Status> {
        let name = &self.host.settings.image();
        if let Some(image) = self.host.runtime.image(name).await.map_err(|it| refused(&it))? {
            return Ok(image.digest);
        }
        show(format!("Pulling the builder's image {name}\n"));
        let mut pull = self.pull().await;
        loop {
            let ended = async { pull.wait_for(|it| it.end.is_some()).await.ok()?.end.clone() };
            let ended = timeout(PROGRESS_INTERVAL, ended).await;
            match ended {
                Ok(Some((_, result))) => return result,
                Ok(None) => return Err(Status::aborted("the daemon stops")),
                Err(_) => show(format!("  {}\n", pull.borrow().summary())),
            }
        }
    }

    /// The error of the last pull, if that has failed.
    pub(super) async fn failure(&self) -> Option<Status> {
        let pull = self.last_pull.lock().await.clone()?;
        let (_, result) = pull.borrow().end.clone()?;
        result.err()
    }

    /// The running pull, one that has just failed, or a new one. A pull outlasts its caller: buildx shows
    /// no progress before a builder answers, so its user may interrupt it and try again.
    async fn pull(&self) -> watch::Receiver<Pull> {
        let mut last = self.last_pull.lock().await;
        let counts = |pull: &&watch::Receiver<Pull>| match &pull.borrow().end {
            Some((at, result)) => result.is_err() && at.elapsed() < PULL_BACKOFF,
            None => true,
        };
        if let Some(pull) = last.as_ref().filter(counts) {
            return pull.clone();
        }
        let (sender, pull) = watch::channel(Pull::default());
        let work = Box::pin(run_pull(self.host.clone(), sender));
        self.host.tracker.spawn(self.host.stopping.clone().run_until_cancelled_owned(work));
        last.insert(pull).clone()
    }
}

async fn run_pull(host: Arc<BuildHost>, pull: watch::Sender<Pull>) {
    let name = &host.settings.image();
    info!(image = name, "pulls the builder's image");
    let record = |layer: &Progress| {
        pull.send_modify(|it| drop(it.layers.insert(layer.digest.clone(), layer.clone())));
    };
    let pulled = host.runtime.pull(name, &Auth::default(), record).await;
    let result = pulled.map(|it| it.digest).map_err(|error| {
        Status::failed_precondition(format!(
            "cannot pull the builder's image {name}: {}; run `docker save -o buildkit.tar {name}` on \
             a machine that has it, and as an admin `swarm image load -i buildkit.tar` on this node",
            with_causes(&error)
        ))
    });
    pull.send_modify(|it| it.end = Some((Instant::now(), result)));
}

impl Pull {
    fn summary(&self) -> String {
        let downloaded = |layer: &Progress| match layer.phase {
            Phase::Waiting | Phase::Downloading => layer.done,
            _ => layer.total,
        };
        let done: u64 = self.layers.values().map(downloaded).sum();
        let total: u64 = self.layers.values().map(|it| it.total).sum();
        if self.layers.is_empty() {
            "waiting for the registry".to_owned()
        } else if done < total {
            format!("downloaded {} of {}", decimal_size(done), decimal_size(total))
        } else {
            "unpacking".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_adds_up_the_layers() {
        let mut pull = Pull::default();
        assert_eq!(pull.summary(), "waiting for the registry");

        for (digest, phase, done, expected) in [
            ("a", Phase::Waiting, 0, "downloaded 0B of 400B"),
            ("b", Phase::Downloading, 100, "downloaded 100B of 800B"),
            ("a", Phase::Unpacking, 0, "downloaded 500B of 800B"),
            ("b", Phase::Downloaded, 400, "unpacking"),
        ] {
            let layer = Progress { digest: digest.to_owned(), phase, done, total: 400 };
            pull.layers.insert(digest.to_owned(), layer);

            assert_eq!(pull.summary(), expected);
        }
    }
}
