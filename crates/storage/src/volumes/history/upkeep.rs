//! Deletes the snapshots that have expired, and those whose space others need. Then shrinks the pool.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::pool::{Pool, Pressure, Usage, Want};
use futures::future::BoxFuture;
use swarm_disk::Space;
use swarm_types::fault::CopyFault;
use swarm_types::history::HistorySnapshot;
use swarm_types::{Timestamp, VolumeId};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::READ;
use super::folder::Folder;
use super::inventory::{self, Family};
use super::reprieve::{Reprieve, has_rehearsal};
use super::retention::ExpiryClock;
use super::shortfalls::shortfall;
use super::thinning;
use crate::volumes::space_survey::is_on_other_disk;
use crate::volumes::{Error, Volumes};

/// How often histories are checked for being due. Each one is thinned once per snapshot interval.
const THINNING_INTERVAL: Duration = Duration::from_secs(5);
/// How often the pool's free space is checked.
const SPACE_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest pause after a shortage that history could not end.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(2);
/// The shortest pause between two checks of the history's limit.
const LIMIT_PAUSE: Duration = Duration::from_secs(10);
/// Live data can keep the pool short for weeks, so a pause is this many times as long as the measuring.
const PAUSE_FACTOR: u32 = 20;

impl Volumes {
    /// If `fault` is a lack of space on this node, history and spare space make way for the copy's next
    /// attempt, provided that they hold enough. Doesn't wait for that.
    pub fn want_space(&self, fault: &CopyFault) -> BoxFuture<'_, ()> {
        let want = match fault {
            CopyFault::NoSpace { needed, .. } => Some(Want::OnDisk(*needed)),
            CopyFault::PoolFull { needed, .. } => Some(Want::InPool(*needed)),
            _ => None,
        };
        let pool = Arc::clone(&self.state.pool);
        Box::pin(async move {
            // A pool that is created later must not act on it.
            let Some(want) = want else { return };
            if self.pool_report().is_none() {
                return;
            }
            let record = move |_: &Path| {
                pool.want(want);
                Ok(())
            };
            if let Err(error) = self.on_disk("ask the pool for space", record).await {
                warn!(%error, "cannot free space for a copy");
            }
        })
    }

    pub(in crate::volumes) async fn keep_history_thinned(&self) -> Infallible {
        let mut due = BTreeMap::new();
        // The host may have booted with a wrong clock.
        let newest = self.history().await.unwrap_or_default().pop();
        let mut clock = ExpiryClock::new(newest.map_or_else(Timestamp::now, |it| it.taken_at));
        let mut last_at = Instant::now();
        loop {
            sleep(THINNING_INTERVAL).await;
            let now = clock.advance(last_at.elapsed(), Timestamp::now());
            last_at = Instant::now();
            due.retain(|_, at| *at > last_at);
            // The scan of the volumes reports a directory that cannot be read.
            for Folder { volume, .. } in self.on_disk(READ, Folder::all).await.unwrap_or_default() {
                let Entry::Vacant(next) = due.entry(volume) else { continue };
                match self.thin(volume, now).await {
                    Ok(interval) => {
                        next.insert(last_at + interval);
                    }
                    Err(error) => warn!(%volume, %error, "cannot thin a history; retrying"),
                }
            }
        }
    }

    /// Returns the time until the next turn.
    async fn thin(&self, volume: VolumeId, now: Timestamp) -> Result<Duration, Error> {
        let shortfalls = Arc::clone(&self.state.shortfalls);
        self.change_history(volume, move |folder| {
            folder.thin(now)?;
            shortfalls.set_reach(volume, shortfall(folder)?, now);
            Ok(folder.settings()?.map(|it| it.interval()).unwrap_or_default())
        })
        .await
    }

    /// One task thins and moves chunks, because the pool's use appears too high during a move.
    pub(in crate::volumes) async fn keep_space_free(&self) -> Infallible {
        let mut reports = self.state.pool_report.subscribe();
        let mut pause = None;
        let mut reprieve = Reprieve::default();
        loop {
            // `self` has the sender, so this returns only with a working pool.
            drop(reports.wait_for(|it| it.as_ref().is_some_and(|it| it.fault.is_none())).await);
            if let Err(error) = self.free_space(&mut pause, &mut reprieve).await {
                warn!(%error, "cannot free space in the pool; retrying");
                sleep(SHORTAGE_PAUSE).await;
            }
            sleep(SPACE_INTERVAL).await;
        }
    }

    /// Deletes snapshots while that is needed and helps, and then moves one chunk if that is due.
    async fn free_space(
        &self,
        pause: &mut Option<Pause>,
        reprieve: &mut Reprieve,
    ) -> Result<(), Error> {
        let pool = Arc::clone(&self.state.pool);
        if self.on_disk(READ, move |dir| make_way(dir, &pool)).await? {
            *pause = None;
        }
        let pool = Arc::clone(&self.state.pool);
        let mut usage = self.pool_usage().await?;
        pause.take_if(|it| it.until <= Instant::now() || usage.pressure > it.pressure);
        reprieve.end_without(usage.pressure);
        while pause.is_none() && may_need_thinning(&usage) {
            let started = Instant::now();
            let has_rehearsal = self.on_disk(READ, |dir: &Path| Ok(has_rehearsal(dir))).await?;
            if reprieve.holds(usage.pressure, has_rehearsal, started) {
                break;
            }
            let victims = self.on_disk(READ, move |dir| victims(dir, &usage)).await?;
            let Some(first) = victims.first() else {
                *pause = Some(Pause::after(started, usage.pressure));
                break;
            };
            // What was deleted before may be enough, once btrfs has freed it.
            let before = usage.pressure;
            usage = self.usage_after_cleaning().await?;
            if usage.pressure < before {
                continue;
            }
            warn!(volume = first.name, "space is short; deleting old snapshots");
            for victim in victims {
                self.change_history(victim.volume, move |it| it.cut(victim.id)).await?;
            }
        }
        self.on_disk("shrink the pool", move |_| Ok(pool.move_chunk()?)).await.map(drop)
    }

    async fn usage_after_cleaning(&self) -> Result<Usage, Error> {
        let pool = Arc::clone(&self.state.pool);
        self.on_disk("free space in the pool", move |_| Ok(pool.await_freed_space()?)).await?;
        self.pool_usage().await
    }

    async fn pool_usage(&self) -> Result<Usage, Error> {
        let pool = Arc::clone(&self.state.pool);
        self.on_disk("check the pool", move |_| Ok(pool.usage()?)).await
    }
}

/// The time after a measure that found nothing to delete. A higher pressure ends it.
struct Pause {
    until: Instant,
    pressure: Pressure,
}

impl Pause {
    fn after(started: Instant, pressure: Pressure) -> Self {
        let shortest = if pressure == Pressure::None { LIMIT_PAUSE } else { SHORTAGE_PAUSE };
        Self { until: Instant::now() + shortest.max(started.elapsed() * PAUSE_FACTOR), pressure }
    }
}

fn may_need_thinning(usage: &Usage) -> bool {
    usage.pressure != Pressure::None || usage.used > thinning::history_limit(usage)
}

/// Returns `true` if the pool begins to make way for a refused copy.
fn make_way(dir: &Path, pool: &Pool) -> Result<bool, Error> {
    let Some(want) = pool.take_want() else { return Ok(false) };
    let usage = pool.usage()?;
    let is_elsewhere = matches!(Space::of(dir), Ok(Some(disk)) if is_on_other_disk(&usage, disk));
    if is_elsewhere && matches!(want, Want::OnDisk(_)) {
        return Ok(false);
    }
    Ok(pool.make_way(want, expendable_bytes(dir, &usage)?)?)
}

/// What thinning would free for a copy.
fn expendable_bytes(dir: &Path, usage: &Usage) -> Result<u64, Error> {
    let families = Family::all(dir)?;
    let usage = Usage { pressure: usage.pressure.max(Pressure::Host), ..*usage };
    let passes = thinning::passes(&usage, &inventory::shares(&families)?);
    let mut bytes = 0;
    for family in &families {
        let own = passes.iter().filter(|it| it.owners.contains(&family.owner()));
        if let Some(keep) = own.map(|it| it.keep).max() {
            bytes += family.holding(keep)?.bytes;
        }
    }
    Ok(bytes)
}

/// The next snapshots to delete for space.
pub(super) fn victims(dir: &Path, usage: &Usage) -> Result<Vec<HistorySnapshot>, Error> {
    let families = Family::all(dir)?;
    for pass in thinning::passes(usage, &inventory::shares(&families)?) {
        let own = families.iter().filter(|it| pass.owners.contains(&it.owner()));
        let holdings: Vec<_> = own.map(|it| it.holding(pass.keep)).collect::<Result<_, _>>()?;
        let victims = thinning::to_cut(&holdings, pass.min_bytes);
        if !victims.is_empty() {
            return Ok(victims);
        }
    }
    Ok(Vec::new())
}
