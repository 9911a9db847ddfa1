//! Records the BuildKit that last ran on this node, because a builder is stopped most of the time.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use swarm_disk::{AtomicWrite, Durability};
use swarm_proto::v1::check_node_response::HostFinding;
use swarm_types::component::BUILDKIT;
use tokio::time::sleep;
use tracing::warn;

use super::{BuildHost, Builders};
use crate::versions::{objection, parse};

const FILE: &str = "builder.json";
const FIRST_PULL_BACKOFF: Duration = Duration::from_secs(60);
const MAX_PULL_BACKOFF: Duration = Duration::from_secs(3600);

/// The last builder that answered.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct LastBuilder {
    /// The image's name in the settings.
    pub(super) image: String,
    pub(super) digest: String,
    /// As the builder reported it.
    pub(super) version: String,
}

impl LastBuilder {
    fn path(host: &BuildHost) -> PathBuf {
        host.state_dir.join(FILE)
    }

    fn load(host: &BuildHost) -> Option<Self> {
        serde_json::from_slice(&fs::read(Self::path(host)).ok()?).ok()
    }

    pub(super) fn save(&self, host: &BuildHost) {
        if Self::load(host).as_ref() == Some(self) {
            return;
        }
        // Several builders can start at once.
        let draft = host.state_dir.join(format!("{FILE}.{:016x}", rand::random::<u64>()));
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::None };
        let json = serde_json::to_vec(self).map_err(io::Error::from);
        if let Err(error) = json.and_then(|json| write.replace(&Self::path(host), &json)) {
            warn!(%error, "cannot record the version of BuildKit");
        }
    }
}

impl Builders {
    /// Whether the node has built with another image than it would now, as after an upgrade of Swarm.
    fn has_new_image(&self) -> bool {
        LastBuilder::load(self.host()).is_some_and(|it| it.image != self.host().settings.image())
    }

    /// Pulls a new image ahead of the next build, which may be urgent. Returns once the node has it.
    pub(crate) async fn pull_new_image(&self) {
        let mut backoff = FIRST_PULL_BACKOFF;
        while self.has_new_image()
            && let Err(error) = self.image().digest(drop).await
        {
            warn!(error = error.message(), ?backoff, "cannot update the builder");
            sleep(backoff).await;
            backoff = MAX_PULL_BACKOFF.min(backoff * 4);
        }
    }

    /// A warning if the next build would run an old or unknown BuildKit, or lacks its new image.
    pub(crate) async fn check_version(&self) -> Option<HostFinding> {
        let settings = &self.host().settings;
        let name = settings.image();
        let Some(image) = self.host().runtime.image(&name).await.ok()? else {
            let error = self.image().failure().await?;
            if !self.has_new_image() {
                return None;
            }
            let fix = "the node keeps trying, and builds fail until it has the image".to_owned();
            return Some(HostFinding { what: error.message().to_owned(), fix });
        };
        let Some(last) = LastBuilder::load(self.host()).filter(|it| it.digest == image.digest)
        else {
            // The default image is named after the minimum, and is checked once it has run.
            let chosen = settings.chosen_image.as_ref()?;
            let what = objection(&BUILDKIT, chosen, Err("it has not run yet".to_owned()))?;
            return Some(HostFinding { what, fix: "build an image on this node".to_owned() });
        };
        let what = objection(&BUILDKIT, &name, parse(&last.version))?;
        let fix = if settings.chosen_image.is_some() {
            format!(
                "set builder_image in daemon.toml to a newer image, or remove it for {}",
                BUILDKIT.default_image()
            )
        } else {
            format!("replace it with the official image: `swarm image pull {name}` on this node")
        };
        Some(HostFinding { what, fix })
    }
}
