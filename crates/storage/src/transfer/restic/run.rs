//! Runs one command of restic in the sandbox, and kills it when it stalls.

use std::ffi::OsStr;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::messages::Messages;
use super::{Repository, address};
use crate::transfer::Error;
use crate::transfer::lines;
use crate::transfer::process::Process;
use crate::transfer::sandbox::{Command, Sandbox};

/// Limit for a command that reads or writes only a few small files of the repository.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Any other command is killed if it moves less than [`MIN_PROGRESS`] bytes in this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Retries and lock refreshes transfer less than this. A copy at the lowest rate limit, 1 KiB/s, transfers
/// more.
const MIN_PROGRESS: u64 = 256 << 10;
/// Limit for a whole command, on a kernel without I/O counters.
const UNMONITORED_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// The list of snapshots is one line, with up to 1 KiB for each.
const MAX_OUTPUT_LINE: usize = 32 << 20;
const NETWORK_FILES: [&str; 6] = [
    "/etc/resolv.conf",
    "/etc/hosts",
    "/etc/nsswitch.conf",
    "/etc/ssl/certs",
    "/etc/pki/tls/certs",
    "/etc/pki/ca-trust",
];

/// What a command does with the repository.
#[derive(Clone, Copy)]
pub(super) enum Access<'a> {
    /// Takes no lock, and sees a repository in a folder read-only.
    Read,
    /// Writes, with this folder as its cache.
    Write(Option<&'a Path>),
}

/// A command of restic that has not started.
pub(super) struct Run<'a> {
    repository: &'a Repository,
    command: Command,
    timeout: Option<Duration>,
}

impl Repository {
    /// Prepares restic in `sandbox`, with low CPU and I/O priority.
    pub(super) fn restic(&self, mut sandbox: Sandbox, access: Access) -> Result<Run<'_>, Error> {
        address::validate(&self.address)?;
        if let Access::Write(_) = access {
            // restic writes the host name into its locks.
            sandbox = sandbox.with_hostname(&self.writer()?.id);
        }
        sandbox = match (self.folder(), access) {
            (Some(folder), Access::Read) => sandbox.read(folder, "/repository"),
            (Some(folder), Access::Write(_)) => sandbox.write(folder, "/repository"),
            (None, _) => (NETWORK_FILES.into_iter().filter(|file| Path::new(file).exists()))
                .fold(sandbox.with_network(), |sandbox, file| sandbox.read(file.as_ref(), file)),
        };
        let (options, temporary): (&[&str], _) = match access {
            Access::Read => (&["--no-cache", "--no-lock"], "/tmp"),
            Access::Write(None) => (&["--no-cache"], "/tmp"),
            Access::Write(Some(cache)) => {
                sandbox = sandbox.write(cache, "/cache");
                (&["--cache-dir=/cache", "--cleanup-cache"], "/cache")
            }
        };
        // A link in a live volume could lead restic to its own keys in `/proc/self/environ`.
        let mut command =
            sandbox.without_proc().scratch("/tmp").with_low_priority().command("restic")?;
        command.args(options);
        for (name, value) in self.environment.iter() {
            command.env(name, value);
        }
        let address = self.folder().map_or(self.address.as_str(), |_| "/repository");
        command.env("RESTIC_REPOSITORY", self.environment.add_login(address).as_str());
        command.env("TMPDIR", temporary).env("HOME", "/tmp");
        Ok(Run { repository: self, command, timeout: None })
    }

    pub(super) fn unreachable(&self, message: String) -> Error {
        Error::Unreachable { address: self.address.clone(), message }
    }
}

impl Run<'_> {
    pub(super) fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.command.args(args);
        self
    }

    /// Limits the whole command to [`OPEN_TIMEOUT`].
    pub(super) fn short(mut self) -> Self {
        self.timeout = Some(OPEN_TIMEOUT);
        self
    }

    /// Makes restic print its status twice a second.
    pub(super) fn with_progress(mut self) -> Self {
        self.command.env("RESTIC_PROGRESS_FPS", "2");
        self
    }

    pub(super) fn input_from(mut self, file: std::fs::File) -> Self {
        self.command.stdin(file);
        self
    }

    pub(super) fn output_to(mut self, file: std::fs::File) -> Self {
        self.command.stdout(file);
        self
    }

    pub(super) async fn finish(self) -> Result<(), Error> {
        self.lines(|_| ()).await
    }

    /// Runs the command to its end, and passes each line of its output to `on_line`.
    pub(super) async fn lines(self, mut on_line: impl FnMut(&str)) -> Result<(), Error> {
        let mut process = Process::spawn("restic", self.command).await?;
        let pid = process.child.id();
        let stdout = process.child.stdout.take();
        let mut messages = Messages::new(self.repository);
        let printed = AtomicU64::new(0);
        let output = lines::for_each(stdout, MAX_OUTPUT_LINE, |line| {
            printed.fetch_add(line.len() as u64, Ordering::Relaxed);
            on_line(line);
            ControlFlow::Continue(())
        });
        let errors = process.watch(|line| messages.push(line));
        let ended = tokio::select! {
            ended = async { tokio::try_join!(output, errors) } => Ok(ended),
            cause = expired(self.timeout, || {
                Some(io_bytes(pid?)?.saturating_sub(printed.load(Ordering::Relaxed)))
            }) => Err(cause),
        };
        let ended = ended.map_err(|cause| messages.timeout(&cause))?;
        let (_, status) = ended.map_err(Error::io("wait for restic"))?;
        if status.success() && !messages.has_failure() {
            Ok(())
        } else {
            Err(messages.error(status))
        }
    }
}

/// Resolves to the cause when the command must be killed.
///
/// restic 0.14 reports no progress for most commands, so `moved_bytes` reads the kernel's counters.
async fn expired(timeout: Option<Duration>, moved_bytes: impl Fn() -> Option<u64>) -> String {
    if let Some(timeout) = timeout {
        tokio::time::sleep(timeout).await;
        return format!("no answer within {} s", timeout.as_secs());
    }
    let mut last_bytes = 0;
    let mut last_progress = Instant::now();
    loop {
        tokio::time::sleep(STALL_TIMEOUT / 10).await;
        let bytes = moved_bytes();
        if let Some(bytes) = bytes.filter(|bytes| *bytes >= last_bytes + MIN_PROGRESS) {
            last_bytes = bytes;
            last_progress = Instant::now();
        }
        let limit = if bytes.is_some() { STALL_TIMEOUT } else { UNMONITORED_TIMEOUT };
        if last_progress.elapsed() >= limit {
            return format!("no progress for {} minutes", limit.as_secs() / 60);
        }
    }
}

/// Bytes that restic has read and written, in files and sockets.
fn io_bytes(restic: u32) -> Option<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{restic}/io")).ok()?;
    let counters = counters.lines().filter_map(|line| line.split_once("char: "));
    counters.map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
}

/// Whether `restic restore` has `--sparse`, which came with 0.15.
pub(super) async fn restores_holes(repository: &Repository) -> Result<bool, Error> {
    let mut has_option = false;
    let help = repository.restic(Sandbox::default(), Access::Read)?.args(["restore", "--help"]);
    help.short().lines(|line| has_option |= line.starts_with("--sparse")).await?;
    Ok(has_option)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn expired_waits_while_bytes_move_and_ends_after_stall() {
        let start = Instant::now();
        let busy = Duration::from_secs(3600);

        expired(None, || Some(start.elapsed().min(busy).as_secs() << 20)).await;

        assert_eq!(start.elapsed(), busy + STALL_TIMEOUT);
    }
}
