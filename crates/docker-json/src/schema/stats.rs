//! The answer of `GET /containers/{id}/stats`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Empty, Time, omit_empty};

/// One sample. The default is that of a container that does not run.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct Stats {
    pub id: String,
    pub name: String,
    #[serde(serialize_with = "omit_empty")]
    pub os_type: &'static str,
    pub read: Time,
    pub preread: Time,
    pub pids_stats: PidsStats,
    pub blkio_stats: BlkioStats,
    /// Windows only, as is `storage_stats`.
    pub num_procs: u32,
    pub storage_stats: Empty,
    pub cpu_stats: CpuStats,
    pub precpu_stats: CpuStats,
    pub memory_stats: MemoryStats,
    #[serde(serialize_with = "omit_empty")]
    pub networks: BTreeMap<String, NetworkStats>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct PidsStats {
    #[serde(serialize_with = "omit_empty")]
    pub current: u64,
    #[serde(serialize_with = "omit_empty")]
    pub limit: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct BlkioStats {
    pub io_service_bytes_recursive: Option<Vec<BlkioStatEntry>>,
    pub io_serviced_recursive: Option<Vec<BlkioStatEntry>>,
    pub io_queue_recursive: Option<Vec<BlkioStatEntry>>,
    pub io_service_time_recursive: Option<Vec<BlkioStatEntry>>,
    pub io_wait_time_recursive: Option<Vec<BlkioStatEntry>>,
    pub io_merged_recursive: Option<Vec<BlkioStatEntry>>,
    pub io_time_recursive: Option<Vec<BlkioStatEntry>>,
    pub sectors_recursive: Option<Vec<BlkioStatEntry>>,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct BlkioStatEntry {
    pub major: u64,
    pub minor: u64,
    pub op: String,
    pub value: u64,
}

/// Times are in nanoseconds.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct CpuStats {
    pub cpu_usage: CpuUsage,
    #[serde(serialize_with = "omit_empty")]
    pub system_cpu_usage: u64,
    #[serde(serialize_with = "omit_empty")]
    pub online_cpus: u32,
    pub throttling_data: ThrottlingData,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct CpuUsage {
    pub total_usage: u64,
    #[serde(serialize_with = "omit_empty")]
    pub percpu_usage: Vec<u64>,
    pub usage_in_kernelmode: u64,
    pub usage_in_usermode: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct ThrottlingData {
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_time: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct MemoryStats {
    /// With cached files. Clients subtract the inactive ones, which they find in `stats`.
    #[serde(serialize_with = "omit_empty")]
    pub usage: u64,
    #[serde(serialize_with = "omit_empty")]
    pub max_usage: u64,
    #[serde(serialize_with = "omit_empty")]
    pub stats: BTreeMap<&'static str, u64>,
    #[serde(serialize_with = "omit_empty")]
    pub failcnt: u64,
    #[serde(serialize_with = "omit_empty")]
    pub limit: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct NetworkStats {
    pub rx_bytes: u64,
    pub rx_packets: u64,
    pub rx_errors: u64,
    pub rx_dropped: u64,
    pub tx_bytes: u64,
    pub tx_packets: u64,
    pub tx_errors: u64,
    pub tx_dropped: u64,
}
