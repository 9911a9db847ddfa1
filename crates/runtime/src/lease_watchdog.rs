//! Kills containers whose lease has ended, also while the daemon and containerd are dead or hang.
//!
//! The daemon writes the time of the last contact with the managers into a directory, and a file with the
//! length of each lease. One process, `swarm lease-watchdog DIR CGROUP...`, reads them until no lease is
//! left. It needs only these files and the kernel. See `docs/decisions/0018-one-writer.md`.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use rustix::time::{ClockId, clock_gettime};
use swarm_types::TaskId;

use crate::Runtime;
use crate::stats::cgroup::Hierarchies;

/// First argument of the program, which selects this process. Also the name of its cgroup.
pub const COMMAND: &str = "lease-watchdog";
/// The directory of the leases, in the run directory.
pub const DIR: &str = "leases";
/// File with the time of the last contact, counted from the start of the host.
const CONTACT: &str = "last-contact";
const PROCESSES: &str = "cgroup.procs";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Lets a working daemon act first, so that it knows why the process has ended.
const KILL_DELAY: Duration = Duration::from_millis(100);

/// The leases of a node, as the daemon and the watchdog share them.
#[derive(Clone, Debug)]
pub struct LeaseWatchdog {
    dir: PathBuf,
    /// The parent cgroup of all containers, in each hierarchy that tracks or freezes processes.
    cgroups: Vec<PathBuf>,
}

impl Runtime {
    /// The watchdog of this runtime's containers. No process runs for it before the first lease.
    #[must_use]
    pub fn lease_watchdog(&self, run_dir: &Path) -> LeaseWatchdog {
        let parent = self.options.cgroup_parent.trim_start_matches('/');
        let roots = Hierarchies::of_host().into_iter().flat_map(Hierarchies::of_processes);
        let cgroups = roots.map(|root| root.join(parent)).collect();
        LeaseWatchdog { dir: run_dir.join(DIR), cgroups }
    }
}

impl LeaseWatchdog {
    /// Time since the last contact; `None` if there was none since the host has started.
    #[must_use]
    pub fn contact_age(&self) -> Option<Duration> {
        let contact = self.read(CONTACT)?;
        uptime().checked_sub(contact)
    }

    /// Records a contact at `at`, which is a result of [`uptime`].
    ///
    /// # Errors
    ///
    /// The file cannot be written. The leases then count from the contact before.
    pub fn renew(&self, at: Duration) -> io::Result<()> {
        self.write(CONTACT, at)
    }

    /// Whether the task has a lease here.
    #[must_use]
    pub fn watches(&self, task: TaskId) -> bool {
        self.dir.join(task.as_str()).exists()
    }

    /// Sets or removes the lease of a task. The change is in effect when this returns.
    ///
    /// # Errors
    ///
    /// The file cannot be written, or the watchdog does not start.
    pub fn set(&self, task: TaskId, lease: Option<Duration>) -> io::Result<()> {
        match lease {
            Some(lease) => self.write(task.as_str(), lease).and_then(|()| self.ensure_running()),
            None if self.watches(task) => fs::remove_file(self.dir.join(task.as_str())),
            None => Ok(()),
        }
    }

    /// Starts the process if a lease needs it and none runs.
    ///
    /// # Errors
    ///
    /// It does not start, or cannot leave the cgroup of the daemon.
    pub fn ensure_running(&self) -> io::Result<()> {
        if self.tasks()?.is_empty() {
            return Ok(());
        }
        if self.cgroups.is_empty() {
            return Err(io::Error::other("no cgroup hierarchy is mounted"));
        }
        // The new process inherits the lock.
        let lock = File::open(&self.dir)?;
        if !try_lock(&lock)? {
            return Ok(());
        }
        // This path also works after an upgrade has replaced the program's file.
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.arg0("swarm").arg(COMMAND).arg(std::path::absolute(&self.dir)?).args(&self.cgroups);
        command.current_dir("/").process_group(0).stdout(Stdio::null()).stderr(Stdio::null());
        // tokio reaps the child when it exits.
        let mut child = command.stdin(lock).spawn()?;
        let pid = child.id().ok_or(Errno::SRCH)?;
        // Without permission to lower its OOM score, the watchdog keeps the daemon's score.
        let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), "-1000");
        // `systemctl kill` and `systemctl freeze` reach every process in the cgroup of the daemon.
        let moved = self.cgroups.iter().map(|parent| parent.join(COMMAND)).try_for_each(|own| {
            fs::create_dir_all(&own)?;
            fs::write(own.join(PROCESSES), pid.to_string())
        });
        moved.inspect_err(|_| drop(child.start_kill()))
    }

    fn tasks(&self) -> io::Result<Vec<TaskId>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        Ok(entries.flatten().filter_map(|it| it.file_name().to_str()?.parse().ok()).collect())
    }

    fn expired(&self) -> Vec<TaskId> {
        let mut tasks = self.tasks().unwrap_or_default();
        let age = self.contact_age().unwrap_or(Duration::MAX).saturating_sub(KILL_DELAY);
        tasks.retain(|task| self.read(task.as_str()).is_some_and(|lease| age >= lease));
        tasks
    }

    /// Errors are ignored: the cgroup may not exist, and the next poll tries again.
    fn kill(&self, task: TaskId) {
        let cgroups: Vec<PathBuf> =
            self.cgroups.iter().flat_map(|parent| subtree(parent.join(task.as_str()))).collect();
        for cgroup in &cgroups {
            let _ = fs::write(cgroup.join("cgroup.kill"), "1");
            // Version 1 lacks that file, and so does Linux before 5.14.
            let processes = fs::read_to_string(cgroup.join(PROCESSES)).unwrap_or_default();
            for pid in processes.lines().filter_map(|it| Pid::from_raw(it.parse().ok()?)) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        // On version 1, a frozen process dies only after the thaw. It executes nothing in between.
        for cgroup in &cgroups {
            let _ = fs::write(cgroup.join("freezer.state"), "THAWED");
        }
    }

    fn read(&self, name: &str) -> Option<Duration> {
        fs::read_to_string(self.dir.join(name)).ok()?.parse().ok().map(Duration::from_millis)
    }

    /// Does not sync: a reboot ends all containers, and a busy disk must not delay a renewal.
    fn write(&self, name: &str, time: Duration) -> io::Result<()> {
        let temporary = self.dir.join(format!(".{name}"));
        fs::create_dir_all(&self.dir)?;
        fs::write(&temporary, time.as_millis().to_string())?;
        fs::rename(temporary, self.dir.join(name))
    }
}

/// Runs the watchdog in this process. Standard input is the locked directory.
///
/// # Errors
///
/// The directory is missing in `args`, or its lock fails.
pub fn run(args: impl Iterator<Item = OsString>) -> io::Result<()> {
    let mut paths = args.map(PathBuf::from);
    let dir = paths.next().ok_or(ErrorKind::InvalidInput)?;
    let watchdog = LeaseWatchdog { dir, cgroups: paths.collect() };
    let lock = io::stdin();
    // The name is only for `ps`.
    let _ = fs::write("/proc/self/comm", COMMAND);
    let is_idle = || watchdog.tasks().is_ok_and(|tasks| tasks.is_empty());
    loop {
        // The kill repeats, because a start that hangs in containerd may still create a process.
        watchdog.expired().into_iter().for_each(|task| watchdog.kill(task));
        if is_idle() {
            flock(&lock, FlockOperation::Unlock)?;
            // The daemon may have added a lease just before the unlock, and rely on this process.
            if is_idle() || !try_lock(&lock)? {
                return Ok(());
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Removes the watchdog's cgroup below `parent`. Blocks for up to two seconds, in which a watchdog without
/// leases ends.
pub fn remove_cgroup(parent: &Path) {
    for _ in 0..10 {
        match fs::remove_dir(parent.join(COMMAND)) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => {
                std::thread::sleep(POLL_INTERVAL)
            }
            _ => return,
        }
    }
}

/// Time since the start of the host, including its sleep. No change of the wall clock affects it.
#[must_use]
pub fn uptime() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

fn try_lock(file: impl AsFd) -> io::Result<bool> {
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(Errno::WOULDBLOCK) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// A cgroup and all that an init system in its container has made below it.
fn subtree(root: PathBuf) -> Vec<PathBuf> {
    let mut all = Vec::new();
    let mut open = vec![root];
    while let Some(cgroup) = open.pop() {
        let entries = fs::read_dir(&cgroup).into_iter().flatten().flatten();
        open.extend(entries.map(|it| it.path()).filter(|it| it.is_dir()));
        all.push(cgroup);
    }
    all
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn lease_expires_after_its_length_and_without_any_contact() {
        let dir = tempfile::tempdir().unwrap();
        let watchdog = LeaseWatchdog { dir: dir.path().to_owned(), cgroups: Vec::new() };
        watchdog.write(TaskId::MIN.as_str(), SECOND).unwrap();
        watchdog.write(TaskId::MAX.as_str(), 600 * SECOND).unwrap();
        assert_eq!(watchdog.expired().len(), 2);

        watchdog.renew(uptime() - 2 * SECOND).unwrap();
        assert_eq!(watchdog.expired(), [TaskId::MIN]);

        watchdog.set(TaskId::MIN, None).unwrap();
        assert!(watchdog.expired().is_empty());
    }

    #[test]
    #[ignore = "needs root"]
    fn kill_ends_a_frozen_process_in_a_child_cgroup_of_each_hierarchy() {
        for root in Hierarchies::of_host().unwrap().of_processes() {
            let parent = root.join(format!("swarm-test-lease-{}", std::process::id()));
            let cgroup = parent.join(TaskId::MIN.as_str()).join("init.scope");
            fs::create_dir_all(&cgroup).unwrap();
            let mut child = std::process::Command::new("sleep").arg("20").spawn().unwrap();
            fs::write(cgroup.join(PROCESSES), child.id().to_string()).unwrap();
            for (file, value) in [("freezer.state", "FROZEN"), ("cgroup.freeze", "1")] {
                if cgroup.join(file).exists() {
                    fs::write(cgroup.join(file), value).unwrap();
                }
            }

            LeaseWatchdog { dir: PathBuf::new(), cgroups: vec![parent] }.kill(TaskId::MIN);

            assert_eq!(child.wait().unwrap().signal(), Some(9), "{root:?}");
            cgroup.ancestors().take(3).for_each(|it| fs::remove_dir(it).unwrap());
        }
    }
}
