//! Runs a program with `bwrap`, in namespaces that show only the given folders and `/usr`.
//!
//! So a link in a volume cannot lead the program to other files of the host.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;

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

    /// Hides `/dev`. Its nodes belong to the host, and a program could change their owner or mode.
    pub(crate) fn without_devices(mut self) -> Self {
        self.mounts.extend(["--tmpfs", "/dev", "--remount-ro", "/dev"].map(OsString::from));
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

    /// The command for a program, with an empty environment and no input. The program and its
    /// children end when the child is dropped or the daemon dies.
    pub(crate) fn command(self, program: &'static str) -> Result<Command, Error> {
        let mut command = Command::new(find("bwrap")?);
        command.args(["--die-with-parent", "--new-session", "--unshare-pid", "--unshare-ipc"]);
        command.args((!self.has_network).then_some("--unshare-net"));
        command.args(["--cap-drop", "ALL"]);
        command.args(CAPABILITIES.into_iter().flat_map(|name| ["--cap-add", name]));
        command.args(SYSTEM.into_iter().flat_map(|path| ["--ro-bind-try", path, path]));
        command.args(["--proc", "/proc", "--dev", "/dev", "--tmpfs", "/tmp"]);
        // Root needs no capability to write to `/proc/sys`, and `bwrap` leaves it writable.
        command.args(["--remount-ro", "/proc"]);
        command.args(self.mounts).arg("--").arg(find(program)?);
        command.env_clear().env("PATH", PATH).stdin(Stdio::null()).kill_on_drop(true);
        Ok(command)
    }
}

pub(crate) fn find(program: &'static str) -> Result<PathBuf, Error> {
    let mut paths = PATH.split(':').map(|folder| Path::new(folder).join(program));
    let package = if program == "bwrap" { "bubblewrap" } else { program };
    paths.find(|path| path.is_file()).ok_or(Error::NotInstalled { program, package })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sandbox_without_devices_cannot_change_the_host() {
        let script = "test ! -w /proc/sys/kernel/core_pattern -a ! -w /usr -a ! -e /dev/null";
        let mut command = Sandbox::default().without_devices().command("sh").unwrap();

        assert!(command.args(["-c", script]).status().await.unwrap().success());
    }
}
