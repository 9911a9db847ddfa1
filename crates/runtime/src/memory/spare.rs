//! Limits one container to the memory that the others neither use nor reserve.
//!
//! A high `oom_score_adj` is not enough. While a killed process releases its memory, or while its files in a
//! tmpfs remain, the kernel kills the next process of the cgroup whose limit was reached.

use std::path::Path;
use std::{fs, io};

use swarm_types::TaskId;
use swarm_types::host::total_memory;

use super::MIB;
use super::cgroup::MemoryCgroup;
use crate::Runtime;
use crate::stats::cgroup::field;

/// The lowest limit. Reservations may add up to the whole host, and small builds must still work there.
const MIN_LIMIT: u64 = 256 * MIB;

/// The memory limit of a container that gets only what is spare.
#[derive(Clone, Debug)]
pub struct SpareMemory {
    parent: MemoryCgroup,
    id: String,
}

/// A reading of the kernel's counters, for [`SpareMemory::has_lost_process`].
#[derive(Clone, Copy, Debug, Default)]
pub struct OomCounters {
    kills: u64,
    limit_hits: u64,
    host_kills: u64,
}

impl Runtime {
    /// `None` on a host without a memory cgroup.
    #[must_use]
    pub fn spare_memory(&self, id: &str) -> Option<SpareMemory> {
        let parent = MemoryCgroup::at(Path::new(&self.options.cgroup_parent)).ok()?;
        Some(SpareMemory { parent, id: id.to_owned() })
    }
}

impl SpareMemory {
    /// Sets the limit of the running container. `reserved` gives the bytes that another container reserves.
    /// Blocks while the kernel reclaims pages.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::ResourceBusy`] if the container needs more than is spare.
    pub fn update(&self, reserved: impl Fn(TaskId) -> u64) -> io::Result<()> {
        let host = total_memory(&fs::read_to_string("/proc/meminfo")?);
        let limits = [self.parent.limit(), self.parent.inherited_limit()];
        let total = limits.into_iter().flatten().fold(host, u64::min);
        let claim = |name: String| {
            self.parent.child(&name).anonymous().max(name.parse().map_or(0, &reserved))
        };
        let others = self.parent.entries().filter(|name| *name != self.id);
        let claimed = others.map(claim).fold(0, u64::saturating_add);
        let limit = total.saturating_sub(claimed).max(MIN_LIMIT) / MIB * MIB;
        let own = self.own();
        if own.limit() == Some(limit) {
            return Ok(());
        }
        match own.change_limit(Some(limit)) {
            // The kernel is still writing out cached files, so the next call lowers the limit.
            Err(why) if why.kind() == io::ErrorKind::ResourceBusy && own.anonymous() < limit => {
                Ok(())
            }
            changed => changed,
        }
    }

    /// The current limit in bytes.
    #[must_use]
    pub fn limit(&self) -> Option<u64> {
        self.own().limit()
    }

    /// Reads the counters.
    #[must_use]
    pub fn counters(&self) -> OomCounters {
        let own = self.own();
        OomCounters {
            kills: own.oom_kills().map_or(0, |(kills, _)| kills),
            limit_hits: own.limit_hits(),
            host_kills: field(&fs::read_to_string("/proc/vmstat").unwrap_or_default(), "oom_kill"),
        }
    }

    /// Whether the kernel has killed a process of the container since the `earlier` reading.
    #[must_use]
    pub fn has_lost_process(&self, earlier: OomCounters) -> bool {
        let now = self.counters();
        // Version 1 counts a kill only in the victim's own cgroup, which BuildKit removes with its step.
        now.kills > earlier.kills
            || now.limit_hits > earlier.limit_hits && now.host_kills > earlier.host_kills
    }

    fn own(&self) -> MemoryCgroup {
        self.parent.child(&self.id)
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn limit_leaves_the_others_their_use_or_their_reservation() {
        let versions = [
            (true, "memory.max", ["anon", "shmem", "file"]),
            (false, "memory.limit_in_bytes", ["total_rss", "total_shmem", "total_cache"]),
        ];
        for (is_unified, limit_file, fields) in versions {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(limit_file), (900 * MIB).to_string()).unwrap();
            let database: TaskId = IdSource::seeded(1).draw();
            for name in [database.as_str(), "builder-other", "builder-own"] {
                fs::create_dir(dir.path().join(name)).unwrap();
                let stat = fields.map(|field| format!("{field} {}\n", 50 * MIB)).concat();
                fs::write(dir.path().join(name).join("memory.stat"), stat).unwrap();
            }
            let parent = MemoryCgroup { dir: dir.path().to_owned(), is_unified };
            let spare = SpareMemory { parent, id: "builder-own".to_owned() };

            for (reserved, expected) in [(0, 700), (300, 500), (900, 256)] {
                spare.update(|_| reserved * MIB).unwrap();

                assert_eq!(spare.limit(), Some(expected * MIB), "{limit_file}, {reserved} MiB");
            }
        }
    }

    #[test]
    fn only_kill_since_the_reading_counts() {
        let dir = tempfile::tempdir().unwrap();
        let events = dir.path().join("builder/memory.events");
        fs::create_dir(dir.path().join("builder")).unwrap();
        fs::write(&events, "max 9\noom 1\noom_kill 1\n").unwrap();
        let parent = MemoryCgroup { dir: dir.path().to_owned(), is_unified: true };
        let spare = SpareMemory { parent, id: "builder".to_owned() };
        let earlier = spare.counters();
        assert!(!spare.has_lost_process(earlier));

        fs::write(&events, "max 20\noom 2\noom_kill 2\n").unwrap();

        assert!(spare.has_lost_process(earlier));
    }
}
