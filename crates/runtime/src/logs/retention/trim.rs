//! Measures a log that has no writer, and deletes its older part.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

use swarm_log_writer::dir;
use swarm_log_writer::frame::{Entry, MAGIC, START};

/// Bytes of a block on the usual file systems.
const BLOCK: u64 = 4096;
/// Bytes that a cut leaves for the directory, the record and the index.
const OVERHEAD: u64 = 4 * BLOCK;

/// Bytes that the log takes on its disk.
pub(super) fn size(dir: &Path) -> io::Result<u64> {
    let blocks = |file: fs::DirEntry| Ok(file.metadata()?.len().next_multiple_of(BLOCK));
    Ok(BLOCK + fs::read_dir(dir)?.map(|file| blocks(file?)).sum::<io::Result<u64>>()?)
}

/// Time of the last deleted record, in nanoseconds since the epoch; `None` if the log is whole.
pub(super) fn cut_at(dir: &Path) -> Option<i64> {
    let first = *dir::segments(dir).ok()?.first()?;
    let entry = dir::entries(dir, first).into_iter().next()?;
    (entry.offset == START && entry.latest > i64::MIN).then_some(entry.latest)
}

/// Deletes the oldest records, so that about `bytes` stay.
pub(super) fn to(dir: &Path, bytes: u64) -> io::Result<()> {
    let segments = dir::segments(dir)?;
    let (last, earlier) = segments.split_last().ok_or(io::ErrorKind::NotFound)?;
    let mut room = bytes.saturating_sub(OVERHEAD);
    let mut cut = None;
    for number in [last].into_iter().chain(earlier.iter().rev()) {
        let length = fs::metadata(dir::segment(dir, *number))?.len();
        if cut.is_some() {
            remove(dir, *number)?;
        } else if length > room {
            cut = Some((*number, length - room));
        } else {
            room -= length;
        }
    }
    // The copy comes last, because the disk may be full.
    match cut.map(|(number, offset)| (number, keep_from(dir, number, offset))) {
        Some((number, Err(_))) if number != *last => remove(dir, number),
        Some((_, outcome)) => outcome,
        // Many small segments take more blocks than their lengths show.
        None => remove(dir, *earlier.first().ok_or(io::ErrorKind::NotFound)?),
    }
}

fn remove(dir: &Path, segment: u32) -> io::Result<()> {
    // A segment may have no index.
    let _ = fs::remove_file(dir::index(dir, segment));
    fs::remove_file(dir::segment(dir, segment))
}

/// Replaces a segment with its records from the first indexed one at or after `offset`. Without such a
/// record, it keeps those from the last indexed one.
fn keep_from(dir: &Path, segment: u32, offset: u64) -> io::Result<()> {
    let mut entries = dir::entries(dir, segment);
    let first = entries.iter().find(|entry| entry.offset >= offset).or(entries.last());
    let from = first.map(|it| it.offset).filter(|it| *it > START).ok_or(io::ErrorKind::NotFound)?;
    entries.retain(|entry| entry.offset >= from);
    let path = dir::segment(dir, segment);
    let mut old = File::open(&path)?;
    let mut new = tempfile::NamedTempFile::new_in(dir)?;
    old.seek(SeekFrom::Start(from))?;
    new.write_all(&MAGIC)?;
    io::copy(&mut old, new.as_file_mut())?;
    // After a crash, a missing index only makes readers slower. A wrong one would hide records.
    fs::remove_file(dir::index(dir, segment))?;
    new.persist(path)?;
    let moved = |it: &Entry| Entry { offset: it.offset - from + START, ..*it }.encode();
    fs::write(dir::index(dir, segment), Vec::from_iter(entries.iter().flat_map(moved)))
}
