//! The resources that each node uses at one moment: memory, descriptors, files and rules.

use std::fs;
use std::path::Path;
use std::process::Command;

use netns_test::Cluster;

use super::NODES;
use crate::Result;
use crate::process::resident;

/// One measured value.
pub(super) struct Gauge {
    /// Begins with the name of the node.
    pub(super) name: String,
    pub(super) value: f64,
    pub(super) unit: &'static str,
    /// Growth that is no leak yet: one more thread of a pool, or segment of a store.
    pub(super) step: f64,
}

pub(super) fn take(cluster: &Cluster) -> Result<Vec<Gauge>> {
    let mut all = Vec::new();
    for node in NODES {
        all.extend(of_node(cluster, node)?);
    }
    Ok(all)
}

fn of_node(cluster: &Cluster, node: &str) -> Result<Vec<Gauge>> {
    let status = cluster.status(node);
    let dir = cluster.dir().join(node);
    let pid = |key: &str| {
        let pid = status[key].as_u64().and_then(|pid| u32::try_from(pid).ok());
        pid.ok_or_else(|| format!("{node} has no {key}"))
    };
    let daemon = pid("Pid")?;
    let containerd = pid("ContainerdPid")?;
    let entries =
        |pid: u32, of: &str| fs::read_dir(format!("/proc/{pid}/{of}")).map(Iterator::count);
    let mounts = fs::read_to_string(format!("/proc/{daemon}/mountinfo"))?;
    let below = format!("{}/", dir.display());
    let mut rules = 0;
    for netns in cluster.namespaces(node).into_values().chain([cluster.netns(node)]) {
        let listed = netns.run(|| Command::new("nft").args(["list", "ruleset"]).output())?;
        rules += String::from_utf8_lossy(&listed.stdout).lines().count();
    }
    let [state, run, images] = ["state", "run", "containerd"].map(|part| usage(&dir.join(part)));
    let [raft, worker] = ["state/raft", "state/worker"].map(|part| usage(&dir.join(part)));
    let gauge =
        |name: &str, value, unit| Gauge { name: format!("{node}_{name}"), value, unit, step: 1.0 };
    let count = |name: &str, count: usize| gauge(name, count as f64, "count");
    let bytes = |name: &str, bytes: u64| gauge(name, bytes as f64 / 1e6, "MB");
    // Two lines are headings.
    let links = fs::read_to_string(format!("/proc/{daemon}/net/dev"))?.lines().skip(2).count();
    Ok(vec![
        bytes("memory", resident(daemon)?),
        // The daemon keeps six descriptors for each namespace that it has changed at the same time.
        Gauge { step: 6.0, ..count("descriptors", entries(daemon, "fd")?) },
        count("threads", entries(daemon, "task")?),
        count("mounts", mounts.lines().filter(|line| line.contains(&below)).count()),
        count("rules", rules),
        count("links", links),
        count("files", state.files + run.files),
        bytes("raft_store", raft.bytes),
        bytes("worker_store", worker.bytes),
        bytes("containerd_memory", resident(containerd)?),
        count("containerd_descriptors", entries(containerd, "fd")?),
        count("containerd_files", images.files),
    ])
}

/// The content of a directory with all below it.
#[derive(Default)]
struct Usage {
    files: usize,
    /// Lengths of the files. Stores allocate blocks far ahead, which would hide their growth.
    bytes: u64,
}

/// Leaves out files that vanish meanwhile.
fn usage(dir: &Path) -> Usage {
    let mut total = Usage::default();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        let below = if metadata.is_dir() { usage(&entry.path()) } else { Usage::default() };
        total.files += 1 + below.files;
        total.bytes += metadata.len() + below.bytes;
    }
    total
}
