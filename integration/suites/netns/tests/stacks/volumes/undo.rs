//! Mistakes with data are undone from a volume's history.

mod adoption;
mod deployers;
mod two_nodes;

use jiff::Timestamp;
use mkimage::App;
use netns_test::{Cluster, POSTGRES_IMAGE};
use node_test::{Ran, until};
use serde_json::Value;

use super::Rig;
use crate::files::Folder;

/// A period of five minutes gives a snapshot every 5 s.
const SHOP: &str = r#"
name: shop
services:
  db:
    image: postgres:15
    environment: {INITDB_OPTIONS: --wal-segsize=1 --no-sync}
    volumes: [data:/data]
    healthcheck: {test: pg_isready, interval: 5s, start_period: 2m, start_interval: 300ms}
    deploy: &quick
      update_config: {monitor: 100ms}
      rollback_config: {monitor: 100ms}
  migrate:
    image: postgres:15
    entrypoint: [psql, -h, db, -c, "$MIGRATION"]
    tmpfs: [/data]
    restart: "no"
    depends_on: {db: {condition: service_healthy}}
  web:
    image: busybox:test
    command: sleep 1000000
    stop_signal: KILL
    environment: {VERSION: "$VERSION"}
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: *quick
volumes:
  data:
    labels: {swarm.volume.history: 5m}
"#;
const CREATE: &str = "CREATE TABLE orders AS SELECT 1 AS id";
/// Each run shows in the rows.
const MULTIPLY: &str = "UPDATE orders SET id = id * 10";
const ORDERS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM orders";

impl Rig {
    fn release(&self, version: u8, migration: &str) -> Ran {
        self.folder.write(".env", &format!("VERSION={version}\nMIGRATION='{migration}'\n"));
        self.swarm("up")
    }

    fn sql(&self, statement: &str) -> Ran {
        self.folder.swarm(&["exec", "shop_db.1", "psql", "-Atc", statement])
    }

    #[track_caller]
    fn assert_shop(&self, version: u8, orders: &str) {
        assert_eq!(self.sql(ORDERS).ok(), orders);
        let variables = self.swarm("exec shop_web.1 env");
        assert!(variables.ok().lines().any(|it| it == format!("VERSION={version}")), "{variables}");
    }

    /// The ids of a volume's snapshots of one kind, oldest first.
    #[track_caller]
    fn snapshots(&self, volume: &str, kind: &str) -> Vec<String> {
        let rows = self.swarm(&format!("volume snapshots --format json {volume}")).objects();
        let rows = rows.iter().filter(|it| it["Kind"] == kind);
        rows.map(|it| it["ID"].as_str().unwrap().to_owned()).collect()
    }

    /// Waits for a snapshot with all writes so far, and returns its id.
    #[track_caller]
    fn await_snapshot(&self, volume: &str) -> String {
        let start = Timestamp::now();
        until(&format!("{volume} has a new snapshot"), || {
            let ran = self.swarm(&format!("volume snapshots --format json {volume}"));
            let is_new =
                |it: &Value| it["From"].as_str().unwrap().parse::<Timestamp>().unwrap() > start;
            let row = ran.objects().into_iter().find(is_new).ok_or_else(|| ran.to_string())?;
            Ok(row["ID"].as_str().unwrap().to_owned())
        })
    }

    /// Runs the command with `part` that another one has printed, and confirms its plan.
    #[track_caller]
    fn confirm(&self, advising: &Ran, part: &str) {
        let _ = advising.follow(part, |it| self.folder.swarm(&[it, &["--yes"]].concat())).ok();
    }
}

#[test]
#[ignore = "needs root"]
fn story_dropped_table_bad_migration_and_removed_volume_are_undone() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    cluster.load_app(App::Postgres, POSTGRES_IMAGE, &["m1"]);
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    rig.folder.write("compose.yaml", SHOP);
    let _ = rig.release(1, CREATE).ok();

    dropped_table_returns_and_the_restore_is_undone(&rig);
    releases_go_back_with_their_data(&rig);
    removed_volume_returns_until_it_is_purged(&rig);
}

#[test]
#[ignore = "needs root"]
fn purge_deletes_the_old_copies_on_all_nodes_and_no_other_volume() {
    let rig = Rig::new();
    for name in ["pg", "other"] {
        rig.run(&format!(
            "service create -d --name {name} --network host --constraint node.role==worker \
             --mount source={name},target=/data db:1"
        ));
        let target = if rig.started(name, 1) == "w1" { "w2" } else { "w1" };
        rig.run(&format!("volume move {name} {target}"));
    }
    let copies = || {
        ["w1", "w2"]
            .map(|it| rig.swarm(&format!("volume ls --quiet --node {it}")).ok().to_owned())
            .join(" ")
    };
    until("both have an old copy", || match copies() {
        all if all.contains("pg.stale") && all.contains("other.stale") => Ok(()),
        all => Err(all),
    });
    rig.run("service rm pg");
    until("pg is removed", || match rig.swarm("volume rm pg") {
        ran if ran.code == Some(0) => Ok(()),
        ran => Err(ran.to_string()),
    });
    assert!(copies().contains("pg.stale"), "{}", copies());

    rig.run("volume rm --purge pg");

    until("only the other volume's copy is left", || match copies() {
        left if left.contains("other.stale") && !left.contains("pg") => Ok(()),
        left => Err(left),
    });
}

#[test]
#[ignore = "needs root"]
fn host_that_dies_just_after_a_restore_returns_with_the_restored_data() {
    let rig = Rig::new();
    let [home, other] = rig.protect_database();
    rig.set_label("swarm.volume.history=5m");
    rig.save_row(home, "pg", "good");
    let good = rig.history_has_row(other, "good");
    rig.save_row(home, "pg", "mistake");
    rig.history_has_row(other, "mistake");
    // No round may bring the restored data to the standby node.
    rig.dev(&format!("kill {other}"));
    let restore = format!("volume restore --node {home} --snapshot {good} pg");
    rig.shows(&format!("{restore} --dry-run"), "--snapshot ID pg");
    rig.shows("exec db.1 cat /data/row", "mistake");
    rig.run(&format!("{restore} --yes"));

    rig.dev(&format!("kill --all {home}"));
    rig.dev(&format!("start {other}"));

    let doctor = until("doctor names the history", || match rig.swarm("doctor") {
        ran if ran.advice("restore --force --at now").is_some() => Ok(ran),
        ran => Err(ran.to_string()),
    });
    rig.shows("volume snapshots --no-backups pg", other);
    rig.confirm(&doctor, "restore --force --at now");
    rig.shows("exec db.1 cat /data/row", "good");
}

fn dropped_table_returns_and_the_restore_is_undone(rig: &Rig) {
    rig.await_snapshot("shop_data");
    let restore = format!("stack restore shop --at {}", Timestamp::now());
    let _ = rig.sql("DROP TABLE orders; CREATE TABLE orders AS SELECT 2 AS id").ok();
    rig.await_snapshot("shop_data");
    rig.refuses(&restore, "--yes");
    rig.refuses("volume restore --at now shop_data", "--yes");
    rig.assert_shop(1, "2");

    let restored = rig.swarm(&format!("{restore} --yes"));

    let _ = restored.ok();
    rig.assert_shop(1, "1");
    rig.confirm(&restored, "--snapshot");
    rig.assert_shop(1, "2");
}

fn releases_go_back_with_their_data(rig: &Rig) {
    let _ = rig.sql("INSERT INTO orders VALUES (3)").ok();
    let failed = rig.release(2, "DELETE FROM orders; COMMIT; SELECT 1 / 0");
    let _ = failed.refusal();
    rig.assert_shop(1, "");

    rig.confirm(&failed, "rollback --data");

    rig.assert_shop(1, "2 3");
    let _ = rig.release(3, MULTIPLY).ok();
    rig.assert_shop(3, "20 30");
    rig.run("stack rollback --data --yes --detach shop");
    rig.run("stack rollback --data --yes shop");
    rig.assert_shop(1, "2 3");
    let _ = rig.sql("INSERT INTO orders VALUES (9)").ok();
    rig.run("stack rollback --data --yes shop");
    rig.run("stack rollback shop");
    rig.assert_shop(1, "2 3 9");
    let _ = rig.sql("DELETE FROM orders WHERE id = 9").ok();
    let _ = rig.release(3, MULTIPLY).ok();
    rig.assert_shop(3, "20 30");
}

fn removed_volume_returns_until_it_is_purged(rig: &Rig) {
    let _ = rig.sql("INSERT INTO orders VALUES (4)").ok();
    rig.run("down");
    let removed = rig.swarm("volume rm shop_data");
    assert!(!rig.volume("m1", "shop_data").exists(), "{removed}");
    let planned = rig.swarm("up --dry-run");
    assert!(planned.stderr.contains("its history still has the data"), "{planned}");

    let _ = removed.follow("volume restore", |it| rig.folder.swarm(it)).ok();

    let _ = rig.release(4, "SELECT 1").ok();
    rig.assert_shop(4, "4 20 30");
    rig.run("down");
    rig.run("volume rm shop_data");
    let last = rig.snapshots("shop_data", "removed").pop().unwrap();
    let _ = removed.follow("--purge", |it| rig.folder.swarm(it)).ok();
    rig.refuses(&format!("volume restore --yes --snapshot {last} shop_data"), &last);
    until("the pool is empty", || match rig.pool("m1").subvolumes() {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:?}")),
    });
}
