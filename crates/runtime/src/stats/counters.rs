//! The individual counters of a container, of which [`super::Stats`] has only sums.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::cgroup::{field, limit, number, text};

/// Nanoseconds in a tick of `cpuacct.stat`.
const TICK_NS: u64 = 1_000_000_000 / super::host::TICKS;
/// The statistics that the proportional-weight I/O schedulers of cgroup v1 keep.
const BLOCK_LISTS: [&str; 8] = [
    "io_service_bytes",
    "io_serviced",
    "io_queued",
    "io_service_time",
    "io_wait_time",
    "io_merged",
    "time",
    "sectors",
];

/// The counters of a container's cgroup and interfaces. One that the kernel does not keep is 0 or empty.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Whether the memory controller is of cgroup v1. The keys of `memory` depend on it.
    pub is_cgroup_v1: bool,
    /// CPU time in user mode.
    pub cpu_user_ns: u64,
    /// CPU time in the kernel.
    pub cpu_kernel_ns: u64,
    /// CPU time on each processor; cgroup v1 only.
    pub per_cpu_ns: Vec<u64>,
    /// Periods of the CPU limit in which the container ran.
    pub periods: u64,
    /// Periods in which it reached the limit.
    pub throttled_periods: u64,
    /// Time for which the limit held it back.
    pub throttled_ns: u64,
    /// Memory, with all cached files.
    pub memory_total_bytes: u64,
    /// The highest value of `memory_total_bytes`; cgroup v1 only.
    pub memory_peak_bytes: u64,
    /// How often the container reached its memory limit.
    pub memory_failures: u64,
    /// The lines of `memory.stat`.
    pub memory: BTreeMap<String, u64>,
    /// `None` means no bound.
    pub pids_limit: Option<u64>,
    /// Block I/O by device.
    pub block: Vec<BlockCounter>,
    /// All interfaces but `lo`; none on the host's network.
    pub interfaces: Vec<InterfaceCounters>,
}

/// One counter of one block device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BlockCounter {
    /// What is counted, in the words of cgroup v1, such as `io_service_bytes`.
    pub list: &'static str,
    /// Major number of the device.
    pub major: u64,
    /// Minor number of the device.
    pub minor: u64,
    /// Such as `Read` with cgroup v1, and `read` with v2. Empty in lists without operations.
    pub operation: String,
    /// The count.
    pub value: u64,
}

/// The traffic of one interface.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InterfaceCounters {
    /// Such as `eth0`.
    pub name: String,
    /// Into the container.
    pub received: Traffic,
    /// Out of the container.
    pub sent: Traffic,
}

/// One direction of an interface.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Traffic {
    /// Bytes of all packets.
    pub bytes: u64,
    /// Packets that passed.
    pub packets: u64,
    /// Packets with errors.
    pub errors: u64,
    /// Packets that were dropped.
    pub dropped: u64,
}

/// The directory of a cgroup in the hierarchy that has a controller.
pub(super) enum Controller {
    Legacy(PathBuf),
    Unified(PathBuf),
}

impl Counters {
    /// `find` gives the place of a controller by its name in cgroup v1.
    pub(super) fn read(find: impl Fn(&str) -> Option<Controller>) -> io::Result<Self> {
        use Controller::{Legacy, Unified};
        let mut counters = Self::default();
        match find("cpuacct") {
            Some(Legacy(dir)) => counters.legacy_cpu(&dir)?,
            Some(Unified(dir)) => counters.unified_cpu(&dir)?,
            None => {}
        }
        if let Some(Legacy(dir) | Unified(dir)) = find("cpu") {
            counters.throttling(&text(&dir, "cpu.stat")?);
        }
        match find("memory") {
            Some(Legacy(dir)) => counters.legacy_memory(&dir)?,
            Some(Unified(dir)) => counters.unified_memory(&dir)?,
            None => {}
        }
        if let Some(Legacy(dir) | Unified(dir)) = find("pids") {
            counters.pids_limit = limit(&text(&dir, "pids.max")?);
        }
        counters.block = match find("blkio") {
            Some(Legacy(dir)) => legacy_block(&dir)?,
            Some(Unified(dir)) => unified_block(&text(&dir, "io.stat")?),
            None => Vec::new(),
        };
        Ok(counters)
    }

    fn legacy_cpu(&mut self, dir: &Path) -> io::Result<()> {
        let stat = text(dir, "cpuacct.stat")?;
        let each = text(dir, "cpuacct.usage_percpu")?;
        self.cpu_user_ns = field(&stat, "user").saturating_mul(TICK_NS);
        self.cpu_kernel_ns = field(&stat, "system").saturating_mul(TICK_NS);
        self.per_cpu_ns = each.split_whitespace().map(number).collect();
        Ok(())
    }

    fn unified_cpu(&mut self, dir: &Path) -> io::Result<()> {
        let stat = text(dir, "cpu.stat")?;
        self.cpu_user_ns = field(&stat, "user_usec").saturating_mul(1000);
        self.cpu_kernel_ns = field(&stat, "system_usec").saturating_mul(1000);
        Ok(())
    }

    fn throttling(&mut self, stat: &str) {
        self.periods = field(stat, "nr_periods");
        self.throttled_periods = field(stat, "nr_throttled");
        // Each version of cgroups has one of the two.
        let unified = field(stat, "throttled_usec").saturating_mul(1000);
        self.throttled_ns = field(stat, "throttled_time").max(unified);
    }

    fn legacy_memory(&mut self, dir: &Path) -> io::Result<()> {
        self.is_cgroup_v1 = true;
        self.memory_total_bytes = number(&text(dir, "memory.usage_in_bytes")?);
        self.memory_peak_bytes = number(&text(dir, "memory.max_usage_in_bytes")?);
        self.memory_failures = number(&text(dir, "memory.failcnt")?);
        self.memory = fields(&text(dir, "memory.stat")?);
        Ok(())
    }

    fn unified_memory(&mut self, dir: &Path) -> io::Result<()> {
        self.memory_total_bytes = number(&text(dir, "memory.current")?);
        self.memory_failures = field(&text(dir, "memory.events")?, "oom");
        self.memory = fields(&text(dir, "memory.stat")?);
        Ok(())
    }
}

/// Lines `NAME VALUE`.
fn fields(text: &str) -> BTreeMap<String, u64> {
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    pairs.map(|(name, value)| (name.to_owned(), number(value))).collect()
}

/// The I/O scheduler's statistics, or the two throttling statistics if the scheduler keeps none.
fn legacy_block(dir: &Path) -> io::Result<Vec<BlockCounter>> {
    let mut counters = Vec::new();
    for list in BLOCK_LISTS {
        counters.extend(legacy_list(list, &text(dir, &format!("blkio.{list}_recursive"))?));
    }
    if counters.is_empty() {
        for list in ["io_service_bytes", "io_serviced"] {
            let file = format!("blkio.throttle.{list}_recursive");
            counters.extend(legacy_list(list, &text(dir, &file)?));
        }
    }
    Ok(counters)
}

/// Lines `MAJOR:MINOR [OPERATION] VALUE`.
fn legacy_list(list: &'static str, text: &str) -> Vec<BlockCounter> {
    let counter = |line: &str| {
        let (device, rest) = line.split_once(' ')?;
        let (operation, value) = rest.split_once(' ').unwrap_or(("", rest));
        block_counter(list, device, operation, number(value))
    };
    text.lines().filter_map(counter).collect()
}

/// Lines `MAJOR:MINOR rbytes=BYTES wbytes=BYTES ...`.
fn unified_block(text: &str) -> Vec<BlockCounter> {
    let mut counters = Vec::new();
    for (device, rest) in text.lines().filter_map(|line| line.split_once(' ')) {
        for (operation, key) in [("read", "rbytes="), ("write", "wbytes=")] {
            let value = rest.split(' ').find_map(|word| word.strip_prefix(key)).map_or(0, number);
            counters.extend(block_counter("io_service_bytes", device, operation, value));
        }
    }
    counters
}

/// `None` if `device` is not `MAJOR:MINOR`, as in the line with the total.
fn block_counter(
    list: &'static str,
    device: &str,
    operation: &str,
    value: u64,
) -> Option<BlockCounter> {
    let (major, minor) = device.split_once(':')?;
    let major = major.parse().ok()?;
    let minor = minor.parse().ok()?;
    Some(BlockCounter { list, major, minor, operation: operation.to_owned(), value })
}
