//! `/containers/{id}/stats`

use axum::extract::{Path, State};
use serde_json::{Value, json as object};
use swarm_client::{Often, TaskStats};
use swarm_types::{Task, Timestamp};

use super::super::Shared;
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream;
use crate::view::json;

/// Each answer contains the previous sample too: clients compute the CPU share from both.
pub(crate) async fn stats(
    State(api): Shared,
    Path(name): Path<String>,
    query: Query,
    version: Version,
) -> Outcome {
    let task = super::find(&api, &name).await?;
    let follows = query.flag_or("stream", true);
    if follows && query.flag("one-shot") {
        return Err(ApiError::invalid("cannot have stream=true and one-shot=true"));
    }
    let wanted = if follows || query.flag("one-shot") { 1 } else { 2 };
    let mut samples = api.client.stats(&[task.id], Often::EachSecond).await?;
    Ok(stream::answer("application/json", |sender| async move {
        let (mut before, mut seen) = (None, 0);
        while let Ok(Some(sample)) = samples.next().await {
            let Some(now) = sample.tasks.into_iter().find(|it| it.task == task.id) else {
                // The container does not run. Docker shows zeros then.
                sender.send_json(&empty(&task)).await;
                return;
            };
            seen += 1;
            if seen >= wanted {
                let mut view = sample_of(&task, &now, before.as_ref());
                if version.0 >= 52 {
                    view["os_type"] = "linux".into();
                }
                let sent = sender.send_json(&view).await;
                if !sent || !follows {
                    return;
                }
            }
            before = Some(now);
        }
    }))
}

/// The lists of `blkio_stats`. With cgroup v2, only `io_service_bytes` has entries.
const BLOCK_LISTS: [&str; 8] = [
    "io_merged",
    "io_queue",
    "io_service_bytes",
    "io_service_time",
    "io_serviced",
    "io_time",
    "io_wait_time",
    "sectors",
];

/// The sample of a container that does not run.
fn empty(task: &Task) -> Value {
    let blocks = BLOCK_LISTS.into_iter().map(|name| (format!("{name}_recursive"), Value::Null));
    object!({
        "name": format!("/{}", task.name()),
        "id": task.id.to_hex(),
        "read": json::no_time(),
        "preread": json::no_time(),
        "num_procs": 0,
        "pids_stats": {},
        "cpu_stats": processor(None),
        "precpu_stats": processor(None),
        "memory_stats": {},
        "blkio_stats": blocks.collect::<Value>(),
        "storage_stats": {},
    })
}

fn sample_of(task: &Task, now: &TaskStats, before: Option<&TaskStats>) -> Value {
    let counts = &now.counts;
    let at = |stats: &TaskStats| json::time(Timestamp(stats.counts.at_ns));
    let blocks = [("read", counts.block_read_bytes), ("write", counts.block_written_bytes)];
    let block =
        |(op, value): (&str, u64)| object!({ "major": 0, "minor": 0, "op": op, "value": value });
    let mut view = empty(task);
    view["read"] = at(now);
    view["preread"] = before.map_or_else(json::no_time, at);
    view["pids_stats"]["current"] = counts.pids.into();
    view["cpu_stats"] = processor(Some(now));
    view["precpu_stats"] = processor(before);
    view["memory_stats"] =
        object!({ "usage": counts.memory_bytes, "limit": counts.memory_limit_bytes, "stats": {} });
    view["blkio_stats"]["io_service_bytes_recursive"] = object!(blocks.map(block));
    view["networks"]["eth0"] = object!({ "rx_bytes": counts.network_received_bytes, "tx_bytes": counts.network_sent_bytes });
    view
}

fn processor(stats: Option<&TaskStats>) -> Value {
    let counts = stats.map(|it| &it.counts);
    let mut view = object!({
        "cpu_usage": {
            "total_usage": counts.map_or(0, |it| it.cpu_ns),
            "usage_in_kernelmode": 0,
            "usage_in_usermode": 0,
        },
        "throttling_data": { "periods": 0, "throttled_periods": 0, "throttled_time": 0 },
    });
    if let Some(counts) = counts {
        view["system_cpu_usage"] = counts.system_cpu_ns.into();
        view["online_cpus"] = counts.online_cpus.into();
    }
    view
}
