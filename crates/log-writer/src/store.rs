//! Appends log records to segments, and rotates them.
//!
//! If a write fails, the missing records are counted. Once there is room again, a line in the log
//! reports their number. A segment contains only whole records, so that readers find the next one.
//! The files are not synced; readers detect data that was lost in a power failure.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use swarm_disk::Space;

use crate::cursor;
use crate::dir::{self, Bounds};
use crate::frame::{Entry, Kind, MAGIC, Record, START, encode, records};

/// Bytes between two entries of the index.
const STRIDE: u64 = 64 << 10;

/// Where records go.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    bounds: Bounds,
    /// Number of the current segment.
    number: u32,
    current: Option<Segment>,
    /// Latest time of all records.
    latest: i64,
    /// Lines that could not be written and are not reported yet.
    dropped: Dropped,
}

#[derive(Debug)]
struct Segment {
    file: File,
    /// Missing when there was no room for it.
    index: Option<File>,
    /// Length of whole records.
    length: u64,
    /// Offset of the index's last entry.
    indexed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Dropped {
    lines: u64,
    bytes: u64,
}

impl Store {
    /// Opens the log for appending.
    pub fn open(dir: &Path, bounds: Bounds) -> Self {
        let last = dir::segments(dir).ok().and_then(|all| all.last().copied()).unwrap_or(0);
        // Readers expect an index entry to cover all earlier records, including those of earlier writers.
        let latest = if last == 0 { Ok(i64::MIN) } else { cursor::latest(dir) };
        let mut store = Self {
            dir: dir.to_owned(),
            bounds,
            number: last,
            current: None,
            latest: latest.unwrap_or(i64::MAX),
            dropped: Dropped::default(),
        };
        store.current = Segment::resume(dir, last);
        if store.current.is_none() {
            store.turn();
        }
        store
    }

    /// Whether the log has yet to report dropped records.
    pub fn owes(&self) -> bool {
        self.dropped != Dropped::default()
    }

    /// Appends whole records.
    pub fn append(&mut self, frames: &[u8], now: i64) {
        if self.uses_reserve() {
            // Counts the records as dropped. New segments would take blocks and inodes too.
            return self.write(frames);
        }
        if self.owes() {
            self.report_dropped(now);
        }
        // Write as many records at once as fit into the segment.
        let mut from = 0;
        let mut to = 0;
        for (_, length) in records(frames) {
            if self.is_full(to - from, length) {
                self.write(&frames[from..to]);
                self.turn();
                from = to;
            }
            to += length;
        }
        self.write(&frames[from..to]);
    }

    fn report_dropped(&mut self, now: i64) {
        let Dropped { lines, bytes } = self.dropped;
        let data = [lines.to_le_bytes(), bytes.to_le_bytes()].concat();
        let kind = Kind::Dropped;
        let partial = false;
        let continues = false;
        let mut frame = Vec::new();
        encode(&mut frame, &Record { kind, partial, continues, at: now, data: &data });
        if self.is_full(0, frame.len()) {
            self.turn();
        }
        if self.put(&frame) == frame.len() {
            self.dropped = Dropped::default();
        }
    }

    /// Whether a record does not fit behind `waiting` bytes. A segment takes at least one.
    fn is_full(&self, waiting: usize, length: usize) -> bool {
        let Some(segment) = &self.current else { return waiting == 0 };
        let used = segment.length + waiting as u64;
        self.bounds.max_bytes > 0 && used > START && used + length as u64 > self.bounds.max_bytes
    }

    fn write(&mut self, frames: &[u8]) {
        if frames.is_empty() {
            return;
        }
        let stored = self.put(frames);
        for (record, _) in records(&frames[stored..]) {
            self.dropped.lines += u64::from(record.ends_line());
            self.dropped.bytes += record.data.len() as u64;
        }
    }

    /// Returns how many bytes of whole records were written.
    fn put(&mut self, frames: &[u8]) -> usize {
        if self.uses_reserve() {
            return 0;
        }
        let Some(segment) = &mut self.current else { return 0 };
        segment.mark(self.latest);
        let taken = segment.take(frames);
        let mut stored = 0;
        for (record, length) in records(&frames[..taken]) {
            self.latest = self.latest.max(record.at);
            stored += length;
        }
        if stored < frames.len() {
            // Truncate a partially written record, because the next record must start at its offset.
            let _ = segment.file.set_len(segment.length + stored as u64);
        }
        segment.length += stored as u64;
        stored
    }

    /// Whether more output would take from the reserve of the disk. A log that rotates small segments
    /// does not: it removes as much as it adds. Other writers can take the room of a large segment.
    fn uses_reserve(&self) -> bool {
        let Bounds { max_bytes, max_files, reserve } = self.bounds;
        let rotates = self.number > max_files.max(1) && (1..=reserve / 8).contains(&max_bytes);
        !rotates && Space::of(&self.dir).ok().flatten().is_some_and(|space| space.free < reserve)
    }

    /// Rotates to a new segment. Removes the oldest segment first, because the disk may be full.
    fn turn(&mut self) {
        let oldest = (self.number + 1).saturating_sub(self.bounds.max_files.max(1));
        let old = dir::segments(&self.dir).unwrap_or_default();
        for number in old.into_iter().filter(|number| *number <= oldest) {
            let _ = fs::remove_file(dir::segment(&self.dir, number));
            let _ = fs::remove_file(dir::index(&self.dir, number));
        }
        match Segment::create(&self.dir, self.number + 1) {
            Ok(segment) => {
                self.number += 1;
                self.current = Some(segment);
            }
            // Tried again with the next record.
            Err(_) => self.current = None,
        }
    }
}

impl Segment {
    fn create(dir: &Path, number: u32) -> io::Result<Self> {
        let path = dir::segment(dir, number);
        let file = new_file(&path)?;
        if let Err(error) = (&file).write_all(&MAGIC) {
            let _ = fs::remove_file(path);
            return Err(error);
        }
        let index = new_file(&dir::index(dir, number)).ok();
        Ok(Self { file, index, length: START, indexed: 0 })
    }

    /// Goes on with the segment of an earlier run of the container. `None` if there is none, or if it does not
    /// end with a whole record.
    fn resume(dir: &Path, number: u32) -> Option<Self> {
        let file = File::options().read(true).write(true).open(dir::segment(dir, number)).ok()?;
        let indexed = dir::entries(dir, number).last().map_or(0, |entry| entry.offset);
        let from = indexed.max(START);
        let length = file.metadata().ok()?.len();
        let mut tail = vec![0; usize::try_from(length.checked_sub(from)?).ok()?];
        file.read_exact_at(&mut tail, from).ok()?;
        let whole: usize = records(&tail).map(|(_, length)| length).sum();
        let index = File::options().append(true).open(dir::index(dir, number)).ok();
        let is_whole =
            |index: &File| index.metadata().is_ok_and(|it| it.len() % Entry::SIZE as u64 == 0);
        let index = index.filter(is_whole);
        (whole == tail.len()).then_some(Self { file, index, length, indexed })
    }

    /// Adds an entry to the index when it is time for one. Without one, readers search longer.
    fn mark(&mut self, latest: i64) {
        let first = self.indexed == 0;
        if !first && self.length - self.indexed < STRIDE {
            return;
        }
        self.indexed = self.length;
        if let Some(index) = &mut self.index {
            let entry = Entry { offset: self.length, latest }.encode();
            if !matches!(index.write(&entry), Ok(Entry::SIZE)) {
                self.index = None;
            }
        }
    }

    /// Appends after the last complete record until a write fails. Returns the number of bytes written.
    fn take(&self, frames: &[u8]) -> usize {
        let mut taken = 0;
        while taken < frames.len() {
            match self.file.write_at(&frames[taken..], self.length + taken as u64) {
                Ok(0) => break,
                Ok(count) => taken += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        taken
    }
}

fn new_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}
