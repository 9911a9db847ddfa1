//! Container logs: the output of containers.
//!
//! Containerd starts a log writer for each container. It runs until the container's output ends,
//! also while the daemon is stopped.
//!
//! The writer and the format of its files are in [`swarm_log_writer`].
//!
//! - [`flush`]: asks the writer to write what it has received.
//! - [`query`]: finds the first wanted line. [`segment_reader`] reads from there on.
//! - [`follow`]: waits for new lines. Only this part asks containerd, whether the container has
//!   ended.
//! - [`server`]: describes a container to its log server.
//! - [`revive`]: replaces a writer that was killed.
//! - [`search`]: selects lines by a regular expression.
//! - [`retention`]: keeps the logs of removed tasks.

pub(crate) mod flush;
pub(crate) mod follow;
mod position;
mod query;
mod retention;
mod revive;
mod search;
mod segment_reader;
mod server;

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::SystemTime;

pub use follow::LogReader;
pub use position::LogPosition;
pub(crate) use retention::Catalog;
pub use retention::{LOG_RETENTION, LogGap, LogOrigin, LogOwner, StoredLog};
pub use search::{InvalidPattern, LogPattern};
pub use swarm_log_writer::{JOURNAL, LogStream, PROGRAM as LOG_WRITER};

use futures::future::BoxFuture;
use swarm_log_writer::{DIR_FLAG, dir, pipes};

use crate::image::Unpacked;
use crate::{ContainerConfig, Error, Log, Runtime};

/// Which part of a container's output is wanted. The default is all there is now.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogQuery {
    /// Which of its streams.
    pub streams: Streams,
    /// Whether to wait for more.
    pub follow: Follow,
    /// Number of most recent lines; `None` means all.
    pub tail: Option<u64>,
    /// Only lines written then or later.
    pub since: Option<SystemTime>,
    /// Ends at the first line written then or later.
    pub until: Option<SystemTime>,
    /// Continues at the position of an earlier reader. `tail` is ignored then.
    pub after: Option<LogPosition>,
}

/// Which streams of a container.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Streams {
    /// Standard output and error.
    #[default]
    Both,
    /// Standard output.
    Stdout,
    /// Standard error, and messages about lines that could not be written.
    Stderr,
}

/// Whether a reader waits for new lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Follow {
    /// The reader stops after the lines that existed when it began.
    #[default]
    No,
    /// It ends when the container has ended.
    UntilEnd,
}

/// A line a container wrote, or a part of one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogLine {
    /// When it was written, on this host's clock.
    pub at: SystemTime,
    /// The stream that it was written to.
    pub stream: LogStream,
    /// Any bytes, at most 16 KiB, without the newline.
    pub data: Vec<u8>,
    /// Whether no newline follows `data`. The next record of this stream continues the line, unless `data`
    /// is empty: the stream has then ended within the line.
    pub partial: bool,
}

/// The streams of a container, as containerd names them. Empty means nowhere.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Connected {
    pub(crate) stdin: String,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Runtime {
    /// Reads the log of a container. Needs only the log's directory, and works without containerd.
    ///
    /// The result contains everything that the container wrote before the call.
    ///
    /// # Errors
    ///
    /// [`Error::NoLogs`] when this node has no log of the container.
    pub fn logs<'a>(
        &'a self,
        id: &'a str,
        query: &'a LogQuery,
    ) -> BoxFuture<'a, Result<LogReader, Error>> {
        Box::pin(async move { LogReader::open(self.clone(), id, query, None).await })
    }

    /// As [`Runtime::logs`], but returns only whole lines that match. [`LogQuery::tail`] counts matches.
    ///
    /// # Errors
    ///
    /// As [`Runtime::logs`].
    pub fn search_logs<'a>(
        &'a self,
        id: &'a str,
        query: &'a LogQuery,
        pattern: LogPattern,
    ) -> BoxFuture<'a, Result<LogReader, Error>> {
        Box::pin(LogReader::open(self.clone(), id, query, Some(pattern)))
    }

    /// Makes the directory a container's writer works in.
    pub(crate) fn prepare_logs(
        &self,
        config: &ContainerConfig,
        image: &Unpacked,
    ) -> Result<(), Error> {
        let (max_bytes, max_files) = match config.log {
            Log::Files { max_bytes, max_files } => (max_bytes, max_files),
            // The log writer still needs a directory, but stores almost nothing.
            Log::None if config.open_stdin => (1, 1),
            Log::None => return Ok(()),
        };
        let dir = self.log_path(&config.id);
        let reserve = self.options.disk_reserve;
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        made.and_then(|()| flush::make(&dir))
            .and_then(|()| if config.open_stdin { pipes::make(&dir, config.tty) } else { Ok(()) })
            .and_then(|()| dir::Bounds { max_bytes, max_files, reserve }.write(&dir))
            .and_then(|()| {
                server::target(config, image).map_or(Ok(()), |target| target.write(&dir))
            })
            .and_then(|()| {
                config.log_origin.as_ref().map_or(Ok(()), |it| self.logs.register(&config.id, it))
            })
            .map_err(Error::io("make the directory of a container's log"))
    }

    /// Where containerd connects the streams of a container that is about to start. Starts its log writer if
    /// containerd does not.
    pub(crate) fn connect_streams(&self, id: &str) -> Result<Connected, Error> {
        let dir = self.log_path(id);
        if !dir.exists() {
            return Ok(Connected::default());
        }
        pipes::renew(&dir).map_err(Error::io("make the pipes of a container"))?;
        let text = |path: &Path| path.to_string_lossy().into_owned();
        let stdin = pipes::input(&dir).as_deref().map(text).unwrap_or_default();
        if let Some([stdout, stderr]) = pipes::output(&dir) {
            self.start_writer(&dir).map_err(Error::io("start the log writer of a container"))?;
            return Ok(Connected { stdin, stdout: text(&stdout), stderr: text(&stderr) });
        }
        // Use a single query key, because containerd passes multiple keys in arbitrary order.
        let [program, dir] = [&self.options.log_writer, &dir].map(|path| escaped(path));
        let output = format!("binary://{program}?{DIR_FLAG}={dir}");
        Ok(Connected { stdin, stdout: output.clone(), stderr: output })
    }

    /// Starts a log writer that outlives this process.
    fn start_writer(&self, dir: &Path) -> std::io::Result<()> {
        let mut writer = tokio::process::Command::new(&self.options.log_writer);
        writer.arg(DIR_FLAG).arg(dir).process_group(0);
        writer.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // Reaped by tokio when it ends.
        writer.spawn().map(drop)
    }

    pub(crate) fn log_path(&self, id: &str) -> PathBuf {
        self.options.log_dir.join(id)
    }
}

/// A path within a URI.
fn escaped(path: &Path) -> String {
    use std::fmt::Write;
    use std::os::unix::ffi::OsStrExt;

    let mut text = String::new();
    for byte in path.as_os_str().as_bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'/' | b'.' | b'_' | b'-' => {
                text.push(char::from(*byte));
            }
            // Writing to a string cannot fail.
            _ => drop(write!(text, "%{byte:02X}")),
        }
    }
    text
}

/// Whether the directory of a log is there.
fn log_exists(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|found| found.is_dir())
}

#[cfg(test)]
mod tests;
