//! The on-disk format of log records.
//!
//! A segment is [`MAGIC`] followed by records, each with checksum, length, time, kind and data. Readers
//! always walk forward from a known record boundary, so they never mistake data for a record.

use std::time::{SystemTime, UNIX_EPOCH};

/// First bytes of a segment; the last one is the version of the format.
pub const MAGIC: [u8; 8] = *b"SWMLOG\0\x01";
/// Offset of a segment's first record.
pub const START: u64 = MAGIC.len() as u64;
/// Longest data of a record; longer lines become several.
pub const MAX_DATA: usize = 16 << 10;
/// Bytes before the data of a record.
pub const HEAD: usize = 17;

const KIND: u8 = 0b11;
const PARTIAL: u8 = 1 << 2;
const CONTINUES: u8 = 1 << 3;

/// Kind of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Data of standard output.
    Stdout,
    /// Data of standard error.
    Stderr,
    /// Two little-endian numbers: lines and bytes that could not be written.
    Dropped,
}

/// One record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a> {
    pub kind: Kind,
    /// No newline follows the data. See [`Self::ends_line`].
    pub partial: bool,
    /// The line began in an earlier record of its kind.
    pub continues: bool,
    /// Nanoseconds since the epoch.
    pub at: i64,
    pub data: &'a [u8],
}

impl Record<'_> {
    /// Whether this is the last record of its line. An empty partial record ends a stream's last line
    /// that has no newline.
    pub const fn ends_line(&self) -> bool {
        !self.partial || self.data.is_empty()
    }
}

/// Result of parsing a record.
#[derive(PartialEq, Eq, Debug)]
pub enum Found<'a> {
    /// A record, and its whole length.
    Record(Record<'a>, usize),
    /// An incomplete record; the rest may still be written.
    Short,
    /// Not a valid record.
    Bad,
}

/// Appends a record. Its data has at most [`MAX_DATA`] bytes.
pub fn encode(out: &mut Vec<u8>, record: &Record<'_>) {
    let from = out.len();
    let kind = match record.kind {
        Kind::Stdout => 1,
        Kind::Stderr => 2,
        Kind::Dropped => 3,
    };
    let partial = if record.partial { PARTIAL } else { 0 };
    let continues = if record.continues { CONTINUES } else { 0 };
    let length = u32::try_from(record.data.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&record.at.to_le_bytes());
    out.push(kind | partial | continues);
    out.extend_from_slice(record.data);
    let sum = crc32fast::hash(&out[from + 4..]);
    out[from..from + 4].copy_from_slice(&sum.to_le_bytes());
}

/// Reads the record that begins `bytes`.
pub fn decode(bytes: &[u8]) -> Found<'_> {
    match decode_unchecked(bytes) {
        Found::Record(_, length) if !is_intact(&bytes[..length]) => Found::Bad,
        found => found,
    }
}

/// Whether the bytes of one record match their checksum.
pub fn is_intact(record: &[u8]) -> bool {
    record
        .split_first_chunk()
        .is_some_and(|(sum, body)| crc32fast::hash(body).to_le_bytes() == *sum)
}

/// As [`decode`], but does not verify the checksum.
#[inline]
pub fn decode_unchecked(bytes: &[u8]) -> Found<'_> {
    let Some(head) = bytes.first_chunk::<HEAD>() else { return Found::Short };
    let length = length(head) - HEAD;
    if length > MAX_DATA {
        return Found::Bad;
    }
    let Some(data) = bytes.get(HEAD..HEAD + length) else { return Found::Short };
    let flags = head[16];
    let kind = match flags & KIND {
        1 => Kind::Stdout,
        2 => Kind::Stderr,
        3 => Kind::Dropped,
        _ => return Found::Bad,
    };
    let mut at = [0; 8];
    at.copy_from_slice(&head[8..16]);
    let record = Record {
        kind,
        partial: flags & PARTIAL != 0,
        continues: flags & CONTINUES != 0,
        at: i64::from_le_bytes(at),
        data,
    };
    Found::Record(record, HEAD + length)
}

/// Whole length of a record, by its head.
fn length(head: &[u8; HEAD]) -> usize {
    let length = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
    usize::try_from(length).unwrap_or(usize::MAX).saturating_add(HEAD)
}

/// The records at the start of `bytes`, up to the first incomplete or invalid one.
pub fn records(mut bytes: &[u8]) -> impl Iterator<Item = (Record<'_>, usize)> {
    std::iter::from_fn(move || {
        let Found::Record(record, length) = decode(bytes) else { return None };
        bytes = &bytes[length..];
        Some((record, length))
    })
}

/// An entry of a segment's index: a record begins at `offset`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    pub offset: u64,
    /// Latest time of all records before, in nanoseconds since the epoch.
    pub latest: i64,
}

impl Entry {
    /// Bytes of an entry.
    pub const SIZE: usize = 20;

    pub fn encode(self) -> [u8; Self::SIZE] {
        let mut out = [0; Self::SIZE];
        out[4..12].copy_from_slice(&self.offset.to_le_bytes());
        out[12..].copy_from_slice(&self.latest.to_le_bytes());
        let sum = crc32fast::hash(&out[4..]);
        out[..4].copy_from_slice(&sum.to_le_bytes());
        out
    }

    /// `None` for an entry that a crash has corrupted.
    pub fn decode(bytes: &[u8; Self::SIZE]) -> Option<Self> {
        if crc32fast::hash(&bytes[4..]).to_le_bytes() != bytes[..4] {
            return None;
        }
        let mut offset = [0; 8];
        let mut latest = [0; 8];
        offset.copy_from_slice(&bytes[4..12]);
        latest.copy_from_slice(&bytes[12..]);
        Some(Self { offset: u64::from_le_bytes(offset), latest: i64::from_le_bytes(latest) })
    }
}

/// The time of a record that is written now, in nanoseconds since the Unix epoch.
pub fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_record() -> impl Strategy<Value = (bool, bool, i64, Vec<u8>)> {
        (any::<bool>(), any::<bool>(), any::<i64>(), prop::collection::vec(any::<u8>(), 0..300))
    }

    proptest! {
        /// Every complete record before a cut is read; those behind it are lost.
        #[test]
        fn truncation_loses_only_later_records(
            all in prop::collection::vec(any_record(), 1..8), cut in any::<prop::sample::Index>(),
        ) {
            let records_in = all.iter().map(|(partial, continues, at, data)| Record {
                kind: Kind::Stderr, partial: *partial, continues: *continues, at: *at, data,
            });
            let records_in: Vec<Record<'_>> = records_in.collect();
            let mut bytes = Vec::new();
            let mut ends = Vec::new();
            for record in &records_in {
                encode(&mut bytes, record);
                ends.push(bytes.len());
            }
            let cut = cut.index(bytes.len() + 1);

            let found: Vec<Record<'_>> = records(&bytes[..cut]).map(|(record, _)| record).collect();

            let whole = ends.iter().filter(|end| **end <= cut).count();
            prop_assert_eq!(found, &records_in[..whole]);
        }

        /// No changed byte is read as something else.
        #[test]
        fn a_changed_record_is_not_read(
            (partial, continues, at, data) in any_record(),
            position in any::<prop::sample::Index>(), change in 1..=255u8,
        ) {
            let mut bytes = Vec::new();
            encode(&mut bytes, &Record { kind: Kind::Stdout, partial, continues, at, data: &data });
            let position = position.index(bytes.len());
            bytes[position] ^= change;

            prop_assert!(!matches!(decode(&bytes), Found::Record(..)));
        }

        #[test]
        fn a_changed_entry_is_not_read(
            offset: u64, latest: i64, position in 0..Entry::SIZE, change in 1..=255u8,
        ) {
            let entry = Entry { offset, latest };
            let mut bytes = entry.encode();
            prop_assert_eq!(Entry::decode(&bytes), Some(entry));
            bytes[position] ^= change;
            prop_assert_eq!(Entry::decode(&bytes), None);
        }
    }
}
