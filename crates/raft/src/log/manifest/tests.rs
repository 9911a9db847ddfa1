use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use swarm_crypto::seal::Key;

use super::*;
use crate::disk::tests::Unreadable;
use crate::types::LeaderId;

fn sealer() -> Sealer {
    Sealer::new(&Key::new([7; 32]), 1)
}

fn position(index: u64) -> Anchor {
    Anchor { id: LogId::new(LeaderId { term: 2, node_id: 9 }, index), tag: Some([5; 16]) }
}

fn manifest(index: u64) -> Manifest {
    Manifest {
        store: [4; 16],
        member: 9,
        vote: Some(Vote::new_committed(2, 9)),
        last: Some(position(index)),
        floor: Some(position(1)),
        snapshot: Some(SnapshotRef { id: [6; 16], last: position(3).id }),
        complete: true,
        epoch: 1,
        alone: Some(Member { node: swarm_types::NodeId::MIN, addr: "a:1".into() }),
        wal: 7,
    }
}

/// A manifest that was updated from entry 8 to entry 9, and the file before and after that.
fn two_updates() -> (tempfile::TempDir, PathBuf, Vec<u8>, Vec<u8>) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("manifest");
    let mut file = ManifestFile::create(&path, Disk::default(), sealer(), manifest(8)).unwrap();
    let before = fs::read(&path).unwrap();
    file.update(|it| *it = manifest(9)).unwrap();
    let after = fs::read(&path).unwrap();
    (dir, path, before, after)
}

fn open(path: &Path) -> Result<Manifest, OpenError> {
    ManifestFile::open(path, Disk::default(), sealer()).map(|file| file.get().clone())
}

#[test]
fn a_torn_write_leaves_the_old_or_the_new_manifest() {
    let (_dir, path, before, after) = two_updates();
    for torn_at in (0..FILE_LEN).step_by(64) {
        for forward in [true, false] {
            // The disk wrote either the part before the tear or the part after it.
            let (head, tail) = if forward { (&after, &before) } else { (&before, &after) };
            fs::write(&path, [&head[..torn_at], &tail[torn_at..]].concat()).unwrap();
            let found = open(&path).unwrap();
            assert!(found == manifest(8) || found == manifest(9), "torn at {torn_at}: {found:?}");
        }
    }
}

#[test]
fn a_flipped_bit_brings_no_old_manifest_back() {
    let (_dir, path, _, after) = two_updates();
    let file = File::options().write(true).open(&path).unwrap();
    for at in 0..after.len() {
        let mut bytes = after.clone();
        bytes[at] ^= 1 << (at % 8);
        file.write_all_at(&bytes, 0).unwrap();
        assert_eq!(open(&path).unwrap(), manifest(9), "byte {at}");
    }
}

#[test]
fn an_unreadable_half_brings_no_old_manifest_back() {
    let (_dir, path, ..) = two_updates();
    for half in [0, HALF as u64] {
        let disk = Disk::seen_by(Arc::new(Unreadable(vec![half])));
        let found = ManifestFile::open(&path, disk, sealer()).unwrap();
        assert_eq!(*found.get(), manifest(9), "half at {half}");
    }
    let disk = Disk::seen_by(Arc::new(Unreadable(vec![0, HALF as u64])));
    let refused = ManifestFile::open(&path, disk, sealer()).unwrap_err();
    assert!(matches!(refused, OpenError::Io { .. }), "{refused}");
}

#[test]
fn a_cut_foreign_or_wrongly_keyed_manifest_is_refused() {
    let (_dir, path, _, after) = two_updates();
    for len in [0, 1, CELL, FILE_LEN - 1] {
        fs::write(&path, &after[..len]).unwrap();
        assert!(matches!(open(&path), Err(OpenError::Damaged { .. })), "{len}");
    }
    fs::write(&path, vec![1; FILE_LEN]).unwrap();
    assert!(matches!(open(&path), Err(OpenError::Damaged { .. })));
    fs::write(&path, &after).unwrap();
    let other = Sealer::new(&Key::new([8; 32]), 1);
    let refused = ManifestFile::open(&path, Disk::default(), other).unwrap_err().to_string();
    assert!(refused.contains("the key is wrong"), "{refused}");
}

#[test]
fn a_newer_format_is_refused_as_newer() {
    let (_dir, path, _, mut after) = two_updates();
    for cell in after.chunks_mut(CELL).filter(|cell| cell[0] != 0) {
        cell[11] = 2;
    }
    fs::write(&path, after).unwrap();
    assert!(matches!(open(&path), Err(OpenError::Newer { found: 2, known: 1, .. })));
}
