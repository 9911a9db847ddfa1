//! Failovers from a healthy host, and from one that is lost during a backup.

use std::fs;

use netns_test::{Cluster, Repository};
use node_test::until;

use crate::Rig;

#[test]
#[ignore = "needs root"]
fn advice_for_a_host_that_is_lost_during_a_backup_recovers_recent_writes() {
    let rig = Rig(Cluster::up(2));
    rig.0.load_image();
    let _repository = Repository::set_up(&rig.0);
    let row = |node: &str, copy: &str| fs::read_to_string(rig.row(node, copy)).unwrap_or_default();
    rig.start("pg", "w1");
    rig.take_standby("pg");
    fs::write(rig.row("w1", "pg"), "after the round").unwrap();

    rig.run("volume failover pg");
    assert_eq!(row("w2", "pg"), "after the round");

    let hook = ["volume", "update", "--label-add", "swarm.backup.before=sleep 1000", "pg"];
    let _ = rig.0.swarm("m1", &hook).ok();
    rig.run("volume update --detach --label-add swarm.volume.standby=1s pg");
    rig.run("volume backup --detach pg");
    fs::write(rig.row("w2", "pg"), "during the backup").unwrap();
    until("a standby round ends during the backup", || {
        let status = rig.0.volume_status("pg");
        let copied = row("w1", status["Standby"]["Name"].as_str().unwrap_or_default());
        let is_done = copied == "during the backup" && status["Operation"]["Kind"] == "backup";
        is_done.then_some(()).ok_or_else(|| status.to_string())
    });

    let _ = rig.0.dev(&["partition", "w2"]).ok();
    // The node would remove an old copy without later writes.
    fs::write(rig.row("w2", "pg"), "not copied").unwrap();
    let doctor = rig.until("m1", "doctor", |ran| ran.stdout.contains("node w2 is down"));
    assert!(doctor.stdout.contains("check its daemon and network"), "{doctor}");
    assert!(!doctor.stdout.contains("node rm"), "{doctor}");
    assert!(!doctor.stdout.contains("volume reset"), "{doctor}");
    let _ = rig.run_advised("m1", &doctor, "volume failover", &[]).ok();
    assert_eq!(row("w1", "pg"), "during the backup");

    let _ = rig.0.dev(&["heal"]).ok();
    for line in ["volume ls --node w2", "volume inspect pg", "doctor"] {
        rig.until("m1", line, |ran| ran.stdout.contains("replaced by failover on 2"));
    }
}
