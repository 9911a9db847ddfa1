//! Ends the processes that a command has started: those of its session.

use std::fs;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};

/// Maximum number of rounds. New processes may appear while the others are killed.
const ROUNDS: usize = 10;

/// Kills the session of a command. `leader` is the id of its first process on this host. Processes
/// that ignore SIGHUP keep running, as after a terminal was closed: `nohup` starts programs this
/// way. `cgroup` is the container's id. It shows whether the process id was reused by another
/// program.
pub(super) fn end(leader: u32, cgroup: &str) {
    for _ in 0..ROUNDS {
        let members = members(Path::new("/proc"), leader, cgroup);
        if members.is_empty() {
            return;
        }
        for member in members {
            if let Some(pid) = Pid::from_raw(member) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

fn members(processes: &Path, leader: u32, cgroup: &str) -> Vec<i32> {
    let entries = fs::read_dir(processes).into_iter().flatten().flatten();
    let member = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let read = |file| fs::read_to_string(entry.path().join(file)).ok();
        let is_member = session(&read("stat")?) == Some(leader)
            && read("cgroup")?.contains(cgroup)
            && !ignores_hangup(&read("status")?);
        is_member.then_some(pid)
    };
    entries.filter_map(member).collect()
}

/// The session in `/proc/PID/stat` of a process that has not ended. The name before it may contain spaces.
fn session(stat: &str) -> Option<u32> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    (fields.next()? != "Z").then(|| fields.nth(2)?.parse().ok())?
}

fn ignores_hangup(status: &str) -> bool {
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    ignored & (1 << (Signal::HUP.as_raw() - 1)) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_has_the_processes_that_a_closing_terminal_ends() {
        let dir = tempfile::tempdir().unwrap();
        for (pid, stat, cgroup, ignored) in [
            ("10", "10 (sh) S 1 10 10 0 -1", "/swarm/task", 0),
            ("11", "11 (a) b) c) S 10 11 10 0 -1", "/swarm/task", 0),
            ("12", "12 (nohup) S 10 12 10 0 -1", "/swarm/task", 1),
            ("13", "13 (sh) Z 10 13 10 0 -1", "/swarm/task", 0),
            ("14", "14 (other) S 1 14 14 0 -1", "/swarm/task", 0),
            ("15", "15 (later) S 1 10 10 0 -1", "/swarm/other", 0),
        ] {
            let at = dir.path().join(pid);
            fs::create_dir(&at).unwrap();
            fs::write(at.join("stat"), stat).unwrap();
            fs::write(at.join("cgroup"), format!("0::{cgroup}\n")).unwrap();
            fs::write(at.join("status"), format!("SigBlk:\t0\nSigIgn:\t{ignored:016x}\n")).unwrap();
        }
        fs::create_dir(dir.path().join("sys")).unwrap();

        let mut found = members(dir.path(), 10, "task");

        found.sort_unstable();
        assert_eq!(found, [10, 11]);
    }
}
