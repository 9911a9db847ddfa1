//! Work that only the leader does.
//!
//! - [`control_loop`] runs the planner.
//! - [`node_monitor`] declares nodes down, with [`heartbeat_timeout`], [`eviction_limiter`] and
//!   [`stopped_nodes`]. It also logs [`manager_reachability`], and notices a [`quorum_return`].
//! - [`role_manager`] promotes and demotes managers.
//! - [`root_rotation`] ends a rotation of the root certificate.
//! - [`network_keys`] renews the keys of encrypted networks.
//! - [`certificates`] orders and renews the certificates of host names.
//! - [`cluster_level`] ends an upgrade.
//! - [`cluster_backup`] saves the state in the backup repository.
//! - [`repository`] claims that repository, and notices another owner and lost backups.
//! - [`verification`] starts the scheduled rehearsals of backups.
//! - [`alerts`] sends problems and heartbeats to webhooks.
//!
//! Followers run the [`heartbeat_forwarder`] instead.

pub(crate) mod alerts;
pub(crate) mod certificates;
pub(crate) mod cluster_backup;
pub(crate) mod cluster_level;
pub(crate) mod control_loop;
pub(crate) mod eviction_limiter;
pub(crate) mod heartbeat_forwarder;
pub(crate) mod heartbeat_timeout;
mod manager_reachability;
pub(crate) mod network_keys;
pub(crate) mod node_monitor;
pub(crate) mod outcome;
mod quorum_return;
pub(crate) mod repository;
pub(crate) mod role_manager;
pub(crate) mod root_rotation;
mod stopped_nodes;
pub(crate) mod verification;

use swarm_raft::Leadership;

use crate::Core;

/// Runs `lead` whenever this manager leads, until the manager or its store stops.
///
/// `lead` should only return when the store has stopped. When the manager loses leadership, the
/// future is dropped.
async fn while_leading<F: Future<Output = ()>>(core: &Core, lead: impl Fn(Leadership) -> F) {
    let mut leadership = core.raft.leadership();
    loop {
        let led = *leadership.borrow_and_update();
        tokio::select! {
            () = lead(led), if matches!(led, Leadership::Leader { .. }) => return,
            changed = leadership.changed() => if changed.is_err() { return },
            () = core.stopping.cancelled() => return,
        }
    }
}
