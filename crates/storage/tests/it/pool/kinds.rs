//! The three kinds of pool.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;

use swarm_storage::pool::{Error, Pool, subvolume};

use crate::pool::rig::{RESERVE, Rig, sh};

#[test]
#[ignore = "needs root"]
fn pool_file_is_created_on_request_and_keeps_its_data() {
    let rig = Rig::ext4(320);
    assert!(matches!(rig.pool.open(), Err(Error::Missing { path }) if path == rig.file()));
    assert_eq!(sh(&rig.disk, "ls -A"), "lost+found");

    rig.volume();
    assert_eq!(rig.devices("AUTOCLEAR,DIO"), "1 1");
    assert_eq!(fs::metadata(rig.file()).unwrap().mode() & 0o777, 0o600);
    rig.pool.close().unwrap();
    assert!(!rig.pool.root().exists());
    rig.pool.create().unwrap();

    rig.assert_row("volume");
}

#[test]
#[ignore = "needs root"]
fn unmounted_pool_takes_no_writes() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();

    rig.unmount_pool();

    fs::create_dir_all(&volume).unwrap_err();
    assert!(matches!(subvolume::create(&volume), Err(Error::Missing { .. })));
    assert!(matches!(rig.pool.maintain(), Err(Error::Missing { .. })));
}

#[test]
#[ignore = "needs root"]
fn unmounted_pool_that_is_still_in_use_keeps_its_device() {
    let rig = Rig::ext4(320);
    let _user = File::open(rig.volume()).unwrap();
    let device = rig.devices("NAME");

    rig.pool.close().unwrap();
    rig.pool.open().unwrap();

    assert_eq!(rig.devices("NAME"), device);
}

#[test]
#[ignore = "needs root"]
fn pool_file_is_not_sparse_after_fstrim_or_a_restore() {
    let rig = Rig::ext4(320);
    let is_sparse = || fs::metadata(rig.file()).map(|it| it.blocks() * 512 < it.len()).unwrap();
    rig.volume();

    let answer = sh(&rig.disk, "LC_ALL=C fstrim .pool 2>&1 || true");
    assert!(answer.contains("not supported"), "{answer}");
    assert!(!is_sparse());

    rig.unmount_pool();
    sh(&rig.disk, "cp --sparse=always .pool.img copy; mv copy .pool.img; sync -f .");
    assert!(is_sparse());
    rig.pool.open().unwrap();
    assert!(!is_sparse());
}

#[test]
#[ignore = "needs root"]
fn volume_directory_on_btrfs_needs_no_file() {
    let rig = Rig::btrfs();
    assert!(matches!(rig.pool.open(), Err(Error::Missing { .. })));

    rig.volume();
    rig.pool.close().unwrap();

    rig.assert_row("volume");
    assert!(!rig.file().exists());
    let usage = rig.pool.maintain().unwrap();
    assert!(usage.room == 0 && !usage.is_full, "{usage:?}");
    assert!(matches!(rig.pool.reserve(usage.size - usage.used - RESERVE), Err(Error::Full { .. })));
}

#[test]
#[ignore = "needs root"]
fn other_disk_is_used_only_while_it_is_mounted() {
    let other = Rig::btrfs();
    let mut rig = Rig::btrfs();
    let point = rig.disk.join("other");
    fs::create_dir(&point).unwrap();
    rig.pool = Pool::new(&rig.disk, Some(point.clone()), RESERVE);
    assert!(matches!(rig.pool.create(), Err(Error::Missing { path }) if path == point));

    let mount = format!("mount --bind {} other", other.disk.display());
    sh(&rig.disk, &mount);
    rig.volume();
    assert!(other.disk.join("swarm-pool/volume/data/row").exists());
    assert_eq!(rig.pool.maintain().unwrap().room, 0);

    sh(&rig.disk, "umount -l .pool other");
    assert!(matches!(rig.pool.create(), Err(Error::Missing { .. })));
    sh(&rig.disk, &mount);
    rig.pool.open().unwrap();
    rig.assert_row("volume");
}

#[test]
#[ignore = "needs root"]
fn trial_leaves_nothing_and_refuses_another_file_system() {
    let ext4 = Rig::ext4(320);
    let btrfs = Rig::btrfs();

    Pool::trial(&ext4.disk, None).unwrap();
    Pool::trial(&ext4.disk, Some(&btrfs.disk)).unwrap();
    let refused = Pool::trial(&btrfs.disk, Some(&ext4.disk));

    assert!(matches!(refused, Err(Error::Unsupported { .. })));
    assert_eq!(sh(&ext4.disk, "ls -A"), "lost+found");
    assert_eq!(sh(&btrfs.disk, "ls -A"), "");
}
