//! A volume whose folder `wal` is outside the pool.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use node_test::until;

use super::Rig;

impl Rig {
    /// Returns the nodes of the split volume `pg` and of its standby. The file `wal/1` says `first`.
    fn split_database(&self) -> [&'static str; 2] {
        let [home, other] = self.protect_database();
        fs::create_dir(self.file(home, "pg", "wal")).unwrap();
        self.commit(home, "first");
        self.set_label("swarm.volume.log=wal");
        self.runs_on(home, 3);
        assert!(self.plain_log(home).is_some());
        [home, other]
    }

    fn commit(&self, node: &str, text: &str) {
        fs::write(self.file(node, "pg", "wal/1"), text).unwrap();
    }

    fn plain_log(&self, node: &str) -> Option<PathBuf> {
        let mut entries = fs::read_dir(self.volume(node, "pg")).unwrap().flatten();
        entries.find(|it| it.file_name().to_string_lossy().starts_with("log.")).map(|it| it.path())
    }

    #[track_caller]
    fn has_committed(&self, text: &str) {
        self.shows("exec db.1 cat /data/wal/1", text);
    }

    fn commit_in_task(&self, text: &str) {
        let script = format!("printf {text} >/data/wal/1");
        let _ = self.folder.swarm(&["exec", "db.1", "sh", "-c", &script]).ok();
    }
}

#[test]
#[ignore = "needs root"]
fn story_log_outside_the_pool_is_in_every_copy_and_returns_with_its_label() {
    let rig = Rig::new();
    let [home, other] = rig.split_database();
    rig.set_label("swarm.volume.history=1m");
    rig.commit_in_task("second");
    rig.write_row(home, "saved");
    let saved = rig.history_has_row(home, "saved");

    rig.run("volume export -q -o pg.tar pg");
    let mut tar = Command::new("tar");
    let exported = tar.arg("-xOf").arg(rig.folder.path("pg.tar")).arg("./wal/1").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&exported.stdout), "second");

    rig.commit_in_task("third");
    rig.run(&format!("volume restore --yes --snapshot {saved} pg"));
    rig.has_committed("second");
    assert!(rig.plain_log(home).is_some());

    rig.commit_in_task("fourth");
    rig.write_row(home, "sent");
    rig.standby_has_row(other, "sent");
    rig.dev(&format!("kill --all {home}"));
    rig.force_failover();
    rig.has_committed("fourth");
    assert!(rig.plain_log(other).is_some());

    rig.commit_in_task("fifth");
    rig.run("volume update -d --label-rm swarm.volume.log pg");
    until("the log is back in the pool", || match rig.plain_log(other) {
        Some(plain) => Err(plain.display().to_string()),
        None => Ok(()),
    });
    rig.has_committed("fifth");
}

#[test]
#[ignore = "needs root"]
fn no_task_starts_on_an_outdated_log() {
    let rig = Rig::new();
    let [home, _] = rig.split_database();
    rig.commit_in_task("second");

    rig.dev(&format!("kill {home}"));
    let unmounted = Command::new("umount").arg("-l").arg(rig.file(home, "pg", "wal")).status();
    assert!(unmounted.unwrap().success());
    assert!(!rig.file(home, "pg", "wal/1").exists());
    rig.dev(&format!("start {home}"));
    rig.run("service update -d --force db");
    rig.runs_on(home, 4);
    rig.has_committed("second");

    let files = rig.file(home, "pg", "").canonicalize().unwrap();
    let parts = [
        (rig.plain_log(home).unwrap(), "cannot be read"),
        (files.with_file_name("log.json"), "has lost its record"),
    ];
    for (part, fault) in parts {
        rig.run("service scale db=0");
        let kept = part.with_file_name("kept");
        fs::rename(&part, &kept).unwrap();
        rig.run("service scale -d db=1");
        until(&format!("doctor says `{fault}`"), || {
            let doctor = rig.swarm("doctor");
            let text = Vec::from_iter(doctor.stdout.split_whitespace()).join(" ");
            if text.contains(fault) { Ok(()) } else { Err(text) }
        });
        assert!(rig.log(home, "pg").ends_with("end"));

        fs::rename(&kept, &part).unwrap();
        rig.has_committed("second");
    }
}
