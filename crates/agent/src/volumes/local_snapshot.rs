//! A consistent copy of some volumes on this node: snapshots of the pooled ones, and copies of the plain ones.
//!
//! [`swarm_storage::transfer::PlainCopies`] copies and freezes. This module decides who is frozen and for how long, and
//! tries again if a container starts or stops meanwhile. Another attempt copies only what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use swarm_runtime::Runtime;
use swarm_storage::transfer::{Frozen, Party, PlainCopies, Turn, Writers};
use swarm_storage::volumes::{PreparedSnapshot, StagingDir, TakenSnapshot, Volume, VolumeSnapshot};
use swarm_types::fault::{JobFault, OperationFault};
use swarm_types::object::volume_operation::OperationPhase::{self, Freezing, Preparing};
use swarm_types::volume_policy::{DEFAULT_MAX_PAUSE, PLAIN_MAX_PAUSE};
use tokio::time::sleep;

use super::mounters::Mounters;
use super::pauses::Announcement;
use super::{CopyFailure, NodeVolumes};

/// Maximum number of attempts at a copy while containers keep starting or stopping on its volumes.
const MAX_ATTEMPTS: u32 = 3;
/// How long a container may take to exit after its grace period.
const KILL_TIME: Duration = Duration::from_secs(10);

/// How often a freeze looks for containers that start or stop.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reports the end of a phase, and waits until all nodes have. Does nothing if the phase is over.
pub(super) type Barrier<'a> = &'a (dyn Fn(OperationPhase) -> BoxFuture<'a, ()> + Sync);

/// What decides how long containers may be frozen.
pub(super) struct PauseRules<'a> {
    /// The limits that labels set, by the name of the volume.
    pub(super) labeled: BTreeMap<String, Duration>,
    /// Knows the tasks, and announces long pauses; `None` outside a cluster, or if all volumes are pooled.
    pub(super) node: Option<&'a NodeVolumes>,
    /// An attempt has run out of time, so pooled volumes get the limit of plain ones.
    pub(super) is_repeat: bool,
}

impl PauseRules<'_> {
    /// One limit for all these pooled volumes.
    pub(super) fn fixed(volumes: &[Volume], limit: Duration) -> Self {
        let labeled = volumes.iter().map(|it| (it.name.clone(), limit)).collect();
        Self { labeled, node: None, is_repeat: false }
    }
}

/// A running container, as far as its pause limit depends on it.
struct Mounter<'a> {
    volumes: &'a BTreeSet<String>,
    /// It may be a member of a replicated database.
    is_member: bool,
}

impl Mounter<'_> {
    fn limit(&self, labeled: &BTreeMap<String, Duration>, slow: &BTreeSet<String>) -> Duration {
        if let Some(limit) = self.volumes.iter().filter_map(|it| labeled.get(it)).min() {
            return *limit;
        }
        if self.is_member || self.volumes.is_disjoint(slow) {
            return DEFAULT_MAX_PAUSE;
        }
        PLAIN_MAX_PAUSE
    }
}

/// A copy of volumes as of one moment.
pub(super) struct LocalSnapshot {
    /// The copies of plain directories, by the name of the volume.
    copies: BTreeMap<String, PathBuf>,
    /// The snapshots of pooled volumes, by the name of the volume.
    pub(super) snapshots: BTreeMap<String, VolumeSnapshot>,
    /// How long the containers of each volume were frozen.
    pauses: BTreeMap<String, Duration>,
    /// It has every write that was acknowledged before this moment.
    pub(super) taken_at: Instant,
    /// False if the other nodes of a barrier may have saved another moment.
    pub(super) is_one_instant: bool,
}

impl LocalSnapshot {
    /// Saves the volumes in a staging folder. Their containers are frozen, unless one btrfs snapshot does it all.
    pub(super) async fn take(
        runtime: &Runtime,
        volumes: &[Volume],
        staging: &StagingDir,
        rules: PauseRules<'_>,
    ) -> Result<Self, CopyFailure> {
        let needs_freeze = match volumes {
            [] => false,
            [volume] if volume.is_pooled => runtime.storage().has_split_log(volume).await?,
            _ => true,
        };
        if !needs_freeze {
            let prepared = Moment::prepare(volumes, staging).await?;
            return Moment::take(prepared, staging).await?.seal(staging).await;
        }
        Freeze::new(runtime, volumes, staging, rules, None).run().await
    }

    /// As [`Self::take`], for one pooled volume.
    pub(super) async fn take_pooled(
        runtime: &Runtime,
        volume: &Volume,
        staging: &StagingDir,
        rules: PauseRules<'_>,
    ) -> Result<VolumeSnapshot, CopyFailure> {
        let mut taken = Self::take(runtime, std::slice::from_ref(volume), staging, rules).await?;
        taken
            .snapshots
            .remove(&volume.name)
            .ok_or_else(|| CopyFailure::bug("a snapshot is missing"))
    }

    /// As [`Self::take`], but the containers are frozen together with those of other nodes.
    pub(super) async fn take_with_others<'a>(
        runtime: &'a Runtime,
        volumes: &'a [Volume],
        staging: &'a StagingDir,
        rules: PauseRules<'a>,
        barrier: Barrier<'a>,
    ) -> Result<Self, CopyFailure> {
        Freeze::new(runtime, volumes, staging, rules, Some(barrier)).run().await
    }

    /// The folder with the saved files of a volume.
    pub(super) fn folder(&self, volume: &str) -> Option<&Path> {
        let snapshot = self.snapshots.get(volume).map(|it| &it.path);
        snapshot.or(self.copies.get(volume)).map(PathBuf::as_path)
    }

    /// The pause of each of these volumes.
    pub(super) fn pauses_of(&self, volumes: &[String]) -> Vec<Duration> {
        volumes.iter().map(|it| self.pauses.get(it).copied().unwrap_or_default()).collect()
    }
}

/// The snapshots of the pooled volumes, between the freeze and their completion.
struct Moment {
    /// By the name of the volume.
    taken: Vec<(String, TakenSnapshot)>,
    taken_at: Instant,
}

impl Moment {
    async fn prepare(
        volumes: &[Volume],
        staging: &StagingDir,
    ) -> Result<Vec<(String, PreparedSnapshot)>, CopyFailure> {
        let mut pooled: Vec<&Volume> = volumes.iter().filter(|volume| volume.is_pooled).collect();
        pooled.sort_by(|one, other| one.name.cmp(&other.name));
        let mut prepared = Vec::new();
        for volume in pooled {
            prepared.push((volume.name.clone(), staging.prepare_snapshot(volume).await?));
        }
        Ok(prepared)
    }

    async fn take(
        prepared: Vec<(String, PreparedSnapshot)>,
        staging: &StagingDir,
    ) -> Result<Self, CopyFailure> {
        let taken_at = Instant::now();
        let mut taken = Vec::new();
        for (name, snapshot) in prepared {
            taken.push((name, staging.take_snapshot(snapshot).await?));
        }
        Ok(Self { taken, taken_at })
    }

    async fn seal(self, staging: &StagingDir) -> Result<LocalSnapshot, CopyFailure> {
        let Self { taken, taken_at } = self;
        let mut snapshots = BTreeMap::new();
        for (name, snapshot) in taken {
            snapshots.insert(name, staging.seal_snapshot(snapshot).await?);
        }
        let (copies, pauses) = Default::default();
        Ok(LocalSnapshot { copies, snapshots, pauses, taken_at, is_one_instant: true })
    }
}

/// The attempts at one [`LocalSnapshot`].
struct Freeze<'a> {
    runtime: &'a Runtime,
    volumes: &'a [Volume],
    /// The names of the plain ones.
    plain: BTreeSet<String>,
    /// The names of those that may need a long pause.
    slow: BTreeSet<String>,
    staging: &'a StagingDir,
    rules: PauseRules<'a>,
    barrier: Option<Barrier<'a>>,
    /// The managers may have heard that this node is frozen, so the other nodes may have thawed.
    has_reported: AtomicBool,
}

/// The containers of one attempt.
struct Cast {
    mounters: Mounters,
    parties: Vec<Party>,
    /// The index of each running container's party, by the container's id.
    party_of: BTreeMap<String, usize>,
}

impl<'a> Freeze<'a> {
    fn new(
        runtime: &'a Runtime,
        volumes: &'a [Volume],
        staging: &'a StagingDir,
        rules: PauseRules<'a>,
        barrier: Option<Barrier<'a>>,
    ) -> Self {
        let plain = volumes.iter().filter(|it| !it.is_pooled).map(|it| it.name.clone()).collect();
        let slow = volumes.iter().filter(|it| !it.is_pooled || rules.is_repeat);
        let slow = slow.map(|it| it.name.clone()).collect();
        let has_reported = AtomicBool::new(false);
        Self { runtime, volumes, plain, slow, staging, rules, barrier, has_reported }
    }

    async fn run(&self) -> Result<LocalSnapshot, CopyFailure> {
        let mut targets = BTreeMap::new();
        let mut folders = BTreeMap::new();
        for (index, volume) in self.volumes.iter().filter(|it| !it.is_pooled).enumerate() {
            let target = self.staging.empty_folder(&format!(".snapshot-{index}")).await?;
            targets.insert(volume.name.clone(), target.clone());
            folders.insert(volume.name.clone(), (volume.mountpoint.clone(), target));
        }
        let mut copies = PlainCopies::new(folders).await.map_err(CopyFailure::of_snapshot)?;
        let mut attempts = 1;
        loop {
            match self.attempt(&mut copies).await {
                Err(CopyFailure(OperationFault::Job(
                    JobFault::WriterStarted | JobFault::WriterStopped,
                ))) if attempts < MAX_ATTEMPTS => attempts += 1,
                taken => return Ok(LocalSnapshot { copies: targets, ..taken? }),
            }
        }
    }

    async fn attempt(&self, copies: &mut PlainCopies) -> Result<LocalSnapshot, CopyFailure> {
        let is_late = self.has_reported.load(Ordering::Relaxed);
        if !self.plain.is_empty() {
            let parties = self.cast().await?.parties;
            copies.prepare(&parties).await?;
        }
        for volume in self.volumes {
            self.runtime.storage().precopy_log(volume).await?;
        }
        // A snapshot first writes the volume's dirty pages. Most of that can precede the freeze.
        if let Some(volume) = self.volumes.iter().find(|it| it.is_pooled) {
            swarm_storage::transfer::sync(&volume.mountpoint).await?;
        }
        self.pass(Preparing).await;
        // The rounds and the other nodes may have taken minutes, so the containers are listed again.
        let cast = self.cast().await?;
        let uncopied = Mutex::new(self.plain.clone());
        let is_undisturbed = OnceLock::new();
        let result = tokio::select! {
            biased;
            fault = self.interruption(&cast, &uncopied) => Err(fault.into()),
            frozen = self.freeze(&cast, copies, &uncopied, &is_undisturbed) => frozen,
        };
        if matches!(result, Err(CopyFailure(OperationFault::Job(JobFault::WriterStopped)))) {
            self.await_stops(&cast).await;
        }
        let Frozen { value, pauses, has_held } = result?;
        let mut is_one_instant = true;
        if self.barrier.is_some() {
            // Without a running container, the freeze didn't wait for the other nodes.
            let is_undisturbed = match is_undisturbed.get().copied() {
                Some(known) => known,
                None => self.await_others(&cast).await,
            };
            is_one_instant = has_held && !is_late && is_undisturbed;
        }
        Ok(LocalSnapshot { pauses, is_one_instant, ..value.seal(self.staging).await? })
    }

    /// A start spoils the copy of a volume only until that copy is complete.
    async fn freeze(
        &self,
        cast: &Cast,
        copies: &mut PlainCopies,
        uncopied: &Mutex<BTreeSet<String>>,
        is_undisturbed: &OnceLock<bool>,
    ) -> Result<Frozen<Moment>, CopyFailure> {
        let _announcement = self.announce(&cast.parties).await;
        let turns = self.turns(cast).await;
        // After the turns, because another copy that has them needs the locks of the logs.
        let prepared = Moment::prepare(self.volumes, self.staging).await?;
        let snapshots = async {
            let taken = Moment::take(prepared, self.staging).await?;
            // The managers must not hear of snapshots that will be taken again: a release may begin then.
            if self.barrier.is_some() || !self.plain.is_empty() {
                cast.mounters.check_no_start().await?;
            }
            Ok::<Moment, CopyFailure>(taken)
        };
        let others = async {
            if self.barrier.is_some() {
                let known = tokio::select! {
                    known = self.await_others(cast) => known,
                    // A container whose copy is done must not wait for other nodes until it is killed.
                    () = self.await_urgent_stop(cast) => false,
                };
                let _ = is_undisturbed.set(known);
            }
            Ok::<(), CopyFailure>(())
        };
        let on_copied = |volume: String| {
            lock(uncopied).remove(&volume);
            cast.mounters.check_no_start_on(vec![volume]).boxed()
        };
        let frozen = copies.finish(&cast.parties, turns, snapshots, others, &on_copied).await?;
        // The frequent snapshots of a pooled group are checked after their thaw, which keeps their pause short.
        if self.barrier.is_none() && self.plain.is_empty() {
            cast.mounters.check_no_start().await?;
        }
        Ok(frozen)
    }

    /// Reports the freeze, and waits until all nodes have. Returns false if a container has started meanwhile.
    async fn await_others(&self, cast: &Cast) -> bool {
        self.has_reported.store(true, Ordering::Relaxed);
        self.pass(Freezing).await;
        cast.mounters.check_no_start().await.is_ok()
    }

    async fn pass(&self, phase: OperationPhase) {
        if let Some(barrier) = self.barrier {
            barrier(phase).await;
        }
    }

    /// Containers with the same volumes and the same limit form a party.
    async fn cast(&self) -> Result<Cast, CopyFailure> {
        let names = self.volumes.iter().map(|it| it.name.clone()).collect();
        let mounters = Mounters::of(self.runtime, names).await?;
        let mut parties = Vec::<Party>::new();
        let mut party_of = BTreeMap::new();
        for (id, pid) in mounters.running() {
            let volumes = mounters.volumes_of(id);
            let is_member = self.rules.node.is_some_and(|it| it.may_be_member(id));
            let mounter = Mounter { volumes: &volumes, is_member };
            let limit = mounter.limit(&self.rules.labeled, &self.slow);
            let known = parties.iter().position(|it| it.volumes == volumes && it.limit == limit);
            let index = known.unwrap_or(parties.len());
            if known.is_none() {
                parties.push(Party { writers: Writers::default(), volumes, limit });
            }
            parties[index].writers.0.push(pid);
            party_of.insert(id.clone(), index);
        }
        Ok(Cast { mounters, parties, party_of })
    }

    /// The turn of each party. All are taken before the first freeze, and in the order of the containers' ids, so
    /// that two copies cannot deadlock.
    async fn turns(&self, cast: &Cast) -> Vec<Turn> {
        let mut turns = Vec::from_iter(cast.parties.iter().map(|_| Vec::new()));
        for (id, &index) in &cast.party_of {
            let limit = cast.parties[index].limit;
            turns[index].push(self.runtime.freeze_turn([id.clone()].into(), limit).await);
        }
        turns.into_iter().map(|it| Arc::new(it) as Turn).collect()
    }

    /// An ordinary snapshot of pooled volumes is too short and too frequent for an announcement.
    async fn announce(&self, parties: &[Party]) -> Option<Announcement> {
        let mut limits = Vec::new();
        for party in parties {
            let slow = party.volumes.intersection(&self.slow);
            limits.extend(slow.map(|volume| (volume.clone(), party.limit)));
        }
        let node = self.rules.node?;
        if limits.is_empty() {
            return None;
        }
        Some(node.announce(limits).await)
    }

    /// Returns when the freeze must end early, because of a container on a plain volume that is still `uncopied`.
    async fn interruption(&self, cast: &Cast, uncopied: &Mutex<BTreeSet<String>>) -> JobFault {
        loop {
            let volumes = lock(uncopied).clone();
            if volumes.iter().any(|it| cast.mounters.has_counted_start(it)) {
                return JobFault::WriterStarted;
            }
            if self.urgent_stop(cast, &volumes).is_some() {
                return JobFault::WriterStopped;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The last kill deadline of the containers on these volumes for which a long freeze could take half of the
    /// remaining grace period. Giving way to them also ends their leases on time.
    fn urgent_stop(&self, cast: &Cast, volumes: &BTreeSet<String>) -> Option<Instant> {
        let mut last: Option<Instant> = None;
        for (id, &index) in &cast.party_of {
            let party = &cast.parties[index];
            let Some(kill_at) = self.runtime.kill_deadline(id) else { continue };
            let is_long = party.limit > DEFAULT_MAX_PAUSE && !party.volumes.is_disjoint(volumes);
            if is_long && kill_at.saturating_duration_since(Instant::now()) / 2 < party.limit {
                last = last.max(Some(kill_at));
            }
        }
        last
    }

    async fn await_urgent_stop(&self, cast: &Cast) {
        while self.urgent_stop(cast, &self.plain).is_none() {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn await_stops(&self, cast: &Cast) {
        while self.urgent_stop(cast, &self.plain).is_some_and(|it| it.elapsed() < KILL_TIME) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn lock(names: &Mutex<BTreeSet<String>>) -> MutexGuard<'_, BTreeSet<String>> {
    names.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_volume_without_members_gets_the_long_limit() {
        let names = |text: &str| BTreeSet::from_iter(text.split(' ').map(str::to_owned));
        let plain = names("plain short long");
        let labeled = [("short", 1), ("long", 60)]
            .map(|(name, seconds)| (name.to_owned(), Duration::from_secs(seconds)))
            .into();
        for (volumes, is_member, seconds) in [
            ("plain", false, 20),
            ("plain pooled", false, 20),
            ("pooled", false, 2),
            ("plain", true, 2),
            ("plain long", true, 60),
            ("plain short long", false, 1),
        ] {
            let mounter = Mounter { volumes: &names(volumes), is_member };

            assert_eq!(mounter.limit(&labeled, &plain).as_secs(), seconds, "{volumes}");
        }
    }
}
