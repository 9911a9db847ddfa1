//! A pool as standard tools see it. The commands come from the guides.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use netns_test::{Disk, FileSystem};
use node_test::{Ran, program, until};

use super::Rig;

const MIB: u64 = 1 << 20;

/// The first shell block after a heading of a guide.
fn documented(guide: &str, heading: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/guides").join(guide);
    let text = fs::read_to_string(path).unwrap();
    let (_, section) = text.split_once(heading).unwrap();
    section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0.to_owned()
}

impl Rig {
    /// Runs a script in the folder of the commands, with `swarm` on its path.
    pub(super) fn sh(&self, script: &str) -> Ran {
        let programs = program().parent().unwrap().display().to_string();
        let output = Command::new("unshare")
            .args(["--mount", "sh", "-ec", &format!("PATH={programs}:$PATH\n{script}")])
            .env("SWARM_SOCKET", self.cluster.status("m1")["Socket"].as_str().unwrap())
            .current_dir(self.folder.path(""))
            .output();
        Ran::new(script.to_owned(), &output.unwrap())
    }

    /// Starts `db` on w1, with `pg` in the pool of a small disk.
    fn pooled_database(&self) -> Disk {
        let disk = Disk::attach(&self.cluster, "w1", FileSystem::Ext4, 3 << 30);
        self.run("update --dispatcher-heartbeat 2s");
        self.run("node update --availability pause w2");
        self.run(
            "service create -d --name db --network host --constraint node.role==worker \
             --mount source=pg,target=/data,volume-label=swarm.volume.history=5m db:1",
        );
        self.runs_on("w1", 1);
        self.run("node update --availability active w2");
        assert!(self.pool("w1").contains("pg"));
        disk
    }
}

#[test]
#[ignore = "needs root"]
fn guide_rescues_the_last_write_from_a_dead_hosts_pool_file() {
    let rig = Rig::new();
    let disk = rig.pooled_database();
    let _ = rig.cluster.swarm("m1", &["exec", "db.1", "sh", "-c", "chown 70 /data; sync"]).ok();
    // Only btrfs's log has this file.
    let mut row = File::create(rig.file("w1", "pg", "row")).unwrap();
    row.write_all(b"last").and_then(|()| row.sync_all()).unwrap();
    drop(row);
    disk.cut_power(&rig.cluster, "w1");
    rig.shows("node inspect --format {{.Status.State}} w1", "down");
    let volumes = rig.cluster.volume_dir("w1").display().to_string();
    let import = "swarm volume import --node w2 --force";

    for packed in ["pg/_data", "pg", "-C pg ."] {
        let ran = rig.sh(&format!("tar -C {volumes} -c {packed} | {import} pg"));
        assert!(ran.refusal().contains("but no data"), "{ran}");
    }
    let script = documented("databases.md", "## Rescue the files from a disk")
        .replace("/mnt/var/lib/swarm/volumes", &volumes)
        .replace("/var/tmp/", &rig.folder.path("").display().to_string())
        .replace("shop_pg", "pg");
    let _ = rig.sh(&script).ok();

    rig.shows("exec db.1 cat /data/row", "last");
    assert_eq!(rig.file("w2", "pg", "").metadata().unwrap().uid(), 70);
    rig.has_no_staging("w2");
}

#[test]
#[ignore = "needs root"]
fn import_asks_about_a_top_folder() {
    let rig = Rig::new();
    let _disk = rig.pooled_database();
    let pack = "mkdir -m 750 files; printf new >files/row; chown 70 files; tar -czf pg.tgz files";
    let _ = rig.sh(pack).ok();
    let answer =
        |it| format!("echo {it} | script -qec 'swarm volume import -i pg.tgz pg' /dev/null");

    rig.refuses("volume import -i pg.tgz pg", "--top-folder strip");
    let declined = rig.sh(&answer("n"));
    assert!(declined.code == Some(1) && declined.stdout.contains("[y/N]"), "{declined}");
    rig.has_no_staging("w1");
    rig.runs_on("w1", 1);

    let _ = rig.sh(&answer("y")).ok();
    rig.shows("exec db.1 stat -c %u:%a /data /data/row", "70:750\n0:");
    assert!(rig.pool("w1").contains("pg"));

    rig.run("volume import --top-folder keep -i pg.tgz kept");
    let _ = rig.sh("swarm volume export kept | swarm volume import again").ok();
    assert_eq!(fs::read_to_string(rig.file("m1", "again", "files/row")).unwrap(), "new");

    // A plain volume's folder, as a user packs it on a dead host.
    let folder = rig.volume("m1", "again").display().to_string();
    let _ = rig.sh(&format!("tar -c {folder} | swarm volume import --top-folder strip third")).ok();
    assert_eq!(rig.sh(&format!("ls -A {}", rig.file("m1", "third", "").display())).ok(), "files");
}

#[test]
#[ignore = "needs root"]
fn host_backup_with_the_guides_exclusions_reads_a_pooled_volume_once_and_restores_it() {
    let rig = Rig::new();
    let disk = rig.pooled_database();
    fs::write(rig.file("w1", "pg", "@table.snapshot"), vec![7; 8 << 20]).unwrap();
    until("history has the table twice", || {
        let history = rig.pool("w1").history();
        let count =
            history.iter().filter(|(_, files)| files.join("@table.snapshot").exists()).count();
        if count >= 2 { Ok(()) } else { Err(format!("{history:?}")) }
    });
    let guide = documented("install.md", "## Backups of the whole host");
    let options = &guide[guide.find("--exclude").unwrap()..=guide.rfind('\'').unwrap()];
    let volumes = fs::canonicalize(rig.cluster.volume_dir("w1")).unwrap().display().to_string();
    let _ = rig.sh("RESTIC_PASSWORD=x restic --no-cache -r repository init").ok();

    for tool in [
        "tar -c ARGUMENTS | wc -c",
        "du -sb ARGUMENTS | cut -f1",
        "rsync -an --stats ARGUMENTS copy | grep 'Total file size' | tr -dc 0-9",
        "RESTIC_PASSWORD=x restic --no-cache -r repository backup --json ARGUMENTS | \
         grep -o 'total_bytes_processed.:[0-9]*' | tr -dc 0-9",
    ] {
        let ran = rig.sh(&tool.replace("ARGUMENTS", &format!("{options} {volumes}")));
        assert_eq!(ran.ok().parse::<u64>().unwrap() / MIB, 8, "{ran}");
    }

    let _ = rig.sh(&format!("tar -cPf host.tar {options} {volumes}")).ok();
    disk.cut_power(&rig.cluster, "w1");
    let _ = rig.sh(&format!("chattr -i {volumes}/.pool; rm -r {volumes}; tar -xPf host.tar")).ok();
    let repair = documented("install.md", "After you restore such a backup");
    let _ = rig.sh(&repair.replace("/var/lib/swarm/volumes", &volumes)).ok();
    rig.dev("start w1");

    rig.shows("exec db.1 stat -c %s /data/@table.snapshot", "8388608");
    until("pg is in a new pool", || {
        rig.pool("w1").contains("pg").then_some(()).ok_or(String::new())
    });
}

#[test]
#[ignore = "needs root"]
fn advice_replaces_a_nested_subvolume() {
    let rig = Rig::new();
    let _disk = rig.pooled_database();
    let nested = rig.file("w1", "pg", "nested").display().to_string();
    let _ = rig.sh(&format!("btrfs subvolume create {nested}; printf kept >{nested}/row")).ok();

    let refused = rig.swarm("volume export -o pg.tar pg");
    let advice = refused.refusal().split('`').find(|it| it.contains("cp -a")).unwrap();
    let path = refused.refusal().split('"').nth(1).unwrap();
    let _ = rig.sh(&format!("d='{path}'; {advice}")).ok();

    assert_eq!(rig.sh("swarm volume export pg | tar -xO ./nested/row").ok(), "kept");
}
