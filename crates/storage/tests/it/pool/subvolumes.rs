//! Snapshots, forks and their removal.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::Arc;
use std::{ptr, thread};

use rustix::fs::{Mode, OFlags, XattrFlags, mkdirat, openat, setxattr};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};
use swarm_storage::pool::subvolume::{are_related, create, destroy, fork, is_unchanged, snapshot};
use swarm_storage::pool::{Error, held_bytes};

use crate::pool::rig::{Block, MIB, Rig, sh};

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
    fs::write(volume.join("spare"), "").unwrap();
    let file = File::options().read(true).write(true).open(&table).unwrap();
    let direct = File::options()
        .write(true)
        .custom_flags(OFlags::DIRECT.bits().cast_signed())
        .open(&table)
        .unwrap();
    // SAFETY: a new mapping of the file's first page.
    let page = unsafe { mmap(ptr::null_mut(), 4096, ProtFlags::WRITE, MapFlags::SHARED, &file, 0) }
        .unwrap();
    let check = |name: &str, change: &dyn Fn()| {
        let name = &name.replace('/', "-");
        let taken = rig.path(name);
        snapshot(&volume, &taken).unwrap();
        // Neither a read nor work in another subvolume is a change.
        fs::read(&table).unwrap();
        fork(&taken, &rig.path(&format!("fork {name}"))).unwrap();
        assert!(is_unchanged(&volume, &taken).unwrap(), "before {name}");
        change();
        assert!(!is_unchanged(&volume, &taken).unwrap(), "after {name}");

        // Later snapshots are not a change, and hide none.
        let [first, second, third] = [1, 2, 3].map(|it| rig.path(&format!("{name} {it}")));
        snapshot(&volume, &first).unwrap();
        snapshot(&volume, &second).unwrap();
        assert!(is_unchanged(&volume, &first).unwrap(), "between snapshots, {name}");
        change();
        snapshot(&volume, &third).unwrap();
        assert!(!is_unchanged(&volume, &first).unwrap(), "before a snapshot, {name}");
    };

    check("buffered", &|| file.write_all_at(b"x", 5000).unwrap());
    let block = Block([2; 4096]);
    check("direct", &|| direct.write_all_at(&block.0, 8192).unwrap());
    for value in [3, 4] {
        // SAFETY: the page is mapped.
        check(&format!("mmap {value}"), &|| unsafe { page.cast::<u8>().write_volatile(value) });
    }
    check("xattr", &|| setxattr(&table, "user.a", b"b", XattrFlags::empty()).unwrap());
    for script in [
        "chmod 600 row",
        "chown 1 .",
        "mv row old || mv old row",
        "rm row || rm spare",
        // Punching an existing hole would change nothing.
        "cmp -sn 4096 table /dev/zero && at=4096 || at=0; fallocate -p -o $at -l 4096 table",
    ] {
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
    let table = File::options()
        .write(true)
        .custom_flags(OFlags::DIRECT.bits().cast_signed())
        .open(volume.join("table"));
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
fn new_pool_never_hides_restored_files() {
    let rig = Rig::ext4(320);
    sh(&rig.disk, "mkdir -p .pool/volume/data; printf kept >.pool/volume/data/row");

    let result = rig.pool.create();

    assert!(matches!(result, Err(Error::Damaged { .. })), "{result:?}");
    rig.assert_row("volume");
    assert!(!rig.file().exists());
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

#[test]
#[ignore = "needs root"]
fn snapshots_and_forks_are_related_only_to_their_origin() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    let [taken, forked, other] = ["snapshot", "fork", "other"].map(|key| rig.path(key));

    snapshot(&volume, &taken).unwrap();
    fork(&taken, &forked).unwrap();
    create(&other).unwrap();

    assert!(are_related(&volume, &taken) && are_related(&volume, &forked));
    assert!(!are_related(&volume, &other));
}

#[test]
#[ignore = "needs root"]
fn snapshots_hold_what_was_overwritten_or_deleted_and_their_removal_frees_it() {
    let rig = Rig::ext4(320);
    let live = [rig.volume()];
    let mut taken = Vec::new();
    for (change, expected) in [
        ("head -c 20M /dev/urandom >table; head -c 10M /dev/urandom >log", 0),
        ("head -c 30M /dev/urandom >added", 0),
        ("head -c 20M /dev/urandom >table", 20),
        ("rm log", 30),
        ("rm added", 60),
    ] {
        let path = rig.path(&taken.len().to_string());
        snapshot(&live[0], &path).unwrap();
        taken.push(path);
        sh(&live[0], &format!("{change}; sync -f ."));

        let held = held_bytes(&taken, &live).unwrap().bytes;

        assert!(held.abs_diff(expected * MIB) < 3 * MIB, "{change}: {held}");
    }
    let used = rig.pool.maintain().unwrap().used;
    taken.iter().for_each(|path| destroy(path).unwrap());
    rig.pool.await_freed_space().unwrap();
    assert!(rig.pool.maintain().unwrap().used < used - 55 * MIB);
}

#[test]
#[ignore = "needs root"]
fn snapshot_in_progress_is_not_a_change() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    snapshot(&volume, &rig.path("first")).unwrap();

    thread::scope(|scope| {
        let take = |key: u8| snapshot(&volume, &rig.path(&key.to_string())).unwrap();
        let later = scope.spawn(move || (0..20).for_each(take));
        while !later.is_finished() {
            assert!(is_unchanged(&volume, &rig.path("first")).unwrap());
        }
    });
}
