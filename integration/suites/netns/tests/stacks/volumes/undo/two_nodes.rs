//! A stack with a pooled volume on w1 and a plain one on w2 is saved and restored as a whole.

use std::fs;
use std::process::Stdio;

use netns_test::{Cluster, Repository};
use node_test::until;

use crate::files::Folder;
use crate::volumes::Rig;

/// The two tasks count in turns. Each writes the number to its volume before it passes it on, through a
/// folder of this machine. So at any instant, the volumes differ by at most 1. A task does not stop while
/// that folder has the file `hold`.
const FORGE: &str = r#"
name: forge
services:
  db:
    <<: &counter
      image: busybox:test
      stop_grace_period: 3m
      command:
        - sh
        - -c
        - |
          trap 'while [ -e /turns/hold ]; do sleep 0.1; done; exit 0' TERM
          tail -n 1 /data/count >/tmp/found
          while sleep 0.02; do
            n=$$(cat /turns/next)
            [ $$((n % 2)) = $$TURN ] || continue
            echo $$n >>/data/count
            echo $$((n + 1)) >/turns/new && mv /turns/new /turns/next
          done
    environment: {TURN: 0}
    tmpfs: [/tmp]
    volumes: [rows:/data, ./turns:/turns]
    deploy:
      labels: {swarm.shared-folders: /turns}
      placement: {constraints: [node.hostname==w1]}
  git:
    <<: *counter
    environment: {TURN: 1}
    tmpfs: [/tmp]
    volumes: [files:/data, ./turns:/turns]
    deploy:
      labels: {swarm.shared-folders: /turns}
      placement: {constraints: [node.hostname==w2]}
volumes:
  rows:
    labels: {swarm.volume.history: 10m, swarm.volume.max-pause: 30s}
  files:
    labels: {swarm.volume.max-pause: 30s}
"#;
const TASKS: [&str; 2] = ["forge_db.1", "forge_git.1"];
const VOLUMES: [&str; 2] = ["forge_rows", "forge_files"];

impl Rig {
    /// Deploys the stack, and backs it up with the note `saved`. Returns the command that restores it.
    fn forge(managers: u8) -> (Self, String) {
        let cluster = Cluster::of(managers, 2);
        cluster.load_image();
        let _ = Repository::set_up(&cluster);
        let rig = Self { folder: Folder::new(&cluster, "m1"), cluster };
        fs::create_dir(rig.folder.path("turns")).unwrap();
        rig.folder.write("turns/next", "0");
        rig.folder.write("compose.yaml", FORGE);
        rig.run("stack deploy -c compose.yaml forge");
        rig.write_notes("saved");
        // The backup leaves out the host folder.
        let saved = rig.swarm("stack backup forge");
        assert_eq!(saved.code, Some(3), "{saved}");
        let rows = rig.swarm("stack snapshots --format json forge").objects();
        let backups = Vec::from_iter(rows.iter().filter(|it| it["Kind"] == "backup"));
        assert_eq!(backups.len(), 1, "{rows:?}");
        let id = backups[0]["ID"].as_str().unwrap();
        (rig, format!("stack restore --yes --snapshot {id} forge"))
    }

    fn write_notes(&self, text: &str) {
        for task in TASKS {
            let _ = self
                .folder
                .swarm(&["exec", task, "sh", "-c", &format!("echo {text} >/data/note")])
                .ok();
        }
    }

    /// A file of both tasks, once they run.
    fn read_both(&self, path: &str) -> [String; 2] {
        TASKS.map(|task| {
            until(&format!("{task} has {path}"), || {
                match self.swarm(&format!("exec {task} cat {path}")) {
                    ran if ran.code == Some(0) && !ran.stdout.is_empty() => Ok(ran.ok().to_owned()),
                    ran => Err(format!("{ran}{}", self.swarm("ps --no-trunc"))),
                }
            })
        })
    }

    fn await_no_operation(&self) {
        for volume in VOLUMES {
            self.await_status(volume, "the restore ends", |it| it["Operation"].is_null());
        }
    }
}

#[test]
#[ignore = "needs root"]
fn stack_backup_restores_one_instant_of_a_pooled_and_a_plain_volume() {
    let (rig, restore) = Rig::forge(1);
    assert!(rig.pool("w1").contains("forge_rows") && !rig.pool("w2").contains("forge_files"));
    rig.write_notes("later");

    let restored = rig.swarm(&restore);

    let _ = restored.ok();
    assert_eq!(rig.read_both("/data/note"), ["saved"; 2]);
    let [even, odd] = rig.read_both("/tmp/found").map(|it| it.parse::<u32>().unwrap());
    assert_eq!(even.abs_diff(odd), 1, "the volumes had counted to {even} and {odd}");
    rig.confirm(&restored, "--snapshot");
    assert_eq!(rig.read_both("/data/note"), ["later"; 2]);

    let single = rig.swarm("volume restore --yes forge_rows");
    assert!(single.code == Some(0) && single.stderr.contains("forge_files"), "{single}");
    assert_eq!(rig.read_both("/data/note"), ["saved", "later"]);
}

#[test]
#[ignore = "needs root"]
fn restore_changes_all_volumes_or_none_whatever_dies() {
    let (rig, restore) = Rig::forge(3);
    for phase in ["copying", "stopping"] {
        for victim in ["client", "m2", "w1", "--all w2"] {
            let later = format!("{phase} {victim}");
            rig.write_notes(&later);
            until("m2 leads", || match rig.swarm("node lead m2") {
                _ if rig.cluster.leader("m1").as_deref() == Some("m2") => Ok(()),
                ran => Err(ran.to_string()),
            });

            kill_during(&rig, &restore, phase, victim);

            let notes = rig.read_both("/data/note");
            println!("{later}: {notes:?}");
            let may_fail = victim.contains('w');
            assert!(
                notes == ["saved"; 2] || may_fail && notes == [&*later; 2],
                "{later}: {notes:?}"
            );
        }
    }
    for node in ["w1", "w2"] {
        rig.has_no_staging(node);
    }
}

/// Kills the client of a restore and `victim` in that phase, and waits until the restore has ended.
fn kill_during(rig: &Rig, restore: &str, phase: &str, victim: &str) {
    rig.folder.write("turns/hold", "");
    let mut command = rig.folder.command(&Vec::from_iter(restore.split(' ')));
    let mut client = command.stdout(Stdio::null()).spawn().unwrap();
    rig.await_status("forge_files", phase, |it| it["Operation"]["Phase"] == phase);
    let node = victim.rsplit(' ').next().filter(|it| *it != "client");
    if node.is_some() {
        rig.dev(&format!("kill {victim}"));
    }
    client.kill().and_then(|()| client.wait()).unwrap();
    fs::remove_file(rig.folder.path("turns/hold")).unwrap();
    if let Some(node) = node {
        rig.dev(&format!("start {node}"));
    }
    rig.await_no_operation();
}

#[test]
#[ignore = "needs root"]
fn restore_whose_backup_is_damaged_on_one_node_changes_nothing() {
    let (rig, restore) = Rig::forge(1);
    rig.write_notes("later");
    let tasks = rig.swarm("stack ps -q forge");
    let packs = rig.cluster.dir().join("repository/volumes/forge_files/data");
    fs::remove_dir_all(&packs).and_then(|()| fs::create_dir(&packs)).unwrap();

    rig.refuses(&restore, "forge_files");

    rig.await_no_operation();
    assert_eq!(rig.read_both("/data/note"), ["later"; 2]);
    assert_eq!(rig.swarm("stack ps -q forge").ok(), tasks.ok());
}
