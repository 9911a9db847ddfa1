//! Runs `buildah` as the first process of its own PID and mount namespaces.
//!
//! So the kernel ends all processes of a build and removes its mounts when buildah is killed. buildah is
//! killed when its future is dropped, and when the daemon dies.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::BuildError;
use crate::Error;

/// An empty file in the directory of a build. It replaces the host's settings for buildah.
const EMPTY: &str = "empty";
/// Programs and their packages in Debian.
const PROGRAMS: [(&str, &str); 4] = [
    ("buildah", "buildah"),
    ("runc", "runc"),
    ("setpriv", "util-linux"),
    ("unshare", "util-linux"),
];
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// `ADD` downloads through these proxies. `RUN` does not see them.
const PROXIES: [&str; 6] =
    ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];
/// A longer line of output is split.
const MAX_LINE_BYTES: u64 = 16 << 10;
/// Deadline for a command that only works on the local disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(3600);

/// buildah with its store, and the directory of one build.
pub(super) struct Buildah {
    store: PathBuf,
    dir: PathBuf,
}

pub(super) fn check_installed() -> Result<(), BuildError> {
    let path = path();
    let has = |program: &str| std::env::split_paths(&path).any(|dir| dir.join(program).is_file());
    match PROGRAMS.into_iter().find(|(program, _)| !has(program)) {
        Some((program, package)) => Err(BuildError::NotInstalled { program, package }),
        None => Ok(()),
    }
}

fn path() -> std::ffi::OsString {
    std::env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into())
}

impl Buildah {
    pub(super) fn new(store: &Path, dir: &Path) -> Result<Self, Error> {
        let made = std::fs::write(dir.join(EMPTY), "");
        let made = made.and_then(|()| std::fs::create_dir(dir.join("tmp")));
        made.map_err(Error::io("make a directory for the build"))?;
        Ok(Self { store: store.to_owned(), dir: dir.to_owned() })
    }

    /// The program with its global options.
    pub(super) fn command(&self) -> Command {
        let (empty, tmp) = (self.dir.join(EMPTY), self.dir.join("tmp"));
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare", "--pid", "--kill-child", "--mount-proc"]);
        // With private mounts, a build would keep the file systems of removed containers busy.
        command.args(["--propagation", "slave", "buildah", "--storage-driver", "overlay"]);
        command.arg("--root").arg(&self.store).arg("--runroot").arg(self.dir.join("run"));
        command.arg("--registries-conf").arg(&empty).arg("--registries-conf-dir").arg(&tmp);
        command.env_clear().env("PATH", path()).env("CONTAINERS_CONF", &empty);
        command.env("HOME", &tmp).env("TMPDIR", &tmp).current_dir(&self.dir);
        command.envs(PROXIES.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Runs a short command, and returns what it printed.
    pub(super) async fn output(&self, arguments: &[&str]) -> Result<String, BuildError> {
        let ended = timeout(DISK_TIMEOUT, self.command().args(arguments).output()).await;
        let ended = ended.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let ended = ended.map_err(Error::io("run buildah"))?;
        if !ended.status.success() {
            return Err(failure(&String::from_utf8_lossy(&ended.stderr)));
        }
        Ok(String::from_utf8_lossy(&ended.stdout).trim().to_owned())
    }

    /// Runs `command`, and sends each line that it prints through `rewrite` to `output`.
    pub(super) async fn run(
        &self,
        mut command: Command,
        rewrite: impl Fn(String) -> String + Send + Sync,
        output: &mpsc::Sender<String>,
    ) -> Result<(), BuildError> {
        let failed = |error| Error::io("run buildah")(error);
        // One pipe for both streams keeps the order of the lines.
        let (writer, reader) = pipe::pipe().map_err(failed)?;
        let writer = writer.into_blocking_fd().map_err(failed)?;
        command.stdout(writer.try_clone().map_err(failed)?).stderr(writer);
        let mut child = command.spawn().map_err(failed)?;
        drop(command);
        let (mut reader, mut bytes, mut cause) = (BufReader::new(reader), Vec::new(), None);
        let context = self.dir.join(super::context::DIR).display().to_string();
        while (&mut reader)
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut bytes)
            .await
            .map_err(failed)?
            > 0
        {
            let line = rewrite(String::from_utf8_lossy(&bytes).replace(&context, "."));
            bytes.clear();
            if line.starts_with("Error: ") {
                cause = Some(line.clone());
            }
            // The owner of the build notices a caller that has left.
            let _ = output.send(line).await;
        }
        let status = child.wait().await.map_err(failed)?;
        if status.success() {
            return Ok(());
        }
        Err(failure(&cause.unwrap_or_else(|| format!("buildah failed: {status}"))))
    }
}

fn failure(message: &str) -> BuildError {
    BuildError::Failed(message.trim().trim_start_matches("Error: ").to_owned())
}
