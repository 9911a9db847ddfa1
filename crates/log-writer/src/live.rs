//! Sends the output of a container to attached clients.
//!
//! A client creates a FIFO `live-*` in the directory of the log, and requests a flush. The log writer then
//! writes frames to the FIFO. A frame has one byte for the kind, four for the length, and the data.
//!
//! If a client does not read, the container blocks when it writes more output, as in Docker. When the
//! container ends, the writer saves unread output in a file beside the FIFO.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use swarm_disk::{AtomicWrite, Durability};

use crate::LogStream;

/// How the names of the FIFOs begin.
pub const PREFIX: &str = "live-";
/// Extension of the file that holds unread output.
const REST: &str = "rest";
/// Bytes before the data of a frame.
pub const HEAD: usize = 5;
/// Bytes that a FIFO holds, so that the container seldom waits for a reader.
const PIPE: usize = 1 << 20;

/// What a frame carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Content {
    /// Bytes of the container.
    Output(LogStream),
    /// The time at which a new reader's output starts, on the clock of the log's records. It is encoded as
    /// nanoseconds since the epoch, in [`TIME`] bytes.
    Mark,
    /// The writer has sent everything, and ends.
    End,
}

/// Bytes of the time in a mark.
pub const TIME: usize = 8;

impl Content {
    const ALL: [Self; 4] =
        [Self::Mark, Self::Output(LogStream::Stdout), Self::Output(LogStream::Stderr), Self::End];

    fn number(self) -> u8 {
        let place = Self::ALL.iter().position(|it| *it == self).unwrap_or_default();
        u8::try_from(place).unwrap_or_default()
    }
}

/// Kind and data length of the frame at the start of `bytes`; `None` if its header is incomplete.
pub fn head(bytes: &[u8]) -> Option<(Content, usize)> {
    let (content, length) = bytes.first_chunk::<HEAD>()?.split_first()?;
    let length = u32::from_le_bytes(length.try_into().ok()?);
    let content = Content::ALL.get(usize::from(*content)).copied().unwrap_or(Content::Mark);
    Some((content, usize::try_from(length).ok()?))
}

/// The file with the output that this FIFO's reader had not read when the writer ended.
pub fn rest(fifo: &Path) -> PathBuf {
    fifo.with_extension(REST)
}

/// The writer's view of the attached clients.
#[derive(Debug, Default)]
pub(crate) struct Live {
    readers: Vec<Reader>,
    /// True once the container has ended: readers are no longer waited for.
    has_ended: bool,
}

#[derive(Debug)]
struct Reader {
    path: PathBuf,
    fifo: File,
    /// Output that has not fit into the FIFO yet.
    pending: Vec<u8>,
}

impl Live {
    /// Adds new readers from the directory, and removes the files of readers that are gone.
    pub(crate) fn find(&mut self, dir: &Path) {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        for entry in
            entries.filter(|it| it.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()))
        {
            let path = entry.path();
            let is_rest = path.extension().is_some_and(|it| it == REST);
            if is_rest || self.readers.iter().any(|reader| reader.path == path) {
                continue;
            }
            let nonblock = OFlags::NONBLOCK.bits().cast_signed();
            match File::options().write(true).custom_flags(nonblock).open(&path) {
                Ok(fifo) => {
                    let _ = rustix::pipe::fcntl_setpipe_size(&fifo, PIPE);
                    self.readers.push(Reader { path, fifo, pending: Vec::new() });
                }
                // Its reader is gone.
                Err(_) => drop(fs::remove_file(path)),
            }
        }
    }

    /// Sends a frame to all readers.
    pub(crate) fn send(&mut self, content: Content, data: &[u8]) {
        let length = u32::try_from(data.len()).unwrap_or(u32::MAX).to_le_bytes();
        for reader in &mut self.readers {
            reader.pending.push(content.number());
            reader.pending.extend_from_slice(&length);
            reader.pending.extend_from_slice(data);
        }
        self.deliver();
    }

    /// Tells all readers that they have everything until `at`.
    pub(crate) fn mark(&mut self, at: i64) {
        self.send(Content::Mark, &at.to_le_bytes());
    }

    /// Writes what the FIFOs take, and forgets readers that are gone.
    pub(crate) fn deliver(&mut self) {
        self.readers.retain_mut(|reader| {
            while !reader.pending.is_empty() {
                match reader.fifo.write(&reader.pending) {
                    Ok(count) => drop(reader.pending.drain(..count)),
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(_) => {
                        let _ = fs::remove_file(&reader.path);
                        return false;
                    }
                }
            }
            true
        });
    }

    /// Readers that must catch up before the container can write more.
    pub(crate) fn behind(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let slow =
            self.readers.iter().filter(|reader| !self.has_ended && !reader.pending.is_empty());
        slow.map(|reader| reader.fifo.as_fd())
    }

    /// Stops waiting for slow readers.
    pub(crate) fn end(&mut self) {
        self.has_ended = true;
    }
}

impl Drop for Live {
    /// Saves unread output to a file for each slow reader.
    fn drop(&mut self) {
        for reader in self.readers.iter().filter(|reader| !reader.pending.is_empty()) {
            let draft = reader.path.with_extension("draft");
            let write = AtomicWrite { draft: &draft, mode: 0o666, durability: Durability::None };
            // The reader sees a shorter output if the disk is full.
            let _ = write.replace(&rest(&reader.path), &reader.pending);
        }
    }
}
