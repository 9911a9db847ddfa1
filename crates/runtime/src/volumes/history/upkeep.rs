//! Deletes the snapshots that have expired, and those whose space live data needs.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use swarm_pool::{Usage, held_bytes};
use swarm_types::{Timestamp, VolumeId};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::READ;
use super::folder::Folder;
use super::retention::{self, ExpiryClock, Holding};
use super::shortfalls::shortfall;
use crate::volumes::copies::read_mark;
use crate::volumes::store;
use crate::{Error, Runtime};

/// How often histories are checked for being due. Each one is thinned once per snapshot interval.
const THINNING_INTERVAL: Duration = Duration::from_secs(5);
/// How often the pool's free space is checked.
const SPACE_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest pause after a shortage that history could not end.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(2);

impl Runtime {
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
        let shortfalls = Arc::clone(&self.shortfalls);
        self.change_history(volume, move |folder| {
            folder.thin(now)?;
            shortfalls.set_reach(volume, shortfall(folder)?, now);
            Ok(folder.settings()?.map(|it| it.interval()).unwrap_or_default())
        })
        .await
    }

    pub(in crate::volumes) async fn keep_space_free(&self) -> Infallible {
        let mut reports = self.pool_report.subscribe();
        loop {
            // `self` has the sender, so this returns only with a working pool.
            drop(reports.wait_for(|it| it.as_ref().is_some_and(|it| it.fault.is_none())).await);
            let pause = self.free_space().await.unwrap_or_else(|error| {
                warn!(%error, "cannot free space in the pool; retrying");
                SHORTAGE_PAUSE
            });
            sleep(pause).await;
        }
    }

    /// Deletes snapshots while the pool is short of space and that helps. Returns the pause until the next call.
    async fn free_space(&self) -> Result<Duration, Error> {
        let mut holdings = BTreeMap::new();
        while let Some(usage) = self.shortage().await? {
            let started = Instant::now();
            for folder in self.on_disk(READ, Folder::all).await? {
                if let Entry::Vacant(unknown) = holdings.entry(folder.volume) {
                    unknown.insert(self.on_disk(READ, move |_| holding(&folder)).await?);
                }
            }
            let min_bytes = (usage.size / 100).min(64 << 20);
            let victims = retention::to_cut(holdings.values(), min_bytes);
            if victims.is_empty() {
                // Live data can keep the pool short for weeks, so measuring must take little of the time.
                return Ok(SHORTAGE_PAUSE.max(started.elapsed() * 20));
            }
            // The snapshots that were deleted before may have been enough.
            let pool = Arc::clone(&self.volume_pool);
            self.on_disk("free space in the pool", move |_| Ok(pool.await_freed_space()?)).await?;
            if self.shortage().await?.is_none() {
                break;
            }
            for victim in victims {
                if holdings.remove(&victim.volume).is_some() {
                    warn!(volume = victim.name, "the pool is nearly full; deleting old snapshots");
                }
                self.change_history(victim.volume, move |it| it.cut(victim.id)).await?;
            }
        }
        Ok(SPACE_INTERVAL)
    }

    async fn shortage(&self) -> Result<Option<Usage>, Error> {
        let pool = Arc::clone(&self.volume_pool);
        let usage = self.on_disk("check the pool", move |_| Ok(pool.maintain()?)).await?;
        Ok(usage.is_short.then_some(usage))
    }
}

/// Measures what the snapshots hold beyond the volume's copies and the states that were set aside.
pub(super) fn holding(folder: &Folder) -> Result<Holding, Error> {
    let (going, staying): (Vec<_>, Vec<_>) =
        folder.usable()?.into_iter().partition(|it| retention::gives_way(&it.about));
    let mut staying = Vec::from_iter(staying.into_iter().map(|it| it.path));
    for copy in store::list(&folder.dir)? {
        let mark = read_mark(&folder.dir, &copy.name).map_err(Error::io(READ))?;
        if copy.is_pooled && mark.is_some_and(|it| it.volume == folder.volume) {
            staying.push(copy.mountpoint);
        }
    }
    let (paths, snapshots): (Vec<_>, Vec<_>) =
        going.into_iter().map(|it| (it.path, it.about)).unzip();
    let bytes = if paths.is_empty() { 0 } else { held_bytes(&paths, &staying)? };
    Ok(Holding { snapshots, bytes })
}
