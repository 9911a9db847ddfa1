//! An hour of changes on three nodes. Their use of resources must not grow in the second half.
//!
//! Each round deploys, updates and removes services, runs containers and commands, moves a volume, and
//! kills followers of logs. It ends in the state in which it began, and then a sample is taken.
//! `BENCH_ROUNDS` sets the number of rounds, and `BENCH_ROUND_SECONDS` their shortest length.

mod sample;

use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use docker_test::Docker;
use netns_test::Cluster;

use crate::dev_cluster::{cpu, swarm};
use crate::figure::{figure, note};
use crate::{Effort, Outcome, Result, setting};

const NODES: [&str; 3] = ["m1", "w1", "w2"];
const STACK: &str = r#"
services:
  app:
    image: busybox:test
    command: ["httpd", "-f"]
    stop_signal: SIGKILL
    ports: ["8081:80"]
    configs: [page]
configs:
  page: {file: stack.yml}
"#;
/// Growth from the third to the last quarter that counts as noise, as a share of the value.
const TOLERANCE: f64 = 0.02;
/// With fewer rounds, the histories of tasks are still filling, and nothing is judged.
const MIN_ROUNDS: usize = 24;

pub(crate) fn run(effort: Effort) -> Outcome {
    let (rounds, seconds) = match effort {
        Effort::Full => (240, 15),
        Effort::Smoke => (2, 0),
    };
    let rounds = usize::try_from(setting("BENCH_ROUNDS", rounds)?)?;
    let period = Duration::from_secs(setting("BENCH_ROUND_SECONDS", seconds)?.into());
    let cluster = Cluster::up(2);
    cluster.load_image();
    let scratch = tempfile::tempdir()?;
    let stack = scratch.path().join("stack.yml").display().to_string();
    std::fs::write(&stack, STACK)?;
    swarm(&cluster, "m1", "network create --driver overlay --attachable back")?;
    let create =
        "service create --quiet --network back --stop-signal SIGKILL --update-monitor 100ms";
    for own in ["web --publish 8080:80", "db --mount source=data,target=/data"] {
        swarm(&cluster, "m1", &format!("{create} --name {own} busybox:test httpd -f -vv"))?;
    }

    let start = Instant::now();
    let mut due = Instant::now();
    let mut samples = Vec::new();
    for number in 0..rounds {
        round(&cluster, number, &stack).map_err(|error| format!("round {number}: {error}"))?;
        due += period;
        // Ended tasks are removed in the background.
        sleep(due.saturating_duration_since(Instant::now()).max(Duration::from_secs(1)));
        let sample = sample::take(&cluster)?;
        let values: Vec<_> =
            sample.iter().map(|it| format!("{} {:.2}", it.name, it.value)).collect();
        note(format_args!("churn: round {number}: {}", values.join(" ")));
        samples.push(sample);
    }
    let took = start.elapsed().as_secs_f64();
    figure("churn_length", took, "s");
    figure("churn_cpu", cpu(&cluster)?.as_secs_f64() / took, "cores");
    let mut growing = Vec::new();
    for (place, gauge) in samples.first().into_iter().flatten().enumerate() {
        let series: Vec<f64> = samples.iter().map(|sample| sample[place].value).collect();
        let (third, last) = quarters(&series);
        figure(&format!("churn_{}_third_quarter", gauge.name), third, gauge.unit);
        figure(&format!("churn_{}_last_quarter", gauge.name), last, gauge.unit);
        if rounds >= MIN_ROUNDS && grows(&series, gauge.step) {
            growing.push(gauge.name.as_str());
        }
    }
    if growing.is_empty() {
        Ok(())
    } else {
        Err(format!("not flat: {}", growing.join(", ")).into())
    }
}

fn round(cluster: &Cluster, number: usize, stack: &str) -> Outcome {
    let manager = |line: &str| swarm(cluster, "m1", line);
    let follow = ["exec", "m1", "--", "swarm", "service", "logs", "--follow", "web"];
    let _follower = Follower::start(cluster.command(&follow))?;
    // New names, because a table that never forgets a name would not grow otherwise.
    manager(&format!("stack deploy --quiet --resolve-image never -c {stack} s{number}"))?;
    manager(&format!("service update --quiet --env-add ROUND={number} web"))?;
    manager("exec web.1 wget -qO /dev/null http://db/etc/hostname")?;
    manager(&format!("exec db.1 cp /etc/hostname /data/{}", number % 10))?;
    manager(&format!("stack rm --quiet s{number}"))?;

    let node = NODES[number % NODES.len()];
    let docker = Docker::at(&cluster.dir().join(node).join("run/docker.sock"));
    let call = |line: &str| -> Outcome {
        let ran = docker.run(&Vec::from_iter(line.split_whitespace()));
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string().into()) }
    };
    let name = format!("c{number}");
    call(&format!("network create {name}"))?;
    call(&format!("run -d --name {name} --network {name} -p 80 -v /data busybox:test httpd -f"))?;
    let _followers = [
        Follower::start(docker.command(&["logs", "--follow", &name]))?,
        Follower::start(docker.command(&["events"]))?,
    ];
    call(&format!("exec {name} true"))?;
    call("run --rm --network back busybox:test true")?;
    call(&format!("rm --force --volumes {name}"))?;
    call(&format!("network rm {name}"))?;

    let owner = manager("service ps --filter desired-state=running --format {{.Node}} db")?;
    manager(&format!(
        "volume move --quiet data {}",
        if owner.trim() == "w1" { "w2" } else { "w1" }
    ))?;
    Ok(())
}

/// A command that runs until it is dropped, and then gets SIGKILL.
struct Follower(Child);

impl Follower {
    fn start(mut command: Command) -> Result<Self> {
        Ok(Self(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The lowest values of the third and of the last quarter. A leak raises them. A task that is on the
/// node in some rounds does not, nor does a store that is compacted from time to time.
fn quarters(series: &[f64]) -> (f64, f64) {
    let half = &series[series.len() / 2..];
    let (third, last) = half.split_at(half.len() / 2);
    let lowest = |values: &[f64]| values.iter().copied().fold(f64::NAN, f64::min);
    (lowest(third), lowest(last))
}

fn grows(series: &[f64], step: f64) -> bool {
    let (third, last) = quarters(series);
    last > third * (1.0 + TOLERANCE) + step
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leak_grows_and_warm_up_or_compaction_does_not() {
        let series = |value: fn(u32) -> u32| Vec::from_iter((0..240).map(value).map(f64::from));
        let grows = |series: &[f64]| grows(series, 1.0);

        assert!(grows(&series(|round| 200 + round / 10)));
        assert!(!grows(&series(|round| 200 + round.min(100))));
        assert!(!grows(&series(|round| 200 + round % 20)));
        assert!(grows(&series(|round| if round == 0 { 999 } else { 200 + round / 10 })));
    }
}
