//! The network namespaces of builds.
//!
//! A step of a build reaches other hosts as a container does. It does not reach the loopback address of the host.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use swarm_net::{AttachRequest, Mode, NetError};
use tracing::warn;

use super::Networks;

/// Begins the id of such a namespace. The process id of the daemon and a number follow.
const PREFIX: &str = "build-";

/// The namespace of one build. Call [`BuildNetwork::detach`] in any case.
#[derive(Debug)]
pub struct BuildNetwork {
    networks: Networks,
    id: String,
}

impl Networks {
    /// Chooses a namespace for a build, and does not create it yet.
    #[must_use]
    pub fn for_build(&self) -> BuildNetwork {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let id = format!("{}{}", own_prefix(), NEXT.fetch_add(1, Ordering::Relaxed));
        BuildNetwork { networks: self.clone(), id }
    }

    /// Removes the namespaces that builds of earlier daemons have left. Logs a failure.
    pub async fn tidy_builds(&self) {
        let own = own_prefix();
        self.detach_builds(|id| !id.starts_with(&own)).await;
    }

    async fn detach_builds(&self, has_ended: impl Fn(&str) -> bool + Send + Sync) {
        let detached = async {
            let net = self.net().await?;
            for id in net.attached().await? {
                if id.starts_with(PREFIX) && has_ended(&id) {
                    net.detach(&id).await?;
                }
            }
            Ok::<(), NetError>(())
        };
        if let Err(error) = detached.await {
            warn!(?error, "cannot remove the network of a build");
        }
    }
}

impl BuildNetwork {
    /// Creates the namespace, and returns its file.
    ///
    /// # Errors
    ///
    /// Those of [`swarm_net::Net::attach`].
    pub async fn attach(&self, mode: Mode) -> Result<PathBuf, NetError> {
        let request = AttachRequest { mode, ..AttachRequest::default() };
        Ok(self.networks.net().await?.attach(&self.id, &request).await?.netns)
    }

    /// Removes the namespace. Logs a failure.
    pub async fn detach(self) {
        self.networks.detach_builds(|id| id == self.id).await;
    }
}

fn own_prefix() -> String {
    format!("{PREFIX}{}-", std::process::id())
}
