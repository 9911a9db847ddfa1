//! A daemon with its containerd.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, SystemTime};

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::{Pid, Signal, kill_process};
use swarm_storage::pool::Pool;
use tempfile::TempDir;
use testbed::{Containerd, Format, Layers};
use testkit::built;

use crate::{Netns, Ran, until};

/// Where the logs of failed tests are kept, a directory each.
const FAILED_LOGS_DIR: &str = "/var/tmp/swarm-node-test";
/// Lines of the daemon's log that a failed test shows.
const LOG_TAIL_LINES: usize = 60;

/// One node. Dropping it ends everything it started.
#[derive(Debug)]
pub struct Node {
    program: PathBuf,
    /// Further words of the daemon's command line.
    arguments: Vec<String>,
    netns: Netns,
    // Declared before the directory they live in: ended first.
    daemon: Mutex<Option<Child>>,
    containerd: Mutex<Containerd>,
    dir: TempDir,
}

impl Node {
    /// Starts containerd and a daemon that is part of no cluster.
    ///
    /// # Panics
    ///
    /// When one of them does not come up.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// As [`Node::start`], with further words on the daemon's command line.
    ///
    /// # Panics
    ///
    /// As [`Node::start`].
    #[must_use]
    pub fn start_with(arguments: &[&str]) -> Self {
        // `scripts/test` removes what a killed test left: it finds the process id in the name.
        let prefix = format!("sn{}-", std::process::id());
        let dir = tempfile::Builder::new().prefix(&prefix).tempdir_in("/var/tmp");
        let dir = dir.unwrap_or_else(|why| panic!("make a directory: {why}"));
        let below = dir.path().join("c");
        fs::create_dir(&below).unwrap_or_else(|why| panic!("make {below:?}: {why}"));
        let netns = Netns::new();
        // Tasks on the host's network get containerd's: it lives beside the daemon.
        let containerd = Mutex::new(netns.run(|| Containerd::start(&below)));
        let arguments = arguments.iter().map(|&word| word.to_owned()).collect();
        let daemon = Mutex::new(None);
        let node = Self { program: program(), arguments, netns, daemon, containerd, dir };
        node.start_daemon();
        node
    }

    /// As [`Node::start`], founds a cluster too.
    ///
    /// # Panics
    ///
    /// As [`Node::start`], and when the cluster cannot be founded.
    #[must_use]
    pub fn founded() -> Self {
        let node = Self::start();
        let _ = node.swarm(&["init"]).ok();
        node
    }

    /// As [`Node::founded`], with the image `busybox:test`.
    ///
    /// # Panics
    ///
    /// As [`Node::founded`], and when the image cannot be loaded.
    #[must_use]
    pub fn ready() -> Self {
        Self::ready_with(&[])
    }

    /// As [`Node::ready`], with further words on the daemon's command line.
    ///
    /// # Panics
    ///
    /// As [`Node::ready`].
    #[must_use]
    pub fn ready_with(arguments: &[&str]) -> Self {
        let node = Self::start_with(arguments);
        let _ = node.swarm(&["init"]).ok();
        let archive = node.archive(Format::DockerArchive);
        let _ = node.swarm(&["image", "load", "-i", &archive]).ok();
        node
    }

    /// Its directory: `state`, `run`, `daemon.log`, and `c` for containerd's things.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The daemon's socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.dir().join("run/swarm.sock")
    }

    /// The network the node is in.
    #[must_use]
    pub fn netns(&self) -> &Netns {
        &self.netns
    }

    /// Kills containerd and starts it again; containers live on.
    ///
    /// # Panics
    ///
    /// When it does not come up.
    pub fn restart_containerd(&self) {
        let containerd = &self.containerd;
        self.netns.run(|| match containerd.lock() {
            Ok(mut containerd) => containerd.restart(),
            Err(_) => panic!("an earlier restart failed"),
        });
    }

    /// Kills the daemon and all containers, forgets what a reboot forgets, and starts the daemon.
    /// The bridge and the rules of the host stay.
    ///
    /// # Panics
    ///
    /// When containerd or the daemon does not come up.
    pub fn reboot(&self) {
        self.kill_daemon();
        // The daemon leaves runc its default directory, which all nodes of this machine share.
        let runc = Path::new("/run/containerd/runc/swarm");
        let states: Vec<PathBuf> = self.containers().iter().map(|id| runc.join(id)).collect();
        let containerd = &self.containerd;
        self.netns.run(|| match containerd.lock() {
            Ok(mut containerd) => containerd.reboot(),
            Err(_) => panic!("an earlier restart failed"),
        });
        for state in states {
            let _ = fs::remove_dir_all(state);
        }
        close_pool(&self.dir().join("state"));
        self.lose_uptime();
        let run = self.dir().join("run");
        testbed::unmount_below(&run);
        fs::remove_dir_all(&run).unwrap_or_else(|why| panic!("remove {run:?}: {why}"));
        self.start_daemon();
    }

    /// Leaves a stopped manager only the wall clock to tell how long it was off, as a reboot does.
    pub fn lose_uptime(&self) {
        // A worker has no such file.
        let _ = fs::remove_file(self.dir().join("state/raft/clock"));
    }

    /// Moves the run directories of daemon and containerd into memory, where a real host has them.
    /// Call it before the first container.
    ///
    /// # Panics
    ///
    /// When they cannot be mounted, or containerd or the daemon does not come up.
    pub fn mount_run_dirs(&self) {
        self.kill_daemon();
        testbed::unmount_below(&self.dir().join("run"));
        for point in ["run", "c/state"].map(|path| self.dir().join(path)) {
            mount("tmpfs", &point, "tmpfs", MountFlags::empty(), c"mode=755")
                .unwrap_or_else(|why| panic!("mount {point:?}: {why}"));
        }
        self.restart_containerd();
        self.start_daemon();
    }

    /// The archive of `busybox:test`, as a path.
    ///
    /// # Panics
    ///
    /// When it cannot be made.
    #[must_use]
    pub fn archive(&self, format: Format) -> String {
        let path = self.dir().join(format!("{format:?}.tar"));
        let archive = testbed::busybox_archive(format, Layers::Plain);
        fs::write(&path, archive).unwrap_or_else(|why| panic!("write {path:?}: {why}"));
        path.display().to_string()
    }

    /// Runs a command against the daemon and waits for its end. Logins to registries are those
    /// of `docker/config.json` in the node's directory.
    ///
    /// # Panics
    ///
    /// When the program is not there.
    #[track_caller]
    pub fn swarm(&self, arguments: &[&str]) -> Ran {
        let output =
            self.command(arguments).output().unwrap_or_else(|why| panic!("run swarm: {why}"));
        Ran::new(format!("swarm {}", arguments.join(" ")), &output)
    }

    /// A command against the daemon, not started; it has no input.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).env("SWARM_SOCKET", self.socket()).stdin(Stdio::null());
        command.env("DOCKER_CONFIG", self.dir().join("docker"));
        command
    }

    /// A daemon's command line with this node's directories; not started.
    #[must_use]
    pub fn daemon_command(&self) -> Command {
        // An optimized program cannot act as an older version.
        let program = if self.level().exists() { &built("swarm") } else { &self.program };
        let mut command = Command::new(program);
        command.arg("daemon").arg("--state-dir").arg(self.dir().join("state"));
        command.arg("--run-dir").arg(self.dir().join("run"));
        command.arg("--containerd").arg(self.dir().join("c/c.sock"));
        if !self.arguments.iter().any(|word| word == "--listen-addr") {
            command.args(["--listen-addr", "127.0.0.1:2377"]);
        }
        command.args(&self.arguments);
        command.stdin(Stdio::null());
        if let Ok(level) = fs::read_to_string(self.level()) {
            command.env("SWARM_TEST_LEVEL", level);
        }
        self.use_clock(&mut command);
        command
    }

    /// Runs `docker` against this node: the words of `line`, then `command`.
    ///
    /// # Panics
    ///
    /// When `docker` is not installed.
    pub fn docker(&self, line: &str, command: &[&str]) -> Ran {
        let host = format!("unix://{}/run/docker.sock", self.dir().display());
        let output =
            Command::new("docker").args(["-H", &host]).args(line.split(' ')).args(command).output();
        Ran::new(line.to_owned(), &output.unwrap_or_else(|why| panic!("run docker: {why}")))
    }

    /// Gives a command the clock of this node, if it was set.
    ///
    /// # Panics
    ///
    /// When the library of the clock was not built.
    pub fn use_clock(&self, command: &mut Command) {
        if self.clock().exists() {
            // Beside the program, where the build puts it.
            command.env("LD_PRELOAD", built("libclock.so"));
            command.env("SWARM_TEST_CLOCK", self.clock());
        }
    }

    /// How far the daemon's wall clock is ahead of the host's. One that runs follows at once if it
    /// was started with a clock of its own.
    ///
    /// # Panics
    ///
    /// When it cannot be told.
    #[track_caller]
    pub fn set_clock(&self, ahead: Duration) {
        self.shift_clock(seconds(ahead));
    }

    /// As [`Node::set_clock`], to a time that may be in the past.
    #[track_caller]
    pub fn set_clock_to(&self, time: SystemTime) {
        let ahead = time.duration_since(SystemTime::now());
        self.shift_clock(ahead.map_or_else(|behind| -seconds(behind.duration()), seconds));
    }

    #[track_caller]
    fn shift_clock(&self, seconds: i64) {
        // Written in place: it is mapped.
        let file = File::options().write(true).create(true).truncate(false).open(self.clock());
        let written = file.and_then(|file| file.write_all_at(&seconds.to_ne_bytes(), 0));
        written.unwrap_or_else(|why| panic!("set the clock: {why}"));
    }

    /// Has the daemon act as a version that knows only that level, from its next start on; as the
    /// present version for `None`.
    ///
    /// # Panics
    ///
    /// When it cannot be told.
    #[track_caller]
    pub fn set_level(&self, level: Option<u32>) {
        let result = match level {
            Some(level) => fs::write(self.level(), level.to_string()),
            None => fs::remove_file(self.level()),
        };
        result.unwrap_or_else(|why| panic!("set the level: {why}"));
    }

    /// Replaces the program of the commands, and of the daemon from its next start on.
    pub fn set_program(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    fn level(&self) -> PathBuf {
        self.dir().join("level")
    }

    fn clock(&self) -> PathBuf {
        self.dir().join("clock")
    }

    /// Runs another daemon inside this node's network to its end.
    ///
    /// # Panics
    ///
    /// When it does not end in time.
    #[track_caller]
    #[must_use]
    pub fn run_daemon(&self, command: Command) -> Ran {
        let mut command = command;
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let line = format!("{command:?}");
        let mut child = self.spawn(&mut command);
        until("the daemon ends", || match child.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}\n{}", self.log())),
        });
        let output = child.wait_with_output().unwrap_or_else(|why| panic!("wait: {why}"));
        Ran::new(line, &output)
    }

    /// Starts the daemon and waits until it answers.
    ///
    /// # Panics
    ///
    /// When it does not.
    #[track_caller]
    pub fn start_daemon(&self) {
        if let Err(ended) = self.try_start_daemon() {
            panic!("the daemon ended: {ended}");
        }
    }

    /// Starts the daemon and waits until it answers, or ends.
    ///
    /// # Errors
    ///
    /// How it ended and what it wrote.
    ///
    /// # Panics
    ///
    /// When it does neither in time.
    #[track_caller]
    pub fn try_start_daemon(&self) -> Result<(), Ran> {
        self.try_start(self.daemon_command())
    }

    /// Stops the daemon, and starts it with further variables in its environment.
    ///
    /// # Panics
    ///
    /// As [`Node::start_daemon`].
    #[track_caller]
    pub fn restart_daemon_with(&self, variables: &[(&str, &str)]) {
        let _ = self.stop_daemon();
        let mut command = self.daemon_command();
        command.envs(variables.iter().copied());
        self.try_start(command).unwrap_or_else(|ended| panic!("the daemon ended: {ended}"));
    }

    #[track_caller]
    fn try_start(&self, mut command: Command) -> Result<(), Ran> {
        let log = File::options().create(true).append(true).open(self.dir().join("daemon.log"));
        let log = log.unwrap_or_else(|why| panic!("open the log: {why}"));
        let before = self.log().len();
        command.stdout(Stdio::null()).stderr(log);
        let mut child = self.spawn(&mut command);
        let ended = until("the daemon answers", || match child.try_wait() {
            Ok(Some(status)) => Ok(Some(status)),
            _ => match UnixStream::connect(self.socket()) {
                Ok(_) => Ok(None),
                Err(why) => Err(format!("{why}\n{}", self.log())),
            },
        });
        let Some(status) = ended else {
            *self.child() = Some(child);
            return Ok(());
        };
        let stderr = self.log().split_off(before).into_bytes();
        Err(Ran::new(format!("{command:?}"), &Output { status, stdout: Vec::new(), stderr }))
    }

    /// The daemon's process.
    ///
    /// # Panics
    ///
    /// When it does not run.
    #[track_caller]
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child().as_ref().map_or_else(|| panic!("no daemon"), Child::id)
    }

    /// containerd's process.
    ///
    /// # Panics
    ///
    /// When an earlier restart of it failed.
    #[track_caller]
    #[must_use]
    pub fn containerd_pid(&self) -> u32 {
        self.containerd.lock().map_or_else(|_| panic!("no containerd"), |it| it.pid())
    }

    /// Ends the daemon by SIGKILL.
    #[track_caller]
    pub fn kill_daemon(&self) {
        let mut child = self.take();
        child.kill().and_then(|()| child.wait()).unwrap_or_else(|why| panic!("kill: {why}"));
    }

    /// Asks the daemon to end, by SIGTERM, and returns how it did.
    ///
    /// # Panics
    ///
    /// When it does not end in time.
    #[track_caller]
    pub fn stop_daemon(&self) -> ExitStatus {
        let pid = Pid::from_raw(self.pid().cast_signed());
        let pid = pid.unwrap_or_else(|| panic!("stop: the daemon does not run"));
        kill_process(pid, Signal::TERM).unwrap_or_else(|why| panic!("stop: {why}"));
        self.daemon_ended()
    }

    /// Waits until the daemon ends, and returns how it did.
    ///
    /// # Panics
    ///
    /// When it does not end in time.
    #[track_caller]
    pub fn daemon_ended(&self) -> ExitStatus {
        let mut child = self.take();
        until("the daemon ends", || match child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}\n{}", self.log())),
        })
    }

    /// Replaces the state directory by what [`Node::save_state`] kept. The daemon must not run.
    ///
    /// # Panics
    ///
    /// When it cannot be copied.
    #[track_caller]
    pub fn restore_state(&self) {
        self.copy_state(&self.dir().join("saved"));
    }

    /// Replaces the state directory by a copy of the other's. Neither daemon may run.
    ///
    /// # Panics
    ///
    /// When it cannot be copied.
    #[track_caller]
    pub fn take_state_of(&self, other: &Self) {
        self.copy_state(&other.dir().join("state"));
    }

    /// Keeps a copy of the state directory. The daemon must not run.
    ///
    /// # Panics
    ///
    /// When it cannot be copied.
    #[track_caller]
    pub fn save_state(&self) {
        copy(&self.dir().join("state"), &self.dir().join("saved"));
    }

    #[track_caller]
    fn copy_state(&self, from: &Path) {
        let state = self.dir().join("state");
        close_pool(&state);
        fs::remove_dir_all(&state).unwrap_or_else(|why| panic!("{why}"));
        copy(from, &state);
    }

    /// The daemon's log so far.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir().join("daemon.log")).unwrap_or_default()
    }

    fn spawn(&self, command: &mut Command) -> Child {
        let child = self.netns.run(|| command.spawn());
        child.unwrap_or_else(|why| panic!("start {}: {why}", self.program.display()))
    }

    fn child(&self) -> std::sync::MutexGuard<'_, Option<Child>> {
        self.daemon.lock().unwrap_or_else(|_| panic!("poisoned"))
    }

    #[track_caller]
    fn take(&self) -> Child {
        self.child().take().unwrap_or_else(|| panic!("no daemon"))
    }

    /// Keeps the logs and shows the end of the daemon's.
    fn report(&self) {
        let test = thread::current().name().unwrap_or("main").replace("::", "-");
        let logs_dir = Path::new(FAILED_LOGS_DIR).join(test);
        let _ = fs::create_dir_all(&logs_dir);
        for (from, to) in [("daemon.log", "daemon.log"), ("c/log", "containerd.log")] {
            let _ = fs::copy(self.dir().join(from), logs_dir.join(to));
        }
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
        #[expect(clippy::print_stderr, reason = "a failed test says what happened")]
        {
            eprintln!("--- end of the daemon's log, kept in {} ---\n{end}", logs_dir.display());
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if thread::panicking() {
            self.report();
        }
        let daemon = self.daemon.get_mut().ok().and_then(Option::take);
        if let Some(mut daemon) = daemon {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
        // Mounts that a killed daemon left would keep the directory.
        let state = self.dir().join("state");
        close_pool(&state);
        let _ = Pool::remove_trial(&state.join(".swarm-check"), None);
        let run = self.dir().join("run");
        testbed::unmount_below(&run);
        let _ = unmount(&run, UnmountFlags::DETACH);
    }
}

/// Unmounts the pool of a state directory, so that the directory can be copied or removed.
fn close_pool(state: &Path) {
    let _ = Pool::new(&state.join("volumes"), None, 0).close();
}

#[track_caller]
fn copy(from: &Path, to: &Path) {
    close_pool(from);
    let copied = Command::new("cp").arg("--archive").args([from, to]).status();
    assert!(copied.is_ok_and(|status| status.success()), "copy the state directory");
}

/// The terms in which a manager led, as its log tells. One that stood still for a moment tells a
/// second time that it leads, in the same term.
#[must_use]
pub fn terms_led(log: &str) -> BTreeSet<u64> {
    let led = log.split("leadership=Leader { term: ").skip(1);
    led.filter_map(|rest| rest.split(',').next()?.parse().ok()).collect()
}

/// The program under test: the absolute path in `SWARM_PROGRAM`, or else the one built with the test.
#[must_use]
pub fn program() -> PathBuf {
    std::env::var_os("SWARM_PROGRAM").map_or_else(|| built("swarm"), PathBuf::from)
}

fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}
