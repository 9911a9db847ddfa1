//! Pooled volumes: conversion, standby rounds, failover, and copies that read a snapshot.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::process::Command;

use netns_test::{Pool, Repository};
use node_test::until;
use serde_json::Value;

use super::{NODES, Rig, other_worker};

/// The size of a file that only a full copy sends.
const BULK: u64 = 8 << 20;

impl Rig {
    pub(super) fn pool(&self, node: &str) -> Pool {
        Pool::of(&self.cluster, node)
    }

    /// Starts `db` on a plain volume with data, and then gives it a standby. Returns both nodes.
    pub(super) fn protect_database(&self) -> [&'static str; 2] {
        self.run("update --dispatcher-heartbeat 2s");
        let _ = self.create_database().ok();
        let home = self.started("pg", 1);
        let mut random = File::open("/dev/urandom").unwrap().take(BULK);
        io::copy(&mut random, &mut File::create(self.file(home, "pg", "bulk")).unwrap()).unwrap();
        self.write_row(home, "plain");
        assert!(!self.pool(home).contains("pg") && !self.pool(home).file().exists());

        self.set_label("swarm.volume.standby=1s");

        self.runs_on(home, 2);
        assert!(self.pool(home).contains("pg"));
        self.standby_has_row(other_worker(home), "plain");
        [home, other_worker(home)]
    }

    /// Waits until the recorded standby copy of `pg` is on that node and has that row.
    #[track_caller]
    pub(super) fn standby_has_row(&self, node: &str, row: &str) {
        self.await_status("pg", &format!("the standby on {node} has the row {row}"), |it| {
            let name = it["Standby"]["Name"].as_str().unwrap_or_default();
            fs::read_to_string(self.file(node, name, "row")).is_ok_and(|found| found == row)
        });
    }

    #[track_caller]
    pub(super) fn await_status(
        &self,
        volume: &str,
        wanted: &str,
        is_met: impl Fn(&Value) -> bool,
    ) -> Value {
        until(wanted, || match self.cluster.volume_status(volume) {
            status if is_met(&status) => Ok(status),
            status => Err(format!("{status:#}")),
        })
    }

    /// Waits for that many rounds of `pg`, and returns the standby copy's name.
    #[track_caller]
    pub(super) fn await_rounds(&self, rounds: usize) -> Value {
        let mut status = self.cluster.volume_status("pg");
        for _ in 0..rounds {
            let last = status["Standby"]["TakenAt"].clone();
            status = self.await_status("pg", "a round ends", |it| it["Standby"]["TakenAt"] != last);
        }
        status["Standby"]["Name"].clone()
    }

    /// Waits until the nodes have only the recorded standby copy of `pg`, and no leaked subvolume.
    #[track_caller]
    pub(super) fn has_one_standby(&self) {
        until("former standby copies are gone", || {
            let found = Vec::from_iter(NODES.iter().flat_map(|it| self.pool(it).standbys("pg")));
            let recorded = &self.cluster.volume_status("pg")["Standby"]["Name"];
            matches!(&found[..], [only] if recorded == only)
                .then_some(())
                .ok_or_else(|| format!("{found:?} instead of {recorded}"))
        });
        for node in NODES {
            self.pool(node).await_no_leak();
        }
    }

    /// Asserts that only the very first copy was a full one.
    #[track_caller]
    fn has_sent_bulk_once(&self) {
        let sent = NODES.map(|it| self.pool(it).sent()).concat();
        assert_eq!(sent.iter().filter(|it| !it.is_incremental).count(), 1, "{sent:?}");
        let bytes: u64 = sent.iter().map(|it| it.bytes).sum();
        assert!((BULK..BULK + (1 << 20)).contains(&bytes), "{sent:?}");
    }

    #[track_caller]
    pub(super) fn dev(&self, line: &str) {
        let _ = self.cluster.dev(&Vec::from_iter(line.split(' '))).ok();
    }

    pub(super) fn force_failover(&self) {
        self.await_status("pg", "the node is down", |it| it["State"] == "unavailable");
        self.run("volume failover --force pg");
    }

    /// The rows of all copies on a node.
    fn rows(&self, node: &str) -> BTreeSet<String> {
        let copies = fs::read_dir(self.cluster.volume_dir(node)).unwrap().flatten();
        copies.flat_map(|it| fs::read_to_string(it.path().join("_data/row"))).collect()
    }
}

#[test]
#[ignore = "needs root"]
fn story_converted_volume_fails_over_and_returns_by_sending_only_changes() {
    let rig = Rig::new();
    let [home, other] = rig.protect_database();
    let bulk = fs::read(rig.file(home, "pg.stale-1", "bulk")).unwrap();
    for row in ["one", "two"] {
        rig.write_row(home, row);
        rig.standby_has_row(other, row);
    }

    rig.dev(&format!("partition {home}"));
    rig.write_row(home, "not copied");
    rig.force_failover();
    rig.shows("exec db.1 cat /data/row", "two");

    rig.write_row(other, "six");
    rig.dev("heal");
    rig.standby_has_row(home, "six");
    rig.write_row(other, "ten");
    rig.run(&format!("volume move pg {home}"));

    rig.shows("exec db.1 cat /data/row", "ten");
    assert!(fs::read(rig.file(home, "pg", "bulk")).unwrap() == bulk);
    rig.standby_has_row(other, "ten");
    rig.has_one_standby();
    rig.has_sent_bulk_once();
    assert!(rig.rows(home).contains("not copied"), "{:?}", rig.rows(home));
}

#[test]
#[ignore = "needs root"]
fn idle_rounds_send_nothing_and_an_old_copy_without_more_writes_is_removed() {
    let rig = Rig::new();
    let [home, other] = rig.protect_database();
    for row in 0..8 {
        rig.write_row(home, &row.to_string());
        rig.standby_has_row(other, &row.to_string());
    }
    let name = rig.await_rounds(2);
    rig.has_one_standby();
    let subvolumes = || [home, other].map(|it| rig.pool(it).subvolumes());
    let before = subvolumes();
    let sent = rig.pool(home).sent();
    assert!(before.iter().all(|it| it.len() <= 3), "snapshots pile up: {before:?}");

    rig.shows("exec db.1 cat /data/row", "7");
    assert_eq!(rig.await_rounds(3), name);
    assert_eq!(rig.pool(home).sent(), sent);
    assert_eq!(subvolumes(), before);

    rig.dev(&format!("kill --all {home}"));
    rig.force_failover();
    rig.shows("exec db.1 cat /data/row", "7");
    rig.write_row(other, "new");
    rig.dev(&format!("start {home}"));

    rig.standby_has_row(home, "new");
    rig.await_status("pg", "the old copy is gone", |_| !rig.rows(home).contains("7"));
    rig.has_one_standby();
    rig.has_sent_bulk_once();
}

#[test]
#[ignore = "needs root"]
fn standby_leaves_an_unreachable_node() {
    let rig = Rig::new();
    let [home, other] = rig.protect_database();
    rig.run("service update --constraint-rm node.role==worker db");

    // The managers still see both nodes.
    let rules = format!(
        "add table ip fault; add chain ip fault in {{ type filter hook input priority -10; }}; \
         add rule ip fault in ip saddr {} drop",
        rig.cluster.address(home)
    );
    let _ = rig.cluster.dev(&["exec", other, "--", "nft", &rules]).ok();
    rig.write_row(home, "moved");

    rig.standby_has_row("m1", "moved");
    rig.has_one_standby();
}

#[test]
#[ignore = "needs root"]
fn pooled_and_mixed_groups_are_saved_exported_restored_and_moved() {
    let rig = Rig::new();
    let _repository = Repository::set_up(&rig.cluster);
    let [home, other] = rig.protect_database();
    // No freeze is that short.
    rig.set_label("swarm.volume.max-pause=1ms");
    copies_have_the_rows(&rig, home, &["pg"]);
    rig.standby_has_row(other, "pg of 1");
    assert!(rig.pool(home).contains("pg"));

    // A volume stays in the pool if its group loses the labeled volume, and not the label.
    rig.set_label("swarm.volume.max-pause=60s");
    rig.run("service update --mount-add source=labeled,target=/labeled,volume-label=swarm.volume.history=1h db");
    rig.run("volume update --label-rm swarm.volume.standby pg");
    rig.run("service update --mount-rm /labeled --mount-add source=wal,target=/wal db");
    rig.run("volume update --label-add swarm.volume.max-pause=60s wal");
    fs::write(rig.file(home, "wal", "row"), "moved").unwrap();
    rig.run(&format!("volume move pg {other}"));
    rig.shows("exec db.1 cat /data/row /wal/row", "pg of 1moved");
    assert_eq!(["pg", "wal"].map(|it| rig.pool(other).contains(it)), [true, false]);
    copies_have_the_rows(&rig, other, &["pg", "wal"]);

    for node in [home, other] {
        rig.has_no_staging(node);
        rig.pool(node).await_no_leak();
    }
}

fn copies_have_the_rows(rig: &Rig, node: &str, group: &[&str]) {
    let row = |volume: &str| format!("{volume} of {}", group.len());
    for volume in group {
        fs::write(rig.file(node, volume, "row"), row(volume)).unwrap();
    }
    rig.run("volume backup pg");
    for volume in group {
        let archive = format!("{volume}-{}.tar", group.len());
        rig.run(&format!("volume export -o {archive} {volume}"));
        let mut tar = Command::new("tar");
        tar.arg("-xOf").arg(rig.folder.path(&archive)).args(["--wildcards", "*row"]);
        assert_eq!(String::from_utf8(tar.output().unwrap().stdout).unwrap(), row(volume));
        fs::write(rig.file(node, volume, "row"), "later").unwrap();
    }
    rig.run("volume restore --yes pg");
    for volume in group {
        rig.has_row(node, volume, &row(volume));
    }
    rig.shows("exec db.1 cat /data/row", &row("pg"));
}

const MIGRATED: &str = "
services:
  migrate:
    image: busybox:test
    command: sh -c 'printf VERSION >/data/row'
    volumes: ['pg:/data']
    deploy: {mode: replicated-job, placement: {constraints: [node.role==worker]}}
  app:
    image: busybox:test
    command: sh -c 'echo VERSION; exec sleep 1000000'
    stop_signal: SIGKILL
    volumes: ['pg:/data']
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.role==worker]}}
volumes:
  pg: {name: pg, labels: {swarm.volume.standby: 1h}}
";

#[test]
#[ignore = "needs root"]
fn release_completes_after_a_round_has_copied_its_migration_or_with_a_warning() {
    let rig = Rig::new();
    let deploy = |version: &str| {
        rig.folder.write("s.yaml", &MIGRATED.replace("VERSION", version));
        let ran = rig.swarm("stack deploy --detach=false -c s.yaml s");
        format!("{}{}", ran.ok(), ran.stderr)
    };
    deploy("v1");
    let other = other_worker(rig.cluster.volume_status("pg")["Node"].as_str().unwrap());
    rig.standby_has_row(other, "v1");
    assert_eq!(rig.cluster.volume_status("pg")["Generation"], 1, "a new volume was converted");

    deploy("v2");
    assert!(rig.rows(other).contains("v2"), "{:?}", rig.rows(other));

    rig.dev(&format!("kill {other}"));
    let output = deploy("v3");
    assert!(output.contains("the standby copy of volume pg was not renewed"), "{output}");
    rig.shows("exec s_app.1 cat /data/row", "v3");
}

#[test]
#[ignore = "needs root"]
fn failover_restarts_only_the_dependents_that_ask_for_it() {
    let rig = Rig::new();
    rig.run("update --dispatcher-heartbeat 2s");
    rig.folder.write(
        "compose.yaml",
        "services:
           db:
             image: db:1
             restart: always
             volumes: [pg:/data]
             deploy: {placement: {constraints: [node.role==worker]}}
           app:
             image: db:1
             volumes: [app:/data]
             depends_on: {db: {condition: service_started, restart: true}}
             deploy: {placement: {constraints: [node.role==manager]}}
           other:
             extends: app
             volumes: [other:/data]
             depends_on: {db: {condition: service_started, restart: false}}
volumes:
           pg: {name: pg, labels: {swarm.volume.standby: 1s, swarm.volume.max-pause: 60s}}
           app: {name: app}
           other: {name: other}\n",
    );
    rig.run("up -p shop");
    let status = rig.cluster.volume_status("pg");
    let home = NODES.into_iter().find(|it| status["Node"] == *it).unwrap();
    rig.write_row(home, "copied");
    rig.standby_has_row(other_worker(home), "copied");
    let _ = rig.cluster.dev(&["partition", home]).ok();
    rig.shows("service ps --no-trunc shop_db", "add --force if");
    assert_eq!(rig.log("m1", "app"), "start");

    rig.run("volume failover --force pg");

    rig.started("app", 2);
    assert_eq!(rig.log("m1", "other"), "start");
}
