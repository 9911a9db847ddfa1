//! Opens a store, or creates one: for a new cluster, for a new member, or after the loss of a
//! quorum.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use swarm_crypto::seal::Sealer;
use swarm_supervisor::supervise;
use swarm_types::Group;
use tokio::time::timeout;

use crate::disk::Disk;
use crate::error::{OpenError, ProposeError};
use crate::fault::Fault;
use crate::leadership::Leadership;
use crate::log::manifest::FIRST_EPOCH;
use crate::log::{self, Log, StoreOptions};
use crate::options::Options;
use crate::proposals::queue::Lane;
use crate::raft::Raft;
use crate::time;
use crate::types::{Member, MemberId, MetricsReceiver};

/// Maximum time to make a new cluster.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);

impl Raft {
    /// Opens the store in `options.dir`, with every acknowledged entry.
    ///
    /// # Errors
    ///
    /// [`OpenError`], which names the file and a remedy.
    pub async fn open(options: Options, sealer: Sealer) -> Result<Self, OpenError> {
        Self::open_on(Disk::default(), options, sealer).await
    }

    pub(crate) async fn open_on(
        disk: Disk,
        options: Options,
        sealer: Sealer,
    ) -> Result<Self, OpenError> {
        let store = store_options(disk, &options, sealer);
        let opened = log::open(store.clone()).await?;
        Self::start(store, opened, &options).await
    }

    /// Makes a new cluster with this member, and with `first` as its first group. An interrupted
    /// attempt can be repeated.
    ///
    /// # Errors
    ///
    /// [`OpenError::Exists`] if there is a store, [`OpenError::Refused`] if the group is refused.
    pub async fn bootstrap(
        options: Options,
        sealer: Sealer,
        first: Group,
    ) -> Result<Self, OpenError> {
        Self::bootstrap_on(Disk::default(), options, sealer, first).await
    }

    pub(crate) async fn bootstrap_on(
        disk: Disk,
        options: Options,
        sealer: Sealer,
        first: Group,
    ) -> Result<Self, OpenError> {
        let store = store_options(disk, &options, sealer);
        log::clear_unfinished(&store)?;
        // 0 is not a valid raft id.
        let member = rand::random_range(1..=MemberId::MAX);
        let opened = log::create(store.clone(), member, FIRST_EPOCH).await?;
        let this = Self::start(store, opened, &options).await?;
        let slow = OpenError::Slow { dir: options.dir.clone(), waited: BOOTSTRAP_TIMEOUT };
        let initialized = timeout(BOOTSTRAP_TIMEOUT, this.initialize(&options, first)).await;
        match initialized.unwrap_or(Err(slow)) {
            Ok(()) => Ok(this),
            Err(error) => {
                this.shutdown().await;
                Err(error)
            }
        }
    }

    /// Creates an empty store for a new member of the cluster of that epoch. [`Raft::info`] has its
    /// random raft id. The store is complete once a member has [added](Raft::add) it. An incomplete
    /// store of an earlier attempt is removed; its raft id is never used again.
    ///
    /// # Errors
    ///
    /// [`OpenError::Exists`] if there is a complete store.
    pub async fn join(options: Options, sealer: Sealer, epoch: u64) -> Result<Self, OpenError> {
        Self::join_on(Disk::default(), options, sealer, epoch).await
    }

    pub(crate) async fn join_on(
        disk: Disk,
        options: Options,
        sealer: Sealer,
        epoch: u64,
    ) -> Result<Self, OpenError> {
        let store = store_options(disk, &options, sealer);
        log::clear_unfinished(&store)?;
        let member = rand::random_range(1..=MemberId::MAX);
        let opened = log::create(store.clone(), member, epoch).await?;
        let this = Self::start(store, opened, &options).await?;
        let raft = this.0.raft.clone();
        let log = this.0.log.clone();
        let noted = this.completion();
        let join = move || complete(member, raft.metrics(), log.clone(), noted.clone());
        drop(this.spawn(supervise("Raft join", join)));
        Ok(this)
    }

    /// Opens the store as a new cluster with this member only, after the old cluster has lost its
    /// quorum permanently.
    ///
    /// All entries of this store count as committed, including unacknowledged ones. The epoch grows and the
    /// member gets a new raft id, so members of the old cluster are refused. This cannot be undone:
    /// [`Raft::open`] finishes an interrupted attempt.
    ///
    /// # Errors
    ///
    /// As [`Raft::open`].
    pub async fn force_new(options: Options, sealer: Sealer) -> Result<Self, OpenError> {
        Self::force_new_on(Disk::default(), options, sealer).await
    }

    pub(crate) async fn force_new_on(
        disk: Disk,
        options: Options,
        sealer: Sealer,
    ) -> Result<Self, OpenError> {
        let store = store_options(disk, &options, sealer);
        let member = rand::random_range(1..=MemberId::MAX);
        let alone = Member { node: options.node, addr: options.addr.clone() };
        let opened = log::open_alone(store.clone(), member, alone).await?;
        Self::start(store, opened, &options).await
    }

    async fn initialize(&self, options: &Options, first: Group) -> Result<(), OpenError> {
        let member = Member { node: options.node, addr: options.addr.clone() };
        let members = BTreeMap::from([(self.0.member, member)]);
        let initialized = self.0.raft.initialize(members).await;
        initialized.map_err(|error| self.0.stopped_by(&error))?;
        let mut leadership = self.leadership();
        let leads = leadership.wait_for(Leadership::is_leader);
        tokio::select! {
            leads = leads => drop(leads.map_err(|_| self.0.fault.stopped())?),
            reason = self.0.fault.raised() => return Err(reason.into()),
        }
        match self.propose(Lane::Control, first, time::now() + BOOTSTRAP_TIMEOUT).await {
            Ok(_) => {
                self.0.log.complete().await?;
                self.completion().store(true, Ordering::Relaxed);
                Ok(())
            }
            Err(ProposeError::Refused(refusal)) => Err(OpenError::Refused(refusal)),
            Err(ProposeError::Stopped(reason)) => Err(reason.into()),
            Err(error @ ProposeError::TooLarge { .. }) => {
                Err(OpenError::Settings(error.to_string()))
            }
            Err(ProposeError::DiskFull { .. }) => Err(OpenError::io(
                "found the cluster in",
                &options.dir,
            )(ErrorKind::StorageFull.into())),
            Err(_) => Err(OpenError::Slow { dir: options.dir.clone(), waited: BOOTSTRAP_TIMEOUT }),
        }
    }
}

/// Completes the store once this member knows that it belongs to the cluster.
async fn complete(
    member: MemberId,
    mut metrics: MetricsReceiver,
    log: Log,
    noted: Arc<AtomicBool>,
) {
    let joined = metrics.wait_until(|now| {
        let known = &now.membership_config;
        known.membership().get_node(&member).is_some() && now.last_applied >= *known.log_id()
    });
    if joined.await.is_err() {
        return;
    }
    match log.complete().await {
        Ok(()) => {
            noted.store(true, Ordering::Relaxed);
            tracing::info!("the store is complete");
        }
        Err(_) => tracing::debug!("the store stopped before it was complete"),
    }
}

pub(crate) fn store_options(disk: Disk, options: &Options, sealer: Sealer) -> StoreOptions {
    StoreOptions { dir: options.dir.clone(), disk, sealer, fault: Fault::default() }
}
