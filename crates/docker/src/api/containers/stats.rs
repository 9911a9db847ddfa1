//! `/containers/{id}/stats`

use axum::extract::{Extension, Path};
use swarm_client::Often;
use swarm_proto::v1::{BlockCounter, InterfaceCounters, TaskCounters, TaskStats};
use swarm_types::Timestamp;

use super::super::Shared;
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream;
use crate::schema::stats::{
    BlkioStatEntry, BlkioStats, CpuStats, CpuUsage, MemoryStats, NetworkStats, PidsStats, Stats,
    ThrottlingData,
};

/// The lines of `memory.stat` that Docker shows with cgroup v1.
const MEMORY_V1: &str = "active_anon active_file cache dirty hierarchical_memory_limit \
    hierarchical_memsw_limit inactive_anon inactive_file mapped_file pgfault pgmajfault pgpgin pgpgout \
    rss rss_huge total_active_anon total_active_file total_cache total_dirty total_inactive_anon \
    total_inactive_file total_mapped_file total_pgfault total_pgmajfault total_pgpgin total_pgpgout \
    total_rss total_rss_huge total_unevictable total_writeback unevictable writeback";
/// The same with cgroup v2.
const MEMORY_V2: &str = "active_anon active_file anon anon_thp file file_dirty file_mapped \
    file_writeback inactive_anon inactive_file kernel_stack pgactivate pgdeactivate pgfault pglazyfree \
    pglazyfreed pgmajfault pgrefill pgscan pgsteal shmem slab slab_reclaimable slab_unreclaimable sock \
    thp_collapse_alloc thp_fault_alloc unevictable workingset_activate workingset_nodereclaim \
    workingset_refault";

/// Each answer contains the previous sample too: clients compute the CPU share from both. A stream
/// has empty samples while the container does not run, and ends when the container is removed.
pub(crate) async fn stats(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    version: Version,
) -> Outcome {
    let task = super::find(&api, &name).await?;
    let follows = query.flag_or("stream", true);
    let is_one_shot = query.flag("one-shot");
    if follows && is_one_shot {
        return Err(ApiError::invalid("cannot have stream=true and one-shot=true"));
    }
    let empty = Stats {
        id: task.id.to_hex(),
        name: format!("/{}", task.docker_name()),
        os_type: if version.0 >= 52 { "linux" } else { "" },
        ..Stats::default()
    };
    let mut samples = api.client.stats(&[task.id], Often::EachSecond).await?;
    Ok(stream::answer("application/json", |sender| async move {
        let mut before = Stats::default();
        while let Ok(Some(sample)) = samples.next().await {
            let now = match sample.tasks.into_iter().find(|it| it.task == task.id) {
                Some(now) => measured(now.counts, empty.clone()),
                None if follows && super::find(&api, &empty.id).await.is_err() => return,
                None => empty.clone(),
            };
            let now = Stats { preread: before.read, precpu_stats: before.cpu_stats, ..now };
            let is_first = now.read.0.is_some() && now.preread.0.is_none();
            let is_shown = follows || is_one_shot || !is_first;
            if is_shown && !(sender.send_json(&now).await && follows) {
                return;
            }
            before = now;
        }
    }))
}

fn measured(mut sums: TaskStats, empty: Stats) -> Stats {
    let counters = sums.counters.take().unwrap_or_default();
    // Docker shows "no limit" as 0 with cgroup v1, and as the largest number with v2.
    let no_limit = if counters.is_cgroup_v1 { 0 } else { u64::MAX };
    // The kernel also puts idle tunnel devices into each network namespace.
    let interfaces = counters.interfaces.iter().filter(|it| it.name.starts_with("eth"));
    Stats {
        read: Timestamp(sums.at_ns).into(),
        pids_stats: PidsStats {
            current: sums.pids,
            limit: counters.pids_limit.unwrap_or(no_limit),
        },
        blkio_stats: block(&counters),
        cpu_stats: processor(&sums, &counters),
        memory_stats: memory(&sums, &counters),
        networks: interfaces.map(|it| (it.name.clone(), network(it))).collect(),
        ..empty
    }
}

fn processor(sums: &TaskStats, counters: &TaskCounters) -> CpuStats {
    CpuStats {
        cpu_usage: CpuUsage {
            total_usage: sums.cpu_ns,
            percpu_usage: counters.per_cpu_ns.clone(),
            usage_in_kernelmode: counters.cpu_kernel_ns,
            usage_in_usermode: counters.cpu_user_ns,
        },
        system_cpu_usage: sums.system_cpu_ns,
        online_cpus: sums.online_cpus,
        throttling_data: ThrottlingData {
            periods: counters.periods,
            throttled_periods: counters.throttled_periods,
            throttled_time: counters.throttled_ns,
        },
    }
}

fn memory(sums: &TaskStats, counters: &TaskCounters) -> MemoryStats {
    let keys = if counters.is_cgroup_v1 { MEMORY_V1 } else { MEMORY_V2 };
    let line = |key: &'static str| (key, counters.memory.get(key).copied().unwrap_or_default());
    MemoryStats {
        usage: counters.memory_total_bytes,
        max_usage: counters.memory_peak_bytes,
        stats: keys.split_whitespace().map(line).collect(),
        failcnt: counters.memory_failures,
        limit: sums.memory_limit_bytes,
    }
}

/// Docker shows a list without entries as `[]` with cgroup v1, and as `null` with v2.
fn block(counters: &TaskCounters) -> BlkioStats {
    let entry = |it: &BlockCounter| BlkioStatEntry {
        major: it.major,
        minor: it.minor,
        op: it.operation.clone(),
        value: it.value,
    };
    let list = |name: &str| {
        let found: Vec<_> = counters.block.iter().filter(|it| it.list == name).map(entry).collect();
        (counters.is_cgroup_v1 || !found.is_empty()).then_some(found)
    };
    BlkioStats {
        io_service_bytes_recursive: list("io_service_bytes"),
        io_serviced_recursive: list("io_serviced"),
        io_queue_recursive: list("io_queued"),
        io_service_time_recursive: list("io_service_time"),
        io_wait_time_recursive: list("io_wait_time"),
        io_merged_recursive: list("io_merged"),
        io_time_recursive: list("time"),
        sectors_recursive: list("sectors"),
    }
}

fn network(interface: &InterfaceCounters) -> NetworkStats {
    let received = interface.received.unwrap_or_default();
    let sent = interface.sent.unwrap_or_default();
    NetworkStats {
        rx_bytes: received.bytes,
        rx_packets: received.packets,
        rx_errors: received.errors,
        rx_dropped: received.dropped,
        tx_bytes: sent.bytes,
        tx_packets: sent.packets,
        tx_errors: sent.errors,
        tx_dropped: sent.dropped,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(is_cgroup_v1: bool) -> Stats {
        let memory = [("inactive_file".to_owned(), 7), ("zswap".to_owned(), 1)].into();
        let counters = Some(TaskCounters { is_cgroup_v1, memory, ..TaskCounters::default() });
        measured(TaskStats { counters, ..TaskStats::default() }, Stats::default())
    }

    #[test]
    fn each_version_of_cgroups_has_its_own_shape() {
        let legacy = sample(true);
        let unified = sample(false);

        assert_eq!((legacy.memory_stats.stats.len(), unified.memory_stats.stats.len()), (32, 31));
        assert_eq!(unified.memory_stats.stats["inactive_file"], 7);
        assert_eq!((legacy.pids_stats.limit, unified.pids_stats.limit), (0, u64::MAX));
        assert_eq!(legacy.blkio_stats.sectors_recursive, Some(Vec::new()));
        assert_eq!(unified.blkio_stats, BlkioStats::default());
    }
}
