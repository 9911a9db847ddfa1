//! A container's cgroup, on version 1, version 2, or both at once.
//!
//! Each controller is read where it is: in a hierarchy of version 1 that carries it, else in the
//! unified one. A counter that the kernel does not keep counts as 0.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use swarm_disk::mountinfo;

use super::counters::{Controller, Counters};

/// Where the hierarchies are mounted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Hierarchies {
    /// Of version 1, by controller.
    legacy: HashMap<String, PathBuf>,
    unified: Option<PathBuf>,
}

/// Resource usage of one cgroup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Usage {
    pub(super) cpu_ns: u64,
    pub(super) memory_bytes: u64,
    /// `None` means no bound.
    pub(super) memory_limit_bytes: Option<u64>,
    pub(super) pids: u64,
    pub(super) block: Block,
}

/// Bytes from and to block devices.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Block {
    pub(super) read: u64,
    pub(super) written: u64,
}

impl Hierarchies {
    /// Returns the cgroup hierarchies of this host. The result is cached, because they do not move and
    /// `mountinfo` grows with each container.
    pub(crate) fn of_host() -> io::Result<&'static Self> {
        static HOST: OnceLock<Hierarchies> = OnceLock::new();
        if let Some(known) = HOST.get() {
            return Ok(known);
        }
        let found = Self::read(&std::fs::read_to_string("/proc/self/mountinfo")?);
        Ok(HOST.get_or_init(|| found))
    }

    /// The hierarchies in which systemd tracks processes, and the freezer hierarchies.
    pub(crate) fn of_processes(&self) -> impl Iterator<Item = &PathBuf> {
        let legacy = ["name=systemd", "freezer"].map(|name| self.legacy.get(name));
        self.unified.iter().chain(legacy.into_iter().flatten())
    }

    /// Parses the text of `/proc/self/mountinfo`.
    fn read(mounts: &str) -> Self {
        let mut found = Self::default();
        for mount in mountinfo::mounts(mounts) {
            match mount.kind.as_str() {
                "cgroup2" => found.unified = found.unified.or(Some(mount.point)),
                "cgroup" => {
                    for controller in mount.options {
                        let place = found.legacy.entry(controller);
                        place.or_insert_with(|| mount.point.clone());
                    }
                }
                _ => {}
            }
        }
        found
    }

    /// Reads the usage of `cgroup`, absolute within each hierarchy.
    ///
    /// # Errors
    ///
    /// When it is not there.
    pub(super) fn usage(&self, cgroup: &Path) -> io::Result<Usage> {
        let inside = cgroup.strip_prefix("/").unwrap_or(cgroup);
        let legacy = |controller| self.legacy.get(controller).map(|root| root.join(inside));
        let unified = self.unified.as_ref().map(|root| root.join(inside));
        let mut usage = Usage::default();
        if let Some(dir) = legacy("cpuacct") {
            usage.cpu_ns = number(&needed(&dir, "cpuacct.usage")?);
        } else if let Some(dir) = &unified {
            usage.cpu_ns = field(&needed(dir, "cpu.stat")?, "usage_usec").saturating_mul(1000);
        }
        if let Some(dir) = legacy("memory") {
            let used = needed(&dir, "memory.usage_in_bytes")?;
            let stat = needed(&dir, "memory.stat")?;
            usage.memory_bytes = resident(&used, field(&stat, "total_inactive_file"));
            usage.memory_limit_bytes = limit(&text(&dir, "memory.limit_in_bytes")?);
        } else if let Some(dir) = &unified {
            let used = text(dir, "memory.current")?;
            let stat = text(dir, "memory.stat")?;
            usage.memory_bytes = resident(&used, field(&stat, "inactive_file"));
            usage.memory_limit_bytes = limit(&text(dir, "memory.max")?);
        }
        if let Some(dir) = legacy("pids").or(unified.clone()) {
            usage.pids = number(&text(&dir, "pids.current")?);
        }
        if let Some(dir) = legacy("blkio") {
            // The second one is kept by schedulers that weigh containers against each other.
            let files =
                ["blkio.throttle.io_service_bytes_recursive", "blkio.io_service_bytes_recursive"];
            for file in files {
                if usage.block == Block::default() {
                    usage.block = legacy_block(&text(&dir, file)?);
                }
            }
        } else if let Some(dir) = &unified {
            usage.block = unified_block(&text(dir, "io.stat")?);
        }
        Ok(usage)
    }

    /// Reads the individual counters of `cgroup`, without those of interfaces.
    pub(super) fn counters(&self, cgroup: &Path) -> io::Result<Counters> {
        let inside = cgroup.strip_prefix("/").unwrap_or(cgroup);
        Counters::read(|controller| match self.legacy.get(controller) {
            Some(root) => Some(Controller::Legacy(root.join(inside))),
            None => self.unified.as_ref().map(|root| Controller::Unified(root.join(inside))),
        })
    }

    /// The mount point of the controller that counts processes.
    pub(crate) fn pids(&self) -> Option<&Path> {
        self.legacy.get("pids").or(self.unified.as_ref()).map(PathBuf::as_path)
    }

    /// The mount point of the memory controller, and whether it has version 2.
    pub(crate) fn memory(&self) -> Option<(&Path, bool)> {
        let legacy = self.legacy.get("memory").map(|root| (root.as_path(), false));
        legacy.or(self.unified.as_deref().map(|root| (root, true)))
    }

    /// The number of processes of `cgroup` that the kernel killed for lack of memory.
    ///
    /// # Errors
    ///
    /// When it is not there.
    pub(super) fn killed_for_memory(&self, cgroup: &Path) -> io::Result<u64> {
        let inside = cgroup.strip_prefix("/").unwrap_or(cgroup);
        let (root, file) = match (self.legacy.get("memory"), &self.unified) {
            (Some(root), _) => (root, "memory.oom_control"),
            (None, Some(root)) => (root, "memory.events"),
            (None, None) => return Ok(0),
        };
        Ok(field(&needed(&root.join(inside), file)?, "oom_kill"))
    }
}

fn needed(dir: &Path, file: &str) -> io::Result<String> {
    // The kernel gives these files no size. Without a capacity, the first read would take 32 bytes.
    let mut text = String::with_capacity(4096);
    File::open(dir.join(file))?.read_to_string(&mut text)?;
    Ok(text)
}

/// Empty when there is no such file.
pub(super) fn text(dir: &Path, file: &str) -> io::Result<String> {
    match needed(dir, file) {
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        text => text,
    }
}

pub(crate) fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or(0)
}

/// A field of lines `NAME VALUE`.
pub(crate) fn field(text: &str, name: &str) -> u64 {
    let value = |line: &str| line.split_once(' ').filter(|(key, _)| *key == name)?.1.parse().ok();
    text.lines().find_map(value).unwrap_or(0)
}

/// Subtracts memory that the kernel can free at once, as Docker does.
fn resident(used: &str, inactive_file: u64) -> u64 {
    let used = number(used);
    if inactive_file < used { used - inactive_file } else { used }
}

/// `max`, or a number so large that it means the same.
pub(crate) fn limit(text: &str) -> Option<u64> {
    let limit: u64 = text.trim().parse().ok()?;
    (limit < 1 << 62).then_some(limit)
}

/// Lines `MAJOR:MINOR Read BYTES`.
fn legacy_block(text: &str) -> Block {
    let mut block = Block::default();
    for line in text.lines() {
        let mut words = line.split_whitespace().skip(1);
        let kind = words.next();
        let bytes = words.next().map_or(0, number);
        match kind {
            Some("Read") => block.read = block.read.saturating_add(bytes),
            Some("Write") => block.written = block.written.saturating_add(bytes),
            _ => {}
        }
    }
    block
}

/// Lines `MAJOR:MINOR rbytes=BYTES wbytes=BYTES ...`.
fn unified_block(text: &str) -> Block {
    let sum = |key: &str| {
        let values = text.split_whitespace().filter_map(|word| word.strip_prefix(key));
        values.map(number).fold(0, u64::saturating_add)
    };
    Block { read: sum("rbytes="), written: sum("wbytes=") }
}

#[cfg(test)]
mod tests;
