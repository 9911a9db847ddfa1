use std::fs;

use tokio::io::{AsyncWriteExt, duplex};

use super::Pool;
use crate::transfer::fixture::{describe, sh};

const MAGIC: &[u8] = b"btrfs-stream\0\x01\0\0\0";
const OWN_UUID: &[u8] = &[7; 16];
const ZERO: &[u8] = &[0; 8];

fn command(kind: u16, attributes: &[(u16, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; 10];
    for (attribute, value) in attributes {
        bytes.extend(attribute.to_le_bytes());
        bytes.extend(u16::try_from(value.len()).unwrap().to_le_bytes());
        bytes.extend(*value);
    }
    let length = u32::try_from(bytes.len() - 10).unwrap();
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    bytes[4..6].copy_from_slice(&kind.to_le_bytes());
    let shift = |sum: u32, _| (sum >> 1) ^ ((sum & 1) * 0x82f6_3b78);
    let sum = bytes.iter().fold(0, |sum, &byte| (0..8).fold(sum ^ u32::from(byte), shift));
    bytes[6..10].copy_from_slice(&sum.to_le_bytes());
    bytes
}

fn subvolume(name: &str) -> Vec<u8> {
    command(1, &[(15, name.as_bytes()), (1, OWN_UUID), (2, ZERO)])
}

fn snapshot(parent: &[u8]) -> Vec<u8> {
    command(2, &[(15, b"data"), (1, OWN_UUID), (2, ZERO), (20, parent), (21, ZERO)])
}

fn create(path: &str) -> Vec<u8> {
    command(3, &[(15, path.as_bytes()), (3, ZERO)])
}

fn symlink(path: &str, to: &str) -> Vec<u8> {
    command(8, &[(15, path.as_bytes()), (3, ZERO), (17, to.as_bytes())])
}

fn rename(path: &str, to: &str) -> Vec<u8> {
    command(9, &[(15, path.as_bytes()), (16, to.as_bytes())])
}

fn write(path: &str) -> Vec<u8> {
    command(15, &[(15, path.as_bytes()), (18, ZERO), (19, &[b'x'; 4096])])
}

/// Clones a whole file to `loot`.
fn clone(uuid: &[u8], path: &str) -> Vec<u8> {
    let path = path.as_bytes();
    let clone = command(
        16,
        &[(15, b"loot"), (18, ZERO), (24, ZERO), (20, uuid), (21, ZERO), (22, path), (23, ZERO)],
    );
    [create("loot"), clone].concat()
}

fn stream(commands: &[Vec<u8>]) -> Vec<u8> {
    [MAGIC, &commands.concat(), &command(21, &[])].concat()
}

/// Adds a snapshot whose `file` repeats a word, and returns its UUID.
async fn add_snapshot(pool: &Pool, key: &str, word: &str) -> Vec<u8> {
    let live = pool.add(&format!("{key}-live"), "create");
    sh(&live, &format!("yes {word} | head -c 8K > file"));
    pool.snapshot(&live, key);
    pool.send(key, None).await[39..55].to_vec()
}

/// Streams that reach for other files, each with a part of its error.
fn escapes(pool: &Pool, parent: &[u8], other: &[u8]) -> Vec<(Vec<u8>, &'static str)> {
    let after = |commands: &[Vec<u8>]| stream(&[snapshot(parent), commands.concat()]);
    let victim = pool.path("other-live").join("file").display().to_string();
    let mkdir = command(4, &[(15, b"../plain"), (3, ZERO)]);
    vec![
        (stream(&[snapshot(other)]), "other than its parent"),
        (after(&[clone(other, "file")]), "other than its parent"),
        (after(&[clone(OWN_UUID, "../../other/data/file")]), "No such file"),
        (after(&[clone(parent, "../../other/data/file")]), "No such file"),
        (after(&[write("../../other-live/data/file")]), "No such file"),
        (after(&[symlink("link", &victim), write("link")]), "No such file"),
        (after(&[symlink("link", "/proc/1/oom_score_adj"), write("link")]), "No such file"),
        (after(&[create("../../junk")]), "Read-only"),
        (after(&[write("../parent/data/file")]), "Read-only"),
        (after(&[create("../parent/junk")]), "Read-only"),
        (after(&[rename("../parent/data", "../parent/gone")]), "Read-only"),
        (after(&[rename("../parent", "../gone")]), "busy"),
        (after(&[create("../junk")]), "outside of its subvolume"),
        (after(&[command(18, &[(15, b".."), (5, &0o777_u64.to_le_bytes())])]), "outside of its"),
        (after(&[rename("../data", "../moved"), symlink("../data", "moved")]), "No such file"),
        (after(&[symlink("../link", "parent/data"), rename("../link", "../data")]), "Is a dir"),
        (stream(&[subvolume("data"), mkdir, rename("../plain", "../data")]), "btrfs failed"),
        (stream(&[subvolume("other")]), "named data"),
        (stream(&[create("data")]), "named data"),
        (after(&[subvolume("second")]), "several subvolumes"),
        (after(&[]).repeat(2), "after its end"),
        (after(&[command(23, &[])]), "not supported"),
        (after(&[vec![0xff; 10]]), "malformed"),
        (vec![0; 100], "not a btrfs stream"),
    ]
}

#[tokio::test]
#[ignore = "needs root"]
async fn hostile_stream_is_refused_and_reaches_no_other_volume() {
    let pool = Pool::nested();
    let parent = add_snapshot(&pool, "parent", "own").await;
    let other = add_snapshot(&pool, "other", "SECRET").await;
    let state = || ["parent", "other", "other-live"].map(|key| describe(&pool.root.join(key)));
    let before = state();
    let harmless = stream(&[snapshot(&parent), clone(&parent, "file"), write("file")]);
    pool.receive("harmless", Some("parent"), &harmless[..]).await.unwrap();
    sh(&pool.root, "cmp harmless/data/loot parent/data/file");

    for (index, (stream, cause)) in escapes(&pool, &parent, &other).into_iter().enumerate() {
        let key = format!("case{index}");
        let result = pool.receive(&key, Some("parent"), &stream[..]).await;

        let error = result.expect_err(&key).to_string();
        assert!(error.contains(cause), "{key}: {error}");
        assert_eq!(state(), before, "{key}");
        sh(&pool.root, &format!("! grep -r SECRET {key}"));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn subvolume_swapped_for_a_link_is_refused() {
    let pool = Pool::new();
    add_snapshot(&pool, "parent", "own").await;
    let stream = stream(&[subvolume("data")]);

    for (key, to, cause) in [("a", "moved", "outside of its"), ("b", "parent/data", "Read-only")] {
        let (mut near, far) = duplex(4096);
        // The test makes the swap itself, as a program under the stream's control could.
        let swap = async {
            near.write_all(&stream).await.unwrap();
            testkit::eventually("the subvolume exists", || pool.path(key).exists()).await;
            sh(&pool.root.join(key), &format!("mv data moved; ln -s {to} data"));
            drop(near);
        };
        let (result, ()) = tokio::join!(pool.receive(key, Some("parent"), far), swap);

        let error = result.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn truncated_or_damaged_stream_is_refused() {
    let pool = Pool::new();
    add_snapshot(&pool, "source", "row").await;
    let stream = pool.send("source", None).await;
    let middle = stream.len() / 2;
    let before_end_command = stream.len() - 10;

    for length in [0, 5, MAGIC.len(), middle, before_end_command, stream.len() - 1] {
        let error =
            pool.receive(&format!("cut{length}"), None, &stream[..length]).await.unwrap_err();

        assert_eq!(error.to_string(), "cannot read the snapshot stream: unexpected end of file");
    }
    for (index, cause) in [(40, "malformed"), (middle, "mismatch")] {
        let mut stream = stream.clone();
        stream[index] ^= 1;

        let error = pool.receive(cause, None, &stream[..]).await.unwrap_err().to_string();

        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn endless_stream_is_cut_off() {
    let pool = Pool::new();
    let (mut near, far) = duplex(1 << 16);
    let flood = async {
        near.write_all(&[MAGIC, &subvolume("data"), &create("file")].concat()).await.unwrap();
        let write = write("file");
        while near.write_all(&write).await.is_ok() {}
    };

    let (result, ()) = tokio::join!(pool.receive("copy", None, far), flood);

    assert!(result.unwrap_err().to_string().contains("longer than 8388608 bytes"));
    assert_eq!(fs::read(pool.path("copy").join("file")).unwrap(), [b'x'; 4096]);
}
