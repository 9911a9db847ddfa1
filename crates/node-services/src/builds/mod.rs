//! Builds images with BuildKit.
//!
//! A builder is an unchanged `buildkitd` in a container. All admins share one, and each stack of a deployer
//! has its own. The node stands between the builder and its clients, and lends it the node's image store.
//! `docs/decisions/0013-buildkit.md` has the reasons.
//!
//! - `service`: the calls of the node's API. `buildctl` makes the command line for `swarm up` and `POST /build`.
//! - `pool`: starts builders on demand from their `image`, stops idle ones, and limits their caches (`cache`).
//!   `version` records which BuildKit has run, and pulls a newer one after an upgrade.
//! - `builder`: one container, with its `config`, its `memory` limit and the `network` of its steps.
//! - `proxy`: the calls of a client to the builder. `solve` edits the request for a build, and `bases` adds the
//!   node's images to it, which `registry` serves.
//! - `session`: the calls of the builder to a client.
//! - `messages`: the parts of BuildKit's protocol that the node reads.

mod bases;
mod buildctl;
mod builder;
mod cache;
mod config;
mod image;
mod memory;
mod messages;
mod network;
mod pool;
mod proxy;
mod registry;
pub(crate) mod service;
mod session;
mod solve;
mod version;

use std::path::PathBuf;
use std::time::Duration;

use swarm_agent::Containers;
use swarm_buildkit::grpc::{self, Scope, failed};
use swarm_net::NetOnDemand;
use swarm_runtime::Runtime;
use swarm_types::component::BUILDKIT;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::Membership;
pub use pool::Builders;

/// The settings of the daemon for builds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BuildSettings {
    /// An admin's image for the builders, with `buildkitd`, `buildctl`, runc and `sh`. Without one, they
    /// follow Swarm's releases.
    pub chosen_image: Option<String>,
    /// Bytes of the caches of all builders together.
    pub cache_limit: u64,
    /// Time without a client after which a builder stops.
    pub idle_timeout: Duration,
}

impl BuildSettings {
    /// The image of the builders.
    #[must_use]
    pub fn image(&self) -> String {
        self.chosen_image.clone().unwrap_or_else(|| BUILDKIT.default_image())
    }
}

impl Default for BuildSettings {
    fn default() -> Self {
        Self { chosen_image: None, cache_limit: 10 << 30, idle_timeout: Duration::from_secs(600) }
    }
}

/// The parts of the daemon that builders use.
#[derive(Debug)]
pub struct BuildHost {
    /// The daemon's settings.
    pub settings: BuildSettings,
    /// Runs the builders, and has the images.
    pub runtime: Runtime,
    /// The plain containers, whose memory reservations builds respect.
    pub containers: Containers,
    /// Leads to the tasks, whose memory reservations builds respect.
    pub membership: watch::Receiver<Membership>,
    /// Connects the steps of builds.
    pub net: NetOnDemand,
    /// Folder for caches and contexts; made on first use.
    pub state_dir: PathBuf,
    /// Folder for the sockets of builders; made on first use.
    pub run_dir: PathBuf,
    /// Owns the tasks of builds.
    pub tracker: TaskTracker,
    /// Ends all builds.
    pub stopping: CancellationToken,
}

impl BuildHost {
    /// The tasks of one connection. They end when the guard is dropped, or the daemon stops.
    fn scope(&self) -> (Scope, DropGuard) {
        Scope::new(&self.tracker, &self.stopping)
    }
}
