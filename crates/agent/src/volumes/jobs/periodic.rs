//! Takes the periodic snapshots of the volumes with history whose current copy is on this node.
//!
//! The node stores what the managers last said, so it continues without them, also after a restart.
//!
//! Snapshots follow fixed steps of the wall clock. A stack's groups thus get theirs at almost the same moment,
//! also on different nodes, without being frozen together.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use swarm_runtime::Runtime;
use swarm_storage::volumes::{HistorySettings, Volume};
use swarm_types::history::{HistoryPolicy, HistorySnapshot, SnapshotReason};
use swarm_types::volume_policy::DEFAULT_MAX_PAUSE;
use swarm_types::{IdSource, OperationId, Timestamp, VolumeId};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::RETRY_INTERVAL;
use crate::volumes::local_snapshot::{LocalSnapshot, PauseRules};
use crate::volumes::{CopyFailure, NodeVolumes};

/// How often a group checks whether this node has got another copy.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Number of failures in a row that are retried at once, and not reported.
const MAX_QUIET_FAILURES: u32 = 2;

/// The volumes that are saved together.
type Group = Vec<HistorySettings>;

/// Updates the settings of the policy's volumes.
fn follow(known: &mut BTreeMap<VolumeId, HistorySettings>, policy: &HistoryPolicy) {
    let volumes = &policy.volumes;
    let Some(first) = volumes.first() else { return };
    // In a split group, that volume may be on another node. No volume here may take its place, or a
    // deployer could shorten the period at once by unmounting it.
    let labeled = volumes.iter().rfind(|it| it.history() == Some(policy.period));
    let labeled = labeled.map_or(VolumeId::MIN, |it| it.id);
    let max_pause = volumes.iter().filter_map(|it| it.policy().max_pause).min();
    let group = Vec::from_iter(volumes.iter().map(|it| it.id));
    for volume in volumes {
        let mut settings = HistorySettings {
            volume: volume.id,
            name: volume.name().to_owned(),
            stack: volume.stack.clone(),
            generation: volume.generation,
            period: policy.period,
            labeled,
            shorter_from: None,
            revision: policy.revision,
            group: first.id,
            max_pause: max_pause.unwrap_or(DEFAULT_MAX_PAUSE),
            is_active: true,
        };
        if let Some(old) = known.get(&volume.id) {
            settings = settings.following(old, &group, Timestamp::now());
        }
        known.insert(volume.id, settings);
    }
}

impl NodeVolumes {
    /// Lets all histories expire, because the node leaves its cluster.
    pub(in crate::volumes) async fn end_histories(&self) {
        for settings in stored_settings(&self.runtime).await.into_values() {
            let ended = HistorySettings { is_active: false, ..settings };
            self.runtime.storage().set_history_fault(&ended, None);
            if let Err(error) = self.runtime.storage().save_history_settings(ended).await {
                warn!(%error, "cannot end the history of a volume");
            }
        }
    }

    /// Stores the managers' policies, and runs a task for each group. Dropping the future stops them.
    pub(super) async fn keep_history(&self) -> Infallible {
        let mut list = self.jobs.list.subscribe();
        let mut schedule = Schedule::default();
        let mut known = stored_settings(&self.runtime).await;
        let mut saved = known.clone();
        loop {
            if let Some(list) = list.borrow_and_update().as_ref() {
                // A policy that this version cannot read has not ended.
                known.values_mut().for_each(|it| it.is_active &= list.is_partial);
                list.histories.iter().for_each(|policy| follow(&mut known, policy));
            }
            schedule.update(&self.runtime, &known);
            for settings in known.values() {
                if saved.get(&settings.volume) == Some(settings) {
                    continue;
                }
                match self.runtime.storage().save_history_settings(settings.clone()).await {
                    Ok(()) => drop(saved.insert(settings.volume, settings.clone())),
                    Err(error) => {
                        warn!(volume = settings.name, %error, "cannot store a history period; retrying");
                    }
                }
            }
            // An ended history can start again, so its settings count until its last snapshot expires.
            if known.values().any(|it| !it.is_active)
                && let Ok(stored) = self.runtime.storage().history_settings().await
            {
                known.retain(|id, it| it.is_active || stored.iter().any(|it| it.volume == *id));
                saved.retain(|id, _| known.contains_key(id));
            }
            let _ = timeout(RETRY_INTERVAL, list.changed()).await;
        }
    }
}

async fn stored_settings(runtime: &Runtime) -> BTreeMap<VolumeId, HistorySettings> {
    let stored = runtime.storage().history_settings().await.unwrap_or_else(|error| {
        warn!(%error, "cannot read the history settings; waiting for the managers");
        Vec::new()
    });
    stored.into_iter().map(|it| (it.volume, it)).collect()
}

/// A task per group, so that a slow freeze delays no other group. A task ends when its sender is dropped.
#[derive(Default)]
struct Schedule {
    groups: BTreeMap<VolumeId, watch::Sender<Group>>,
    tasks: JoinSet<()>,
}

impl Schedule {
    fn update(&mut self, runtime: &Runtime, known: &BTreeMap<VolumeId, HistorySettings>) {
        let mut groups = BTreeMap::<VolumeId, Group>::new();
        for settings in known.values() {
            if settings.is_active {
                groups.entry(settings.group).or_default().push(settings.clone());
            } else {
                runtime.storage().set_history_fault(settings, None);
            }
        }
        while self.tasks.try_join_next().is_some() {}
        self.groups.retain(|id, sender| groups.contains_key(id) && !sender.is_closed());
        for (id, group) in groups {
            if let Some(sender) = self.groups.get(&id) {
                sender.send_replace(group);
            } else {
                let (sender, receiver) = watch::channel(group);
                let runtime = runtime.clone();
                let start = move || run(runtime.clone(), receiver.clone());
                self.tasks.spawn(swarm_supervisor::supervise("snapshot timer", start));
                self.groups.insert(id, sender);
            }
        }
    }
}

async fn run(runtime: Runtime, latest: watch::Receiver<Group>) {
    let mut timer = Timer::default();
    while latest.has_changed().is_ok() {
        let group = latest.borrow().clone();
        let started = Instant::now();
        timer.tick(&runtime, &group).await;
        if latest.has_changed().is_err() {
            return;
        }
        for settings in latest.borrow().iter() {
            runtime.storage().set_history_fault(settings, timer.lasting.clone().map(|it| it.0));
        }
        // On a slow disk, the writers must still run for most of the time.
        let wall = Timestamp::now().since(Timestamp(0));
        let until_next_second = POLL_INTERVAL - Duration::from_nanos(wall.subsec_nanos().into());
        sleep(until_next_second.max(started.elapsed())).await;
    }
}

/// The last attempts of a group.
#[derive(Default)]
struct Timer {
    /// The number of whole intervals between the epoch and the last attempt.
    last_step: Option<u128>,
    /// The copies at the last attempt. Any other copy gets its first snapshot at once.
    copies: Vec<Volume>,
    failures: u32,
    lasting: Option<CopyFailure>,
}

impl Timer {
    async fn tick(&mut self, runtime: &Runtime, group: &[HistorySettings]) {
        let Some(first) = group.first() else { return };
        match self.take_if_due(runtime, group, first.interval()).await {
            Ok(false) => {}
            Ok(true) => {
                self.failures = 0;
                self.lasting = None;
            }
            Err(_) if self.failures < MAX_QUIET_FAILURES => {
                self.failures += 1;
                self.last_step = None;
            }
            Err(error) => {
                if self.lasting.is_none() {
                    warn!(volume = first.name, %error, "cannot take a snapshot; retrying");
                }
                self.lasting = Some(error);
            }
        }
    }

    /// A volume that is missing or awaits its conversion must not end the history of the other ones.
    async fn take_if_due(
        &mut self,
        runtime: &Runtime,
        group: &[HistorySettings],
        interval: Duration,
    ) -> Result<bool, CopyFailure> {
        let step = step_at(Timestamp::now(), interval);
        let mut present = Vec::new();
        let mut copies = Vec::new();
        for settings in group {
            if let Some(copy) =
                runtime.storage().history_source(settings).await?.filter(|it| it.is_pooled)
            {
                present.push(settings.clone());
                copies.push(copy);
            }
        }
        if copies == self.copies && self.last_step == step {
            return Ok(false);
        }
        self.last_step = step;
        self.copies = copies;
        if !present.is_empty() {
            take(runtime, &present, &self.copies).await?;
        }
        Ok(true)
    }
}

/// The number of whole intervals since the epoch, which all nodes agree on.
fn step_at(time: Timestamp, interval: Duration) -> Option<u128> {
    time.since(Timestamp(0)).as_nanos().checked_div(interval.as_nanos())
}

/// Keeps a snapshot of all sources, or of none.
async fn take(
    runtime: &Runtime,
    group: &[HistorySettings],
    sources: &[Volume],
) -> Result<(), CopyFailure> {
    // After a snapshot, even overwrites need free space.
    runtime.storage().reserve_in_pool(0).await?;
    let id: OperationId = IdSource::system().draw();
    let name = format!("periodic-{id}");
    let saved = save(runtime, group, sources, id, name.clone()).await;
    runtime.storage().sweep_staging_dirs(Box::new(move |it| it == name)).await;
    if saved.is_err() {
        for settings in group {
            runtime.storage().discard_history(settings.volume, id).await?;
        }
    }
    saved
}

async fn save(
    runtime: &Runtime,
    group: &[HistorySettings],
    sources: &[Volume],
    id: OperationId,
    staging: String,
) -> Result<(), CopyFailure> {
    let staging = runtime.storage().staging_dir(staging).await?;
    let max_pause = group.first().map_or(DEFAULT_MAX_PAUSE, |it| it.max_pause);
    let rules = PauseRules::fixed(sources, max_pause);
    let mut taken = LocalSnapshot::take(runtime, sources, &staging, rules).await?;
    let completed_at = Timestamp::now();
    let taken_at = completed_at.before(taken.taken_at.elapsed());
    for settings in group {
        let snapshot = taken.snapshots.remove(&settings.name);
        let snapshot = snapshot.ok_or_else(|| CopyFailure::bug("a snapshot is missing"))?;
        let about = settings.describe(id, SnapshotReason::Periodic, taken_at);
        staging.keep_as_history(snapshot, HistorySnapshot { completed_at, ..about }).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use swarm_types::NodeId;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// The policy of a node that has one volume of the group, with that label.
    fn policy(label: Duration, period: Duration) -> HistoryPolicy {
        let mut volume = testkit::objects::volume(NodeId::MIN);
        volume.id = VolumeId::MAX;
        volume.annotations.fields.policy.history = Some(label);
        HistoryPolicy { volumes: vec![volume], period, revision: None }
    }

    #[test]
    fn snapshot_is_due_at_the_start_of_each_minute() {
        let at = |second| Timestamp(0).after(Duration::from_secs(second));

        let steps = [599, 600, 659, 660].map(|it| step_at(at(it), Duration::from_secs(60)));

        assert_eq!(steps, [9, 10, 10, 11].map(Some));
    }

    #[test]
    fn period_from_a_volume_on_another_node_outlasts_the_group() {
        for (label, expected) in [(HOUR, 24 * HOUR), (24 * HOUR, HOUR)] {
            let mut known = BTreeMap::new();
            follow(&mut known, &policy(label, 24 * HOUR));

            follow(&mut known, &policy(HOUR, HOUR));

            assert_eq!(known[&VolumeId::MAX].period, expected, "{label:?}");
        }
    }
}
