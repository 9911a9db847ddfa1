//! What the benchmarks `nodes` and `churn` read from a cluster of `swarm dev`.

use std::path::Path;
use std::time::Duration;

use netns_test::Cluster;

use crate::{Result, cgroup};

/// Runs `swarm LINE` in a node, and returns its output. Spaces separate the arguments.
pub(crate) fn swarm(cluster: &Cluster, node: &str, line: &str) -> Result<String> {
    let ran = cluster.swarm(node, &Vec::from_iter(line.split_whitespace()));
    if ran.code == Some(0) { Ok(ran.stdout) } else { Err(ran.to_string().into()) }
}

/// CPU time of all processes that ever ran in the nodes: daemons, containerd, shims and tasks.
pub(crate) fn cpu(cluster: &Cluster) -> Result<Duration> {
    let group = format!("swarm-dev-{}", cluster.name());
    let dirs = ["unified", ""].map(|root| Path::new("/sys/fs/cgroup").join(root).join(&group));
    let dir = dirs.iter().find(|dir| dir.is_dir()).ok_or("this benchmark needs cgroup v2")?;
    Ok(cgroup::used(dir)?)
}
