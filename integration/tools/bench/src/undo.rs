//! How long a restore and a fork of a large PostgreSQL take, and what a restore point adds to a release.
//!
//! A restore and a fork are timed from the command's start until the database's process starts, and until
//! the database answers. `pgbench` writes during all measurements.

use std::fs;
use std::time::{Duration, Instant};

use mkimage::App;
use netns_test::{Cluster, POSTGRES_IMAGE};
use testkit::Wait;

use crate::cluster::HostLoad;
use crate::figure::{figure, median, spread};
use crate::standby::{MEGABYTES_PER_SCALE, SERVER_OPTIONS, STEADY};
use crate::{Effort, Outcome, Result, dev_cluster, setting};

const WAIT: Wait = Wait::at_most(Duration::from_secs(600)).every(Duration::from_millis(250));
/// The stack with history.
const SHOP: &str = "shop";
/// The same stack with an empty database, and without history.
const PLAIN: &str = "plain";
const FORK: &str = "fork";

const COMPOSE: &str = r#"
services:
  db:
    image: postgres:15
    entrypoint: [sh, -c, "cat /proc/uptime >/tmp/started && exec start-postgres OPTIONS"]
    volumes: [data:/data]
    stop_grace_period: 2m
    healthcheck: {test: pg_isready, start_period: 10m, start_interval: 200ms}
  migrate:
    image: busybox:test
    command: echo VERSION
    restart: "no"
  web:
    image: busybox:test
    command: sleep 1000000
    stop_signal: KILL
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes:
  data:
    labels: [LABELS]
"#;

struct Rig {
    cluster: Cluster,
    runs: u32,
}

pub(crate) fn run(effort: Effort) -> Outcome {
    let pick = |full, smoke| if effort == Effort::Full { full } else { smoke };
    let scale = setting("BENCH_LARGE_MB", pick(5000, 15))?.div_ceil(MEGABYTES_PER_SCALE);
    let aging_seconds = setting("BENCH_AGING_SECONDS", pick(60, 2))?;
    let host = HostLoad::look()?;
    let rig = Rig { cluster: Cluster::up(0), runs: pick(5, 1) };
    rig.cluster.load_image();
    rig.cluster.load_app(App::Postgres, POSTGRES_IMAGE, &["m1"]);
    rig.release(PLAIN, 0, "")?;
    rig.release(SHOP, 0, "")?;
    rig.exec(SHOP, &format!("pgbench --initialize --quiet --scale {scale}"))?;
    rig.exec(SHOP, &format!("pgbench --no-vacuum --client 8 --time {aging_seconds}"))?;
    let size =
        rig.exec(SHOP, "psql -qAt -c CHECKPOINT -c \"SELECT pg_database_size('postgres')\"")?;
    figure("undo_size", size.trim().parse::<f64>()? / 1e6, "MB");

    rig.start_load()?;
    rig.releases()?;
    rig.forks()?;
    rig.restores()?;
    host.report()
}

/// The seconds since this machine's boot, from the text of `/proc/uptime`.
fn uptime(text: &str) -> Result<f64> {
    Ok(text.split(' ').next().unwrap_or_default().parse()?)
}

impl Rig {
    /// Releases that only run a migration, in turns with and without a restore point.
    fn releases(&self) -> Outcome {
        let [mut with, mut without] = [const { Vec::new() }; 2];
        for version in 1..=self.runs {
            without.push(self.release(PLAIN, version, "")?);
            with.push(self.release(SHOP, version, "")?);
        }
        let points = self.restore_points()?.len();
        if points < with.len() {
            return Err(format!("{} releases took {points} restore points", self.runs).into());
        }
        spread("undo_release_without_point", &mut without, "s");
        spread("undo_release_with_point", &mut with, "s");
        figure("undo_release_added", median(&mut with) - median(&mut without), "s");
        Ok(())
    }

    fn forks(&self) -> Outcome {
        let mut starts = Starts::default();
        for _ in 0..self.runs {
            starts.time(self, FORK, || {
                self.release(FORK, 0, "--detach --data-from shop").map(drop)
            })?;
            self.swarm("stack rm fork")?;
            self.swarm("volume rm fork_data")?;
        }
        starts.report("fork");
        Ok(())
    }

    fn restores(&self) -> Outcome {
        let point = self.restore_points()?.pop().ok_or("the stack has no restore point")?;
        let restore = format!("stack restore --yes --snapshot {point} shop");
        let mut starts = Starts::default();
        for _ in 0..self.runs {
            starts.time(self, SHOP, || self.swarm(&restore).map(drop))?;
            self.start_load()?;
        }
        starts.report("restore");
        Ok(())
    }

    /// Returns after the first seconds of writes. They continue until the task stops.
    fn start_load(&self) -> Outcome {
        let pgbench = format!("pgbench --no-vacuum {STEADY} --time");
        self.exec(SHOP, &format!("{pgbench} 3"))?;
        self.exec(SHOP, &format!("setsid {pgbench} 3600 >/dev/null 2>&1 &")).map(drop)
    }

    fn restore_points(&self) -> Result<Vec<String>> {
        let listed = self.swarm("stack snapshots --format {{.Kind}}:{{.ID}} shop")?;
        Ok(listed.lines().filter_map(|it| it.strip_prefix("release:")).map(String::from).collect())
    }

    /// Returns the command's duration in seconds.
    fn release(&self, stack: &str, version: u32, options: &str) -> Result<f64> {
        let labels = if stack == PLAIN { "" } else { "swarm.volume.history=24h" };
        let text = COMPOSE.replace("OPTIONS", SERVER_OPTIONS).replace("LABELS", labels);
        let file = self.cluster.dir().join("compose.yaml");
        fs::write(&file, text.replace("VERSION", &version.to_string()))?;
        let start = Instant::now();
        self.swarm(&format!("up --file {} -p {stack} {options}", file.display()))?;
        Ok(start.elapsed().as_secs_f64())
    }

    fn swarm(&self, line: &str) -> Result<String> {
        dev_cluster::swarm(&self.cluster, "m1", line)
    }

    /// Runs a shell script in the database's task of a stack.
    fn exec(&self, stack: &str, script: &str) -> Result<String> {
        let ran = self.cluster.swarm("m1", &["exec", &format!("{stack}_db.1"), "sh", "-c", script]);
        if ran.code == Some(0) { Ok(ran.stdout) } else { Err(ran.to_string().into()) }
    }
}

/// Seconds from a command's start, for each run.
#[derive(Default)]
struct Starts {
    process: Vec<f64>,
    answer: Vec<f64>,
}

impl Starts {
    fn time(&mut self, rig: &Rig, stack: &str, command: impl FnOnce() -> Outcome) -> Outcome {
        let before = uptime(&fs::read_to_string("/proc/uptime")?)?;
        let start = Instant::now();
        command()?;
        WAIT.poll(|| rig.exec(stack, "psql -c 'SELECT FROM pgbench_branches'"))?;
        self.answer.push(start.elapsed().as_secs_f64());
        let started = uptime(&rig.exec(stack, "cat /tmp/started")?)?;
        if started < before {
            return Err(format!("the database of {stack} has not started again").into());
        }
        self.process.push(started - before);
        Ok(())
    }

    fn report(mut self, name: &str) {
        spread(&format!("undo_{name}_until_database_starts"), &mut self.process, "s");
        spread(&format!("undo_{name}_until_database_answers"), &mut self.answer, "s");
    }
}
