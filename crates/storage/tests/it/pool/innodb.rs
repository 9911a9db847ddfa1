//! MariaDB's table files, whose sync the server may forget.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;
use swarm_storage::pool::innodb::make_synchronous;
use swarm_storage::pool::subvolume::{is_unchanged, snapshot};

use crate::pool::rig::{Block, Rig, sh};

fn synchronous_files(dir: &Path) -> Vec<String> {
    let script = "find . -type f -exec lsattr {} + | sed -n 's|^..S[^ ]* \\./||p' | LC_ALL=C sort";
    sh(dir, script).lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "needs root"]
fn unsynced_page_of_an_open_table_survives_a_power_cut() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    // Otherwise btrfs could commit the write by chance.
    sh(&rig.disk, "mount -o remount,commit=3600 .pool");
    sh(&volume, "mkdir app; touch aria_log_control");
    let paths = ["app/table.ibd", "app/other"].map(|name| volume.join(name));
    let files = paths.each_ref().map(|path| {
        fs::write(path, [1; 16384]).unwrap();
        let direct = OFlags::DIRECT.bits().cast_signed();
        File::options().write(true).custom_flags(direct).open(path).unwrap()
    });
    make_synchronous(&volume).unwrap();
    snapshot(&volume, &rig.path("snapshot")).unwrap();

    for file in files {
        file.write_all_at(&Block([2; 4096]).0, 4096).unwrap();
    }
    rig.cut_power();
    rig.reboot();

    assert_eq!(paths.map(|path| fs::read(path).unwrap()[4096]), [2, 1]);
}

#[test]
#[ignore = "needs root"]
fn only_tablespaces_of_mariadb_become_synchronous_wherever_its_directory_is() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    sh(
        &volume,
        "mkdir -p uploads mysql/app databases/app mariadb/11/data/app ../../outside
        (cd uploads; seq 1000 | xargs mkdir; touch undone.txt)
        touch mysql/ibdata1 mysql/app/a.ibd ../../outside/a.ibd
        touch mariadb/11/data/aria_log_control mariadb/11/data/app/a.ibd
        cd databases
        touch aria_log_control ibdata1 undo001 ib_logfile0 ibtmp1 app/a.ibd app/a.frm
        mkfifo app/fifo.ibd
        ln -s ../../../outside linked
        ln -s ../../../../outside/a.ibd app/link.ibd",
    );

    make_synchronous(&volume).unwrap();

    let expected = [
        "volume/data/databases/app/a.ibd",
        "volume/data/databases/ibdata1",
        "volume/data/databases/undo001",
        "volume/data/mariadb/11/data/app/a.ibd",
    ];
    assert_eq!(synchronous_files(rig.pool.root()), expected);
}

#[test]
#[ignore = "needs root"]
fn repeated_pass_leaves_an_idle_volume_unchanged() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    sh(&volume, "touch aria_log_control ibdata1");
    make_synchronous(&volume).unwrap();
    snapshot(&volume, &rig.path("snapshot")).unwrap();

    make_synchronous(&volume).unwrap();

    assert!(is_unchanged(&volume, &rig.path("snapshot")).unwrap());
}

#[test]
#[ignore = "needs root"]
fn plain_folder_becomes_synchronous_only_on_btrfs() {
    for (rig, expected) in [(Rig::btrfs(), vec!["ibdata1"]), (Rig::ext4(32), vec![])] {
        sh(&rig.disk, "touch aria_log_control ibdata1");

        make_synchronous(&rig.disk).unwrap();

        assert_eq!(synchronous_files(&rig.disk), expected);
    }
}
