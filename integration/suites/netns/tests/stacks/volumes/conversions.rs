//! The ways into the pool and out of it, as the commands show them.

use std::fs;

use netns_test::{Disk, FileSystem};
use node_test::{Ran, until};

use super::Rig;
use super::history::{stop_growth, write_random};

const HISTORY: &str = "swarm.volume.history: 1h";

/// Deploys the stack `s`, whose service `db` has the volume `pg` with these labels on w1.
fn deploy(rig: &Rig, labels: &str, command: &str, flags: &str) -> Ran {
    let file = format!(
        "{{services: {{db: {{image: 'db:1', {command} volumes: ['pg:/data'], deploy: {{\
         restart_policy: {{delay: 100ms}}, update_config: {{monitor: 2s}}, \
         placement: {{constraints: [node.hostname==w1]}}}}}}}}, \
         volumes: {{pg: {{name: pg, labels: {{{labels}}}}}}}}}"
    );
    rig.folder.write("compose.yaml", &file);
    rig.swarm(format!("up -p s {flags}").trim_end())
}

#[test]
#[ignore = "needs root"]
fn story_volume_leaves_the_pool_with_one_stop_and_keeps_its_snapshots() {
    let rig = Rig::new();
    let pool = rig.pool("w1");
    let _ = deploy(&rig, HISTORY, "", "").ok();
    rig.save_row("w1", "pg", "old");
    rig.write_row("w1", "new");
    let snapshots = pool.history();

    assert!(deploy(&rig, "", "", "").refusal().contains("add --yes"));
    rig.refuses("volume update --label-rm swarm.volume.history pg", "leaves its node's pool");
    assert!(pool.contains("pg") && rig.log("w1", "pg") == "start");
    let left = deploy(&rig, "", "", "--yes");

    assert!(left.stderr.contains("interrupts"), "{left}");
    assert!(left.stderr.contains("volume pg is now a plain directory on w1"), "{left}");
    assert!(left.stderr.contains("snapshots hold its space"), "{left}");
    let _ = left.ok();
    assert!(!pool.contains("pg"));
    assert_eq!(rig.log("w1", "pg"), "start end start");
    assert_eq!(rig.swarm("exec s_db.1 cat /data/row").ok(), "new");
    let _ = left.follow("volume rm", |words| rig.folder.swarm(words)).ok();
    assert!(snapshots.iter().all(|(_, files)| files.is_dir()));
    rig.run("stack rm --detach=false s");
    rig.refuses("volume rm --node w1 pg", "that is the current copy");
    rig.run("volume rm --yes --node w1 pg");
    println!("{left}");
}

#[test]
#[ignore = "needs root"]
fn prune_empties_a_pool_only_after_its_volumes_have_left() {
    let rig = Rig::new();
    let pool = rig.pool("w1");
    let _ = deploy(&rig, HISTORY, "", "").ok();
    rig.save_row("w1", "pg", "old");
    rig.refuses("volume prune --force --pool w1", "is in use");
    let _ = deploy(&rig, "", "", "--yes").ok();
    let snapshots = pool.history();
    assert!(!snapshots.is_empty());
    until("the node has reported the old copy", || {
        let asked = rig.swarm("volume prune --pool w1");
        let losses = "deletes the history of volume pg, the old copy pg.stale-1 on w1";
        if asked.refusal().contains(losses) { Ok(()) } else { Err(asked.to_string()) }
    });

    rig.run("volume prune --force --pool w1");

    assert!(snapshots.iter().all(|(_, files)| !files.exists()));
    assert_eq!(rig.swarm("exec s_db.1 cat /data/row").ok(), "old");
}

#[test]
#[ignore = "needs root"]
fn only_a_deploy_returns_a_volume_to_the_pool_after_a_rollback() {
    let rig = Rig::new();
    let pool = rig.pool("w1");
    let _ = deploy(&rig, HISTORY, "", "").ok();
    for command in ["stack rollback s", "service rollback s_db"] {
        let _ = deploy(&rig, "", "", "--yes").ok();
        assert!(!pool.contains("pg"));

        let _ = rig.swarm(command).ok();
        assert!(!pool.contains("pg"));
        let back = deploy(&rig, HISTORY, "", "");

        assert!(back.stderr.contains("volume pg is now in the pool on w1"), "{back}");
        let _ = back.ok();
        assert!(pool.contains("pg"));
    }
}

#[test]
#[ignore = "needs root"]
fn volume_stays_in_the_pool_without_room_and_leaves_it_again_after_a_restore() {
    let rig = Rig::new();
    let _disk = Disk::attach(&rig.cluster, "w1", FileSystem::Ext4, 3 << 30);
    let pool = rig.pool("w1");
    let _ = deploy(&rig, HISTORY, "", "").ok();
    rig.save_row("w1", "pg", "old");
    let snapshot = rig.history_has_row("w1", "old");
    rig.write_row("w1", "new");
    // The pool's spare space would make room for a smaller volume.
    write_random(&rig.file("w1", "pg", "table"), 500 << 20);
    stop_growth(&rig.cluster.volume_dir("w1"));

    let failed = rig.swarm("volume update --yes --label-rm swarm.volume.history pg");

    assert!(failed.refusal().contains("conversion of volume pg failed"), "{failed}");
    assert!(pool.contains("pg") && rig.log("w1", "pg") == "start");
    rig.shows("doctor", "the conversion of volume pg failed");
    fs::remove_file(rig.cluster.volume_dir("w1").join(".filler")).unwrap();
    rig.runs_on("w1", 2);
    assert!(!pool.contains("pg"));

    rig.run(&format!("volume restore --yes --snapshot {snapshot} pg"));

    rig.await_status("pg", "the restored copy has left the pool", |_| !pool.contains("pg"));
    rig.shows("exec s_db.1 cat /data/row", "old");
}

#[test]
#[ignore = "needs root"]
fn up_fails_if_the_service_crashes_in_the_pool_and_removing_the_label_repairs_it() {
    let rig = Rig::new();
    let picky = "command: [sh, -c, 'grep \" /data btrfs\" /proc/mounts >/dev/null && echo not here && exit 3; \
                 exec sleep 1000000'], stop_signal: SIGKILL,";
    let _disk = Disk::attach(&rig.cluster, "w1", FileSystem::Ext4, 3 << 30);
    let _ = deploy(&rig, "", picky, "").ok();
    rig.write_row("w1", "row");

    let entered = deploy(&rig, HISTORY, picky, "");

    assert!(entered.stderr.contains("conversion of volume pg: "), "{entered}");
    let error = entered.refusal();
    assert!(
        error.contains("since volume pg is in the pool") && error.contains("not here"),
        "{entered}"
    );
    let left = rig.swarm("volume update --yes --label-rm swarm.volume.history pg");
    let _ = left.ok();
    assert_eq!(rig.swarm("exec s_db.1 cat /data/row").ok(), "row");
    println!("{entered}\n{left}");
}
