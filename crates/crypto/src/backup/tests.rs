use proptest::prelude::*;

use super::*;

const PASSPHRASE: &str = "correct horse battery";

fn secret(text: &str) -> Sensitive {
    Sensitive::new(text.as_bytes().to_vec())
}

/// A key that costs no time to derive.
fn quick() -> Sealer {
    Sealer::new(&Key::new([7; KEY_LEN]), 0)
}

fn written(salt: u8, chunks: &[Vec<u8>]) -> Vec<u8> {
    let mut writer = BackupWriter::begin(Vec::new(), [salt; SALT_LEN], quick()).unwrap();
    chunks.iter().for_each(|chunk| writer.chunk(chunk).unwrap());
    writer.finish().unwrap()
}

fn all<R: Read>(mut reader: BackupReader<R>) -> Result<Vec<Vec<u8>>, BackupError> {
    let mut chunks = Vec::new();
    while let Some(chunk) = reader.chunk()? {
        chunks.push(chunk.expose().to_vec());
    }
    Ok(chunks)
}

fn read(bytes: &[u8]) -> Result<Vec<Vec<u8>>, BackupError> {
    all(LockedBackup::read(bytes)?.unlock_with(quick())?)
}

#[test]
fn only_its_passphrase_opens_a_backup() {
    let mut writer = BackupWriter::new(Vec::new(), &secret(PASSPHRASE)).unwrap();
    writer.chunk(b"canary-5f2a").unwrap();
    let bytes = writer.finish().unwrap();

    let open = |passphrase| LockedBackup::read(&*bytes).unwrap().unlock(&secret(passphrase));
    assert_eq!(all(open(PASSPHRASE).unwrap()).unwrap(), [b"canary-5f2a".to_vec()]);
    assert!(matches!(open("correct horse batterz"), Err(BackupError::WrongPassphrase)));
    assert!(!bytes.windows(6).any(|window| window == b"canary"));

    let short = BackupWriter::new(Vec::new(), &secret("short")).unwrap_err();
    assert!(short.to_string().contains("less than 12 bytes"), "{short}");
}

#[test]
fn other_files_and_newer_formats_are_named() {
    let mut newer = written(1, &[]);
    newer[MAGIC.len()] = FORMAT + 1;

    assert!(matches!(read(&newer), Err(BackupError::Newer { found: 2 })));
    for other in [&b""[..], b"SWRMBAK", &[0; 200]] {
        assert!(matches!(read(other), Err(BackupError::Foreign)), "{other:?}");
    }
}

#[test]
fn chunk_moved_within_or_between_files_is_rejected() {
    let one = vec![vec![1; 9], vec![2; 9]];
    let other = vec![vec![3; 9], vec![4; 9]];
    let file = written(1, &one);
    let foreign = written(2, &other);
    let head = HEAD_LEN + CHECK_LEN;
    let len = 4 + 9 + Sealer::OVERHEAD;
    let first = head..head + len;
    let second = head + len..head + 2 * len;

    let part = |from: &[u8], range: &std::ops::Range<usize>| from[range.clone()].to_vec();
    let end = &file[second.end..];
    let joined = |parts: [Vec<u8>; 2]| [&file[..head], &parts.concat(), end].concat();
    assert_eq!(read(&joined([part(&file, &first), part(&file, &second)])).unwrap(), one);
    for parts in [
        [part(&file, &second), part(&file, &first)],
        [part(&file, &first), part(&file, &first)],
        [part(&file, &first), part(&foreign, &second)],
        [part(&file, &first), Vec::new()],
    ] {
        assert!(matches!(read(&joined(parts)), Err(BackupError::Damaged { .. })));
    }
}

fn chunks() -> impl Strategy<Value = Vec<Vec<u8>>> {
    prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..5)
}

proptest! {
    #[test]
    fn backup_round_trips(chunks in chunks()) {
        prop_assert_eq!(read(&written(1, &chunks)).unwrap(), chunks);
    }

    #[test]
    fn a_file_that_is_cut_or_longer_is_refused(
        chunks in chunks(),
        cut: prop::sample::Index,
        more in prop::collection::vec(any::<u8>(), 1..9),
    ) {
        let file = written(1, &chunks);

        prop_assert!(read(&file[..cut.index(file.len())]).is_err());
        prop_assert!(read(&[&*file, &more].concat()).is_err());
    }

    #[test]
    fn a_changed_byte_is_found(
        chunks in chunks(),
        at: prop::sample::Index,
        by in 1..=255_u8,
    ) {
        let mut file = written(1, &chunks);
        let at = at.index(file.len());
        file[at] ^= by;

        prop_assert!(read(&file).is_err(), "byte {at}");
    }
}
