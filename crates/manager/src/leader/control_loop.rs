//! The leader's control loop: runs the planner, proposes its decisions, and waits for changes.
//!
//! [`Driver`] is the synchronous part, which the simulator also runs. It collects the changed
//! objects and plans them. [`LeaderLoop`] proposes and waits. Neither has state that a new leader
//! needs, because a new leader starts with a full pass.
//!
//! Each decision is proposed for the leadership in which it was made, so decisions of a former
//! leader are never written.
//!
//! If the outcome of a proposal is unknown, the loop neither repeats it nor makes new decisions,
//! because a plan could not take its ports and reservations into account. Instead, the loop commits
//! an empty entry after it (see [`barrier`]) and starts with a full pass.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swarm_planner::{Dirty, Plan, Scope};
use swarm_raft::{Lane, Leadership, ProposeError, Watch, WatchError};
use swarm_state::{Batch, Snapshot};
use swarm_types::{ClockOffset, ClockReading, ClusterTime, Group, IdSource, Refusal};
use tokio::time::{Instant, sleep, sleep_until};

use super::outcome::Outcome;
use super::while_leading;
use crate::Core;

/// Interval between full passes, which find anything that the events missed.
const FULL_RECONCILE_INTERVAL: Duration = Duration::from_secs(60);
/// How long the commit of a decision may take.
const DECIDE_DEADLINE: Duration = Duration::from_secs(20);
/// Interval at which an idle leader checks whether its wall clock was set.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a round whose proposals were all rejected, to limit the load if they keep being
/// rejected.
const PAUSE: Duration = Duration::from_millis(50);

/// The planner with its queue of changed objects. No clock and no I/O.
#[derive(Debug)]
pub struct Driver {
    dirty: Dirty,
    ids: IdSource,
}

impl Driver {
    /// A driver that starts with a full pass.
    #[must_use]
    pub fn new(ids: IdSource) -> Self {
        let mut dirty = Dirty::default();
        dirty.mark(Scope::All);
        Self { dirty, ids }
    }

    /// Adds the objects that a batch changed. Batches must come in order and without a gap.
    pub fn note(&mut self, batch: &Batch) {
        self.dirty.note(batch);
    }

    /// Makes the next round a full pass.
    pub fn look_at_everything(&mut self) {
        self.dirty.mark(Scope::All);
    }

    /// Sets how far the time of the next round is ahead of the wall clock.
    pub fn set_clock_ahead(&mut self, ahead: ClockOffset) {
        self.dirty.set_clock_ahead(ahead);
    }

    /// Whether there are objects to plan.
    #[must_use]
    pub fn is_due(&self, now: ClusterTime) -> bool {
        self.dirty.is_due(now)
    }

    /// Plans the changed objects. `view` must be the state after the last added batch.
    #[must_use]
    pub fn round(&mut self, view: &Snapshot, now: ClusterTime) -> Plan {
        swarm_planner::round(view, &mut self.dirty, &mut self.ids, now)
    }

    /// Handles the outcome of a proposed group.
    ///
    /// If a decision was based on an old version, it is made again at once. If a port or address
    /// was taken, the decision is made again when an object releases one. Any other rejection would
    /// repeat, so the decision waits for the next full pass.
    pub fn outcome(&mut self, group: &Group, outcome: &Result<(), ProposeError>) -> Outcome {
        match outcome {
            Ok(()) => return Outcome::Applied,
            Err(ProposeError::Unknown { .. } | ProposeError::Stopped(_)) => {
                return Outcome::Unknown;
            }
            Err(ProposeError::Refused(refusal)) => match refusal {
                Refusal::Stale { .. } | Refusal::NotFound(_) => self.dirty.retry(group),
                Refusal::Taken(_) => {
                    tracing::warn!(%refusal, "a decision waits for a port or an address");
                    self.dirty.retry_when_released(group);
                }
                _ => tracing::warn!(%refusal, request = %group.request, "a decision was refused"),
            },
            Err(ProposeError::TooLarge { .. }) => {
                tracing::error!(request = %group.request, "a decision is too large");
            }
            Err(
                ProposeError::NotLeader { .. }
                | ProposeError::Busy { .. }
                | ProposeError::DiskFull { .. },
            ) => {
                self.dirty.retry(group);
            }
        }
        Outcome::Refused
    }
}

/// Drives whenever this manager leads, until it stops.
pub(crate) async fn run(core: Arc<Core>) {
    while_leading(&core, |led| lead(&core, led)).await;
}

/// Runs the control loop. Returns only when the store has stopped.
async fn lead(core: &Core, led: Leadership) {
    tracing::info!("leading");
    loop {
        let clock_ahead = core.raft.clock().ahead;
        if !barrier(core, led).await {
            return;
        }
        let (view, watch) = core.raft.watch();
        let noted = view.applied();
        let driver = Driver::new(IdSource::system());
        let leader_loop = LeaderLoop { core, led, view, noted, watch, driver, clock_ahead };
        // After missed batches, an unknown outcome or a clock step, start again with a full pass.
        if let Err(WatchError::Stopped(_)) = leader_loop.drive().await {
            return;
        }
    }
}

/// Commits an empty entry. Every earlier proposal of this manager was either applied before it, or
/// never will be. Returns false if the store has stopped.
async fn barrier(core: &Core, led: Leadership) -> bool {
    let request = IdSource::system().draw();
    let group = Arc::new(Group { request, expect: Vec::new(), changes: Vec::new() });
    loop {
        let deadline = std::time::Instant::now() + DECIDE_DEADLINE;
        match core.raft.propose_as(led, Lane::Control, group.clone(), deadline).await {
            Ok(_) => return true,
            Err(ProposeError::Stopped(_)) => return false,
            Err(error) => tracing::debug!(%error, "the leader's first entry was not committed"),
        }
        sleep(PAUSE).await;
    }
}

/// Waits until the offset between the cluster's clock and the wall clock differs from `known`.
async fn clock_step(core: &Core, known: ClockOffset) {
    while !core.raft.clock().ahead.differs_from(known) {
        sleep(CLOCK_CHECK_INTERVAL).await;
    }
}

/// A driver together with its view of the state.
struct LeaderLoop<'a> {
    core: &'a Core,
    /// The leadership for which it proposes.
    led: Leadership,
    /// The state after the last batch that the driver got.
    view: Snapshot,
    /// Log index of the last batch that the driver got.
    noted: u64,
    watch: Watch,
    driver: Driver,
    /// The offset from the wall clock that the barrier has replicated.
    clock_ahead: ClockOffset,
}

impl LeaderLoop<'_> {
    /// Plans and proposes until an outcome is unknown, or the wall clock is set.
    async fn drive(mut self) -> Result<(), WatchError> {
        let mut full_pass = Instant::now() + FULL_RECONCILE_INTERVAL;
        loop {
            let ClockReading { now, ahead } = self.core.raft.clock();
            self.driver.set_clock_ahead(ahead);
            self.driver.dirty.set_requests(self.core.requests.series());
            let planning = self.core.metrics.rounds.start_timer();
            let plan = self.driver.round(&self.view, now);
            planning.observe_duration();
            if plan.groups.is_empty() && !self.driver.is_due(now) {
                let delay = plan.wake_at.map(|at| Instant::now() + at.since(now));
                let wake = delay.map_or(full_pass, |delay| delay.min(full_pass));
                tokio::select! {
                    batch = self.watch.next() => {
                        let batch = batch?;
                        self.note(&batch);
                    }
                    () = sleep_until(wake) => {}
                    () = clock_step(self.core, self.clock_ahead) => return Ok(()),
                }
            } else {
                match self.propose(plan).await {
                    Outcome::Applied => {}
                    Outcome::Refused => sleep(PAUSE).await,
                    Outcome::Unknown => return Ok(()),
                }
            }
            if Instant::now() >= full_pass {
                self.driver.look_at_everything();
                full_pass = Instant::now() + FULL_RECONCILE_INTERVAL;
            }
            self.catch_up().await?;
        }
    }

    /// Proposes all groups, and waits for their outcomes. Returns `Unknown` if any outcome is
    /// unknown, otherwise `Applied` if any group was applied.
    async fn propose(&mut self, plan: Plan) -> Outcome {
        for why in &plan.why {
            tracing::debug!(?why, "decided");
        }
        let deadline = std::time::Instant::now() + DECIDE_DEADLINE;
        let groups = plan.groups.into_iter().map(Arc::new);
        let core = self.core;
        let led = self.led;
        let mut proposals: FuturesUnordered<_> = groups
            .map(|group| async move {
                let outcome = core.raft.propose_as(led, Lane::Control, group.clone(), deadline);
                let outcome = outcome.await;
                (group, outcome.map(|_| ()))
            })
            .collect();
        let mut came = Outcome::Refused;
        while let Some((group, outcome)) = proposals.next().await {
            let outcome = self.driver.outcome(&group, &outcome);
            self.core.metrics.decided(outcome);
            came = came.max(outcome);
        }
        came
    }

    /// Reads the newest state, and all batches up to it.
    async fn catch_up(&mut self) -> Result<(), WatchError> {
        loop {
            self.view = self.core.raft.snapshot();
            while self.noted < self.view.applied() {
                let batch = self.watch.next().await?;
                self.note(&batch);
            }
            if self.noted == self.view.applied() {
                return Ok(());
            }
        }
    }

    fn note(&mut self, batch: &Batch) {
        self.noted = batch.index;
        self.driver.note(batch);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant as Deadline;

    use swarm_crypto::KeyFile;
    use swarm_raft::{Options, Raft};
    use swarm_types::spec::service::{ServiceMode, ServiceSpec};
    use swarm_types::{Change, Service, ServiceId};
    use tokio::time::timeout;

    use super::*;

    const SOON: Duration = Duration::from_secs(20);

    fn group(changes: Vec<Change>) -> Group {
        Group { request: IdSource::system().draw(), expect: Vec::new(), changes }
    }

    fn service(replicas: u64) -> Change {
        let id: ServiceId = IdSource::system().draw();
        let mode = ServiceMode::Replicated { replicas };
        let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
        spec.annotations.name = "web".to_owned();
        Change::CreateService(Box::new(Service::new(id, spec)))
    }

    #[tokio::test]
    async fn a_leader_fills_slots_and_ends_with_its_store() {
        crate::testing::control_clock();
        let dir = tempfile::tempdir().unwrap();
        let key = KeyFile::load_or_create(&dir.path().join("key")).unwrap();
        let node = IdSource::system().draw();
        let options = Options::new(dir.path().join("raft"), node, "127.0.0.1:1".to_owned());
        let raft = Raft::bootstrap(options, key.sealer(), group(Vec::new())).await.unwrap();
        let core = Arc::new(Core::new(node, raft.clone()));
        let driving = tokio::spawn(run(core));
        let mut leadership = raft.leadership();
        let leads = leadership.wait_for(|it| matches!(it, Leadership::Leader { .. }));
        timeout(SOON, leads).await.unwrap().unwrap();

        let (_, mut watch) = raft.watch();
        let create = group(vec![service(2)]);
        raft.propose(Lane::Control, create, Deadline::now() + SOON).await.unwrap();
        let filled = async {
            while raft.snapshot().unassigned().count() < 2 {
                watch.next().await.unwrap();
            }
        };
        timeout(SOON, filled).await.unwrap();

        raft.shutdown().await;
        timeout(SOON, driving).await.unwrap().unwrap();
    }
}
