//! A volume survives the loss of its node, by a standby copy or a backup. The tests use restic with a
//! repository in a folder.

use std::fs;

use node_test::until;

use super::{Rig, other_worker};

impl Rig {
    pub(super) fn write_row(&self, node: &str, text: &str) {
        fs::write(self.file(node, "pg", "row"), text).unwrap();
    }

    /// Waits until a volume of a node has that row.
    #[track_caller]
    pub(super) fn has_row(&self, node: &str, volume: &str, expected: &str) {
        until(&format!("{volume} on {node} has the row {expected}"), || {
            match fs::read_to_string(self.file(node, volume, "row")) {
                Ok(row) if row == expected => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    #[track_caller]
    pub(super) fn set_label(&self, label: &str) {
        let _ = self.folder.swarm(&["volume", "update", "-d", "--label-add", label, "pg"]).ok();
    }
}

#[test]
#[ignore = "needs root"]
fn story_backup_is_restored_in_place_and_on_another_node() {
    let rig = Rig::new();
    rig.run(
        "service create -d --name db --network host --constraint node.role==worker \
         --mount source=pg,target=/data db:1",
    );
    let home = rig.started("pg", 1);
    let other = other_worker(home);
    let repository = rig.folder.path("repository");
    fs::create_dir(&repository).unwrap();
    rig.folder.write("backup.env", "RESTIC_PASSWORD=correct-horse\n");
    rig.run("secret create backup-env backup.env");
    let repository = repository.display();
    rig.run(&format!("update --backup-repository {repository} --backup-secret backup-env"));
    rig.write_row(home, "saved");

    rig.run("volume backup pg");
    rig.write_row(home, "later");
    rig.run(&format!("volume restore --as copy --node {other} pg"));
    rig.run("volume restore --yes pg");

    rig.has_row(other, "copy", "saved");
    rig.has_row(home, "pg", "saved");
    rig.has_row(home, "pg.stale-1", "later");
}

#[test]
#[ignore = "needs root"]
fn backup_and_standby_copy_replace_the_volume_of_a_lost_node() {
    let rig = Rig::new();
    // A single check that fails during a freeze would replace the task.
    rig.run(
        "service create -d --name db --network host --constraint node.role==worker --restart-delay 0s \
         --health-cmd true --health-interval 200ms --health-retries 1 --mount source=pg,target=/data \
         --mount source=wal,target=/wal db:1",
    );
    let home = rig.started("pg", 1);
    let other = other_worker(home);
    rig.shows("service ps --format {{.CurrentState}} db", "Running");
    rig.shows("doctor", "volume wal has no backup");
    let repository = rig.folder.path("repository");
    fs::create_dir(&repository).unwrap();
    rig.folder.write("backup.env", "RESTIC_PASSWORD=correct-horse\n");
    rig.run("secret create backup-env backup.env");
    let values = [("ADDRESS", repository.to_str().unwrap()), ("SECRET", "backup-env")];
    let _ = rig.follow("doctor", "--backup-repository", &values).ok();
    assert!(!rig.swarm("doctor").stdout.contains("has no backup"));
    // So rare that no backup starts by itself.
    let rarely = "swarm.backup.schedule=0 3 29 2 *";
    let _ = rig.folder.swarm(&["volume", "update", "--label-add", rarely, "wal"]).ok();
    rig.refuses("secret rm backup-env", "in use by the cluster's backups");

    rig.set_label("swarm.volume.max-pause=1ms");
    rig.refuses("volume backup pg", "pause limit exceeded");
    rig.shows("doctor", "add the label swarm.volume.history");
    rig.set_label("swarm.volume.max-pause=60s");
    rig.set_label("swarm.backup.before=echo no dump; exit 3");
    rig.refuses("volume backup pg", "exited with code 3: no dump");
    rig.shows("doctor", "the backup of volume pg failed");
    rig.set_label("swarm.backup.before=printf saved | tee /data/row /wal/row");
    rig.set_label("swarm.backup.keep=last=1");
    rig.run("volume backup pg");
    rig.run("volume backup pg");
    for volume in ["pg", "wal"] {
        assert_eq!(rig.swarm(&format!("volume snapshots {volume}")).rows().len(), 1);
    }
    rig.refuses("volume restore --yes --snapshot 0123abcd pg", "0123abcd");

    // The conversion stops the task once, and the rounds never.
    rig.set_label("swarm.volume.standby=1s");
    rig.runs_on(home, 2);
    for row in ["one", "six"] {
        rig.write_row(home, row);
        rig.standby_has_row(other, row);
    }
    rig.set_label("swarm.volume.standby=24h");
    rig.runs_on(home, 2);
    let _ = rig.cluster.swarm(other, &["volume", "prune", "-af"]).ok();
    let _ = rig.cluster.dev(&["partition", home]).ok();
    rig.shows("service ps --no-trunc db", "add --force if");
    rig.write_row(home, "not copied");
    let unforced = rig.follow("service ps --no-trunc db", "volume failover", &[]);
    assert!(unforced.refusal().contains("then add --force"), "{unforced}");

    let failover = rig.swarm("volume failover --force pg");

    assert!(failover.ok().contains(other) && failover.stderr.contains(" ago"), "{failover}");
    rig.has_row(other, "pg", "six");
    let _ = rig.cluster.dev(&["heal"]).ok();
    until("the returning node stops its task", || match rig.log(home, "pg") {
        log if log == "start end start end" => Ok(()),
        log => Err(log),
    });
    rig.has_row(home, "pg", "not copied");
    // The ended task still has a container with the old copy.
    until("a user can remove the old copy", || {
        match rig.follow("doctor", &format!("volume rm --node {home} pg"), &[]) {
            ran if ran.code == Some(0) => Ok(()),
            ran => Err(ran.to_string()),
        }
    });

    rig.run(&format!("volume restore --as copy --node {home} pg"));
    rig.has_row(home, "copy", "saved");
    rig.has_row(other, "pg", "six");
    fs::write(rig.file(other, "wal", "row"), "later").unwrap();
    rig.run("volume restore --yes pg");
    rig.has_row(other, "pg", "saved");
    rig.has_row(other, "wal", "saved");
    rig.has_row(other, "pg.stale-1", "six");
    only_the_folder_of_the_dump_is_saved(&rig, other);
    for node in [home, other] {
        rig.has_no_staging(node);
        let log = fs::read_to_string(rig.cluster.dir().join(node).join("daemon.log")).unwrap();
        assert!(!log.contains("correct-horse") && !log.contains("RESTIC_PASSWORD"));
    }
}

/// `db` has been restarted on `node`, where `pg` has the row "saved".
fn only_the_folder_of_the_dump_is_saved(rig: &Rig, node: &str) {
    rig.shows("service ps --filter desired-state=running --format {{.CurrentState}} db", "Running");
    rig.set_label(
        "swarm.backup.before=mkdir /data/dumps && echo dump of $(cat /data/row) >/data/dumps/all",
    );
    rig.set_label("swarm.backup.path=dumps");
    rig.run("volume backup pg");

    rig.refuses("volume restore --yes pg", "it has only the folder dumps");
    rig.run("volume restore --as dump pg");

    let restored = fs::read_dir(rig.file(node, "dump", "")).unwrap();
    assert_eq!(Vec::from_iter(restored.map(|it| it.unwrap().file_name())), ["dumps"]);
    assert_eq!(fs::read_to_string(rig.file(node, "dump", "dumps/all")).unwrap(), "dump of saved\n");
}
