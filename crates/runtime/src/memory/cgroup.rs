//! The memory controller of one cgroup, on version 1 or 2. A missing file counts as empty.

use std::path::{Path, PathBuf};
use std::{fs, io};

use swarm_types::object::host_facts::OomCause;

use super::MIB;
use crate::stats::cgroup::{Hierarchies, field, limit, number};

#[derive(Clone, Debug)]
pub(super) struct MemoryCgroup {
    pub(super) dir: PathBuf,
    pub(super) is_unified: bool,
}

/// Memory of a cgroup and its children, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    /// Without inactive file pages, as `swarm stats` shows it.
    pub(super) working_set: u64,
    /// Without any file pages.
    pub(super) unreclaimable: u64,
}

impl MemoryCgroup {
    /// `path` is absolute within the hierarchy.
    pub(super) fn at(path: &Path) -> io::Result<Self> {
        let (root, is_unified) = Hierarchies::of_host()?.memory().ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { dir: root.join(path.strip_prefix("/").unwrap_or(path)), is_unified })
    }

    pub(super) fn child(&self, name: &str) -> Self {
        Self { dir: self.dir.join(name), ..*self }
    }

    /// Names of the child cgroups, and of this cgroup's files.
    pub(super) fn entries(&self) -> impl Iterator<Item = String> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        entries.filter_map(|it| it.file_name().into_string().ok())
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap_or_default()
    }

    const fn limit_file(&self) -> &'static str {
        if self.is_unified { "memory.max" } else { "memory.limit_in_bytes" }
    }

    pub(super) fn limit(&self) -> Option<u64> {
        limit(&self.read(self.limit_file()))
    }

    /// The lowest limit of the cgroups above. A node that runs in a container has one.
    pub(super) fn inherited_limit(&self) -> Option<u64> {
        let above = self.dir.ancestors().skip(1);
        above.filter_map(|dir| Self { dir: dir.to_owned(), ..*self }.limit()).min()
    }

    /// Creates the cgroup if necessary, so that its first container starts under the limit.
    pub(super) fn set_limit(&self, bytes: Option<u64>) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        self.change_limit(bytes)
    }

    /// Below the memory that the kernel cannot reclaim, version 2 kills, and version 1 fails with `EBUSY`.
    pub(super) fn change_limit(&self, bytes: Option<u64>) -> io::Result<()> {
        let unlimited = if self.is_unified { "max" } else { "-1" };
        let text = bytes.map_or_else(|| unlimited.to_owned(), |it| it.to_string());
        fs::write(self.dir.join(self.limit_file()), text)
    }

    /// Bytes of its processes and of their tmpfs files, without the kernel's caches.
    pub(super) fn anonymous(&self) -> u64 {
        let names = if self.is_unified { ["anon", "shmem"] } else { ["total_rss", "total_shmem"] };
        let stat = self.read("memory.stat");
        names.iter().map(|name| field(&stat, name)).sum()
    }

    /// How often it has reached its limit. Only version 1 has this counter.
    pub(super) fn limit_hits(&self) -> u64 {
        number(&self.read("memory.failcnt"))
    }

    pub(super) fn usage(&self) -> Usage {
        let (total, inactive, active) = if self.is_unified {
            ("memory.current", "inactive_file", "active_file")
        } else {
            ("memory.usage_in_bytes", "total_inactive_file", "total_active_file")
        };
        let stat = self.read("memory.stat");
        let working_set = number(&self.read(total)).saturating_sub(field(&stat, inactive));
        Usage { working_set, unreclaimable: working_set.saturating_sub(field(&stat, active)) }
    }

    pub(super) fn has_processes(&self) -> bool {
        // On version 2, a container with its own cgroups, as under systemd, has processes only in those.
        field(&self.read("cgroup.events"), "populated") == 1
            || !self.read("cgroup.procs").is_empty()
    }

    /// The number of processes that the kernel has killed, and why; `None` without a kill.
    pub(super) fn oom_kills(&self) -> Option<(u64, OomCause)> {
        let events =
            self.read(if self.is_unified { "memory.events" } else { "memory.oom_control" });
        let kills = Some(field(&events, "oom_kill")).filter(|kills| *kills > 0)?;
        let is_at_limit = if self.is_unified {
            // `oom` counts only in the cgroup whose limit was reached.
            field(&events, "oom") >= kills
        } else {
            // Version 1 has no such counter. The peak stops one allocation short of the limit.
            let peak = number(&self.read("memory.max_usage_in_bytes"));
            self.limit().is_some_and(|limit| limit.saturating_sub(peak) < MIB)
        };
        Some((kills, if is_at_limit { OomCause::Limit } else { OomCause::Host }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_2_counts_processes_of_child_cgroups() {
        let dir = tempfile::tempdir().unwrap();
        let cgroup = MemoryCgroup { dir: dir.path().to_owned(), is_unified: true };
        for (events, expected) in [("populated 1\n", true), ("populated 0\n", false)] {
            fs::write(dir.path().join("cgroup.events"), events).unwrap();

            assert_eq!(cgroup.has_processes(), expected, "{events}");
        }
    }

    #[test]
    fn version_2_blames_the_limit_only_for_its_own_oom_events() {
        let dir = tempfile::tempdir().unwrap();
        let cgroup = MemoryCgroup { dir: dir.path().to_owned(), is_unified: true };
        for (events, expected) in [
            ("max 70\noom 1\noom_kill 0\n", None),
            ("max 70\noom 2\noom_kill 1\n", Some((1, OomCause::Limit))),
            ("max 70\noom 0\noom_kill 1\n", Some((1, OomCause::Host))),
        ] {
            fs::write(dir.path().join("memory.events"), events).unwrap();

            assert_eq!(cgroup.oom_kills(), expected, "{events}");
        }
    }
}
