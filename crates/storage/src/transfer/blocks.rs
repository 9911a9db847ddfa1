//! Updates local copies of files in place: compares them in parallel, and writes only the blocks that differ.
//!
//! A database changes a few pages in each of its large files. Reading both sides costs far less than writing
//! the file again, and a copy in a pool keeps sharing its other blocks with its snapshots.
//!
//! This runs in the daemon, so [`Beneath`] opens every file, on both sides. It copies only content, size and
//! mtime. Folders, owners, modes, other kinds of files and deletions are left to the caller, as in
//! [`Mirror`](crate::transfer::Mirror). Nothing is synced.

use std::fs::File;
use std::io;
use std::num::NonZero;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use futures::future::try_join_all;
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;

use crate::transfer::beneath::Beneath;
use crate::transfer::process::blocking;
use crate::transfer::{Error, Progress};

const ACTION: &str = "copy changed blocks";
/// The unit of a write: one page of the page cache.
const BLOCK: usize = 4096;
/// The unit of a read. Two such buffers fit into a core's cache.
const BUFFER: usize = 128 << 10;
/// The part of a file that one thread takes. It is long enough for the kernel to read ahead.
const SEGMENT: u64 = 64 << 20;
/// A disk needs several requests at once, however few cores the host has.
const MIN_THREADS: usize = 4;
const MAX_THREADS: usize = 8;

/// A list of relative paths, which is read only as fast as it is needed.
type Paths = Box<dyn Iterator<Item = io::Result<PathBuf>> + Send>;

/// Makes the listed files in `target` equal to those in `source`, and returns the number of bytes written.
///
/// A missing file is created with mode 0600 if its folder exists. `on_skipped` gets each path that this cannot
/// copy: it is not a regular file on both sides, leads through a link or a mount, or has several hard links.
/// `progress` counts the bytes that were compared.
///
/// A file that changes during the call may be torn, until a later call copies it again. After the future is
/// dropped, each thread finishes at most one buffer.
///
/// # Errors
///
/// [`Error::Io`] if a folder cannot be opened, a read or write fails, or `paths` or `on_skipped` does.
pub async fn copy_blocks(
    source: &Path,
    target: &Path,
    paths: impl Iterator<Item = io::Result<PathBuf>> + Send + 'static,
    on_skipped: impl FnMut(&Path) -> io::Result<()> + Send + 'static,
    progress: &Progress,
) -> Result<u64, Error> {
    let queue = Queue {
        source: Beneath::open(source).map_err(Error::io(ACTION))?,
        target: Beneath::open(target).map_err(Error::io(ACTION))?,
        paths: Box::new(paths.fuse()),
        on_skipped: Box::new(on_skipped),
        rest: None,
    };
    let work = StopOnDrop(Arc::new(Work {
        queue: Mutex::new(queue),
        progress: progress.clone(),
        is_stopped: AtomicBool::new(false),
    }));
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let threads = (0..cores.clamp(MIN_THREADS, MAX_THREADS)).map(|_| {
        let work = Arc::clone(&work.0);
        blocking(ACTION, move || work.run().map_err(Error::io(ACTION)))
    });
    Ok(try_join_all(threads).await?.into_iter().sum())
}

/// As [`copy_blocks`], for one open file and on the calling thread. It copies only content and size, and leaves
/// an equal `target` untouched.
///
/// # Errors
///
/// A read or write fails.
pub fn update_file(source: &File, target: &File) -> io::Result<u64> {
    let stat = source.metadata()?;
    if target.metadata()?.len() != stat.len() {
        target.set_len(stat.len())?;
    }
    let pair =
        Pair { source: source.try_clone()?, target: target.try_clone()?, mtime: stat.modified()? };
    let mut buffers = Buffers { source: vec![0; BUFFER], target: vec![0; BUFFER] };
    let mut written = 0;
    let mut offset = 0;
    while offset < stat.len() {
        let start = pair.skip_hole(offset..stat.len())?;
        offset = stat.len().min(start + BUFFER as u64);
        written += pair.update(start..offset, &mut buffers)?;
    }
    Ok(written)
}

/// What the threads share.
struct Work {
    queue: Mutex<Queue>,
    progress: Progress,
    is_stopped: AtomicBool,
}

struct StopOnDrop(Arc<Work>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }
}

type OnSkipped = Box<dyn FnMut(&Path) -> io::Result<()> + Send>;

/// Hands out the files in segments. It opens the next file only when the current one is handed out.
struct Queue {
    source: Beneath,
    target: Beneath,
    paths: Paths,
    on_skipped: OnSkipped,
    /// The part of the current file that no thread has taken yet.
    rest: Option<Segment>,
}

struct Segment {
    pair: Arc<Pair>,
    range: Range<u64>,
}

/// A file and its copy.
struct Pair {
    source: File,
    target: File,
    /// The source's mtime before the first read.
    mtime: SystemTime,
}

impl Work {
    /// Copies segments until none is left, and returns the bytes written.
    fn run(&self) -> io::Result<u64> {
        let mut buffers = Buffers { source: vec![0; BUFFER], target: vec![0; BUFFER] };
        let mut written = 0;
        loop {
            let next = self.queue().next(&self.is_stopped)?;
            let Some(Segment { pair, range }) = next else { return Ok(written) };
            let mut offset = range.start;
            while offset < range.end {
                if self.is_stopped.load(Ordering::Relaxed) {
                    return Ok(written);
                }
                let start = pair.skip_hole(offset..range.end)?;
                let end = range.end.min(start + BUFFER as u64);
                written += pair.update(start..end, &mut buffers)?;
                self.progress.add(end - offset);
                offset = end;
            }
            // The thread that finishes a file's last segment sets its mtime. A stopped copy may get it too
            // early, so the mtime never proves that a copy is complete.
            if let Some(pair) = Arc::into_inner(pair) {
                pair.target.set_modified(pair.mtime)?;
            }
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn next(&mut self, is_stopped: &AtomicBool) -> io::Result<Option<Segment>> {
        while !is_stopped.load(Ordering::Relaxed) {
            if let Some(Segment { pair, range }) = self.rest.take() {
                let end = range.end.min(range.start + SEGMENT);
                if end < range.end {
                    self.rest = Some(Segment { pair: Arc::clone(&pair), range: end..range.end });
                }
                return Ok(Some(Segment { pair, range: range.start..end }));
            }
            let Some(path) = self.paths.next().transpose()? else { break };
            self.rest = self.open(&path)?;
            if self.rest.is_none() {
                (self.on_skipped)(&path)?;
            }
        }
        Ok(None)
    }

    /// Gives the copy its size, and returns the whole file; `None` if it must be skipped.
    fn open(&self, path: &Path) -> io::Result<Option<Segment>> {
        let Some(source) = self.source.read(path)? else { return Ok(None) };
        let stat = source.metadata()?;
        // Each of its names would become a separate file.
        if stat.nlink() > 1 {
            return Ok(None);
        }
        let Some(target) = self.target.write(path)? else { return Ok(None) };
        let copy = target.metadata()?;
        // A write would also change its other names, which may be separate files at the source by now.
        if copy.nlink() > 1 {
            return Ok(None);
        }
        if copy.len() != stat.len() {
            target.set_len(stat.len())?;
        }
        let pair = Arc::new(Pair { source, target, mtime: stat.modified()? });
        Ok(Some(Segment { pair, range: 0..stat.len() }))
    }
}

struct Buffers {
    source: Vec<u8>,
    target: Vec<u8>,
}

impl Pair {
    /// Copies a hole at the start of `range` without reading it, and returns where it ends.
    fn skip_hole(&self, range: Range<u64>) -> io::Result<u64> {
        let data = next_data(&self.source, range.start)?.min(range.end);
        if data == range.start || next_data(&self.target, range.start)? >= data {
            return Ok(data);
        }
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match fallocate(&self.target, punch, range.start, data - range.start) {
            Ok(()) => Ok(data),
            // The copy gets zeros instead.
            Err(Errno::OPNOTSUPP) => Ok(range.start),
            Err(cause) => Err(cause.into()),
        }
    }

    /// Writes the blocks that differ within one buffer, and returns their bytes.
    fn update(&self, range: Range<u64>, buffers: &mut Buffers) -> io::Result<u64> {
        let length = usize::try_from(range.end - range.start).map_err(io::Error::other)?;
        let wanted = read(&self.source, &mut buffers.source[..length], range.start)?;
        let present = read(&self.target, &mut buffers.target[..length], range.start)?;
        if wanted == present {
            return Ok(0);
        }
        let mut written = 0;
        for run in differing(wanted, present) {
            self.target.write_all_at(&wanted[run.clone()], range.start + run.start as u64)?;
            written += run.len() as u64;
        }
        Ok(written)
    }
}

/// The first offset from `offset` on that is not in a hole; `u64::MAX` if there is none.
fn next_data(file: &File, offset: u64) -> io::Result<u64> {
    match seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        found => Ok(found?),
    }
}

/// Fills the buffer. What a file has lost since it was opened reads as zeros.
fn read<'b>(file: &File, buffer: &'b mut [u8], offset: u64) -> io::Result<&'b [u8]> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(cause) if cause.kind() == io::ErrorKind::Interrupted => {}
            Err(cause) => return Err(cause),
        }
    }
    buffer[filled..].fill(0);
    Ok(buffer)
}

/// The runs of blocks in which two buffers of equal length differ.
fn differing(wanted: &[u8], present: &[u8]) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for start in (0..wanted.len()).step_by(BLOCK) {
        let block = start..wanted.len().min(start + BLOCK);
        if wanted[block.clone()] == present[block.clone()] {
            continue;
        }
        match runs.last_mut() {
            Some(run) if run.end == start => run.end = block.end,
            _ => runs.push(block),
        }
    }
    runs
}
