//! Starts and stops one node. Every step first looks for the results of an earlier call.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use swarm_net::netns;

use crate::cgroup::Cgroups;
use crate::enter_node::{Part, daemon_config, start, tail};
use crate::paths::{ClusterPaths, NodePaths};
use crate::process::Process;
use crate::record::{Member, Record};
use crate::{DevError, cleanup, containerd, underlay, wait};

/// How long containerd or a daemon may take until it answers, even on a busy machine.
const START: Duration = Duration::from_secs(120);
/// In clusters up to this size, each node starts as many containers at once as a dedicated host would.
const FEW_NODES: usize = 8;
/// Containers that the nodes of a larger cluster start at once, in total. They share this machine's
/// CPUs, and hundreds of starts would all miss their deadlines.
const CONCURRENT_STARTS: usize = 64;

/// Starts the stopped parts of a node: network, containerd, daemon. The hub must exist.
pub(crate) fn bring_up(
    cluster: &ClusterPaths,
    record: &Record,
    node: Member,
    program: &Path,
) -> Result<(), DevError> {
    let name = node.name();
    let paths = cluster.node(&name);
    fs::create_dir_all(&paths.dir).map_err(DevError::io("make", &paths.dir))?;
    let cgroups = Cgroups::find()?;
    if is_off(&paths)? {
        // The node was off, so this is like a boot. Remove the remains of its last run.
        cgroups.end(&paths.cgroup)?;
        cleanup::forget_boot(&paths)?;
    }
    cgroups.make(&paths.system_cgroup())?;
    // Resume a paused node, because paused processes do not answer.
    cgroups.resume(&paths.cgroup);
    underlay::make_node(cluster, record, node)?;
    write_config(&paths, record.shape.nodes().len())?;
    for part in [Part::Containerd, Part::Daemon] {
        ensure(part, &paths, [&cluster.name, &name], program)?;
    }
    Ok(())
}

/// Whether a node has no network. This is so before its first start and after a power cut.
pub(crate) fn is_off(paths: &NodePaths) -> Result<bool, DevError> {
    let path = paths.netns();
    Ok(netns::find(&path).map_err(DevError::io("open", &path))?.is_none())
}

/// Simulates a power failure: kills all processes at once, and removes what a reboot would remove.
pub(crate) fn cut_power(paths: &NodePaths) -> Result<(), DevError> {
    Cgroups::find()?.end(&paths.cgroup)?;
    cleanup::forget_boot(paths)?;
    let path = paths.netns();
    netns::remove(&path).map_err(DevError::io("remove", &path))
}

/// Kills one part. Processes that the part started keep running.
pub(crate) fn kill(part: Part, paths: &NodePaths) -> Result<(), DevError> {
    Process::find(&part.pid_file(paths)).map_or(Ok(()), |process| process.kill())
}

/// Starts a part unless it runs, and waits until it answers.
fn ensure(part: Part, paths: &NodePaths, words: [&str; 2], program: &Path) -> Result<(), DevError> {
    let file = part.pid_file(paths);
    let mut child = match Process::find(&file) {
        Some(_) => None,
        None => Some(start(part, paths, words, program)?),
    };
    let wanted = format!("{} of {} answers", part.name(), words[1]);
    let socket = part.socket(paths);
    let end = || tail(part, paths);
    wait::until(&wanted, START, || {
        // An earlier process may have left its socket, but connecting to it fails.
        let Err(refusal) = UnixStream::connect(&socket) else { return Ok(Ok(())) };
        match child.as_mut().map(|it| it.try_wait().ok().flatten()) {
            // Another process of this part runs, started by a command that was killed. The new
            // process exits in that case.
            _ if Process::find(&file).is_some() => {}
            Some(Some(status)) => {
                let why = format!("{} of {} exited ({status}); {}", part.name(), words[1], end());
                return Err(DevError::Refused(why));
            }
            Some(None) => {}
            // The running process was about to end, so start a new one.
            None => child = Some(start(part, paths, words, program)?),
        }
        Ok(Err(refusal.to_string()))
    })
    .map_err(|error| match error {
        DevError::TooLate { wanted, seconds, seen } => {
            DevError::TooLate { wanted, seconds, seen: format!("{seen}; {}", end()) }
        }
        other => other,
    })
}

/// Writes the configuration files of both programs. The daemon's file is written only once, so users
/// can add settings to it.
fn write_config(paths: &NodePaths, nodes: usize) -> Result<(), DevError> {
    containerd::write_config(paths)?;
    let path = daemon_config(paths);
    if path.exists() {
        return Ok(());
    }
    // All nodes share this machine's disk.
    let mut text = String::from("pool_free_space = \"128m\"\n");
    if nodes > FEW_NODES {
        text += &format!("max_concurrent_starts = {}\n", (CONCURRENT_STARTS / nodes).max(1));
    }
    fs::write(&path, text).map_err(DevError::io("make", &path))
}
