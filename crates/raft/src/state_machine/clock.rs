//! The cluster's clock, which stamps entries and measures delays.
//!
//! It counts elapsed time, with or without a leader, and setting a wall clock doesn't move it. Each member
//! adds an origin to its `CLOCK_BOOTTIME`, which continues while the host is suspended. Followers take the
//! origin from the leader's appends, so a new leader continues the old one's time. A transmission delay can only
//! make them late, which lengthens a wait. A file keeps the origin across restarts of the daemon.
//!
//! A reboot loses the origin, and the member takes it from the leader or a voter again. If all of them have
//! rebooted, only the wall clock knows how long the cluster was off. The next leader then relies on it once.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use swarm_disk::{AtomicWrite, Durability};
use swarm_state::Snapshot;
use swarm_types::{ClockOffset, ClockReading, ClusterTime, ELAPSED_TIME_LEVEL, Timestamp};

/// The file with the boot id and the origin, in the store's directory.
pub(crate) const FILE: &str = "clock";
/// A smaller difference between two origins comes from transmission delays. Leases allow for 3 s.
const TOLERANCE: Duration = Duration::from_secs(1);
/// A longer step of the wall clock is logged, in seconds.
const LOGGED_STEP: u64 = 60;

/// The cluster's clock on this member.
#[derive(Debug)]
pub(crate) struct Clock {
    file: PathBuf,
    boot_id: Option<String>,
    memory: Mutex<Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    /// The cluster's time at this host's boot; `None` while it is unknown.
    origin: Option<ClusterTime>,
    /// The origin in the file.
    saved: Option<ClusterTime>,
    /// The wall time of this host's boot, at the last reading. Only a step changes it.
    booted_at: Option<Timestamp>,
}

/// A reading of this host's clocks.
#[derive(Clone, Copy, Debug)]
struct HostTime {
    wall: Timestamp,
    uptime: Duration,
}

/// What the clock needs of the replicated state.
#[derive(Clone, Copy, Debug)]
struct LastEntry {
    at: ClusterTime,
    ahead: ClockOffset,
    level: u32,
}

impl Clock {
    /// The clock of the store in `dir`.
    pub(crate) fn open(dir: &Path) -> Self {
        let file = dir.join(FILE);
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        let origin = boot_id.as_deref().and_then(|boot_id| load(&file, boot_id));
        let memory = Memory { origin, saved: origin, booted_at: None };
        Self { file, boot_id, memory: Mutex::new(memory) }
    }

    /// The current time. It is never before the time of `state`.
    pub(crate) fn read(&self, state: &Snapshot) -> ClockReading {
        self.update(|memory, host| memory.read(host, state.into()))
    }

    /// The time for a new entry. If it is an estimate, the clock continues from it.
    pub(crate) fn stamp(&self, state: &Snapshot) -> ClockReading {
        self.update(|memory, host| memory.stamp(host, state.into()))
    }

    /// The time to tell other members; `None` if this member can only estimate it.
    pub(crate) fn known(&self) -> Option<ClusterTime> {
        self.memory().origin.map(|origin| origin.after(uptime()))
    }

    /// Takes the leader's time.
    pub(crate) fn follow(&self, now: ClusterTime) {
        self.update(|memory, host| memory.follow(host, now));
    }

    /// Takes a voter's time, unless this member knows the time itself.
    pub(crate) fn learn(&self, now: ClusterTime) {
        self.update(|memory, host| {
            memory.origin.get_or_insert(now.before(host.uptime));
        });
    }

    fn update<T>(&self, change: impl FnOnce(&mut Memory, HostTime) -> T) -> T {
        let mut memory = self.memory();
        let host = HostTime { wall: Timestamp::now(), uptime: uptime() };
        let step_s = memory.note_step(host);
        if step_s.unsigned_abs() > LOGGED_STEP {
            tracing::warn!(step_s, "this host's clock was set: check the clocks of the managers");
        }
        let result = change(&mut memory, host);
        if let Some(origin) = memory.origin
            && memory.saved.is_none_or(|it| it.since(origin).max(origin.since(it)) > TOLERANCE)
        {
            memory.saved = Some(origin);
            self.save(origin);
        }
        result
    }

    /// The file is valid only until the next boot, so it needs no sync. Without it, a restart is like a reboot.
    fn save(&self, origin: ClusterTime) {
        let Some(boot_id) = &self.boot_id else { return };
        let draft = self.file.with_extension("new");
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::None };
        if let Err(error) = write.replace(&self.file, format!("{boot_id}{}\n", origin.0).as_bytes())
        {
            tracing::debug!(%error, "cannot save the cluster's clock");
            // An outdated origin is worse than none.
            let _ = fs::remove_file(&self.file);
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Memory {
    fn read(&mut self, host: HostTime, last: LastEntry) -> ClockReading {
        let mut now = match &mut self.origin {
            Some(origin) => {
                *origin = last.at.before(host.uptime).max(*origin);
                origin.after(host.uptime)
            }
            None => ClusterTime::ahead_of(host.wall, last.ahead).max(last.at),
        };
        if last.level < ELAPSED_TIME_LEVEL {
            now = now.max(ClusterTime::from_wall(host.wall));
        }
        ClockReading { now, ahead: ClockOffset::between(now, host.wall) }
    }

    fn stamp(&mut self, host: HostTime, last: LastEntry) -> ClockReading {
        let reading = self.read(host, last);
        self.origin.get_or_insert(reading.now.before(host.uptime));
        reading
    }

    fn follow(&mut self, host: HostTime, now: ClusterTime) {
        let leaders = now.before(host.uptime);
        // Among similar origins, the latest has had the shortest delay.
        let similar = self.origin.filter(|own| own.since(leaders) <= TOLERANCE);
        self.origin = similar.max(Some(leaders));
    }

    /// Seconds by which the wall clock was set forward since the last reading; negative if it was set back.
    fn note_step(&mut self, host: HostTime) -> i64 {
        let booted_at = host.wall.before(host.uptime);
        let before = self.booted_at.replace(booted_at).unwrap_or(booted_at);
        booted_at.0.saturating_sub(before.0) / 1_000_000_000
    }
}

impl From<&Snapshot> for LastEntry {
    fn from(state: &Snapshot) -> Self {
        Self { at: state.at(), ahead: state.clock_ahead(), level: state.level() }
    }
}

/// The origin in the file, if it was saved during this boot.
fn load(file: &Path, boot_id: &str) -> Option<ClusterTime> {
    let text = fs::read_to_string(file).ok()?;
    text.strip_prefix(boot_id)?.strip_suffix('\n')?.parse().ok().map(ClusterTime)
}

fn uptime() -> Duration {
    // The conversion fails only for a negative time.
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

#[cfg(test)]
mod tests;
