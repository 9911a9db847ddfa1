//! Runs a program with `bwrap`, in namespaces that show only the given folders and `/usr`.
//!
//! So a link in a volume cannot lead the program to other files of the host. There is no `/dev`,
//! because a program could change the owner or mode of the host's device nodes. Only the given
//! folders are writable, so a link cannot lead the program to fill the memory either.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use swarm_types::oom_score;
use tokio::process::Command;

use crate::Error;

/// Folders of programs and libraries. With a merged `/usr`, all but the first are links.
const SYSTEM: [&str; 6] = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/ld.so.cache"];
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Capabilities to read and write files of all owners. `CAP_DAC_READ_SEARCH` is left out, because
/// `open_by_handle_at` would reach files outside of the sandbox.
const CAPABILITIES: [&str; 6] =
    ["CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_MKNOD", "CAP_SETFCAP"];

/// What a program may see.
#[derive(Debug, Default)]
pub(crate) struct Sandbox {
    mounts: Vec<OsString>,
    has_network: bool,
    hides_proc: bool,
    is_low_priority: bool,
    hostname: Option<String>,
    is_pid_2_free: bool,
}

impl Sandbox {
    /// Shows a folder or file of the host read-only at `target`.
    pub(crate) fn read(self, source: &Path, target: &str) -> Self {
        self.mount("--ro-bind", source, target)
    }

    /// Shows a folder of the host at `target`.
    pub(crate) fn write(self, source: &Path, target: &str) -> Self {
        self.mount("--bind", source, target)
    }

    /// Adds an empty, writable folder in memory at `target`.
    pub(crate) fn scratch(mut self, target: &str) -> Self {
        self.mounts.extend(["--tmpfs".into(), target.into()]);
        self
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

    fn mount(mut self, option: &str, source: &Path, target: &str) -> Self {
        self.mounts.extend([option.into(), source.into(), target.into()]);
        self
    }

    /// Lets the program use the network of the host.
    pub(crate) const fn with_network(mut self) -> Self {
        self.has_network = true;
        self
    }

    /// The command for a program, with an empty environment and no input. Start it with
    /// [`Process::spawn`](crate::process::Process::spawn).
    pub(crate) fn command(self, program: &'static str) -> Result<Command, Error> {
        let bwrap = find("bwrap")?;
        // The program would inherit the daemon's OOM score. `choom` replaces itself by `bwrap`.
        let mut command = Command::new(find("choom")?);
        command.args(["-n", &oom_score::UNRESERVED.to_string(), "--"]).arg(bwrap);
        command.args(["--die-with-parent", "--new-session", "--unshare-pid", "--unshare-ipc"]);
        command.args((!self.has_network).then_some("--unshare-net"));
        if let Some(name) = &self.hostname {
            command.args(["--unshare-uts", "--hostname"]).arg(name);
        }
        command.args(self.is_pid_2_free.then_some("--as-pid-1"));
        command.args(["--cap-drop", "ALL"]);
        command.args(CAPABILITIES.into_iter().flat_map(|name| ["--cap-add", name]));
        command.args(SYSTEM.into_iter().flat_map(|path| ["--ro-bind-try", path, path]));
        if !self.hides_proc {
            // Root needs no capability to write to `/proc/sys`, and `bwrap` leaves it writable.
            command.args(["--proc", "/proc", "--remount-ro", "/proc"]);
            // `/proc/1/exe` leads to the file of `bwrap` on a writable mount of the host.
            command.args(["--tmpfs", "/proc/1", "--remount-ro", "/proc/1"]);
        }
        command.args(self.mounts).args(["--remount-ro", "/", "--"]);
        if self.is_pid_2_free {
            // `true` uses up pid 2, and the program replaces the shell as pid 1.
            command.args(["sh", "-c", "/bin/true; exec \"$@\"", "sh"]);
        }
        if self.is_low_priority {
            // The idle class could starve a copy until it times out.
            command.args(["nice", "-n10", "ionice", "--ignore", "--class=best-effort", "-n7"]);
        }
        command.arg(find(program)?).env_clear().env("PATH", PATH).stdin(Stdio::null());
        Ok(command)
    }
}

pub(crate) fn find(program: &'static str) -> Result<PathBuf, Error> {
    let mut paths = PATH.split(':').map(|folder| Path::new(folder).join(program));
    let package = match program {
        "bwrap" => "bubblewrap",
        "choom" => "util-linux",
        _ => program,
    };
    paths.find(|path| path.is_file()).ok_or(Error::NotInstalled { program, package })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root and bubblewrap"]
    async fn program_does_not_inherit_the_oom_score() {
        let mut command = Sandbox::default().command("cat").unwrap();

        let output = command.arg("/proc/self/oom_score_adj").output().await.unwrap();

        assert_eq!(output.stdout, b"900\n", "{output:?}");
    }

    #[tokio::test]
    #[ignore = "needs root and bubblewrap"]
    async fn sandbox_has_no_writable_path_by_default() {
        let script = "for path in / /usr /tmp /dev/null /proc/1/exe /proc/sys/kernel/core_pattern
                      do test ! -w $path || echo $path; done";
        let mut command = Sandbox::default().command("sh").unwrap();

        let output = command.args(["-c", script]).output().await.unwrap();

        assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
    }
}
