use std::fs;
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant};

use swarm_storage::transfer::{Error, Progress, btrfs};
use testkit::eventually;
use tokio::io::{AsyncReadExt, duplex, sink};

use super::{Pool, in_time};
use crate::transfer::fixture::{ACL, assert_equal, fill, set_attribute, sh};

/// A pool with a snapshot of 1 MiB.
fn pool_with(key: &str) -> Pool {
    let pool = Pool::new();
    let live = pool.add("live", "create");
    sh(&live, "head -c 1M /dev/urandom > table");
    pool.snapshot(&live, key);
    pool
}

/// Counts the processes that have `key` in their arguments or mounts.
fn processes(key: &str) -> usize {
    let has_key = |entry: &fs::DirEntry| {
        let read = |file| fs::read_to_string(entry.path().join(file)).unwrap_or_default();
        read("cmdline").contains(key) || read("mountinfo").contains(key)
    };
    fs::read_dir("/proc").unwrap().flatten().filter(has_key).count()
}

#[tokio::test]
#[ignore = "needs root"]
async fn chains_keep_all_files_and_send_only_changes() {
    let change = |n: u8| {
        format!(
            "cp --reflink table clone{n}; echo {n} 1<> table; echo {n} >> sparse
            mv deep/er* deep/er{n}; ln link link{n}; rm -rf gone*; mkdir gone{n}; echo {n} >> setuid
            chown {n} capable; setcap cap_net_raw=ep capable"
        )
    };
    for [a, b, c] in
        [[Pool::new(), Pool::nested(), Pool::new()], [Pool::nested(), Pool::new(), Pool::nested()]]
    {
        let live = a.add("live", "create");
        fill(&live);
        UnixListener::bind(live.join("socket")).unwrap();
        set_attribute(&live, "empty", "trusted.overlay.opaque", b"y");
        sh(&live, "head -c 1M /dev/urandom > table; cp --reflink table twin");
        a.snapshot(&live, "a1");
        assert!(a.copy(&b, ["a1", "b1"], None).await < 1100 << 10);
        b.copy(&c, ["b1", "c1"], None).await;

        sh(&live, &change(2));
        a.snapshot(&live, "a2");
        let forward = a.copy(&b, ["a2", "b2"], Some(["a1", "b1"])).await;
        let onward = b.copy(&c, ["b2", "c2"], Some(["b1", "c1"])).await;

        let live = b.fork("b2", "live");
        sh(&live, &change(3));
        b.snapshot(&live, "b3");
        let back = b.copy(&a, ["b3", "a3"], Some(["b2", "a2"])).await;

        let live = a.fork("a3", "returned");
        sh(&live, &change(4));
        a.snapshot(&live, "a4");
        let again = a.copy(&b, ["a4", "b4"], Some(["a3", "b3"])).await;
        let direct = a.copy(&c, ["a4", "c4"], Some(["a2", "c2"])).await;

        let sizes = [forward, onward, back, again, direct];
        assert!(sizes.iter().all(|&bytes| bytes < 256 << 10), "{sizes:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn parent_is_found_among_copies_of_the_same_snapshot() {
    let a = pool_with("a1");
    let b = Pool::new();
    a.copy(&b, ["a1", "first"], None).await;
    a.copy(&b, ["a1", "second"], None).await;
    sh(&a.path("live"), "cp --reflink table twin");
    a.snapshot(&a.path("live"), "a2");

    a.copy(&b, ["a2", "b2"], Some(["a1", "second"])).await;
    a.copy(&b, ["a2", "same"], Some(["a2", "b2"])).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn files_do_not_inherit_the_default_acl_of_the_top_folder() {
    let a = pool_with("a0");
    let b = Pool::new();
    let live = a.path("live");
    fill(&live);
    set_attribute(&live, ".", "system.posix_acl_default", ACL);
    a.snapshot(&live, "a1");
    sh(&live, "mkdir heir empty/folder; echo private > empty/file");
    a.snapshot(&live, "a2");

    a.copy(&b, ["a1", "b1"], None).await;
    a.copy(&b, ["a2", "b2"], Some(["a1", "b1"])).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn top_folder_keeps_its_mtime_with_a_new_file_below() {
    let a = pool_with("a0");
    let b = Pool::new();
    let live = a.path("live");
    sh(&live, "mkdir folder");
    a.snapshot(&live, "a1");
    sh(&live, "touch folder/file");
    a.snapshot(&live, "a2");

    a.copy(&b, ["a1", "b1"], None).await;
    a.copy(&b, ["a2", "b2"], Some(["a1", "b1"])).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn setuid_file_keeps_its_mode_with_a_new_owner() {
    let a = pool_with("a0");
    let b = Pool::new();
    let live = a.path("live");
    sh(&live, "chmod 6755 table; mkdir old; mv table old");
    a.snapshot(&live, "a1");
    sh(&live, "mv old new; cd new; chown 5:6 table; chmod 6755 table; setcap cap_kill=ep table");
    a.snapshot(&live, "a2");

    a.copy(&b, ["a1", "b1"], None).await;
    a.copy(&b, ["a2", "b2"], Some(["a1", "b1"])).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn send_obeys_the_rate_limit_and_ends_the_stream() {
    let pool = pool_with("source");
    let source = pool.path("source");
    let progress = Progress::default();
    let (mut near, far) = duplex(4096);
    let start = Instant::now();

    let send = async {
        btrfs::send(&pool.root, &source, None, &mut near, Some(1 << 20), &progress).await?;
        Ok(start.elapsed())
    };
    let (elapsed, ()) = tokio::try_join!(send, pool.receive("copy", None, far)).unwrap();

    assert!(elapsed >= Duration::from_secs(1), "{elapsed:?}");
    assert_equal(&source, &pool.path("copy"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn failure_names_its_cause_and_leaves_no_process() {
    let key = format!("failed-{}-", std::process::id());
    let pool = pool_with(&key);
    let progress = Progress::default();
    let stream = pool.send(&key, None).await;
    let (closed, _) = duplex(1);

    let writable =
        in_time(btrfs::send(&pool.root, &pool.path("live"), None, sink(), None, &progress)).await;
    let unread =
        in_time(btrfs::send(&pool.root, &pool.path(&key), None, closed, None, &progress)).await;
    let taken = pool.receive("live", None, &stream[..]).await;
    sh(&pool.root, "n=0; while fallocate -l 512K filler$n; do n=$((n+1)); done");
    let full = pool.receive(&format!("{key}copy"), None, &stream[..]).await;

    assert_eq!(processes(&key), 0);
    assert!(writable.unwrap_err().to_string().contains("not read-only"));
    assert!(matches!(unread, Err(Error::Io { .. })), "{unread:?}");
    assert!(taken.unwrap_err().to_string().contains("File exists"));
    assert!(full.unwrap_err().to_string().contains("No space left"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn cancellation_leaves_no_process() {
    let key = format!("cancelled-{}-", std::process::id());
    let copy = format!("{key}copy");
    let pool = pool_with(&key);
    let source = pool.path(&key);
    let stream = pool.send(&key, None).await;
    let progress = Progress::default();
    let (output, _unread) = duplex(1);
    let (silence, _open) = duplex(1);
    let both_run = || processes(&key) == 3 && pool.path(&copy).join("table").exists();

    tokio::select! {
        sent = btrfs::send(&pool.root, &source, None, output, None, &progress) => panic!("{sent:?}"),
        got = pool.receive(&copy, None, stream[..200_000].chain(silence)) => panic!("{got:?}"),
        () = eventually("both programs run", both_run) => {}
    }

    eventually("all processes are gone", || processes(&key) == 0).await;
    sh(&pool.root, &format!("btrfs subvolume delete {copy}/data"));
}
