//! The cost of a task on a node that tracks many connections, against the same node when it is idle.
//!
//! Processor time is that of the whole machine, because the kernel walks its conntrack table on
//! threads of its own.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::thread::sleep;
use std::time::Duration;

use netns_test::{Cluster, get, http_server, resolve};
use node_test::{Netns, until};

use crate::figure::{figure, median, millis, note, spread};
use crate::process::machine_cpu;
use crate::{Effort, Outcome, Result};

const NODE: &str = "m1";
const PORT: u16 = 8080;
const TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the work that follows the end of a task, in the daemon and in the kernel.
const AFTERMATH: Duration = Duration::from_millis(500);
/// Time before each `service ls`, which costs processor time too.
const POLL: Duration = Duration::from_millis(400);

/// Number of tracked connections.
pub(crate) const fn connections(effort: Effort) -> u32 {
    match effort {
        Effort::Full => 200_000,
        Effort::Smoke => 1000,
    }
}

pub(crate) fn run(effort: Effort) -> Outcome {
    let (residents, singles, replicas, batches) = match effort {
        Effort::Full => (10, 7, 48, 4_usize),
        Effort::Smoke => (1, 1, 2, 1),
    };
    let cluster = Cluster::of(1, 0);
    cluster.load_image();
    let _ = cluster.swarm(NODE, &["network", "create", "-d", "overlay", "back"]).ok();
    create(&cluster, "resident", residents, &["busybox:test", "sleep", "1000000"]);
    let callers = tasks(&cluster);
    let one_by_one =
        || (0..singles).map(|_| cycle(&cluster, &callers, 1)).collect::<Result<Vec<_>>>();
    let together = |batches: usize| -> Result<f64> {
        let before = machine_cpu()?;
        for _ in 0..batches {
            cycle(&cluster, &callers, replicas)?;
        }
        // Other work keeps the machine busy during a smoke test.
        if effort == Effort::Full {
            settle()?;
        }
        Ok((machine_cpu()? - before) / (batches * replicas) as f64)
    };
    // The first task of a node also prepares the image.
    cycle(&cluster, &callers, 1)?;
    let mut idle = one_by_one()?;
    let idle_many = together(batches.div_ceil(2))?;
    fill(&cluster.netns(NODE), connections(effort))?;
    let mut busy = one_by_one()?;
    // A busy node removes 192 namespaces at once, first after 256 tasks. So the full size skips 60 tasks
    // and measures the next 192, with exactly one such removal.
    cycle(&cluster, &callers, replicas * 5 / 4)?;
    let busy_many = together(batches)?;

    note(format_args!("conntrack: n = {singles} single tasks, {batches} times {replicas} tasks"));
    spread("conntrack_task_cpu_idle", &mut idle, "ms");
    spread("conntrack_task_cpu_busy", &mut busy, "ms");
    figure("conntrack_task_cpu_to_idle", median(&mut busy) / median(&mut idle), "ratio");
    figure("conntrack_replica_cpu_idle", idle_many, "ms");
    figure("conntrack_replica_cpu_busy", busy_many, "ms");
    figure("conntrack_replica_cpu_to_idle", busy_many / idle_many, "ratio");
    Ok(())
}

/// Gives a namespace this many entries. They stay until the namespace ends.
pub(crate) fn fill(netns: &Netns, count: u32) -> Outcome {
    const LIFETIME: &str = "/proc/sys/net/netfilter/nf_conntrack_udp_timeout";
    let tracked = netns.run(|| {
        let usual = fs::read_to_string(LIFETIME)?;
        fs::write(LIFETIME, "3600")?;
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        for number in 0..count {
            socket.send_to(&[], (Ipv4Addr::from_bits(0x7f01_0000 + number), 9))?;
        }
        fs::write(LIFETIME, usual)?;
        fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count")
    })?;
    if tracked.trim().parse::<u32>()? < count {
        return Err(format!("raise net.netfilter.nf_conntrack_max above {count}").into());
    }
    Ok(())
}

/// Starts a service, calls each task at the published port and the service from each caller, and removes
/// it. Returns milliseconds of processor time.
fn cycle(cluster: &Cluster, callers: &[Netns], replicas: usize) -> Result<f64> {
    let before = machine_cpu()?;
    let server =
        [vec!["--publish".to_owned(), format!("{PORT}:{PORT}")], http_server(PORT)].concat();
    create(cluster, "web", replicas, &server.iter().map(String::as_str).collect::<Vec<_>>());
    let call = |from: &Netns, to: Ipv4Addr| {
        let to = SocketAddr::from((to, PORT));
        until("the service answers", || {
            from.run(|| get(to, TIMEOUT)).map(drop).map_err(|error| error.to_string())
        });
    };
    let node = cluster.netns(NODE);
    for _ in 0..replicas {
        call(&node, Ipv4Addr::LOCALHOST);
    }
    for caller in callers {
        let service = until("the name resolves", || {
            let found = caller.run(|| resolve("web", TIMEOUT));
            found.map_err(|error| error.to_string())?.pop().ok_or_else(String::new)
        });
        call(caller, service);
    }
    let _ = cluster.swarm(NODE, &["service", "rm", "web"]).ok();
    until("the tasks are gone", || match tasks(cluster).len() {
        count if count == callers.len() => Ok(()),
        count => Err(format!("{count} namespaces")),
    });
    sleep(AFTERMATH);
    Ok(machine_cpu()? - before)
}

/// Waits until the kernel has removed its namespaces, for 20 s at most.
fn settle() -> Outcome {
    for _ in 0..40 {
        let before = machine_cpu()?;
        sleep(AFTERMATH);
        if machine_cpu()? - before < millis(AFTERMATH) / 2.0 {
            break;
        }
    }
    Ok(())
}

/// Returns when all tasks run.
fn create(cluster: &Cluster, name: &str, replicas: usize, rest: &[&str]) {
    let replicas = replicas.to_string();
    let line = ["service", "create", "--name", name, "--replicas", &replicas, "--network", "back"];
    let flags = ["--detach", "--stop-signal", "SIGKILL"];
    let _ = cluster.swarm(NODE, &[&line[..], &flags, rest].concat()).ok();
    let wanted = format!("{name} {replicas}/{replicas}");
    until("all tasks run", || {
        sleep(POLL);
        let ran = cluster.swarm(NODE, &["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]);
        let list = ran.ok();
        list.lines().any(|line| line == wanted).then_some(()).ok_or_else(|| list.to_owned())
    });
}

/// The namespaces of the node's tasks.
fn tasks(cluster: &Cluster) -> Vec<Netns> {
    let all = cluster.namespaces(NODE).into_iter();
    let tasks = all.filter(|(name, _)| name.starts_with("sw-") && name != "sw-ingress");
    tasks.map(|(_, netns)| netns).collect()
}
