//! Passes on the output of `btrfs send` at a limited rate, and adds what it omits.
//!
//! A change of owner clears a file's setuid and setgid bits on the receiver. The kernel sends the
//! mode again only if it differs from the mode in the parent.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::time::Instant;

use super::numbers::{
    ATIME, CHMOD, CHOWN, CTIME, END_OF_STREAM, MODE, MTIME, PATH, SYMLINK, UTIMES,
};
use super::stream::{Attributes, MAGIC, MIN_RATE, Reader, STALL_TIMEOUT, STEP_BYTES, encode};
use crate::transfer::process::{Process, piped, within};
use crate::transfer::sandbox::Sandbox;
use crate::transfer::{Error, Progress};

/// How much lost time a sender with a rate limit may make up for.
const MAX_BURST: Duration = Duration::from_millis(100);
const SEND: &str = "send the snapshot";

pub(super) struct Sender<W> {
    output: BufWriter<W>,
    rate_limit: Option<u64>,
    progress: Progress,
    bytes: u64,
    /// When the rate limit allows the bytes so far.
    due: Instant,
}

impl<W: AsyncWrite + Unpin> Sender<W> {
    pub(super) fn new(output: W, rate_limit: Option<u64>, progress: Progress) -> Self {
        let output = BufWriter::with_capacity(STEP_BYTES, output);
        Self { output, rate_limit, progress, bytes: 0, due: Instant::now() }
    }

    /// Returns the bytes sent. The stream gets its end only if the program has succeeded.
    pub(super) async fn run(mut self, mut btrfs: Process, snapshot: &Path) -> Result<u64, Error> {
        let stdout = piped(btrfs.child.stdout.take())?;
        let relay = async {
            let result = self.relay(stdout).await;
            match &result {
                // The program's own error explains an early end.
                Err(Error::Io { cause, .. }) if cause.kind() == io::ErrorKind::UnexpectedEof => {
                    Ok(result)
                }
                _ => result.map(Ok),
            }
        };
        let lacks_modes = btrfs.serve(STALL_TIMEOUT, relay).await??;
        if lacks_modes {
            self.add_modes(snapshot).await?;
        }
        self.add_top_times(snapshot).await?;
        self.end().await
    }

    /// Sends all but the end. Returns whether an existing file got an owner without a mode.
    pub(super) async fn relay(&mut self, stream: impl AsyncRead + Unpin) -> Result<bool, Error> {
        let mut reader = Reader::new(stream, u64::MAX);
        let first = reader.first().await?;
        self.write(&[&MAGIC[..], &first.bytes].concat()).await?;
        let mut is_new_link = false;
        let mut expects_mode = false;
        let mut lacks_modes = false;
        while let Some(command) = reader.next().await? {
            lacks_modes |= expects_mode && command.kind != CHMOD;
            expects_mode = command.kind == CHOWN && !is_new_link;
            match command.kind {
                SYMLINK => is_new_link = true,
                CHOWN => is_new_link = false,
                END_OF_STREAM => break,
                _ => {}
            }
            self.write(&command.bytes).await?;
        }
        Ok(lacks_modes)
    }

    /// Walks the snapshot, because a path in the middle of a stream may be a temporary one.
    async fn add_modes(&mut self, snapshot: &Path) -> Result<(), Error> {
        const ACTION: &str = "list setuid files";
        let mut command = Sandbox::default().read(snapshot, "/volume").command("find")?;
        command.args(["/volume", "!", "-type", "d", "-perm", "/6000", "-printf", r"%m%P\0"]);
        let mut find = Process::spawn("find", command).await?;
        let mut records = BufReader::new(piped(find.child.stdout.take())?).split(0);
        let send = async {
            while let Some(record) = unless_stalled(ACTION, records.next_segment()).await? {
                let parsed = mode_and_path(&record).ok_or(io::ErrorKind::InvalidData.into());
                let (mode, path) = parsed.map_err(Error::io(ACTION))?;
                let chmod = encode(CHMOD, &[(PATH, path), (MODE, &mode.to_le_bytes())].into())?;
                self.write(&chmod).await?;
            }
            Ok(())
        };
        find.serve(STALL_TIMEOUT, send).await
    }

    /// The receiver creates each file in the top folder first, which changes that folder's mtime.
    async fn add_top_times(&mut self, snapshot: &Path) -> Result<(), Error> {
        let top = unless_stalled(SEND, tokio::fs::metadata(snapshot)).await?;
        let time =
            |seconds: i64, nanos: i64| [&seconds.to_le_bytes(), &nanos.to_le_bytes()[..4]].concat();
        let atime = time(top.atime(), top.atime_nsec());
        let mtime = time(top.mtime(), top.mtime_nsec());
        let ctime = time(top.ctime(), top.ctime_nsec());
        let times = [(PATH, &[][..]), (ATIME, &atime), (MTIME, &mtime), (CTIME, &ctime)];
        self.write(&encode(UTIMES, &times.into())?).await
    }

    pub(super) async fn end(mut self) -> Result<u64, Error> {
        self.write(&encode(END_OF_STREAM, &Attributes::new())?).await?;
        unless_stalled(SEND, self.output.shutdown()).await?;
        Ok(self.bytes)
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if let Some(rate) = self.rate_limit {
            self.due += self.due.elapsed().saturating_sub(MAX_BURST);
            self.due += Duration::from_secs_f64(bytes.len() as f64 / rate.max(MIN_RATE) as f64);
            if self.due > Instant::now() {
                tokio::time::sleep_until(self.due).await;
            }
        }
        unless_stalled(SEND, self.output.write_all(bytes)).await?;
        self.bytes += bytes.len() as u64;
        self.progress.add(bytes.len() as u64);
        Ok(())
    }
}

/// A mode with one of the two bits has four octal digits.
fn mode_and_path(record: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, path) = record.split_at_checked(4)?;
    Some((u64::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()?, path))
}

async fn unless_stalled<T>(
    action: &'static str,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, Error> {
    within(STALL_TIMEOUT, action, async { work.await.map_err(Error::io(action)) }).await
}
