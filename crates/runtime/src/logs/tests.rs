//! Writer and reader together, without containerd.

use std::fs::File;
use std::path::Path;

use proptest::prelude::*;
use swarm_log_writer::cursor::Position;
use swarm_log_writer::dir::Bounds;
use swarm_log_writer::frame::{Kind, Record, encode, records};
use swarm_log_writer::lines::Lines;
use swarm_log_writer::store::Store;

use super::segment_reader::{Progress, SegmentReader};
use super::*;

fn second(second: i64) -> i64 {
    second * 1_000_000_000
}

fn time(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds)
}

/// Writes one line per second, `count` of them, in turn to both streams; every third batch-wise.
pub(super) fn numbered(dir: &Path, bounds: Bounds, count: i64) {
    let mut store = Store::open(dir, bounds);
    for number in 0..count {
        let kind = if number % 2 == 0 { Kind::Stdout } else { Kind::Stderr };
        let data = format!("line {number} {}", "x".repeat(300));
        let mut frame = Vec::new();
        let partial = false;
        let continues = false;
        let at = second(number);
        encode(&mut frame, &Record { kind, partial, continues, at, data: data.as_bytes() });
        store.append(&frame, at);
    }
}

fn read(dir: &Path, query: &LogQuery) -> Vec<LogLine> {
    let mut reader = SegmentReader::open(dir, query).unwrap();
    let mut all = Vec::new();
    loop {
        let (lines, progress) = reader.read().unwrap();
        all.extend(lines);
        if progress != Progress::More {
            return all;
        }
    }
}

/// Numbers of the lines that are read.
pub(super) fn numbers(dir: &Path, query: &LogQuery) -> Vec<u64> {
    let number = |line: LogLine| {
        let text = String::from_utf8(line.data).unwrap();
        text.split(' ').nth(1).unwrap().parse().unwrap()
    };
    read(dir, query).into_iter().map(number).collect()
}

#[test]
fn query_reads_only_selected_lines() {
    let dir = tempfile::tempdir().unwrap();
    numbered(dir.path(), Bounds { max_bytes: 200_000, max_files: 9, reserve: 0 }, 2000);
    assert!(dir::segments(dir.path()).unwrap().len() > 2);
    let all = LogQuery::default();

    let got = |query: LogQuery| numbers(dir.path(), &query);

    assert_eq!(got(all), (0..2000).collect::<Vec<_>>());
    assert_eq!(got(LogQuery { tail: Some(3), ..all }), [1997, 1998, 1999]);
    assert!(got(LogQuery { tail: Some(0), ..all }).is_empty());
    assert_eq!(got(LogQuery { tail: Some(5000), ..all }).len(), 2000);
    assert_eq!(got(LogQuery { tail: Some(2), streams: Streams::Stdout, ..all }), [1996, 1998]);
    assert_eq!(got(LogQuery { since: Some(time(1998)), ..all }), [1998, 1999]);
    assert!(got(LogQuery { since: Some(time(2000)), ..all }).is_empty());
    let part = LogQuery { since: Some(time(1000)), until: Some(time(1004)), ..all };
    assert_eq!(got(part), [1000, 1001, 1002, 1003]);
    assert_eq!(got(LogQuery { tail: Some(1), ..part }), [1003]);
}

#[test]
fn the_end_of_a_long_log_is_found_without_reading_it() {
    let dir = tempfile::tempdir().unwrap();
    numbered(dir.path(), Bounds::default(), 5000);
    let segment = dir::segment(dir.path(), 1);
    let length = std::fs::metadata(&segment).unwrap().len();
    // Corrupt data outside of the selection does no harm.
    let file = File::options().write(true).open(&segment).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &vec![0xff; 1 << 20], 100).unwrap();
    assert!(length > 3 << 19);

    let last = LogQuery { tail: Some(10), ..LogQuery::default() };
    assert_eq!(numbers(dir.path(), &last), (4990..5000).collect::<Vec<_>>());
    let recent = LogQuery { since: Some(time(4995)), ..LogQuery::default() };
    assert_eq!(numbers(dir.path(), &recent), (4995..5000).collect::<Vec<_>>());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    /// A reader that continues at the position of another one reads every remaining line once.
    #[test]
    fn reader_resumes_at_position(
        steps in 0..12_usize, tail in prop::option::of(0..4000_u64), stdout: bool,
    ) {
        let dir = tempfile::tempdir().unwrap();
        numbered(dir.path(), Bounds { max_bytes: 400_000, max_files: 9, reserve: 0 }, 4000);
        let streams = if stdout { Streams::Stdout } else { Streams::Both };
        let query = LogQuery { tail, streams, ..LogQuery::default() };
        let mut first = SegmentReader::open(dir.path(), &query).unwrap();
        let mut parts = Vec::new();
        for _ in 0..steps {
            parts.extend(first.read().unwrap().0);
        }

        parts.extend(read(dir.path(), &LogQuery { after: Some(first.position()), ..query }));

        prop_assert_eq!(parts, read(dir.path(), &query));
    }
}

#[test]
fn position_of_another_log_is_harmless() {
    let dir = tempfile::tempdir().unwrap();
    numbered(dir.path(), Bounds::default(), 100);

    for offset in [0, 13, 1 << 40] {
        let position = Position { segment: 1, offset };
        let after = Some(LogPosition { position, skip: [0; 2] });
        assert!(numbers(dir.path(), &LogQuery { after, ..LogQuery::default() }).len() <= 100);
    }
}

#[test]
fn a_damaged_record_hides_no_more_than_its_block() {
    let dir = tempfile::tempdir().unwrap();
    numbered(dir.path(), Bounds::default(), 2000);
    let file = File::options().write(true).open(dir::segment(dir.path(), 1)).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[0xff; 40], 200_000).unwrap();

    let found = numbers(dir.path(), &LogQuery::default());

    let lost: Vec<u64> = (0..2000).filter(|number| !found.contains(number)).collect();
    assert!((1..250).contains(&lost.len()), "{lost:?}");
    assert_eq!(lost.last().unwrap() - lost[0] + 1, lost.len() as u64);
}

#[test]
fn lines_of_earlier_writer_are_found_by_time() {
    let dir = tempfile::tempdir().unwrap();
    let bounds = Bounds { max_bytes: 0, max_files: 2, reserve: 0 };
    numbered(dir.path(), bounds, 10);
    // The clock was set back meanwhile.
    numbered(dir.path(), bounds, 3);

    let since = LogQuery { since: Some(time(8)), ..LogQuery::default() };

    assert_eq!(numbers(dir.path(), &since), [8, 9]);
}

#[test]
fn the_oldest_segments_go() {
    let dir = tempfile::tempdir().unwrap();
    numbered(dir.path(), Bounds { max_bytes: 10_000, max_files: 3, reserve: 0 }, 1000);

    let retained = dir::segments(dir.path()).unwrap();
    let found = numbers(dir.path(), &LogQuery::default());

    assert_eq!(retained.len(), 3);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 6);
    assert!(retained.iter().all(|number| {
        std::fs::metadata(dir::segment(dir.path(), *number)).unwrap().len() <= 10_000
    }));
    let first = *found.first().unwrap();
    assert!((900..990).contains(&first));
    assert_eq!(found, (first..1000).collect::<Vec<_>>());
}

/// A log at its limits goes on, since it removes as much as it adds.
#[test]
fn log_that_fills_its_only_file_leaves_the_reserve() {
    let dir = tempfile::tempdir().unwrap();

    numbered(dir.path(), Bounds { max_bytes: 2 << 30, max_files: 1, reserve: u64::MAX }, 10);

    assert!(numbers(dir.path(), &LogQuery::default()).is_empty());
}

#[test]
fn a_log_leaves_the_reserve_of_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let bounds = Bounds { max_bytes: 10_000, max_files: 3, reserve: 0 };
    let full = Bounds { reserve: u64::MAX, ..bounds };

    numbered(dir.path(), full, 100);
    assert!(numbers(dir.path(), &LogQuery::default()).is_empty());

    numbered(dir.path(), bounds, 100);
    numbered(dir.path(), full, 200);
    assert_eq!(numbers(dir.path(), &LogQuery::default()).last(), Some(&199));
}

#[test]
fn a_line_in_parts_is_one_line_of_a_tail() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), Bounds::default());
    let mut out = Lines::new(Kind::Stdout);
    let mut err = Lines::new(Kind::Stderr);
    let long = vec![b'x'; 1 << 20];
    let mut frames = Vec::new();
    for (at, piece) in [&b"first\n"[..], &long[..], b"end\nlast\n"].into_iter().enumerate() {
        for part in piece.chunks(40_000) {
            out.push(part, second(at as i64), &mut frames);
            err.push(b"beside\n", second(at as i64), &mut frames);
            store.append(&frames, 0);
            frames.clear();
        }
    }

    let query = LogQuery { tail: Some(2), streams: Streams::Stdout, ..LogQuery::default() };
    let lines = read(dir.path(), &query);

    let whole = lines.iter().filter(|line| !line.partial).count();
    let bytes: usize = lines.iter().map(|line| line.data.len()).sum();
    assert_eq!((whole, bytes), (2, (1 << 20) + 3 + 4));
}

#[test]
fn follower_reads_across_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let bounds = Bounds { max_bytes: 4000, max_files: 2, reserve: 0 };
    let query = LogQuery { follow: Follow::UntilEnd, ..LogQuery::default() };
    let mut reader = SegmentReader::open(dir.path(), &query).unwrap();
    let mut store = Store::open(dir.path(), bounds);
    let mut seen = 0;
    for number in 0..500u32 {
        let mut frame = Vec::new();
        let data = [7; 200];
        let kind = Kind::Stdout;
        let partial = false;
        let continues = false;
        let at = i64::from(number);
        encode(&mut frame, &Record { kind, partial, continues, at, data: &data });
        store.append(&frame, at);
        // Never more than a segment behind.
        if number % 10 == 9 {
            loop {
                let (lines, progress) = reader.read().unwrap();
                seen += lines.len();
                if progress == Progress::Caught {
                    break;
                }
            }
            assert_eq!(seen, number as usize + 1);
        }
    }
}

#[test]
fn another_format_is_passed_over() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir::segment(dir.path(), 1), b"SWMLOG\0\x02whatever follows").unwrap();
    numbered(dir.path(), Bounds::default(), 2);
    // The old segments are gone, and the foreign file is replaced.
    std::fs::write(dir::segment(dir.path(), 1), b"SWMLOG\0\x02whatever follows").unwrap();

    assert_eq!(numbers(dir.path(), &LogQuery::default()), [0, 1]);
}

proptest! {
    /// If a segment lost its end, the rest of it can still be read, and so can the lines of the
    /// next writer.
    #[test]
    fn a_torn_end_is_passed_over(
        count in 1..40i64, cut in any::<prop::sample::Index>(),
        junk in prop::collection::vec(any::<u8>(), 0..40), zeros in 0..3usize,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let bounds = Bounds { max_bytes: 0, max_files: 2, reserve: 0 };
        numbered(dir.path(), bounds, count);
        let path = dir::segment(dir.path(), 1);
        let bytes = std::fs::read(&path).unwrap();
        let cut = 8 + cut.index(bytes.len() - 7);
        let torn = [&bytes[..cut], &junk, &vec![0; zeros * 4096]].concat();
        // Junk may be what was cut off.
        let cut = bytes.iter().zip(&torn).take_while(|(was, is)| was == is).count();
        std::fs::write(&path, torn).unwrap();
        numbered(dir.path(), bounds, 3);

        let found = numbers(dir.path(), &LogQuery::default());

        let ends: Vec<usize> = records(&bytes[8..])
            .scan(8, |end, (_, length)| { *end += length; Some(*end) }).collect();
        let whole = ends.iter().filter(|end| **end <= cut).count() as u64;
        let expected: Vec<u64> = (0..whole).chain(0..3).collect();
        prop_assert_eq!(found, expected);
    }

    /// A tail is the end of everything, with and without bounds in time.
    #[test]
    fn a_tail_is_the_end_of_all(
        count in 0..400i64, tail in 0..500usize, since in 0..450u64, max_bytes in 500..60_000u64,
    ) {
        let dir = tempfile::tempdir().unwrap();
        numbered(dir.path(), Bounds { max_bytes, max_files: 1000, reserve: 0 }, count);
        let since = LogQuery { since: Some(time(since)), ..LogQuery::default() };

        let all = numbers(dir.path(), &since);
        let end = numbers(dir.path(), &LogQuery { tail: Some(tail as u64), ..since });

        let retained = all.len().min(tail);
        prop_assert_eq!(&end, &all[all.len() - retained..]);
    }
}
