use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use swarm_crypto::seal::Key;

use super::*;
use crate::disk::tests::Unreadable;
use crate::types::{LeaderId, LogId};

fn sealer() -> Sealer {
    Sealer::new(&Key::new([7; 32]), 1)
}

/// The writes of an append; every third is larger than a page.
fn entry(index: u64) -> PendingWrites {
    let value =
        vec![u8::try_from(index).unwrap(); if index.is_multiple_of(3) { 5000 } else { 100 }];
    let put = Put::new(index.to_be_bytes().into(), value);
    let id = LogId::new(LeaderId { term: 2, node_id: 9 }, index);
    PendingWrites { puts: vec![put], last: Anchor { id, tag: Some([5; 16]) } }
}

/// A write-ahead log with that many entries, and its content before and after the last one.
fn wal(entries: u64) -> (tempfile::TempDir, PathBuf, Vec<u8>, Vec<u8>) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wal");
    let mut wal = Wal::create(&path, Disk::default(), sealer()).unwrap();
    let mut before = Vec::new();
    for index in 1..=entries {
        before = fs::read(&path).unwrap();
        assert!(wal.append(entry(index)).unwrap());
    }
    let after = fs::read(&path).unwrap();
    (dir, path, before, after)
}

/// The indexes of the entries from record `first` on.
fn found(path: &Path, first: u64) -> Result<Vec<u64>, OpenError> {
    let mut wal = Wal::open(path, Disk::default(), sealer(), first)?;
    let Some(PendingWrites { puts, last }) = wal.take() else { return Ok(Vec::new()) };
    let index = |put: &Put| (1..100).find(|index| entry(*index).puts[0] == *put).unwrap();
    let found: Vec<u64> = puts.iter().map(index).collect();
    assert_eq!(found.last(), Some(&last.id.index));
    Ok(found)
}

#[test]
fn a_torn_append_loses_no_earlier_record() {
    let (_dir, path, before, after) = wal(6);
    // The rest of the file is the same before and after the append.
    for torn_at in (0..10 * PAGE).step_by(512).flat_map(|at| [at, HALF + at]) {
        for forward in [true, false] {
            // The disk wrote either the part before the tear or the part after it.
            let (head, tail) = if forward { (&after, &before) } else { (&before, &after) };
            fs::write(&path, [&head[..torn_at], &tail[torn_at..]].concat()).unwrap();
            let found = found(&path, FIRST).unwrap();
            assert!(
                found == [1, 2, 3, 4, 5] || found == [1, 2, 3, 4, 5, 6],
                "{torn_at}: {found:?}"
            );
        }
    }
}

#[test]
fn a_single_damage_loses_nothing() {
    let (_dir, path, _, after) = wal(6);
    let used = 10 * PAGE;
    let file = File::options().write(true).open(&path).unwrap();
    let write = |at: usize, bytes: &[u8]| file.write_all_at(bytes, at as u64).unwrap();
    for at in (0..used).step_by(389).flat_map(|at| [at, HALF + at]) {
        write(at, &[after[at] ^ (1 << (at % 8))]);
        assert_eq!(found(&path, FIRST).unwrap(), [1, 2, 3, 4, 5, 6], "bit of byte {at}");
        write(at, &[0; PAGE]);
        assert_eq!(found(&path, FIRST).unwrap(), [1, 2, 3, 4, 5, 6], "zeros from {at}");
        write(at, &after[at..at + PAGE]);
    }
}

#[test]
fn an_unreadable_page_loses_nothing() {
    let (_dir, path, ..) = wal(6);
    for at in (0..10 * PAGE).step_by(PAGE).flat_map(|at| [at, HALF + at]) {
        let disk = Disk::seen_by(Arc::new(Unreadable(vec![at as u64])));
        let mut wal = Wal::open(&path, disk, sealer(), FIRST).unwrap();
        assert_eq!(wal.take().unwrap().puts.len(), 6, "page at {at}");
    }
}

/// The pages may contain acknowledged entries, and the disk may read them again later.
#[test]
fn unreadable_pages_in_both_halves_are_an_error() {
    let (_dir, path, ..) = wal(6);
    let first = 6 * PAGE;
    let last = HALF + 7 * PAGE;
    let all = (0..2 * HALF).step_by(PAGE).collect();
    // One of the two pages of the last record in each half; both pages in both halves; all pages.
    for pages in [vec![first, last], vec![first, first + PAGE, last - PAGE, last], all] {
        let pages = pages.into_iter().map(|at| at as u64).collect();
        let disk = Disk::seen_by(Arc::new(Unreadable(pages)));
        let opened = Wal::open(&path, disk, sealer(), FIRST).map(|found| found.last());
        assert!(matches!(opened, Err(OpenError::Io { .. })), "{opened:?}");
    }
    assert_eq!(found(&path, FIRST).unwrap(), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn a_cut_missing_or_doubly_damaged_file_is_refused() {
    let (_dir, path, _, after) = wal(6);
    let refused = || {
        let refused = found(&path, FIRST).unwrap_err();
        assert!(matches!(refused, OpenError::Damaged { .. }), "{refused}");
        refused.to_string()
    };
    let mut bytes = after.clone();
    bytes[PAGE + 50] = 0xff;
    bytes[HALF + PAGE + 50] = 0xff;
    fs::write(&path, bytes).unwrap();
    assert!(refused().contains("record 2 is damaged"));
    fs::write(&path, &after[..HALF]).unwrap();
    assert!(refused().contains("bytes instead of"));
    fs::remove_file(&path).unwrap();
    assert!(refused().contains("it is missing"));
}

#[test]
fn the_file_is_overwritten_after_a_flush() {
    let (_dir, path, ..) = wal(5);
    let mut wal = Wal::open(&path, Disk::default(), sealer(), FIRST).unwrap();
    assert!(wal.take().is_some());
    let next = wal.next();
    assert_eq!(found(&path, next).unwrap(), [0; 0]);

    assert!(wal.append(entry(6)).unwrap());
    assert!(wal.append(entry(7)).unwrap());

    assert_eq!(found(&path, next).unwrap(), [6, 7]);
    // After the loss of its newest half, the manifest names an earlier record.
    assert_eq!(found(&path, FIRST).unwrap(), [6, 7]);
}

#[test]
fn record_that_does_not_fit_goes_to_sled() {
    let (_dir, path, ..) = wal(1);
    let mut wal = Wal::open(&path, Disk::default(), sealer(), FIRST).unwrap();
    let mut large = entry(2);
    large.puts.push(Put::new(vec![1], vec![1; HALF]));
    assert!(!wal.append(large).unwrap());

    let pending = wal.take().unwrap();
    assert_eq!((pending.puts.len(), pending.last.id.index), (3, 2));
    assert_eq!(found(&path, FIRST).unwrap(), [1], "it was not written");
    assert!(wal.append(entry(3)).unwrap());
    assert_eq!(found(&path, wal.next() - 1).unwrap(), [3]);
}
