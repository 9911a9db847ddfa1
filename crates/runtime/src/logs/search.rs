//! Selects the lines of a log that match a regular expression.
//!
//! A viewer may send any pattern. Matching takes time in proportion to the line and to the compiled
//! pattern, and both are bounded. The reader works in slices, so a search ends soon after its caller.

use std::collections::VecDeque;
use std::str::FromStr;

use regex::bytes::{Regex, RegexBuilder};
use swarm_log_writer::cursor::Position;

use super::{LogLine, LogStream};

/// Bytes of a pattern.
const MAX_PATTERN: usize = 1024;
/// Bytes of a compiled pattern.
const MAX_COMPILED: usize = 64 << 10;
/// A longer line is searched in pieces of this many bytes.
const MAX_LINE: usize = 256 << 10;
const ESCAPE: u8 = 0x1b;

/// A regular expression for lines. Classes such as `\w` are ASCII, unless it begins with `(?u)`.
#[derive(Clone, Debug)]
pub struct LogPattern(Regex);

/// Why a text is not a [`LogPattern`].
#[derive(Debug, thiserror::Error)]
pub enum InvalidPattern {
    /// It exceeds a limit.
    #[error("invalid search pattern: it is too large; shorten it, or use smaller repeat counts")]
    TooLarge,
    /// It is not a regular expression.
    #[error("invalid search pattern: {0}; put \\ before a character to search for it literally")]
    Syntax(String),
}

impl FromStr for LogPattern {
    type Err = InvalidPattern;

    fn from_str(text: &str) -> Result<Self, InvalidPattern> {
        if text.len() > MAX_PATTERN {
            return Err(InvalidPattern::TooLarge);
        }
        let built = RegexBuilder::new(text).unicode(false).size_limit(MAX_COMPILED).build();
        built.map(Self).map_err(|error| match error {
            // The lines before the reason repeat the pattern.
            regex::Error::Syntax(why) => {
                InvalidPattern::Syntax(why.rsplit("error: ").next().unwrap_or_default().to_owned())
            }
            _ => InvalidPattern::TooLarge,
        })
    }
}

impl LogPattern {
    /// Matches the text that a terminal shows: without colours and without a final carriage return.
    pub(super) fn matches(&self, line: &[u8]) -> bool {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        match memchr::memchr(ESCAPE, line) {
            None => self.0.is_match(line),
            Some(_) => self.0.is_match(&without_colors(line)),
        }
    }
}

/// Removes the control sequences `ESC [ PARAMETERS LETTER`.
fn without_colors(mut line: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(line.len());
    while let Some(escape) = memchr::memchr(ESCAPE, line) {
        text.extend_from_slice(&line[..escape]);
        line = &line[escape + 1..];
        if let Some(sequence) = line.strip_prefix(b"[") {
            let last = sequence.iter().position(|byte| *byte >= b'@');
            line = last.map_or(&[], |last| &sequence[last + 1..]);
        }
    }
    text.extend_from_slice(line);
    text
}

/// Joins the parts of the lines of both streams, so that a match may span parts.
#[derive(Debug, Default)]
pub(super) struct Joiner([Option<LogLine>; 2]);

impl Joiner {
    /// Returns the line that this part completes.
    pub(super) fn push(&mut self, part: LogLine) -> Option<LogLine> {
        let ends_line = !part.partial || part.data.is_empty();
        let begun = &mut self.0[usize::from(part.stream == LogStream::Stderr)];
        match begun {
            Some(line) => line.data.extend(part.data),
            None => *begun = Some(LogLine { partial: false, ..part }),
        }
        begun.take_if(|line| ends_line || line.data.len() >= MAX_LINE)
    }

    /// Takes the lines that have no end yet.
    pub(super) fn take(&mut self) -> impl Iterator<Item = LogLine> + use<> {
        std::mem::take(&mut self.0).into_iter().flatten()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }
}

/// Finds where the last matches begin, without holding their lines.
#[derive(Debug)]
pub(super) struct Tail {
    wanted: u64,
    matches: u64,
    /// Positions between lines, each with the number of matches before it.
    marks: VecDeque<(Position, u64)>,
}

impl Tail {
    pub(super) fn new(wanted: u64, start: Position) -> Self {
        Self { wanted, matches: 0, marks: [(start, 0)].into() }
    }

    /// Counts further matches. `behind` is the position after them, unless it is within a line.
    pub(super) fn count(&mut self, matches: usize, behind: Option<Position>) {
        self.matches += matches as u64;
        if let Some(position) = behind {
            if self.marks.back().is_some_and(|(_, before)| *before == self.matches) {
                self.marks.pop_back();
            }
            self.marks.push_back((position, self.matches));
        }
        while self.marks.get(1).is_some_and(|(_, before)| self.matches - before >= self.wanted) {
            self.marks.pop_front();
        }
    }

    /// Where to read again, and how many matches to skip from there.
    pub(super) fn start(&self) -> (Position, u64) {
        let (position, before) = self.marks.front().copied().unwrap_or((Position::FIRST, 0));
        (position, (self.matches - before).saturating_sub(self.wanted))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use swarm_log_writer::dir::{self, Bounds};
    use swarm_log_writer::frame::{Kind, MAX_DATA};
    use swarm_log_writer::lines::Lines;
    use swarm_log_writer::store::Store;

    use super::*;
    use crate::LogQuery;
    use crate::logs::segment_reader::{Progress, SegmentReader};

    fn log(text: &str) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let bounds = Bounds { max_bytes: 300_000, max_files: 99, reserve: 0 };
        let mut store = Store::open(dir.path(), bounds);
        let mut lines = Lines::new(Kind::Stdout);
        for piece in text.as_bytes().chunks(5000) {
            let mut frames = Vec::new();
            lines.push(piece, 1, &mut frames);
            lines.show(1, &mut frames);
            store.append(&frames, 1);
        }
        dir
    }

    fn grep(dir: &Path, pattern: &str, tail: Option<u64>) -> Vec<String> {
        let query = LogQuery { tail, ..LogQuery::default() };
        let mut reader = SegmentReader::search(dir, &query, pattern.parse().unwrap()).unwrap();
        let mut found = Vec::new();
        loop {
            let (lines, progress) = reader.read().unwrap();
            found.extend(lines.into_iter().map(|it| String::from_utf8(it.data).unwrap()));
            if progress == Progress::Over {
                return found;
            }
        }
    }

    #[test]
    fn search_finds_the_last_matches_of_all_segments() {
        let lines = Vec::from_iter((0..40_000).map(|number| format!("line {number}")));
        let dir = log(&lines.join("\n"));
        let all = Vec::from_iter(lines.into_iter().filter(|line| line.ends_with("99")));

        assert_eq!(grep(dir.path(), r"^line \d*99$", None), all);
        for tail in [0, 1, 170, 5000] {
            let found = grep(dir.path(), "99$", Some(tail as u64));
            assert_eq!(found, all[all.len().saturating_sub(tail)..], "{tail}");
        }
    }

    #[test]
    fn match_spans_records_and_colors() {
        let long = format!("ERROR{}disk", " ".repeat(3 * MAX_DATA));
        let colored = "\x1b[1;31mERROR\x1b[0m disk\r";
        let dir = log(&format!("{long}\nERROR\n disk\n{colored}\nÄrger\n"));

        assert_eq!(grep(dir.path(), "^ERROR +disk$", None), [&long, colored]);
        assert_eq!(grep(dir.path(), "Är", None), ["Ärger"]);
        assert_eq!(grep(dir.path(), "(?iu)är", None), ["Ärger"]);
    }

    #[test]
    fn damaged_line_is_not_returned() {
        let dir = log("paid 1\npaid 2\n");
        let mut bytes = std::fs::read(dir::segment(dir.path(), 1)).unwrap();
        *bytes.last_mut().unwrap() = b'9';
        std::fs::write(dir::segment(dir.path(), 1), bytes).unwrap();

        assert_eq!(grep(dir.path(), "paid", None), ["paid 1"]);
    }

    #[test]
    fn hostile_patterns_are_refused_or_fast() {
        let refusal = |text: &str| text.parse::<LogPattern>().unwrap_err().to_string();

        assert!(refusal("((a{999}){999}){999}").contains("too large"));
        assert!(refusal(&"a".repeat(2000)).contains("too large"));
        assert!(refusal("(").starts_with("invalid search pattern: unclosed group;"));
        assert!(!"(a+)+b".parse::<LogPattern>().unwrap().matches(&[b'a'; MAX_DATA]));
    }
}
