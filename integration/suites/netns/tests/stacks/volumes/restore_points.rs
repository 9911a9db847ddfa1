//! A release saves one instant of volumes on two nodes before its tasks start.

use std::fs;

use netns_test::{Cluster, Repository};
use node_test::until;

use super::Rig;
use crate::files::Folder;

/// Two tasks count in turns, through named pipes in a folder of this machine. Each writes its number to its
/// volume before it passes it on. So at any instant the volumes differ by 1, and a few milliseconds later
/// by more. Both also log the version that `web` has announced.
const RELAY: &str = r#"
services:
  even: &counter
    image: busybox:test
    stop_signal: KILL
    command:
      - sh
      - -c
      - |
        mkfifo /relay/even /relay/odd
        exec 3<>/relay/$$OWN 4<>/relay/$$NEXT
        [ $$OWN = odd ] && echo 0 >&4
        while read n <&3; do
          echo $$n $$(cat /relay/version) >>/data/count
          echo $$((n + 1)) >&4
        done
    environment: {OWN: even, NEXT: odd}
    volumes: [even:/data, ./relay:/relay]
    deploy:
      labels: {swarm.shared-folders: /relay}
      placement: {constraints: [node.hostname==m1]}
  odd:
    <<: *counter
    environment: {OWN: odd, NEXT: even}
    volumes: [odd:/data, ./relay:/relay]
    deploy:
      labels: {swarm.shared-folders: /relay}
      placement: {constraints: [node.hostname==w1]}
  web:
    image: busybox:test
    stop_signal: KILL
    command: [sh, -c, "echo $$VERSION >/relay/version; exec sleep 1000000"]
    environment: {VERSION: 1}
    volumes: [./relay:/relay]
    deploy:
      labels: {swarm.shared-folders: /relay}
      update_config: {monitor: 100ms}
volumes:
  even:
    labels: &history {swarm.volume.history: 1h, swarm.volume.max-pause: 15s}
  odd:
    labels: *history
"#;
const VOLUMES: [(&str, &str); 2] = [("m1", "relay_even"), ("w1", "relay_odd")];

impl Rig {
    /// The last number in each volume, once both have logged that version.
    fn counts(&self, suffix: &str, version: u8) -> [u32; 2] {
        VOLUMES.map(|(node, volume)| {
            until(&format!("{volume}{suffix} ends with version {version}"), || {
                let file = self.file(node, &format!("{volume}{suffix}"), "count");
                let text = fs::read_to_string(file).unwrap_or_default();
                let last = text.lines().last().unwrap_or_default();
                let number = last.strip_suffix(&format!(" {version}"));
                number.map(|it| it.parse().unwrap()).ok_or_else(|| last.to_owned())
            })
        })
    }
}

#[test]
#[ignore = "needs root"]
fn restore_point_shows_one_instant_of_two_nodes_before_the_release() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    fs::create_dir(rig.folder.path("relay")).unwrap();
    rig.folder.write("relay/version", "0");
    rig.folder.write("compose.yaml", RELAY);
    rig.run("stack deploy -c compose.yaml relay");

    for version in 1..=3 {
        let before = rig.counts("", version);
        let updated =
            rig.swarm(&format!("service update --env-add VERSION={} relay_web", version + 1));
        assert!(updated.code == Some(0) && !updated.stderr.contains("volume"), "{updated}");

        let rows = rig.swarm("stack snapshots --format json relay").objects();
        let points = Vec::from_iter(rows.iter().filter(|it| it["Kind"] == "release"));
        assert_eq!(points.len(), usize::from(version), "{rows:?}");
        let id = points.last().unwrap()["ID"].as_str().unwrap();
        for (_, volume) in VOLUMES {
            rig.run(&format!("volume restore --snapshot {id} --as {volume}{version} {volume}"));
        }
        let [even, odd] = rig.counts(&version.to_string(), version);
        assert!(even >= before[0] && even.abs_diff(odd) == 1, "{even} and {odd}, after {before:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn stack_backup_shows_one_instant_of_plain_volumes_on_two_nodes() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let _ = Repository::set_up(&cluster);
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    fs::create_dir(rig.folder.path("relay")).unwrap();
    rig.folder.write("relay/version", "0");
    rig.folder.write("compose.yaml", &RELAY.replace("swarm.volume.history: 1h, ", ""));
    rig.run("stack deploy -c compose.yaml relay");
    let before = rig.counts("", 1);

    let saved = rig.swarm("stack backup relay");

    // The tasks also write to a host folder.
    assert!(saved.code == Some(3) && saved.stderr.contains("relay is not saved"), "{saved}");
    for (_, volume) in VOLUMES {
        rig.run(&format!("volume restore --as {volume}1 {volume}"));
    }
    let [even, odd] = rig.counts("1", 1);
    assert!(even >= before[0] && even.abs_diff(odd) == 1, "{even} and {odd}, after {before:?}");
}

/// No freeze of two volumes fits into a millisecond.
const MIGRATING: &str = r#"
services:
  db:
    image: busybox:test
    stop_signal: KILL
    command: [sleep, "1000000"]
    volumes: [data:/data, wal:/wal]
    deploy:
      placement: {constraints: [node.hostname==m1]}
  migrate:
    image: busybox:test
    command: [sh, -c, "echo VERSION >>/data/log"]
    volumes: [data:/data]
    deploy: {mode: replicated-job}
volumes:
  data:
    labels: &history {swarm.volume.history: 1h, swarm.volume.max-pause: 1ms}
  wal:
    labels: *history
"#;

#[test]
#[ignore = "needs root"]
fn migration_runs_without_its_restore_point_only_with_the_option() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    let deploy = |version: &str, command: &str| {
        rig.folder.write("compose.yaml", &MIGRATING.replace("VERSION", version));
        rig.swarm(command)
    };
    let _ = deploy("1", "up -p shop --yes").ok();

    for command in ["up -p shop --yes", "stack deploy -c compose.yaml shop"] {
        let stopped = deploy("2", command);

        assert_eq!(stopped.code, Some(1), "{stopped}");
        for part in ["pause limit exceeded", "--without-restore-point"] {
            assert!(stopped.stderr.contains(part), "{stopped}");
        }
        assert_eq!(rig.log("m1", "shop_data"), "1");
    }
    let _ = deploy("2", "up -p shop --yes --without-restore-point").ok();
    assert_eq!(rig.log("m1", "shop_data"), "1 2");
}
