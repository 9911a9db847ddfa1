//! Control groups, which list every process of a node.
//!
//! A process joins its group before it does anything else, so its child processes are in the group
//! too. The kernel does not remove a group with processes in it, and no process can join a removed
//! group. So once a group is removed, no process of the node is left.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use swarm_disk::mountinfo::{self, HostMount};

use crate::DevError;
use crate::paths::PREFIX;
use crate::process::{self, Motion};
use crate::wait::until;

/// How long processes may take to react to a signal, and how long the removal of their groups may
/// take.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);
const PROCESSES: &str = "cgroup.procs";
const MOUNTS: &str = "/proc/self/mountinfo";

/// The hierarchies of this host.
#[derive(Clone, Debug)]
pub(crate) struct Cgroups {
    /// The hierarchy that lists the processes.
    followed: PathBuf,
    all: Vec<PathBuf>,
}

impl Cgroups {
    pub(crate) fn find() -> Result<Self, DevError> {
        let mounts = fs::read_to_string(MOUNTS).map_err(DevError::io("read", Path::new(MOUNTS)))?;
        Self::read(&mounts).ok_or_else(|| {
            let why = io::Error::new(ErrorKind::NotFound, "no cgroup hierarchy is mounted");
            DevError::io("find", Path::new("/sys/fs/cgroup"))(why)
        })
    }

    /// Uses version 2 if it is mounted, even next to version 1. Otherwise uses a hierarchy of
    /// version 1 that a process can join without further settings.
    fn read(mounts: &str) -> Option<Self> {
        let mut best: Option<(u8, PathBuf)> = None;
        let mut all = Vec::new();
        for HostMount { point, kind, options, .. } in mountinfo::mounts(mounts) {
            let rank = match kind.as_str() {
                "cgroup2" => 3,
                "cgroup" if options.contains("name=systemd") || options.contains("pids") => 2,
                "cgroup" if options.contains("cpuset") => 0,
                "cgroup" => 1,
                _ => continue,
            };
            if rank > best.as_ref().map_or(0, |(rank, _)| *rank) {
                best = Some((rank, point.clone()));
            }
            all.push(point);
        }
        best.map(|(_, followed)| Self { followed, all })
    }

    /// Whether this process is in a node of any cluster. In a node, a command could stop or kill
    /// itself, and it would see the node's network instead of the host's.
    pub(crate) fn is_in_node() -> Result<bool, DevError> {
        let own = Path::new("/proc/self/cgroup");
        let groups = fs::read_to_string(own).map_err(DevError::io("read", own))?;
        Ok(groups.contains(&format!(":/{PREFIX}")))
    }

    pub(crate) fn make(&self, group: &str) -> Result<(), DevError> {
        let dir = self.followed.join(group);
        fs::create_dir_all(&dir).map_err(DevError::io("make", &dir))
    }

    /// Moves this process into a group. The group must exist.
    pub(crate) fn join(&self, group: &str) -> Result<(), DevError> {
        let file = self.followed.join(group).join(PROCESSES);
        fs::write(&file, "0").map_err(DevError::io("join", &file))
    }

    /// Stops (SIGSTOP) all processes in a group and its subgroups, and waits until each has stopped or is
    /// frozen. A frozen one, as in a paused container, takes no signal, and stays frozen.
    pub(crate) fn pause(&self, group: &str) -> Result<(), DevError> {
        let dir = self.followed.join(group);
        until(&format!("SIGSTOP reaches every process in cgroup {group}"), KILL_TIMEOUT, || {
            let mut left = members(&dir);
            left.retain(|pid| process::motion(*pid) == Motion::Going);
            // Read last: until it has stopped, a process of the node can still thaw a container.
            let frozen = self.frozen(group);
            left.retain(|pid| !frozen.contains(pid));
            signal_all(&left, Signal::STOP);
            Ok(if left.is_empty() { Ok(()) } else { Err(format!("pids {left:?}")) })
        })
    }

    /// Continues the processes that [`Cgroups::pause`] stopped. The signal also discards a SIGSTOP that
    /// waits for a frozen process.
    pub(crate) fn resume(&self, group: &str) {
        let mut pids = members(&self.followed.join(group));
        pids.retain(|pid| process::motion(*pid) == Motion::Stopped);
        pids.extend(self.frozen(group));
        signal_all(&pids, Signal::CONT);
    }

    fn frozen(&self, group: &str) -> Vec<i32> {
        self.all.iter().flat_map(|root| frozen_members(&root.join(group))).collect()
    }

    /// Kills all processes in a group and its subgroups, and removes the group in every hierarchy.
    pub(crate) fn end(&self, group: &str) -> Result<(), DevError> {
        until(&format!("the end of every process in cgroup {group}"), KILL_TIMEOUT, || {
            signal_all(&members(&self.followed.join(group)), Signal::KILL);
            self.all.iter().for_each(|root| thaw(&root.join(group)));
            let left: Vec<PathBuf> =
                self.all.iter().map(|root| root.join(group)).filter(|dir| !gone(dir)).collect();
            let pids = || left.iter().flat_map(|dir| members(dir)).collect::<Vec<_>>();
            Ok(if left.is_empty() { Ok(()) } else { Err(format!("{left:?}, pids {:?}", pids())) })
        })
    }
}

/// Processes in the frozen groups at or below `dir`, of either version.
fn frozen_members(dir: &Path) -> Vec<i32> {
    let has_line = |file, line| {
        fs::read_to_string(dir.join(file)).is_ok_and(|text| text.lines().any(|it| it == line))
    };
    if has_line("freezer.state", "FROZEN") || has_line("cgroup.events", "frozen 1") {
        return members(dir);
    }
    below(dir).iter().flat_map(|dir| frozen_members(dir)).collect()
}

/// Thaws a group of version 1 and its subgroups. A process that is frozen there ignores SIGKILL.
fn thaw(dir: &Path) {
    let state = dir.join("freezer.state");
    if state.exists() {
        // The group may have been removed.
        let _ = fs::write(state, "THAWED");
        below(dir).iter().for_each(|dir| thaw(dir));
    }
}

fn signal_all(pids: &[i32], signal: Signal) {
    for pid in pids {
        // The process may have ended.
        if let Some(pid) = Pid::from_raw(*pid) {
            let _ = kill_process(pid, signal);
        }
    }
}

/// Processes in a group and its subgroups.
fn members(dir: &Path) -> Vec<i32> {
    let own = fs::read_to_string(dir.join(PROCESSES)).unwrap_or_default();
    let own = own.lines().filter_map(|pid| pid.parse().ok());
    own.chain(below(dir).iter().flat_map(|dir| members(dir))).collect()
}

fn below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    dirs.map(|entry| entry.path()).collect()
}

/// Removes the group and its subgroups as far as possible. Returns true if the group is gone.
fn gone(dir: &Path) -> bool {
    for child in below(dir) {
        gone(&child);
    }
    match fs::remove_dir(dir) {
        Err(error) => error.kind() == ErrorKind::NotFound,
        Ok(()) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_2_is_followed_where_it_is() {
        let hybrid = "\
30 25 0:26 / /sys/fs/cgroup/cpuset rw - cgroup cgroup rw,cpuset
31 25 0:27 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids
32 25 0:28 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw
";
        let (first, _) = hybrid.split_at(hybrid.find("32 ").unwrap());

        let both = Cgroups::read(hybrid).unwrap();

        assert_eq!(both.followed, Path::new("/sys/fs/cgroup/unified"));
        assert_eq!(both.all.len(), 3);
        assert_eq!(Cgroups::read(first).unwrap().followed, Path::new("/sys/fs/cgroup/pids"));
        assert!(Cgroups::read("22 27 0:21 / /proc rw - proc proc rw\n").is_none());
    }
}
