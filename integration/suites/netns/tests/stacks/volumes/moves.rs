//! A volume moves with its group, or stays with all its data. Also export and import.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Command;

use node_test::Ran;

use super::{Rig, other_worker};

#[test]
#[ignore = "needs root"]
fn story_move_takes_the_group_along_and_a_failed_move_changes_nothing() {
    let rig = Rig::new();
    let _ = rig.create_database().ok();
    let home = rig.started("pg", 1);
    let other = other_worker(home);
    rig.run(
        "service create --name tool --network host --stop-signal KILL --restart-condition none \
         --update-monitor 100ms --mount source=pg,target=/pg,readonly --mount source=files,target=/f \
         busybox:test sleep 1000000",
    );
    let table = rig.file(home, "files", "table");
    let content = vec![7; 300_000];
    fs::write(&table, &content).unwrap();
    chown(&table, Some(70), Some(71)).unwrap();
    fs::set_permissions(&table, fs::Permissions::from_mode(0o4640)).unwrap();
    fs::hard_link(&table, rig.file(home, "files", "link")).unwrap();
    File::create(rig.file(home, "files", "sparse")).unwrap().set_len(64 << 20).unwrap();

    for (line, reason) in [
        ("volume move pg nowhere", "nowhere"),
        ("volume move pq w1", "volume pq not found"),
        (&format!("volume move pg {home}"), "is already on"),
        ("volume move pg m1", "cannot run service db"),
        ("volume cancel pg", "no operation in progress"),
        ("volume backup pg", "no backup repository"),
        ("volume failover pg", "no standby copy"),
    ] {
        rig.refuses(line, reason);
    }
    let docker = |line: &str| {
        let socket = rig.cluster.dir().join(home).join("run/docker.sock");
        let mut docker = Command::new("docker");
        docker.arg(format!("--host=unix://{}", socket.display())).args(line.split(' '));
        let _ = Ran::new(format!("docker {line}"), &docker.output().unwrap()).ok();
    };
    docker("create --name plain --network none -v files:/f busybox:test true");
    rig.refuses("volume move pg", "belongs to no service");
    docker("rm plain");
    // At this rate the copy takes minutes.
    rig.run("volume update --label-add swarm.volume.rate-limit=1k files");
    rig.run(&format!("volume move --detach pg {other}"));
    rig.shows("volume ls", "moving");
    rig.refuses("volume reset --force files", "is busy");
    let _ = rig.follow("volume reset --force files", "volume cancel files", &[]).ok();
    rig.has_no_staging(other);
    assert_eq!(rig.started("pg", 1), home);
    rig.run("volume update --label-rm swarm.volume.rate-limit files");

    rig.run(&format!("volume move pg {other}"));

    rig.runs_on(other, 2);
    rig.shows(
        &format!("volume ls --node {home} --format {{{{.Name}}}}={{{{.State}}}}"),
        "pg.stale-1=moved",
    );
    assert_eq!(rig.log(home, "pg.stale-1"), "start end", "the old copy stays");
    rig.shows("service ps --filter desired-state=running --format {{.Node}} tool", other);
    let [table, link, sparse] =
        ["table", "link", "sparse"].map(|name| rig.file(other, "files", name).metadata().unwrap());
    assert_eq!(fs::read(rig.file(other, "files", "table")).unwrap(), content);
    assert_eq!((table.uid(), table.gid(), table.mode() & 0o7777), (70, 71, 0o4640));
    assert_eq!((link.ino(), sparse.len(), sparse.blocks()), (table.ino(), 64 << 20, 0));
    let _ = rig.cluster.swarm(home, &["volume", "prune", "-af"]).ok();
    assert!(rig.volume(home, "pg.stale-1").exists());
    rig.run(&format!("volume rm --node {home} files.stale-1"));
    assert!(!rig.volume(home, "files.stale-1").exists());

    rig.run(&format!("node update --availability drain --move-volumes {other}"));
    rig.runs_on(home, 3);
    rig.shows(&format!("node inspect --format {{{{.Spec.Availability}}}} {other}"), "drain");

    fs::write(rig.file(home, "pg", "row"), "exported").unwrap();
    rig.run("volume export -o pg.tar pg");
    fs::write(rig.file(home, "pg", "row"), "later").unwrap();
    let archive = fs::read(rig.folder.path("pg.tar")).unwrap();
    fs::write(rig.folder.path("cut.tar"), &archive[..1024]).unwrap();
    rig.refuses("volume import -i cut.tar pg", "archive");
    rig.runs_on(home, 3);
    rig.run("volume import -i pg.tar pg");
    assert_eq!(fs::read_to_string(rig.file(home, "pg", "row")).unwrap(), "exported");
    assert_eq!(fs::read_to_string(rig.file(home, "pg.stale-2", "row")).unwrap(), "later");
    rig.has_no_staging(home);
}
