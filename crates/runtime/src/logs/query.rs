//! Selects lines of a log, and finds the first of them.
//!
//! The index of a segment contains a position for about every 64 KiB. Searches by time or by number
//! of lines go backwards through the index. So they read only the wanted part of a long log.

use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use swarm_log_writer::cursor::{Cursor, Position, Step};
use swarm_log_writer::dir;
use swarm_log_writer::frame::{Kind, Record, START};

use super::{LogPosition, LogQuery, Streams};

/// Maximum number of blocks to search backwards for the start of a line.
const LONGEST: usize = 256;

/// A [`LogQuery`] in the terms of records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    streams: Streams,
    since: i64,
    /// Records at this time or later end the reading.
    pub(super) until: i64,
}

impl Wanted {
    pub(super) fn of(query: &LogQuery) -> Self {
        Self {
            streams: query.streams,
            since: query.since.map_or(i64::MIN, nanos),
            until: query.until.map_or(i64::MAX, nanos),
        }
    }

    pub(super) fn takes(&self, record: &Record<'_>) -> bool {
        let stream = match record.kind {
            Kind::Stdout => self.streams != Streams::Stderr,
            // Report dropped lines on standard error.
            Kind::Stderr | Kind::Dropped => self.streams != Streams::Stdout,
        };
        stream && record.at >= self.since && record.at < self.until
    }
}

/// Finds the first wanted record in the segments of `dir`.
pub(super) fn beginning(dir: &Path, wanted: &Wanted, tail: Option<u64>) -> io::Result<LogPosition> {
    let blocks = blocks(dir, wanted.since)?;
    match tail {
        Some(lines) => last(dir, &blocks, wanted, lines),
        None => {
            let position = blocks.first().copied().unwrap_or(Position::FIRST);
            Ok(LogPosition { position, skip: [0; 2] })
        }
    }
}

/// Returns positions from the index, in order. All records since `since` are behind the first one.
fn blocks(dir: &Path, since: i64) -> io::Result<Vec<Position>> {
    let mut backwards = Vec::new();
    for segment in dir::segments(dir)?.into_iter().rev() {
        let entries = dir::entries(dir, segment);
        for entry in entries.iter().rev().filter(|entry| entry.offset > START) {
            backwards.push(Position { segment, offset: entry.offset });
            if entry.latest < since {
                backwards.reverse();
                return Ok(backwards);
            }
        }
        backwards.push(Position { segment, offset: START });
        let first = entries.first().filter(|entry| entry.offset == START);
        if first.is_some_and(|entry| entry.latest < since) {
            break;
        }
    }
    backwards.reverse();
    Ok(backwards)
}

/// Where the last `lines` lines begin.
fn last(dir: &Path, blocks: &[Position], wanted: &Wanted, lines: u64) -> io::Result<LogPosition> {
    let mut end = end(dir)?;
    let mut begin = LogPosition { position: end, skip: [0; 2] };
    let mut missing = lines;
    let mut beyond = 0;
    // Whether the first record of a stream goes on with a line that began before.
    let mut continues = [false; 2];
    for position in blocks.iter().rev() {
        let cut = (0..2).any(|stream| continues[stream] && begin.skip[stream] == 0);
        if missing == 0 && (!cut || beyond == LONGEST) {
            break;
        }
        beyond += usize::from(missing == 0);
        let block = scan(dir, *position, end, wanted)?;
        let found = block.ends.len() as u64;
        let taken = found.min(missing);
        missing -= taken;
        let passed = usize::try_from(found - taken).unwrap_or(usize::MAX);
        block.ends.iter().take(passed).for_each(|stream| begin.skip[*stream] += 1);
        for (known, first) in continues.iter_mut().zip(block.continues) {
            *known = first.unwrap_or(*known);
        }
        begin.position = *position;
        end = *position;
    }
    Ok(begin)
}

/// Matching lines of a block.
#[derive(Default)]
struct Block {
    /// The stream of each line, in the order in which the lines end.
    ends: Vec<usize>,
    /// Whether the first record of a stream continues a line; `None` when it has none.
    continues: [Option<bool>; 2],
}

fn scan(dir: &Path, from: Position, to: Position, wanted: &Wanted) -> io::Result<Block> {
    let mut block = Block::default();
    let mut cursor = Cursor::new(dir, from);
    while cursor.position() < to {
        let step = cursor.step(|position, record| {
            if position >= to || !wanted.takes(record) {
                return;
            }
            let stream = stream(record.kind);
            block.continues[stream].get_or_insert(record.continues);
            block.ends.extend(record.ends_line().then_some(stream));
        })?;
        if step == Step::Caught {
            break;
        }
    }
    Ok(block)
}

/// Returns the number of the stream to which a record belongs.
pub(super) fn stream(kind: Kind) -> usize {
    match kind {
        Kind::Stdout => 0,
        Kind::Stderr | Kind::Dropped => 1,
    }
}

/// The position after the last existing record.
pub(super) fn end(dir: &Path) -> io::Result<Position> {
    let Some(segment) = dir::segments(dir)?.last().copied() else { return Ok(Position::FIRST) };
    let size = std::fs::metadata(dir::segment(dir, segment)).map_or(0, |found| found.len());
    let indexed = dir::entries(dir, segment).last().map_or(START, |entry| entry.offset);
    let mut position = Position { segment, offset: if indexed < size { indexed } else { START } };
    let mut cursor = Cursor::new(dir, position);
    loop {
        let step = cursor.step(|_, _| {})?;
        if cursor.position().segment != segment {
            return Ok(position);
        }
        position = cursor.position();
        if step == Step::Caught || position.offset >= size {
            return Ok(position);
        }
    }
}

fn nanos(time: SystemTime) -> i64 {
    let capped = |nanos: u128| i64::try_from(nanos).unwrap_or(i64::MAX);
    match time.duration_since(UNIX_EPOCH) {
        Ok(since) => capped(since.as_nanos()),
        Err(before) => -capped(before.duration().as_nanos()),
    }
}
