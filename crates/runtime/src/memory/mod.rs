//! Keeps a reserve of memory for the host, and observes shortages.
//!
//! The reserve is a limit on the parent cgroup of all containers. At that limit the kernel chooses its
//! victim among containers only. [`policy`] decides, and [`cgroup`] reads and writes the kernel's files.
//! [`spare`] keeps builders within the memory that other containers leave.

mod cgroup;
mod policy;
mod spare;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use futures::future::BoxFuture;
use swarm_types::TaskId;
use swarm_types::host::total_memory;
use swarm_types::object::host_facts::{MAX_FINDINGS, OomCause, OomKill};
use tokio::task::{JoinError, spawn_blocking};
use tracing::{info, warn};

use self::cgroup::MemoryCgroup;
pub use self::spare::{OomCounters, SpareMemory};
use crate::Runtime;
use crate::stats::cgroup::field;

const MIB: u64 = 1 << 20;
/// Bytes that any reserve leaves to containers.
pub const MIN_CONTAINER_MEMORY: u64 = 64 * MIB;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a kill is reported.
const KILL_RETENTION: Duration = Duration::from_secs(3600);

/// Shortages of memory on this host.
#[derive(Clone, Debug, Default)]
pub struct MemoryReport {
    /// Whether memory has been short for a minute.
    pub has_pressure: bool,
    /// Roughly how many more bytes containers can use; `None` if that is unknown.
    pub free_bytes: Option<u64>,
    /// Running containers that have lost a process within the last hour.
    pub oom_kills: Vec<OomKill>,
}

impl Runtime {
    /// Keeps `reserve` bytes from all containers, and updates [`Self::memory_report`], until it is
    /// dropped. `None` chooses the reserve by the size of the host, and 0 keeps none.
    ///
    /// `record` is a file that a reboot deletes. It tells this function's limit from an operator's.
    pub fn watch_memory(&self, reserve: Option<u64>, record: PathBuf) -> BoxFuture<'static, ()> {
        let parent = MemoryCgroup::at(Path::new(&self.options.cgroup_parent));
        let reports = self.memory.clone();
        Box::pin(async move {
            let Ok(mut parent) = parent else {
                return warn!("no memory is reserved for the host: it has no memory cgroup");
            };
            let mut monitor = Monitor { reserve, record, ..Monitor::default() };
            loop {
                // A write of a lower limit blocks while the kernel reclaims pages.
                let sample = spawn_blocking(move || (monitor.sample(&parent), (monitor, parent)));
                let (report, state) = match sample.await.map_err(JoinError::try_into_panic) {
                    Ok(sampled) => sampled,
                    Err(Ok(panic)) => std::panic::resume_unwind(panic),
                    // The runtime shuts down.
                    Err(Err(_)) => return,
                };
                (monitor, parent) = state;
                reports.send_replace(report);
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
        })
    }

    /// The last sample of [`Self::watch_memory`].
    #[must_use]
    pub fn memory_report(&self) -> MemoryReport {
        self.memory.borrow().clone()
    }

    /// Why the kernel killed a process of the container for lack of memory. `None` without such a kill,
    /// and once the container is [reaped](Self::reap).
    pub fn ran_out_of_memory<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Option<OomCause>> {
        Box::pin(async move {
            let cgroup = self.cgroup(id);
            let kills = spawn_blocking(move || MemoryCgroup::at(&cgroup).ok()?.oom_kills());
            kills.await.ok()?.map(|(_, cause)| cause)
        })
    }
}

#[derive(Default)]
struct Monitor {
    reserve: Option<u64>,
    record: PathBuf,
    is_failing: bool,
    pressure: policy::Pressure,
    free: policy::FreeMemory,
    /// Kills on the whole host. The containers' cgroups are read only when this number changes.
    host_kills: u64,
    kills: BTreeMap<TaskId, Kills>,
}

/// The OOM kills in one container.
struct Kills {
    count: u64,
    cause: OomCause,
    last_at: Instant,
}

impl Monitor {
    fn sample(&mut self, parent: &MemoryCgroup) -> MemoryReport {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let meminfo = read("/proc/meminfo");
        let total = total_memory(&meminfo);
        let total = total.min(parent.inherited_limit().unwrap_or(total));
        let usage = parent.usage();
        let reserved = self.keep_reserve(parent, total, usage.working_set);
        if let (Err(error), false) = (&reserved, self.is_failing) {
            warn!(%error, "no memory is reserved for the host yet: cannot limit the parent cgroup");
        }
        self.is_failing = reserved.is_err();

        let host_kills = field(&read("/proc/vmstat"), "oom_kill");
        if std::mem::replace(&mut self.host_kills, host_kills) != host_kills {
            self.count_kills(parent);
        }
        self.kills.retain(|id, _| {
            // A restart keeps the id, but its new cgroup has no kills.
            let cgroup = parent.child(id.as_str());
            cgroup.has_processes() && cgroup.oom_kills().is_some()
        });
        let recent = self.kills.iter().filter(|(_, it)| it.last_at.elapsed() < KILL_RETENTION);
        let recent = recent.map(|(id, it)| OomKill { container: *id, cause: it.cause });

        let limit = parent.limit().unwrap_or(total).min(total);
        let is_short = policy::is_short(usage.unreclaimable, limit, &read("/proc/pressure/memory"));
        let free = policy::free(usage.unreclaimable, limit, &meminfo);
        MemoryReport {
            has_pressure: self.pressure.sample(is_short),
            free_bytes: free.map(|free| self.free.sample(free, limit)),
            oom_kills: recent.take(MAX_FINDINGS).collect(),
        }
    }

    fn keep_reserve(&self, parent: &MemoryCgroup, total: u64, used: u64) -> io::Result<()> {
        if total == 0 {
            return Err(io::Error::other("cannot read /proc/meminfo"));
        }
        let present = parent.limit();
        let reserve = self.reserve.unwrap_or_else(|| policy::default_reserve(total));
        let wanted = policy::limit(total, reserve, used, present);
        if wanted == present {
            return Ok(());
        }
        let own = fs::read_to_string(&self.record).unwrap_or_default();
        let is_foreign = present.is_some_and(|it| own.lines().all(|line| line.parse() != Ok(it)));
        // An operator's limit stays, unless the operator has also asked for a reserve.
        if is_foreign && self.reserve.is_none_or(|it| it == 0) {
            return Ok(());
        }
        // The record has both limits, because the daemon may die between the two writes.
        let both: Vec<String> = present.iter().chain(&wanted).map(u64::to_string).collect();
        self.record.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&self.record, both.join("\n"))?;
        parent.set_limit(wanted)?;
        info!(bytes = wanted, reserve, "set the memory limit of all containers");
        Ok(())
    }

    fn count_kills(&mut self, parent: &MemoryCgroup) {
        for id in parent.entries().filter_map(|name| name.parse::<TaskId>().ok()) {
            let Some((count, cause)) = parent.child(id.as_str()).oom_kills() else { continue };
            if self.kills.get(&id).is_none_or(|known| known.count != count) {
                self.kills.insert(id, Kills { count, cause, last_at: Instant::now() });
            }
        }
    }
}
