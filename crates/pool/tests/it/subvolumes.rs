//! Snapshots, forks and their removal.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::Arc;
use std::{ptr, thread};

use rustix::fs::{Mode, OFlags, XattrFlags, mkdirat, openat, setxattr};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use swarm_pool::Error;
use swarm_pool::subvolume::{create, destroy, fork, is_unchanged, snapshot};

use crate::rig::{Block, Rig, sh};

#[test]
#[ignore = "needs root"]
fn snapshot_is_read_only_and_its_fork_is_independent() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    let [taken, forked] = ["snapshot", "fork"].map(|key| rig.path(key));

    snapshot(&volume, &taken).unwrap();
    fork(&taken, &forked).unwrap();

    rig.assert_row("fork");
    assert!(!is_unchanged(&forked, &taken).unwrap());
    fs::write(taken.join("row"), "new").unwrap_err();
    fs::write(forked.join("row"), "new").unwrap();
    snapshot(&forked, &taken).unwrap_err();
    rig.assert_row("snapshot");
    rig.assert_row("volume");
}

#[test]
#[ignore = "needs root"]
fn every_kind_of_change_is_noticed() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    let table = volume.join("table");
    fs::write(&table, [1; 16384]).unwrap();
    let file = File::options().read(true).write(true).open(&table).unwrap();
    let direct = File::options().write(true).custom_flags(libc::O_DIRECT).open(&table).unwrap();
    // SAFETY: a new mapping of the file's first page.
    let page = unsafe { mmap(ptr::null_mut(), 4096, ProtFlags::WRITE, MapFlags::SHARED, &file, 0) }
        .unwrap();
    let check = |name: &str, change: &dyn Fn()| {
        let taken = rig.path(name);
        snapshot(&volume, &taken).unwrap();
        // Neither a read nor work in another subvolume is a change.
        fs::read(&table).unwrap();
        fork(&taken, &rig.path(&format!("fork {name}"))).unwrap();
        assert!(is_unchanged(&volume, &taken).unwrap(), "before {name}");
        change();
        assert!(!is_unchanged(&volume, &taken).unwrap(), "after {name}");
    };

    check("buffered", &|| file.write_all_at(b"x", 5000).unwrap());
    let block = Block([2; 4096]);
    check("direct", &|| direct.write_all_at(&block.0, 8192).unwrap());
    for value in [3, 4] {
        // SAFETY: the page is mapped.
        check(&format!("mmap {value}"), &|| unsafe { page.cast::<u8>().write_volatile(value) });
    }
    check("xattr", &|| setxattr(&table, "user.a", b"b", XattrFlags::empty()).unwrap());
    for script in
        ["chmod 600 row", "chown 1 .", "mv row old", "rm old", "fallocate -p -l 4096 table"]
    {
        check(script, &|| drop(sh(&volume, script)));
    }
    // SAFETY: the page is no longer used.
    unsafe { munmap(page, 4096) }.unwrap();
}

#[test]
#[ignore = "needs root"]
fn power_cut_alone_is_not_a_change() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    snapshot(&volume, &rig.path("snapshot")).unwrap();

    rig.cut_power();
    rig.reboot();

    assert!(is_unchanged(&volume, &rig.path("snapshot")).unwrap());
}

#[test]
#[ignore = "needs root"]
fn snapshots_do_not_change_under_direct_writers() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    fs::write(volume.join("table"), [0; 16384]).unwrap();
    let table = File::options().write(true).custom_flags(libc::O_DIRECT).open(volume.join("table"));
    let table = table.unwrap();
    let writers = [0, 4096, 8192, 12288].map(|offset| {
        let table = table.try_clone().unwrap();
        let alive = Arc::new(());
        let watched = Arc::downgrade(&alive);
        let writer = thread::spawn(move || {
            for value in (0..=255).cycle().take_while(|_| watched.strong_count() > 0) {
                let block = Block([value; 4096]);
                table.write_all_at(&block.0, offset).unwrap();
            }
        });
        (alive, writer)
    });

    let read = |key: usize| fs::read(rig.path(&key.to_string()).join("table")).unwrap();
    let take = |key: usize| snapshot(&volume, &rig.path(&key.to_string())).map(|()| read(key));
    let seen: Vec<_> = (0..40).map(|key| take(key).unwrap()).collect();
    for (alive, writer) in writers {
        drop(alive);
        writer.join().unwrap();
    }
    drop(table);
    rig.reboot();

    assert!(seen[0] != seen[39], "nothing was written");
    assert_eq!((0..40).find(|&key| read(key) != seen[key]), None);
}

#[test]
#[ignore = "needs root"]
fn nested_subvolume_fails_the_snapshot_by_name() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    sh(&volume, "mkdir a; btrfs subvolume create a/b");

    let result = snapshot(&volume, &rig.path("snapshot"));

    assert!(matches!(result, Err(Error::NestedSubvolume { path }) if path == volume.join("a/b")));
    assert_eq!(sh(rig.pool.root(), "ls"), "volume");
}

#[test]
#[ignore = "needs root"]
fn destroy_removes_a_hostile_tree_and_nothing_else() {
    let rig = Rig::ext4(320);
    rig.volume();
    let junk = rig.path("junk");
    create(&junk).unwrap();
    sh(
        &junk,
        "mkdir a; btrfs subvolume create a/b; btrfs subvolume create a/b/c; mkfifo ../fifo
         ln -s ../../volume/data link; ln -s ../volume ../link; ln -s volume ../../alias
         btrfs subvolume snapshot . ../stubs; btrfs subvolume create ../stubs/nested
         for it in a/b/c a/b .; do btrfs property set -ts $it ro true; done",
    );
    let mut deep = File::open(junk.parent().unwrap()).unwrap();
    for _ in 0..3000 {
        mkdirat(&deep, "deep", Mode::RWXU).unwrap();
        deep = openat(&deep, "deep", OFlags::CLOEXEC, Mode::empty()).unwrap().into();
    }
    drop(deep);

    for key in ["junk", "alias", "absent"] {
        destroy(&rig.path(key)).unwrap();
    }
    for key in ["", ".", ".."] {
        destroy(&rig.path(key)).unwrap_err();
    }

    assert_eq!(sh(rig.pool.root(), "ls"), "volume");
    rig.assert_row("volume");
}
