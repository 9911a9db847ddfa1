//! openraft's own tests of a store.

use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::sealer;
use crate::disk::Disk;
use crate::fault::Fault;
use crate::log::manifest::SnapshotRef;
use crate::log::{self, Log, Seal, StoreOptions};
use crate::snapshot::Snapshots;
use crate::state_machine::StateMachine;
use crate::types::{LeaderId, LogId, Types};

struct Builder;

impl StoreBuilder<Types, Log, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Log, StateMachine), openraft::StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let store = StoreOptions {
            dir: dir.path().join("raft"),
            disk: Disk::default(),
            sealer: sealer(),
            fault: Fault::default(),
        };
        let opened = log::create(store.clone(), 1, 1).await.unwrap();
        // The suite purges entries without a snapshot. Other callers may not.
        let last = LogId::new(LeaderId { term: u64::MAX, node_id: 1 }, u64::MAX - 1);
        opened.log.use_snapshot(SnapshotRef { id: [0; 16], last }).await.unwrap();
        // All stores have the same id, because the suite passes a snapshot from one to another.
        let seal = Seal { sealer: sealer(), store: [9; 16] };
        let disk = Disk::default();
        let snapshots = Snapshots::open(store.snapshots(), disk, seal, opened.log.clone(), None);
        let clock = crate::state_machine::clock::Clock::open(&store.dir);
        let state_machine = StateMachine::new(None, snapshots.unwrap().0, clock, 16, store.fault);
        Ok((dir, opened.log, state_machine))
    }
}

#[tokio::test(start_paused = true)]
async fn the_store_passes_openrafts_suite() {
    testkit::clock::skip_idle_time();
    Suite::test_all(Builder).await.unwrap();
}
