//! Many simulated nodes on one real manager: what their heartbeats and reports cost it.
//!
//! A simulated node has its own certificate, connection, session and stream of assignments, and
//! pretends to run the one task it is given. It says that it lives every two seconds, and reports
//! the state of its task every second; each report is agreed on before it is answered.
//! `BENCH_NODES` selects one size.

pub(crate) mod simulated;
mod tunnels;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use node_test::Node;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::control::Control;
use crate::figure::{figure, millis, note, spread};
use crate::process::{cpu, resident};
use crate::{Effort, Outcome};
use simulated::{Failure, Gate, Simulated, Tally, random_below};

/// How long all nodes may take to have their tasks.
const READY: Duration = Duration::from_secs(180);
/// Nodes that join at once: as many calls as a connection without a certificate may have.
const MAX_CONCURRENT_JOINS: usize = 4;

/// How long nodes join over one connection. The manager closes that of a stranger after 30 s.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(5);
/// Time between two reports of a node.
const REPORT: Duration = Duration::from_secs(1);
/// Port of the manager's metrics.
pub(crate) const METRICS: u16 = 9300;

pub(crate) fn run(effort: Effort) -> Outcome {
    let (counts, time) = match effort {
        Effort::Full => (&[500, 1000, 2000, 5000][..], Duration::from_secs(20)),
        Effort::Smoke => (&[100][..], Duration::from_secs(3)),
    };
    let chosen = std::env::var("BENCH_NODES").ok().map(|it| it.parse::<u32>()).transpose()?;
    for &count in if chosen.is_some() { chosen.as_slice() } else { counts } {
        // A fresh cluster each time: nodes of the one before would be missed.
        let node = Node::start_with(&["--metrics-addr", &format!("127.0.0.1:{METRICS}")]);
        let _ = node.swarm(&["init"]).ok();
        let token = node.swarm(&["join-token", "worker", "-q"]).ok().to_owned();
        node.netns().run(|| measure(&node, &token, count, time).map_err(|it| it.to_string()))?;
    }
    Ok(())
}

fn measure(node: &Node, token: &str, count: u32, time: Duration) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let control = Control::of(&node.dir().join("state")).map_err(|why| why.to_string());
        control?.create_everywhere().await?;
        let tally = Tally::new(count);
        let start = Instant::now();
        join(token, 0..count, &tally, |node| _ = tokio::spawn(keep_reporting(node))).await?;
        let rate = f64::from(count) / start.elapsed().as_secs_f64();
        figure(&format!("agents_{count}_admitted"), rate, "1/s");
        let deadline = Instant::now() + READY;
        while tally.running.load(Ordering::Relaxed) < u64::from(count) {
            if Instant::now() > deadline {
                let there = &tally.running;
                let error = &tally.last_error;
                return Err(format!("{there:?} of {count} nodes have their task: {error:?}").into());
            }
            sleep(Duration::from_millis(100)).await;
        }
        weigh(node, &tally, count, time).await?;
        match tally.lost_sessions.load(Ordering::Relaxed) {
            0 => Ok(()),
            lost => Err(format!("{lost} sessions have ended: {:?}", tally.last_error).into()),
        }
    })
}

/// Takes the figures of a cluster at work.
async fn weigh(node: &Node, tally: &Tally, count: u32, time: Duration) -> Result<(), Failure> {
    sleep(Duration::from_secs(3)).await;
    tally.slowest_us.store(0, Ordering::Relaxed);
    tally.failed_reports.store(0, Ordering::Relaxed);
    let report_count = tally.reports.load(Ordering::Relaxed);
    let before = cpu(node.pid())?;
    let start = Instant::now();
    sleep(time).await;
    let elapsed = start.elapsed().as_secs_f64();
    let cores = (cpu(node.pid())? - before).as_secs_f64() / elapsed;
    let reports = (tally.reports.load(Ordering::Relaxed) - report_count) as f64 / elapsed;
    let slowest = tally.slowest_us.load(Ordering::Relaxed) as f64 / 1e3;
    let failed = tally.failed_reports.load(Ordering::Relaxed) as f64;
    note(format_args!("agents: {count} nodes for {elapsed:.0} s"));
    figure(&format!("agents_{count}_manager_cpu"), cores, "cores");
    figure(&format!("agents_{count}_reports"), reports, "1/s");
    figure(&format!("agents_{count}_report_slowest"), slowest, "ms");
    figure(&format!("agents_{count}_failed_reports"), failed, "calls");
    figure(&format!("agents_{count}_manager_rss"), resident(node.pid())? as f64 / 1e6, "MB");
    let mut pages = Vec::new();
    for _ in 0..9 {
        let start = Instant::now();
        let page = node.page(METRICS, "/metrics")?;
        pages.push(millis(start.elapsed()));
        if !page.contains(&format!("swarm_tasks{{state=\"running\"}} {count}\n")) {
            return Err(format!("not all tasks are in the metrics: {page}").into());
        }
    }
    spread(&format!("agents_{count}_metrics"), &mut pages, "ms");
    Ok(())
}

async fn keep_reporting(node: Arc<Simulated>) {
    sleep(random_below(REPORT)).await;
    let mut ticks = tokio::time::interval(REPORT);
    loop {
        ticks.tick().await;
        node.report_again();
    }
}

/// Lets the nodes with these numbers in. Each lives from then on, until the runtime ends.
pub(crate) async fn join(
    token: &str,
    numbers: Range<u32>,
    tally: &Arc<Tally>,
    mut joined: impl FnMut(Arc<Simulated>),
) -> Result<(), Failure> {
    let mut gate = Gate::open(token)?;
    let mut opened = Instant::now();
    let mut joining = JoinSet::new();
    let calls = tunnels::serve();
    let mut start = |node: Simulated| {
        let node = Arc::new(node);
        tokio::spawn(node.clone().live(calls.clone()));
        joined(node);
    };
    for number in numbers {
        if joining.len() >= MAX_CONCURRENT_JOINS
            && let Some(simulated) = joining.join_next().await
        {
            let simulated: Result<Simulated, Failure> = simulated?;
            start(simulated?);
        }
        if opened.elapsed() > MAX_CONNECTION_AGE {
            gate = Gate::open(token)?;
            opened = Instant::now();
        }
        joining.spawn(gate.clone().admit(number, tally.clone()));
    }
    while let Some(simulated) = joining.join_next().await {
        start(simulated??);
    }
    Ok(())
}
