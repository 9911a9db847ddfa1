//! Creates a store from a backup.
//!
//! The state becomes the first snapshot of the store. Then [`Raft::force_new`] makes a cluster with
//! one member of it.

use std::collections::BTreeMap;

use swarm_crypto::seal::Sealer;
use swarm_state::Snapshot;

use crate::bootstrap::store_options;
use crate::disk::Disk;
use crate::error::OpenError;
use crate::log::{self, OpenedLog, StoreOptions};
use crate::options::Options;
use crate::raft::Raft;
use crate::start::open_snapshots;
use crate::types::{LeaderId, LogId, Member, MemberId, Membership, SnapshotMeta, StoredMembership};

impl Raft {
    /// Makes a new cluster of that epoch with the given state and this member only. `epoch` must be
    /// higher than any epoch that a member or a node of the old cluster has seen.
    ///
    /// An interrupted attempt may leave a complete store: remove the directory before the next
    /// attempt.
    ///
    /// # Errors
    ///
    /// [`OpenError::Exists`] if there is a complete store, or as [`Raft::open`].
    pub async fn restore(
        options: Options,
        sealer: Sealer,
        state: Snapshot,
        epoch: u64,
    ) -> Result<Self, OpenError> {
        let disk = Disk::default();
        let store = store_options(disk.clone(), &options, sealer.clone());
        log::clear_unfinished(&store)?;
        let member = rand::random_range(1..=MemberId::MAX);
        // Forcing a new cluster raises the epoch by one.
        let opened = log::create(store.clone(), member, epoch.saturating_sub(1)).await?;
        let log = opened.log.clone();
        let written = write_snapshot(store, opened, &options, state).await;
        log.close().await;
        written?;
        Self::force_new_on(disk, options, sealer).await
    }
}

/// Writes the state as the snapshot of an empty store, and completes the store.
async fn write_snapshot(
    store: StoreOptions,
    OpenedLog { log, manifest }: OpenedLog,
    options: &Options,
    state: Snapshot,
) -> Result<(), OpenError> {
    let (snapshots, _) = open_snapshots(store, log.clone(), &manifest).await?;
    let last = LogId::new(LeaderId { term: 1, node_id: manifest.member }, state.applied());
    let member = Member { node: options.node, addr: options.addr.clone() };
    let members = BTreeMap::from([(manifest.member, member)]);
    let members = Membership::from(members);
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), members),
        snapshot_id: String::new(),
    };
    let built = snapshots.build(meta, state).await;
    snapshots.close().await;
    built?;
    Ok(log.complete().await?)
}
