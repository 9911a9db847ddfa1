//! Runs a program in namespaces that show only the given folders and `/usr`.
//!
//! So a link in a volume cannot lead the program to other files of the host. There is no `/dev`,
//! because a program could change the owner or mode of the host's device nodes. Only the given
//! folders are writable, so a link cannot lead the program to fill the memory either.
//!
//! The program is a direct child of the daemon, with the daemon's cgroup and limits. No helper such
//! as `bwrap` or `unshare` is involved, because Ubuntu's `AppArmor` profiles take all capabilities from
//! their children. [`root`] builds the file system, and [`start`] the namespaces and processes.

mod root;
mod seccomp;
mod start;
#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::ioctl::Opcode;

use self::root::Mount;
pub use self::root::forbid_writing_below;
pub(crate) use self::start::Started;
use crate::transfer::Error;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// What a program may see.
#[derive(Debug, Default)]
pub(crate) struct Sandbox {
    mounts: Vec<(PathBuf, Mount)>,
    has_network: bool,
    hides_proc: bool,
    is_low_priority: bool,
    hostname: Option<String>,
    is_pid_2_free: bool,
    admin_ioctls: Option<&'static [Opcode]>,
}

impl Sandbox {
    /// Shows a folder or file of the host read-only at `target`.
    pub(crate) fn read(self, source: &Path, target: &str) -> Self {
        self.mount(target, Mount::Read(source.to_owned()))
    }

    /// Shows a folder of the host at `target`.
    pub(crate) fn write(self, source: &Path, target: &str) -> Self {
        self.mount(target, Mount::Write(source.to_owned()))
    }

    /// Adds an empty, writable folder in memory at `target`.
    pub(crate) fn scratch(self, target: &str) -> Self {
        self.mount(target, Mount::Scratch)
    }

    /// Leaves out `/proc`, which shows the environment of the program.
    pub(crate) const fn without_proc(mut self) -> Self {
        self.hides_proc = true;
        self
    }

    /// Lowers the CPU and I/O priority of the program.
    pub(crate) const fn with_low_priority(mut self) -> Self {
        self.is_low_priority = true;
        self
    }

    /// Gives the program this host name.
    pub(crate) fn with_hostname(mut self, name: &str) -> Self {
        self.hostname = Some(name.to_owned());
        self
    }

    /// Leaves pid 2 unused. In all other sandboxes, the program has that pid.
    pub(crate) const fn without_pid_2(mut self) -> Self {
        self.is_pid_2_free = true;
        self
    }

    /// Grants `CAP_SYS_ADMIN` for these ioctls. Otherwise the program can only work on files: see
    /// [`seccomp`].
    pub(crate) const fn with_admin_ioctls(mut self, ioctls: &'static [Opcode]) -> Self {
        self.admin_ioctls = Some(ioctls);
        self
    }

    fn mount(mut self, target: &str, mount: Mount) -> Self {
        self.mounts.push((target.into(), mount));
        self
    }

    /// Lets the program use the network of the host.
    pub(crate) const fn with_network(mut self) -> Self {
        self.has_network = true;
        self
    }

    /// The command for a program, with an empty environment, no input, and pipes for its output.
    /// Start it with [`Process::spawn`](crate::transfer::process::Process::spawn).
    pub(crate) fn command(self, program: &'static str) -> Result<Command, Error> {
        let program = find(program)?;
        let mut inner = if self.is_low_priority {
            let mut ionice = tokio::process::Command::new(find("ionice")?);
            // The idle class could starve a copy until it times out.
            ionice.args(["--ignore", "--class=best-effort", "-n7"]).arg(program);
            ionice
        } else {
            tokio::process::Command::new(program)
        };
        // Not `/dev/null`: the program could change that file through the descriptor.
        let (no_input, _) = std::io::pipe().map_err(Error::io("create a pipe"))?;
        inner.stdin(no_input).stdout(Stdio::piped()).stderr(Stdio::piped());
        inner.env_clear().env("PATH", PATH);
        Ok(Command { sandbox: self, inner })
    }
}

/// A command that can only start in its sandbox. The methods are those of [`std::process::Command`].
pub(crate) struct Command {
    sandbox: Sandbox,
    inner: tokio::process::Command,
}

impl Command {
    pub(crate) fn arg(&mut self, arg: impl AsRef<OsStr>) -> &mut Self {
        self.args([arg])
    }

    pub(crate) fn args(&mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> &mut Self {
        self.inner.args(args);
        self
    }

    pub(crate) fn env(&mut self, name: &str, value: &str) -> &mut Self {
        self.inner.env(name, value);
        self
    }

    pub(crate) fn stdin(&mut self, input: impl Into<Stdio>) -> &mut Self {
        self.inner.stdin(input);
        self
    }

    pub(crate) fn stdout(&mut self, output: impl Into<Stdio>) -> &mut Self {
        self.inner.stdout(output);
        self
    }
}

pub(crate) fn find(program: &'static str) -> Result<PathBuf, Error> {
    let mut paths = PATH.split(':').map(|folder| Path::new(folder).join(program));
    let package = match program {
        "btrfs" => "btrfs-progs",
        "du" => "coreutils",
        "find" => "findutils",
        "ionice" | "setsid" => "util-linux",
        _ => program,
    };
    paths.find(|path| path.is_file()).ok_or(Error::NotInstalled { program, package })
}
