//! Turns a process into a process of a node.
//!
//! It first joins the node's cgroup, so that it can be found even if a later step fails. Then it
//! enters the node's network namespace, takes the node's host name, and executes the requested
//! program. Errors on the way become the exit code or go to the log.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, unshare};
use swarm_net::netns;

use crate::cgroup::Cgroups;
use crate::lock::Lock;
use crate::paths::NodePaths;
use crate::process::Process;
use crate::underlay::opened;
use crate::{DevError, containerd};

/// A long-running process of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// `swarm daemon`.
    Daemon,
    /// The containerd of the node.
    Containerd,
}

impl Part {
    /// Name of the part in files and on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Daemon => "daemon",
            Self::Containerd => "containerd",
        }
    }

    pub(crate) fn pid_file(self, paths: &NodePaths) -> PathBuf {
        paths.dir.join(format!("{}.pid", self.name()))
    }

    pub(crate) fn log(self, paths: &NodePaths) -> PathBuf {
        paths.dir.join(format!("{}.log", self.name()))
    }

    /// The socket it answers on.
    pub(crate) fn socket(self, paths: &NodePaths) -> PathBuf {
        match self {
            Self::Daemon => paths.socket(),
            Self::Containerd => paths.containerd_socket(),
        }
    }

    /// Pass the node's own settings as flags, because flags override the files, and the files may
    /// be damaged. All other settings are those of this machine.
    fn command(self, paths: &NodePaths, program: &Path) -> Command {
        let (program, config) = match self {
            Self::Daemon => (program, daemon_config(paths)),
            Self::Containerd => (Path::new("containerd"), containerd::config(paths)),
        };
        let mut command = Command::new(program);
        match self {
            Self::Daemon => {
                command.arg("daemon").arg("--state-dir").arg(paths.state());
                command.arg("--run-dir").arg(paths.run());
                command.arg("--containerd").arg(paths.containerd_socket());
                command.arg("--cgroup-parent").arg(paths.tasks_cgroup());
            }
            Self::Containerd => {
                command.arg("--root").arg(paths.containerd_root());
                command.arg("--state").arg(paths.containerd_state());
                command.arg("--address").arg(paths.containerd_socket());
            }
        }
        command.arg("--config").arg(config);
        command
    }
}

pub(crate) fn daemon_config(paths: &NodePaths) -> PathBuf {
    paths.dir.join("daemon.toml")
}

/// Moves this thread into a node, and this process into its cgroup.
fn enter(paths: &NodePaths, name: &str) -> Result<(), DevError> {
    Cgroups::find()?.join(&paths.system_cgroup())?;
    let path = paths.netns();
    netns::enter(&opened(&path)?).map_err(DevError::io("enter the namespace", &path))?;
    let failed = |error: std::io::Error| DevError::io("name the node in", &path)(error);
    unshare(CloneFlags::CLONE_NEWUTS).map_err(|errno| failed(errno.into()))?;
    rustix::system::sethostname(name.as_bytes()).map_err(|errno| failed(errno.into()))
}

/// Replaces this process by a command in a node's network. It keeps the terminal of the caller.
pub(crate) fn command(
    paths: &NodePaths,
    name: &str,
    program: &Path,
    words: &[OsString],
) -> Result<Infallible, DevError> {
    enter(paths, name)?;
    let (first, rest) = words
        .split_first()
        .ok_or_else(|| DevError::Refused(format!("no command for {name}: give it after `--`")))?;
    // `swarm` means this program, which started the node, and not another version in PATH.
    let first = if first == "swarm" { program.as_os_str() } else { first };
    let mut command = Command::new(first);
    command.args(rest).env("SWARM_SOCKET", paths.socket());
    command.env("CONTAINERD_ADDRESS", paths.containerd_socket());
    Err(DevError::io("run", Path::new(first))(command.exec()))
}

/// Replaces this process by a part of a node, in a new session, with its output in a bounded log.
pub(crate) fn part(
    part: Part,
    paths: &NodePaths,
    name: &str,
    program: &Path,
) -> Result<Infallible, DevError> {
    enter(paths, name)?;
    note(part, paths, name)?;
    // This fails only if the process already leads a session.
    let _ = rustix::process::setsid();
    let log = log_pipe(&part.log(paths), program)?;
    let failed = |error| DevError::io("use the log of", &paths.dir)(error);
    let mut command = part.command(paths, program);
    command.stdin(Stdio::null()).stdout(log.try_clone().map_err(failed)?).stderr(log);
    command.current_dir("/").env_remove("SWARM_SOCKET").env_remove("NOTIFY_SOCKET");
    let refusal = command.exec();
    Err(DevError::io("run", Path::new(command.get_program()))(refusal))
}

/// Records this process as a part of a node. Fails if the part already runs.
fn note(part: Part, paths: &NodePaths, name: &str) -> Result<(), DevError> {
    // After a killed command, two commands may start the same part.
    let _one = Lock::of(&paths.dir)?;
    let file = part.pid_file(paths);
    if let Some(process) = Process::find(&file) {
        let why = format!("{} of {name} runs already, with pid {}", part.name(), process.pid());
        return Err(DevError::Refused(why));
    }
    let own = Path::new("/proc/self/stat");
    let unreadable = || DevError::io("read", own)(std::io::ErrorKind::InvalidData.into());
    Process::this().ok_or_else(unreadable)?.note(&file)
}

/// A pipe into a process that limits the size of the log. The process ends when all writers have
/// closed the pipe.
fn log_pipe(log: &Path, program: &Path) -> Result<std::io::PipeWriter, DevError> {
    let failed = |error| DevError::io("keep the log", log)(error);
    let (reader, writer) = std::io::pipe().map_err(failed)?;
    let mut command = Command::new(program);
    command.args(["dev", "log-keeper"]).arg(log).env_remove("SWARM_SOCKET");
    command.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map_err(failed)?;
    Ok(writer)
}

/// Starts a process that becomes a part of a node: `swarm dev run` ends in [`part`]. Errors before
/// that point go to the same log file.
pub(crate) fn start(
    part: Part,
    paths: &NodePaths,
    words: [&str; 2],
    program: &Path,
) -> Result<std::process::Child, DevError> {
    let path = part.log(paths);
    let failed = |error| DevError::io("open the log", &path)(error);
    let log = File::options().create(true).append(true).open(&path).map_err(failed)?;
    let mut command = Command::new(program);
    command.args(["dev", "run", "--name", words[0], words[1], part.name()]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).env_remove("SWARM_SOCKET");
    command.spawn().map_err(DevError::io("run", program))
}

/// The end of a log, for an error.
pub(crate) fn tail(part: Part, paths: &NodePaths) -> String {
    const LINES: usize = 12;
    let path = part.log(paths);
    let text = fs::read(&path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    let end = lines[lines.len().saturating_sub(LINES)..].join("\n");
    format!("the end of {}:\n{end}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paths::ClusterPaths;

    #[test]
    fn node_state_stays_in_its_directory_despite_config() {
        let paths = ClusterPaths::new(Path::new("/d"), "c").unwrap().node("m1");
        let words = |part: Part| {
            let command = part.command(&paths, Path::new("/swarm"));
            let words: Vec<_> = command.get_args().map(|it| it.to_string_lossy()).collect();
            words.join(" ")
        };

        assert_eq!(
            words(Part::Daemon),
            "daemon --state-dir /d/c/m1/state --run-dir /d/c/m1/run \
             --containerd /d/c/m1/containerd.sock --cgroup-parent /swarm-dev-c/m1/containers \
             --config /d/c/m1/daemon.toml"
        );
        assert_eq!(
            words(Part::Containerd),
            "--root /d/c/m1/containerd --state /d/c/m1/containerd-state \
             --address /d/c/m1/containerd.sock --config /d/c/m1/containerd.toml"
        );
    }
}
