//! Splits a stream into lines.
//!
//! As in Docker, a line of at least [`MAX_DATA`] bytes becomes several records. The records do not
//! depend on how the data was divided between reads of the pipe.

use crate::frame::{Kind, MAX_DATA, Record, encode};

/// One stream, with the unwritten part of its last line.
#[derive(Debug)]
pub struct Lines {
    kind: Kind,
    /// Less than [`MAX_DATA`] bytes.
    held: Vec<u8>,
    /// A part of the line was written before.
    begun: bool,
}

impl Lines {
    pub fn new(kind: Kind) -> Self {
        Self { kind, held: Vec::new(), begun: false }
    }

    /// Adds the bytes of one read, and appends the resulting records to `out`.
    pub fn push(&mut self, bytes: &[u8], at: i64, out: &mut Vec<u8>) {
        let mut rest = bytes;
        while let Some(newline) = memchr::memchr(b'\n', rest) {
            self.whole_parts(&rest[..newline], at, out, |lines, part, out| {
                lines.write(part, Ends::Line, at, out);
            });
            rest = &rest[newline + 1..];
        }
        self.whole_parts(rest, at, out, |lines, part, _| lines.held.extend_from_slice(part));
    }

    /// Writes the incomplete line as a partial record, so that readers see it.
    pub fn show(&mut self, at: i64, out: &mut Vec<u8>) {
        if !self.held.is_empty() {
            self.write(&[], Ends::Part, at, out);
        }
    }

    /// Writes the incomplete line as the last one of the stream, and the empty part that ends it.
    pub fn end(&mut self, at: i64, out: &mut Vec<u8>) {
        self.show(at, out);
        if self.begun {
            self.write(&[], Ends::Part, at, out);
            self.begun = false;
        }
    }

    /// Writes partial records of full length and returns the rest.
    fn whole_parts(
        &mut self,
        mut piece: &[u8],
        at: i64,
        out: &mut Vec<u8>,
        then: impl FnOnce(&mut Self, &[u8], &mut Vec<u8>),
    ) {
        while self.held.len() + piece.len() >= MAX_DATA {
            let (part, rest) = piece.split_at(MAX_DATA - self.held.len());
            self.write(part, Ends::Part, at, out);
            piece = rest;
        }
        then(self, piece, out);
    }

    /// Writes the buffered bytes and `more` as one record.
    fn write(&mut self, more: &[u8], ends: Ends, at: i64, out: &mut Vec<u8>) {
        let data = if self.held.is_empty() {
            more
        } else {
            self.held.extend_from_slice(more);
            &self.held
        };
        let partial = matches!(ends, Ends::Part);
        encode(out, &Record { kind: self.kind, partial, continues: self.begun, at, data });
        self.held.clear();
        self.begun = partial;
    }
}

/// Whether a record ends a line, or only a part of one.
#[derive(Clone, Copy)]
enum Ends {
    Part,
    Line,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::frame::records;

    fn cut(pieces: &[&[u8]]) -> Vec<(usize, bool, bool)> {
        let mut lines = Lines::new(Kind::Stdout);
        let mut out = Vec::new();
        pieces.iter().for_each(|piece| lines.push(piece, 1, &mut out));
        lines.end(1, &mut out);
        records(&out).map(|(one, _)| (one.data.len(), one.partial, one.continues)).collect()
    }

    #[test]
    fn long_lines_become_parts() {
        let long = vec![b'x'; MAX_DATA];
        assert_eq!(cut(&[b"ab\n\n"]), [(2, false, false), (0, false, false)]);
        assert_eq!(cut(&[b"c"]), [(1, true, false), (0, true, true)]);
        assert_eq!(cut(&[&long, b"\n"]), [(MAX_DATA, true, false), (0, false, true)]);
        assert_eq!(cut(&[&long[1..], b"\n"]), [(MAX_DATA - 1, false, false)]);
        assert_eq!(cut(&[&long, b"yz\na\n"])[1..], [(2, false, true), (1, false, false)]);
    }

    proptest! {
        /// Joined again, the records are the stream, wherever the reads ended.
        #[test]
        fn the_records_are_the_stream(
            stream in prop::collection::vec(prop_oneof![Just(b'\n'), any::<u8>()], 0..200),
            repeat in 1..400usize, size in 1..70_000usize,
        ) {
            let stream = stream.repeat(repeat);
            let mut lines = Lines::new(Kind::Stderr);
            let mut out = Vec::new();
            stream.chunks(size).for_each(|piece| lines.push(piece, 1, &mut out));
            lines.end(1, &mut out);

            let mut joined = Vec::new();
            for (record, _) in records(&out) {
                joined.extend_from_slice(record.data);
                joined.extend((!record.partial).then_some(b'\n'));
            }
            prop_assert!(joined == stream);
            let whole: Vec<_> = cut(&[&stream]);
            let pieces: Vec<_> = records(&out)
                .map(|(one, _)| (one.data.len(), one.partial, one.continues)).collect();
            prop_assert_eq!(whole, pieces);
        }
    }
}
