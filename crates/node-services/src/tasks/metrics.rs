//! Metrics of the tasks and disks of this node, for Prometheus.
//!
//! A series belongs to a slot in a service, not to a task: `web.1` keeps its series when a new task
//! replaces the old one. So their number has a bound even if a service restarts for days.

use std::collections::BTreeMap;

use prometheus::proto::{MetricFamily, MetricType};
use swarm_agent::LocalTask;
use swarm_manager::metric_family;
use swarm_runtime::{Runtime, Stats};
use swarm_types::TaskId;

use crate::Member;

/// Stack, service, and the name that commands accept for the task.
type TaskLabels = [String; 3];

/// Counters of a slot. During an update, the old and the new task share them.
#[derive(Clone, PartialEq, Debug, Default)]
struct Usage {
    restarts: u64,
    oom_kills: u64,
    /// Tasks that run.
    running: Vec<Stats>,
}

impl Member {
    /// Metrics of the tasks and disks of this node. Global tasks are named after `hostname`.
    pub async fn gather(&self, runtime: &Runtime, hostname: &str) -> Vec<MetricFamily> {
        let local = self.tasks.borrow().clone();
        let stats = runtime.stats_of(self.running()).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the usage of this node's tasks cannot be read");
            Vec::new()
        });
        let mut families = families(&places(&local, stats, hostname));
        families.extend(disks(runtime));
        families
    }
}

fn places(
    local: &BTreeMap<TaskId, LocalTask>,
    stats: Vec<(String, Stats)>,
    hostname: &str,
) -> BTreeMap<TaskLabels, Usage> {
    let mut stats: BTreeMap<String, Stats> = stats.into_iter().collect();
    let mut places = BTreeMap::<TaskLabels, Usage>::new();
    for it in local.values().filter(|it| it.task.service().is_some()) {
        let service = &it.task.template.service_annotations;
        let task = if it.task.template.global {
            format!("{}.{hostname}", service.name)
        } else {
            format!("{}.{}", service.name, it.task.slot)
        };
        let place = [service.stack().to_owned(), service.name.clone(), task];
        let usage = places.entry(place).or_default();
        let stats = stats.remove(it.task.id.as_str());
        let kills = stats.as_ref().map_or(0, |stats| stats.oom_kills);
        usage.restarts = usage.restarts.max(it.earlier.ended);
        usage.oom_kills = usage.oom_kills.max(it.attempts().out_of_memory + kills);
        usage.running.extend(stats);
    }
    places
}

#[expect(clippy::cast_precision_loss, reason = "exact up to 2^53")]
fn families(places: &BTreeMap<TaskLabels, Usage>) -> Vec<MetricFamily> {
    let family = |kind, name: &str, help: &str, value: &dyn Fn(&Usage) -> Option<f64>| {
        let samples =
            places.iter().filter_map(|(place, usage)| Some((place.clone(), value(usage)?)));
        metric_family(kind, name, help, ["stack", "service", "task"], samples)
    };
    let sum = |value: fn(&Stats) -> u64| {
        move |usage: &Usage| {
            let values = usage.running.iter().map(value);
            (!usage.running.is_empty()).then(|| values.sum::<u64>() as f64)
        }
    };
    let counter = MetricType::COUNTER;
    let gauge = MetricType::GAUGE;
    vec![
        family(counter, "swarm_task_cpu_seconds_total", "CPU time of the task.", &|usage| {
            sum(|stats| stats.cpu_ns)(usage).map(|ns| ns / 1e9)
        }),
        family(
            gauge,
            "swarm_task_memory_bytes",
            "Memory of the task, without what the kernel can free at once.",
            &sum(|stats| stats.memory_bytes),
        ),
        family(
            gauge,
            "swarm_task_memory_limit_bytes",
            "Memory limit of the task, or the memory of the node.",
            &sum(|stats| stats.memory_limit_bytes),
        ),
        family(
            counter,
            "swarm_task_network_receive_bytes_total",
            "Bytes that the task has received; 0 on the network of the host.",
            &sum(|stats| stats.network_received_bytes),
        ),
        family(
            counter,
            "swarm_task_network_transmit_bytes_total",
            "Bytes that the task has sent; 0 on the network of the host.",
            &sum(|stats| stats.network_sent_bytes),
        ),
        family(
            counter,
            "swarm_task_restarts_total",
            "Tasks that replaced one that had exited on its own.",
            &|usage| Some(usage.restarts as f64),
        ),
        family(
            counter,
            "swarm_task_oom_kills_total",
            "Processes that the kernel killed for lack of memory.",
            &|usage| Some(usage.oom_kills as f64),
        ),
    ]
}

#[expect(clippy::cast_precision_loss, reason = "exact up to 2^53")]
fn disks(runtime: &Runtime) -> [MetricFamily; 2] {
    let disks = runtime.disks();
    let family = |name: &str, help: &str, value: fn(u64, u64) -> u64| {
        let samples = disks.iter().map(|(dir, space)| {
            ([dir.display().to_string()], value(space.free, space.used) as f64)
        });
        metric_family(MetricType::GAUGE, name, help, ["path"], samples)
    };
    [
        family("swarm_disk_free_bytes", "Free bytes of the disk with this path.", |free, _| free),
        family("swarm_disk_size_bytes", "Size of the disk with this path.", |free, used| {
            free + used
        }),
    ]
}
