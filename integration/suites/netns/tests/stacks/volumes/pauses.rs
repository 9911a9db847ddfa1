//! The pause of a backup or an export harms no task, and a pooled volume has none.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use netns_test::Repository;
use node_test::{Ran, until};

use super::Rig;

/// `web` is replaced after one failed check, and each check asks `db` on the other worker.
const SHOP: &str = r#"
services:
  db:
    image: busybox:test
    command:
      - sh
      - -c
      - |
        trap 'sleep 1; echo end >>/data/log; exit 0' TERM
        echo start >>/data/log
        echo row >/data/row
        httpd -f -h /data & wait
    volumes: [pg:/data]
    deploy:
      update_config: {monitor: 100ms}
      placement: {constraints: [node.hostname==w1]}
  web:
    image: busybox:test
    stop_signal: KILL
    command: sleep 1000000
    healthcheck:
      test: wget -qO- db/row
      interval: 200ms
      timeout: 3s
      retries: 1
      start_period: 2m
      start_interval: 200ms
    deploy:
      placement: {constraints: [node.hostname==w2]}
volumes:
  pg: {name: pg}
"#;
/// Longer than the timeout of the health check, and than the limit for snapshots.
const PAUSE: Duration = Duration::from_secs(7);

/// A file with a lease. A copy of its folder doesn't end before this is dropped.
struct Obstacle {
    path: PathBuf,
    holder: Child,
}

impl Obstacle {
    fn new(path: PathBuf) -> Self {
        let script = "import fcntl, os, signal, sys
signal.signal(signal.SIGIO, signal.SIG_IGN)
file = os.open(sys.argv[1], os.O_RDWR)
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(flush=True)
sys.stdin.read()";
        fs::write(&path, "data").unwrap();
        let mut python = Command::new("python3");
        python.args(["-c", script]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = python.spawn().unwrap();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        Self { path, holder }
    }
}

impl Drop for Obstacle {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

impl Rig {
    /// Runs a command that copies `pg` on w1, and keeps its frozen pass from ending until `meanwhile` has.
    fn with_long_pause(&self, line: &str, meanwhile: impl FnOnce()) -> Ran {
        let obstacle = Obstacle::new(self.volume("w1", "pg").join("obstacle"));
        thread::scope(|scope| {
            let command = scope.spawn(|| self.swarm(line));
            // The pass takes only a moment, so this looks as often as it can.
            while self.cluster.frozen_groups().is_empty() {
                assert!(!command.is_finished(), "{}", command.join().unwrap());
            }
            fs::rename(&obstacle.path, self.file("w1", "pg", "obstacle")).unwrap();
            meanwhile();
            drop(obstacle);
            let ran = command.join().unwrap();
            fs::remove_file(self.file("w1", "pg", "obstacle")).unwrap();
            ran
        })
    }
}

#[test]
#[ignore = "needs root"]
fn long_pause_replaces_no_client_and_gives_way_to_a_stop() {
    let rig = Rig::new();
    let _ = Repository::set_up(&rig.cluster);
    rig.folder.write("compose.yaml", SHOP);
    rig.run("stack deploy -c compose.yaml shop");
    rig.shows("service ps --format {{.CurrentState}} shop_web", "Running");
    let tasks = || rig.swarm("service ps -q shop_web").ok().to_owned();
    let before = tasks();
    let stay_frozen = || {
        let start = Instant::now();
        until("the pause is long", || {
            assert!(!rig.cluster.frozen_groups().is_empty(), "thawed after {:?}", start.elapsed());
            if start.elapsed() > PAUSE { Ok(()) } else { Err(format!("{:?}", start.elapsed())) }
        });
    };

    for line in ["volume backup pg", "volume export -q -o pg.tar pg"] {
        let _ = rig.with_long_pause(line, stay_frozen).ok();

        assert_eq!(tasks(), before, "{line}");
    }
    rig.shows("doctor", "the last backup of volume pg froze its tasks for");

    // A real failure counts again.
    fs::remove_file(rig.file("w1", "pg", "row")).unwrap();
    until("web is replaced", || if tasks() == before { Err(tasks()) } else { Ok(()) });

    // The grace period is shorter than the pause limit, so a frozen `db` would be killed without its `end`.
    let backup = rig.with_long_pause("volume backup pg", || {
        rig.run("service update --detach --force shop_db");
        until("db has started again", || match rig.log("w1", "pg") {
            log if log.matches("start").count() == 2 => Ok(()),
            log => Err(log),
        });
    });

    assert_eq!(rig.log("w1", "pg"), "start end start");
    let _ = backup.ok();
}

#[test]
#[ignore = "needs root"]
fn backup_of_a_pooled_volume_builds_on_the_previous_one_without_a_pause() {
    let rig = Rig::new();
    let repository = Repository::set_up(&rig.cluster);
    rig.run(
        "service create -d --name db --network host --constraint node.hostname==w1 \
         --mount source=pg,target=/data,volume-label=swarm.volume.history=1h db:1",
    );
    rig.runs_on("w1", 1);
    let has_parent = || repository.restic("pg", &["snapshots", "--json"]).contains("\"parent\"");

    for (row, expected) in [("one", false), ("two", true)] {
        rig.write_row("w1", row);
        let backup = rig.swarm("volume backup pg");

        assert!(!backup.ok().contains("pause"), "{backup}");
        assert_eq!(has_parent(), expected);
    }

    rig.run("volume restore --as copy --snapshot latest --node w2 pg");
    rig.has_row("w2", "copy", "two");
    rig.has_no_staging("w1");
}

#[test]
#[ignore = "needs root"]
fn backup_freezes_nothing_while_its_repository_is_gone() {
    let rig = Rig::new();
    let _ = Repository::set_up(&rig.cluster);
    rig.run(
        "service create -d --name db --network host --constraint node.hostname==w1 \
         --mount source=pg,target=/data db:1",
    );
    rig.runs_on("w1", 1);
    rig.run("volume backup pg");
    let repository = rig.cluster.dir().join("repository");
    fs::rename(&repository, rig.cluster.dir().join("away")).unwrap();

    let backup = thread::scope(|scope| {
        let command = scope.spawn(|| rig.swarm("volume backup pg"));
        while !command.is_finished() {
            assert!(rig.cluster.frozen_groups().is_empty(), "db is frozen");
        }
        command.join().unwrap()
    });

    assert!(backup.refusal().contains("repository"), "{backup}");
}

/// A server on each worker.
const PAIR: &str = r#"
services:
  slow: &db
    image: busybox:test
    command:
      - sh
      - -c
      - trap 'sleep 1; echo end >>/data/log; exit 0' TERM; echo start >>/data/log; sleep 1000000 & wait
    volumes: [pg:/data]
    deploy:
      placement: {constraints: [node.hostname==w1]}
  quick:
    <<: *db
    volumes: [other:/data]
    deploy:
      update_config: {monitor: 100ms}
      placement: {constraints: [node.hostname==w2]}
volumes:
  pg: {name: pg, labels: {swarm.volume.max-pause: 40s}}
  other: {name: other}
"#;

#[test]
#[ignore = "needs root"]
fn freeze_that_waits_for_another_node_gives_way_to_a_stop() {
    let rig = Rig::new();
    let _ = Repository::set_up(&rig.cluster);
    rig.folder.write("compose.yaml", PAIR);
    rig.run("stack deploy --detach=false -c compose.yaml pair");

    thread::scope(|scope| {
        // While the export has frozen `slow`, the stack's backup must wait for its turn on w1.
        let export = rig.with_long_pause("volume export -q -o pg.tar pg", || {
            let obstacle = rig.file("w1", "pg", "obstacle");
            let inode = format!(":{} ", fs::metadata(&obstacle).unwrap().ino());
            until("the export waits for the obstacle", || {
                let locks = fs::read_to_string("/proc/locks").unwrap();
                let is_waiting = |it: &str| it.contains("BREAKING") && it.contains(&inode);
                if locks.lines().any(is_waiting) { Ok(()) } else { Err(locks) }
            });
            fs::remove_file(&obstacle).unwrap();
            let alone = rig.cluster.frozen_groups().len();
            scope.spawn(|| rig.swarm("stack backup pair"));
            until("quick is frozen too", || match rig.cluster.frozen_groups() {
                groups if groups.len() > alone => Ok(()),
                groups => Err(format!("{groups:?}")),
            });

            rig.run("service update --detach --force pair_quick");

            until("quick has started again", || match rig.log("w2", "other") {
                log if log.matches("start").count() == 2 => Ok(()),
                log => Err(log),
            });
            fs::write(&obstacle, "").unwrap();
        });
        let _ = export.ok();
    });

    assert_eq!(rig.log("w2", "other"), "start end start");
}

#[test]
#[ignore = "needs root"]
fn export_keeps_the_pause_limit_of_the_services_other_volume() {
    let rig = Rig::new();
    rig.run(
        "service create -d --name db --network host --constraint node.hostname==w1 \
         --mount source=pg,target=/data \
         --mount source=wal,target=/wal,volume-label=swarm.volume.max-pause=3s db:1",
    );
    rig.runs_on("w1", 1);

    let export = rig.with_long_pause("volume export -q -o pg.tar pg", || {
        until("db thaws", || match rig.cluster.frozen_groups() {
            groups if groups.is_empty() => Ok(()),
            groups => Err(format!("{groups:?}")),
        });
    });

    assert!(export.refusal().contains("3s"), "{export}");
}
