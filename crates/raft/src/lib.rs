//! The replicated log of Swarm: openraft over sled, encrypted, with group commit.
//!
//! [`Raft`] is the handle: propose a [`Group`](swarm_types::Group), read, watch. The meaning of a
//! group is defined in `swarm-state`. Any member accepts proposals and reads; the leader carries
//! them out.
//!
//! A proposal is acknowledged only after a quorum has synced its entry. A start refuses a store in
//! which an acknowledged entry is missing or damaged. A store whose disk fails stops permanently.
//!
//! - `proposals` and `reads`: the way from a caller to the log and back.
//! - `leadership`: whether this member leads; leases; transfer to another member.
//! - `membership`: adds, moves and removes members.
//! - `rpc`: messages between members.
//! - `log` and `snapshot`: the files, and the order of their syncs.
//! - `state_machine`: applies entries and publishes the state.
//!
//! Start reading at [`Raft`].
//!
//! # Example
//!
//! A cluster with one member needs no network. An acknowledged write survives a restart.
//!
//! ```
//! use std::time::{Duration, Instant};
//!
//! use swarm_crypto::seal::{Key, Sealer};
//! use swarm_raft::{Lane, Leadership, Options, Raft};
//! use swarm_types::spec::secret::ConfigSpec;
//! use swarm_types::{Change, Config, Group, IdSource, Meta};
//!
//! const TIMEOUT: Duration = Duration::from_secs(60);
//!
//! fn create_config(name: &str) -> Group {
//!     let mut ids = IdSource::system();
//!     let mut spec = ConfigSpec { data: b"hello".to_vec(), ..ConfigSpec::default() };
//!     spec.annotations.name = name.into();
//!     let config = Config { id: ids.draw(), meta: Meta::default(), spec };
//!     let changes = vec![Change::CreateConfig(Box::new(config))];
//!     Group { request: ids.draw(), expect: Vec::new(), changes }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let dir = tempfile::tempdir()?;
//!     let node = IdSource::system().draw();
//!     let options = || Options::new(dir.path().join("raft"), node, "127.0.0.1:2377".into());
//!     let sealer = Sealer::new(&Key::generate(), 1);
//!
//!     let raft = Raft::bootstrap(options(), sealer.clone(), create_config("first")).await?;
//!     let deadline = Instant::now() + TIMEOUT;
//!     let accepted = raft.propose(Lane::Control, create_config("motd"), deadline).await?;
//!     raft.shutdown().await;
//!
//!     let raft = Raft::open(options(), sealer).await?;
//!     let mut leadership = raft.leadership();
//!     let elected = leadership.wait_for(|state| matches!(state, Leadership::Leader { .. }));
//!     tokio::time::timeout(TIMEOUT, elected).await??;
//!
//!     let state = raft.read(Instant::now() + TIMEOUT).await?;
//!     assert_eq!(state.config_by_name("motd").unwrap().meta.version, accepted.version);
//!     raft.shutdown().await;
//!     Ok(())
//! }
//! ```

#![warn(missing_docs)]

mod bootstrap;
mod disk;
mod encoded_entry;
mod error;
mod fault;
mod key_rotation;
mod leadership;
mod log;
mod membership;
mod metrics;
mod options;
mod proposals;
mod raft;
mod reads;
mod records;
mod restore;
mod rpc;
mod snapshot;
mod start;
mod state_machine;
#[cfg(test)]
mod tests;
mod time;
mod types;

pub use error::{MembershipError, OpenError, ProposeError, ReadError, StopReason};
pub use leadership::Leadership;
pub use leadership::lease::ELECTION_TIMEOUT;
pub use options::{Limits, Options};
pub use proposals::queue::Lane;
pub use raft::{Info, Raft};
pub use reads::Stale;
pub use rpc::server::Service;
pub use rpc::transport::{Dial, StateReader};
pub use state_machine::publisher::{Watch, WatchError};
pub use types::{Member, MemberId, Members};
