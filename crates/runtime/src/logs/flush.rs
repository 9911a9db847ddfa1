//! Asks a log writer to write everything that it has received.
//!
//! The writer's pipes stay open until the container's process is deleted, so their end does not
//! show when the log is complete. Instead the reader writes a byte to a FIFO. The writer reads it
//! after it has written everything that was in its pipes before.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat};
use rustix::io::Errno;
use swarm_log_writer::dir;

/// Polling interval.
const PAUSE: Duration = Duration::from_millis(2);
/// Number of polls after which a writer is considered stuck.
const LOOKS: u32 = 500;

/// State of the writer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Writer {
    /// It has written all there was, or does not answer.
    Runs,
    /// There is none.
    Gone,
}

/// Makes the FIFO.
pub(crate) fn make(dir: &Path) -> io::Result<()> {
    match mkfifoat(CWD, dir::flush_fifo(dir), Mode::RUSR | Mode::WUSR) {
        Err(errno) if errno != Errno::EXIST => Err(errno.into()),
        _ => Ok(()),
    }
}

/// Asks the writer to flush, without waiting for it.
pub(super) fn ask(dir: &Path) -> Writer {
    let Some(mut fifo) = open(dir) else { return Writer::Gone };
    // If the FIFO is full, a request is already pending.
    let _ = fifo.write(&[0]);
    Writer::Runs
}

/// Returns when everything written so far can be read, within about a second.
pub(crate) async fn flush_writer(dir: &Path) -> Writer {
    let Some(fifo) = open(dir) else { return Writer::Gone };
    if ask(dir) == Writer::Gone {
        return Writer::Gone;
    }
    for _ in 0..LOOKS {
        if !rustix::io::ioctl_fionread(&fifo).is_ok_and(|waiting| waiting > 0) {
            return Writer::Runs;
        }
        // An exiting writer stores all output, but leaves the request in the FIFO.
        if runs(dir) == Writer::Gone {
            return Writer::Gone;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Writer::Runs
}

/// Whether there is a writer.
pub(crate) fn runs(dir: &Path) -> Writer {
    open(dir).map_or(Writer::Gone, |_| Writer::Runs)
}

/// Opens only while there is a reader.
fn open(dir: &Path) -> Option<File> {
    let nonblock = OFlags::NONBLOCK.bits().cast_signed();
    File::options().write(true).custom_flags(nonblock).open(dir::flush_fifo(dir)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn flush_ends_when_the_writer_exits_without_answering() {
        let log = tempfile::tempdir().unwrap();
        make(log.path()).unwrap();
        let fifo = dir::flush_fifo(log.path());
        let writer = File::options().read(true).write(true).open(fifo).unwrap();
        let mut flush = Box::pin(flush_writer(log.path()));
        assert!(tokio::time::timeout(PAUSE, &mut flush).await.is_err());

        drop(writer);

        assert_eq!(flush.await, Writer::Gone);
    }
}
