//! Reads the selected lines of a log, without waiting for new ones.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use swarm_log_writer::cursor::{Cursor, Position, Step};
use swarm_log_writer::frame::{Kind, Record};

use super::query::{self, Wanted};
use super::search::{Joiner, LogPattern, Tail};
use super::{Follow, LogLine, LogPosition, LogQuery, LogStream};

/// How long a search keeps its thread while it finds nothing.
const SLICE: Duration = Duration::from_millis(20);

/// The position of a reader, and the records that it still has to skip.
#[derive(Debug)]
pub(super) struct SegmentReader {
    cursor: Cursor,
    wanted: Wanted,
    /// Lines of each stream that are passed over.
    skip: [u64; 2],
    /// Where it ends; `None` when it follows.
    end: Option<Position>,
    search: Option<Search>,
}

#[derive(Debug)]
struct Search {
    pattern: LogPattern,
    joiner: Joiner,
    /// Set during a first pass, which counts the matches up to that position.
    tail: Option<(Tail, Position)>,
    /// Matches that are passed over.
    skip: u64,
}

/// How far one step of reading came.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// There may be more.
    More,
    /// The reader has caught up with the writer.
    Caught,
    /// The end of the selection.
    Over,
}

impl SegmentReader {
    pub(super) fn open(dir: &Path, query: &LogQuery) -> io::Result<Self> {
        let wanted = Wanted::of(query);
        let end = match query.follow {
            Follow::No => Some(query::end(dir)?),
            Follow::UntilEnd => None,
        };
        let begin = match query.after {
            Some(position) => position,
            None => query::beginning(dir, &wanted, query.tail)?,
        };
        Ok(Self {
            cursor: Cursor::new(dir, begin.position),
            wanted,
            skip: begin.skip,
            end,
            search: None,
        })
    }

    /// As [`Self::open`], for the lines that match.
    pub(super) fn search(dir: &Path, query: &LogQuery, pattern: LogPattern) -> io::Result<Self> {
        // A tail of no lines needs no counting.
        let reader =
            Self::open(dir, &LogQuery { tail: query.tail.filter(|it| *it == 0), ..*query })?;
        let tail = match query.tail.filter(|lines| *lines > 0 && query.after.is_none()) {
            Some(lines) => {
                let end = reader.end.map_or_else(|| query::end(dir), Ok)?;
                Some((Tail::new(lines, reader.cursor.position()), end))
            }
            None => None,
        };
        Ok(Self {
            search: Some(Search { pattern, joiner: Joiner::default(), tail, skip: 0 }),
            ..reader
        })
    }

    /// Returns the position after the last record, where another reader can continue.
    pub(super) fn position(&self) -> LogPosition {
        LogPosition { position: self.cursor.position(), skip: self.skip }
    }

    /// Reads on, at most a few thousand lines.
    pub(super) fn read(&mut self) -> io::Result<(Vec<LogLine>, Progress)> {
        let Some(mut search) = self.search.take() else {
            let mut lines = Vec::new();
            let progress = self.step(self.end, |_| true, |record| lines.push(line(record)))?;
            return Ok((lines, progress));
        };
        let found = self.find(&mut search);
        self.search = Some(search);
        found
    }

    /// Reads until lines match, or for one [`SLICE`].
    fn find(&mut self, search: &mut Search) -> io::Result<(Vec<LogLine>, Progress)> {
        // The cache of a clone belongs to this thread, and is freed while the reader waits.
        let pattern = search.pattern.clone();
        let began = Instant::now();
        loop {
            let end = search.tail.as_ref().map(|(_, end)| *end).or(self.end);
            let (mut lines, mut progress) = self.matches(end, &pattern, &mut search.joiner)?;
            if let Some((tail, end)) = &mut search.tail {
                let is_between_lines = search.joiner.is_empty();
                let behind = is_between_lines.then(|| self.cursor.position().min(*end));
                tail.count(std::mem::take(&mut lines).len(), behind);
                if progress == Progress::Over {
                    let (position, skip) = tail.start();
                    self.cursor.seek(position);
                    search.tail = None;
                    search.skip = skip;
                    progress = Progress::More;
                }
            }
            let skipped = lines.len().min(usize::try_from(search.skip).unwrap_or(usize::MAX));
            search.skip -= lines.drain(..skipped).len() as u64;
            if !lines.is_empty() || progress != Progress::More || began.elapsed() >= SLICE {
                return Ok((lines, progress));
            }
        }
    }

    /// The matches of one step. A report of dropped lines counts as one, because they may have matched.
    fn matches(
        &mut self,
        end: Option<Position>,
        pattern: &LogPattern,
        joiner: &mut Joiner,
    ) -> io::Result<(Vec<LogLine>, Progress)> {
        let mut lines = Vec::new();
        let until = self.wanted.until;
        let is_part = |it: &Record<'_>| it.partial || it.continues;
        let is_wanted = |it: &Record<'_>| {
            is_part(it) || it.kind == Kind::Dropped || it.at >= until || pattern.matches(it.data)
        };
        let progress = self.step(end, is_wanted, |record| {
            if is_part(record) {
                lines.extend(joiner.push(line(record)).filter(|it| pattern.matches(&it.data)))
            } else {
                lines.push(line(record))
            }
        })?;
        if progress == Progress::Over {
            lines.extend(joiner.take().filter(|it| pattern.matches(&it.data)));
        }
        Ok((lines, progress))
    }

    /// Reads once, and hands on the selected records before `end`.
    fn step(
        &mut self,
        end: Option<Position>,
        is_wanted: impl Fn(&Record<'_>) -> bool,
        mut each: impl FnMut(&Record<'_>),
    ) -> io::Result<Progress> {
        let Self { cursor, wanted, skip, .. } = self;
        let mut over = false;
        let step = cursor.step_where(is_wanted, |position, record| {
            over |= end.is_some_and(|end| position >= end) || record.at >= wanted.until;
            if over || !wanted.takes(record) {
                return;
            }
            let skip = &mut skip[query::stream(record.kind)];
            match *skip {
                0 => each(record),
                _ => *skip -= u64::from(record.ends_line()),
            }
        })?;
        let ended = end.is_some_and(|end| cursor.position() >= end);
        Ok(match step {
            _ if over || ended => Progress::Over,
            Step::Caught if end.is_some() => Progress::Over,
            Step::Caught => Progress::Caught,
            Step::More => Progress::More,
        })
    }
}

fn line(record: &Record<'_>) -> LogLine {
    let (stream, data) = match record.kind {
        Kind::Stdout => (LogStream::Stdout, record.data.to_vec()),
        Kind::Stderr => (LogStream::Stderr, record.data.to_vec()),
        Kind::Dropped => (LogStream::Stderr, dropped(record.data).into_bytes()),
    };
    LogLine { at: time(record.at), stream, data, partial: record.partial }
}

fn dropped(data: &[u8]) -> String {
    let number = |at: usize| {
        let bytes = data.get(at..).and_then(<[u8]>::first_chunk::<8>);
        bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes))
    };
    let lines = number(0);
    let bytes = number(8);
    format!("swarm: {lines} lines ({bytes} bytes) were dropped here, the log could not be written")
}

fn time(nanos: i64) -> SystemTime {
    let distance = Duration::from_nanos(nanos.unsigned_abs());
    let time =
        if nanos < 0 { UNIX_EPOCH.checked_sub(distance) } else { UNIX_EPOCH.checked_add(distance) };
    time.unwrap_or(UNIX_EPOCH)
}
