//! Starts the tasks of a store.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use swarm_supervisor::supervise;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use crate::error::{OpenError, StopReason};
use crate::leadership::granted_lease::GrantedLease;
use crate::leadership::lease::Lease;
use crate::leadership::{
    HeartbeatMode, Leadership, LeadershipWatcher, TransferState, leave_full_disk,
    replace_ended_leaders,
};
use crate::log::manifest::Manifest;
use crate::log::{Log, OpenedLog, Seal, StoreOptions};
use crate::membership::{WAITING_CHANGES, finish_interrupted_changes};
use crate::options::Options;
use crate::proposals::queue::ProposalQueue;
use crate::proposals::writer::Proposer;
use crate::raft::{Inner, Raft};
use crate::reads::ReadIndexBatcher;
use crate::reads::shared::LeaderContact;
use crate::rpc::network::Network;
use crate::rpc::peers::Peers;
use crate::snapshot::{Compactor, Snapshots};
use crate::state_machine::StateMachine;
use crate::state_machine::clock::Clock;
use crate::types::{Members, SnapshotMeta};

impl Raft {
    pub(crate) async fn start(
        store: StoreOptions,
        opened: OpenedLog,
        options: &Options,
    ) -> Result<Self, OpenError> {
        let log = opened.log.clone();
        let started = Self::start_tasks(store, opened, options).await;
        if started.is_err() {
            log.close().await;
        }
        started
    }

    async fn start_tasks(
        store: StoreOptions,
        OpenedLog { log, manifest }: OpenedLog,
        options: &Options,
    ) -> Result<Self, OpenError> {
        let limits = options.limits;
        let fault = store.fault.clone();
        let (snapshots, restored) = open_snapshots(store, log.clone(), &manifest).await?;
        let clock = Clock::open(&options.dir);
        let state_machine = StateMachine::new(
            restored,
            snapshots.clone(),
            clock,
            limits.watch_backlog,
            fault.clone(),
        );
        let publisher = state_machine.publisher();
        let state = publisher.clone();
        let transport = options.dial.open(Arc::new(move || state.snapshot()));
        let peers = Peers::new(transport, manifest.member, manifest.epoch);
        let lease = Lease::new(options.election.1, publisher.clone());
        let (publish_leadership, leadership) = watch::channel(Leadership::NoQuorum);
        let (set_heartbeats, heartbeats) = watch::channel(HeartbeatMode::default());
        let network = Network {
            peers: peers.clone(),
            log: log.clone(),
            snapshots: snapshots.clone(),
            publisher: publisher.clone(),
            heartbeat: options.heartbeat,
            lease: lease.clone(),
            fault: fault.clone(),
            leadership: leadership.clone(),
            heartbeats,
        };
        let config = options.config()?;
        let raft =
            openraft::Raft::new(manifest.member, config, network, log.clone(), state_machine);
        let raft = raft.await.map_err(|fatal| {
            fault.reason().unwrap_or_else(|| StopReason::Raft(fatal.to_string()))
        })?;

        let (reads, pending_reads) = mpsc::channel(limits.reads.max(1));
        let (publish_members, members) = watch::channel(Members::new());
        let queue = Arc::new(ProposalQueue::new(limits));
        let proposer = Proposer {
            raft: raft.clone(),
            log: log.clone(),
            publisher: publisher.clone(),
            fault: fault.clone(),
        };
        let (set_transfer, transfer) = watch::channel(TransferState::default());
        let leader_contact = LeaderContact::default();
        let batcher = ReadIndexBatcher {
            raft: raft.clone(),
            publisher: publisher.clone(),
            fault: fault.clone(),
            reads: pending_reads,
            peers: peers.clone(),
            leadership: leadership.clone(),
            leader_contact: leader_contact.clone(),
        };
        let compactor = Compactor {
            raft: raft.clone(),
            log: log.clone(),
            snapshots: snapshots.clone(),
            publisher: publisher.clone(),
            limits,
        };
        let incarnation = rand::random();
        let granted_lease = Arc::new(GrantedLease::new(raft.clone()));
        let watcher = LeadershipWatcher {
            metrics: raft.metrics(),
            leadership: publish_leadership.clone(),
            members: publish_members,
            log: log.clone(),
            fault: fault.clone(),
            timed_out: granted_lease.timed_out(),
            peers: peers.clone(),
            lease: lease.clone(),
            incarnation,
            transfer,
            heartbeats: set_heartbeats,
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(fault.clone().stop_on_panic("Raft election timer", {
            let granted_lease = granted_lease.clone();
            let heartbeat = options.heartbeat;
            let (shortest, longest) = options.election;
            async move { granted_lease.run(heartbeat, shortest + longest).await }
        }));
        let watching = fault.clone().stop_on_panic("Raft leadership monitor", watcher.run());
        tasks.spawn(async move {
            watching.await;
            // After a panic, the last value could still say that this member leads.
            publish_leadership.send_replace(Leadership::NoQuorum);
        });
        let proposing = proposer.run(queue.clone(), leadership.clone());
        tasks.spawn(fault.clone().stop_on_panic("Raft proposer", proposing));
        tasks.spawn(fault.clone().stop_on_panic("Raft reader", batcher.run()));
        tasks.spawn(supervise("Raft log compaction", {
            let compactor = compactor.clone();
            move || compactor.clone().run()
        }));
        tasks.spawn(supervise("Raft disk check", {
            let log = log.clone();
            move || log.clone().watch_free_space()
        }));
        tasks.spawn(supervise("Raft membership repair", {
            let raft = raft.clone();
            let leadership = leadership.clone();
            let fault = fault.clone();
            move || finish_interrupted_changes(raft.clone(), leadership.clone(), fault.clone())
        }));
        let inner = Inner {
            raft,
            publisher,
            queue,
            reads,
            leadership,
            members,
            log,
            snapshots,
            fault,
            member: manifest.member,
            node: options.node,
            incarnation,
            complete: Arc::new(AtomicBool::new(manifest.complete)),
            peers,
            transfer: set_transfer,
            heartbeat: options.heartbeat,
            lease,
            granted_lease,
            membership_lock: tokio::sync::Mutex::default(),
            waiting_changes: Semaphore::new(WAITING_CHANGES),
            leader_contact,
            compactor,
            tasks: Mutex::new(tasks),
        };
        let this = Self(Arc::new(inner));
        // These tasks have weak handles: a strong one would keep the store running.
        let granted_lease = this.0.granted_lease.clone();
        let weak = Arc::downgrade(&this.0);
        let campaign = move || replace_ended_leaders(weak.clone(), granted_lease.clone());
        drop(this.spawn(supervise("Raft early election", campaign)));
        let weak = Arc::downgrade(&this.0);
        let leadership = this.leadership();
        let hand_over = move || leave_full_disk(weak.clone(), leadership.clone());
        drop(this.spawn(supervise("Raft handover on a full disk", hand_over)));
        Ok(this)
    }
}

/// The state of a snapshot, and its description.
pub(crate) type Restored = Option<(SnapshotMeta, swarm_state::State)>;

/// Reads the snapshot that the manifest names, on a thread that may block.
pub(crate) async fn open_snapshots(
    store: StoreOptions,
    log: Log,
    manifest: &Manifest,
) -> Result<(Snapshots, Restored), OpenError> {
    let seal = Seal { sealer: store.sealer.clone(), store: manifest.store };
    let dir = store.snapshots();
    let disk = store.disk.clone();
    let current = manifest.snapshot;
    let opened =
        tokio::task::spawn_blocking(move || Snapshots::open(dir, disk, seal, log, current));
    opened
        .await
        .map_err(|error| StopReason::Panicked { part: "snapshot", message: error.to_string() })?
}
