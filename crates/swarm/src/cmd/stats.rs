//! `swarm stats [--no-stream] [--no-trunc] [SERVICE|TASK...]`
//!
//! Shows the usage of the named services and tasks, or of all tasks of the cluster. A terminal is
//! redrawn every second. A worker shows only its own tasks, and without names: only managers
//! know them.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use swarm_client::{Client, Consistency, Often, StatsSample, TaskFilter, TaskStats};
use swarm_types::text::{binary_size, decimal_size, natural_cmp, short_id};
use swarm_types::{NodeId, Task, TaskId};

use crate::cmd::{all_done, task};
use crate::output::{List, ListKind, Printer, Row};

static KIND: ListKind = ListKind {
    table: "{{.ID}}\t{{.Name}}\t{{.Node}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}",
    headers: &[
        ("ID", "CONTAINER ID"),
        ("Container", "CONTAINER"),
        ("Name", "NAME"),
        ("Node", "NODE"),
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("MemPerc", "MEM %"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
        ("PIDs", "PIDS"),
    ],
    raw: &[("id", "{{.ID}}"), ("name", "{{.Name}}")],
    quiet: "{{.ID}}",
    config_key: "statsFormat",
};

#[derive(clap::Args, Debug)]
pub(crate) struct Stats {
    /// Print one result and exit
    #[arg(long)]
    no_stream: bool,
    /// Do not truncate ids
    #[arg(long)]
    no_trunc: bool,
    /// Services, or tasks by id, start of an id, SERVICE.SLOT or SERVICE.NODE; or containers of this node [default: all]
    #[arg(value_name = "SERVICE|TASK")]
    tasks: Vec<String>,
}

pub(crate) async fn run(args: Stats, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let mut wanted = Vec::new();
    for name in &super::folder::full_names(&args.tasks, client).await? {
        let found = task::find_all(name, client).await;
        let mut tasks = task::or_container(found, name, |task| vec![task], client).await?;
        // Skip unassigned tasks, because the daemon would refuse the whole request.
        if tasks.iter().any(|task| task.node.is_some()) {
            tasks.retain(|task| task.node.is_some());
        }
        wanted.extend(tasks.iter().map(|task| task.id));
    }
    wanted.sort_unstable();
    wanted.dedup();
    let mut stream = client.stats(&wanted, Often::EachSecond).await?;
    let mut names = Names::default();
    let mut before = None;
    let redraws = !args.no_stream && std::io::stdout().is_terminal();
    let mut reported = Vec::new();
    while let Some(StatsSample { tasks: sample, missing }) = stream.next().await? {
        names.learn(&sample, client).await?;
        if !args.no_stream {
            // Printed once, and again only after a change.
            missing.iter().filter(|why| !reported.contains(*why)).for_each(|why| out.warn(why));
            reported.clone_from(&missing);
        }
        // CPU usage is the difference between two samples.
        if args.no_stream && before.is_none() && !sample.is_empty() {
            before = Some(sample);
            continue;
        }
        let list = list(&sample, before.as_deref().unwrap_or(&[]), &names, args.no_trunc);
        if redraws {
            out.bytes(b"\x1b[H\x1b[2J")?;
        }
        out.list(&list)?;
        if args.no_stream {
            return all_done(&missing);
        }
        before = Some(sample);
    }
    Ok(())
}

/// Names of tasks and of their nodes. They are requested when a new task appears.
#[derive(Default)]
struct Names(BTreeMap<TaskId, [String; 2]>);

impl Names {
    async fn learn(&mut self, sample: &[TaskStats], client: &Client) -> anyhow::Result<()> {
        if sample.iter().all(|stats| self.0.contains_key(&stats.task)) {
            return Ok(());
        }
        match client.tasks(&TaskFilter::default(), Consistency::Stale).await {
            Ok(tasks) => {
                let nodes = client.nodes(Consistency::Stale).await?.value;
                let hosts: BTreeMap<NodeId, String> =
                    nodes.into_iter().map(|node| (node.id, node.description.hostname)).collect();
                let host = |task: &Task| task.node.and_then(|node| hosts.get(&node).cloned());
                let names =
                    tasks.value.iter().map(|it| (it.id, [it.name(), host(it).unwrap_or_default()]));
                self.0 = names.collect();
            }
            // Only managers know names, and a locked one cannot read them.
            Err(error) if error.is_in_the_way() => {}
            Err(error) => return Err(error.into()),
        }
        for container in client.containers().await? {
            self.0.insert(container.task.id, [container.task.name(), "--".to_owned()]);
        }
        for stats in sample {
            self.0.entry(stats.task).or_insert_with(|| ["--".to_owned(), "--".to_owned()]);
        }
        Ok(())
    }

    fn of(&self, task: TaskId) -> [&str; 2] {
        self.0.get(&task).map_or(["--"; 2], |names| names.each_ref().map(String::as_str))
    }
}

fn list(sample: &[TaskStats], before: &[TaskStats], names: &Names, no_trunc: bool) -> List {
    let mut sample: Vec<&TaskStats> = sample.iter().collect();
    sample.sort_by(|a, b| natural_cmp(names.of(a.task)[0], names.of(b.task)[0]));
    let row = |stats: &&TaskStats| {
        let earlier = before.iter().find(|it| it.task == stats.task);
        let id = stats.task.as_str();
        let [name, node] = names.of(stats.task).map(str::to_owned);
        let it = &stats.counts;
        Row::new([
            ("ID", if no_trunc { id } else { short_id(id) }.to_owned()),
            ("Container", id.to_owned()),
            ("Name", name),
            ("Node", node),
            ("CPUPerc", format!("{:.2}%", earlier.map_or(0.0, |earlier| cpu(earlier, stats)))),
            (
                "MemUsage",
                format!(
                    "{} / {}",
                    binary_size(it.memory_bytes),
                    binary_size(it.memory_limit_bytes)
                ),
            ),
            ("MemPerc", format!("{:.2}%", share(it.memory_bytes, it.memory_limit_bytes) * 100.0)),
            ("NetIO", sizes(it.network_received_bytes, it.network_sent_bytes)),
            ("BlockIO", sizes(it.block_read_bytes, it.block_written_bytes)),
            ("PIDs", it.pids.to_string()),
        ])
    };
    List::new(&KIND, sample.iter().map(row).collect())
}

fn sizes(inward: u64, outward: u64) -> String {
    format!("{} / {}", decimal_size(inward), decimal_size(outward))
}

/// Returns the CPU usage in percent of one CPU.
fn cpu(earlier: &TaskStats, now: &TaskStats) -> f64 {
    let used = now.counts.cpu_ns.saturating_sub(earlier.counts.cpu_ns);
    let all = now.counts.system_cpu_ns.saturating_sub(earlier.counts.system_cpu_ns);
    share(used, all) * f64::from(now.counts.online_cpus) * 100.0
}

#[expect(clippy::cast_precision_loss, reason = "shown with two digits")]
fn share(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;
    use crate::output::tests::render_list;

    #[test]
    fn shares_need_two_samples() {
        let task: TaskId = IdSource::seeded(1).draw();
        let sample = |cpu_ns, system_cpu_ns| {
            let mut stats = TaskStats { task, counts: Default::default() };
            stats.counts.cpu_ns = cpu_ns;
            stats.counts.system_cpu_ns = system_cpu_ns;
            stats.counts.online_cpus = 2;
            stats.counts.memory_bytes = 1 << 20;
            stats.counts.memory_limit_bytes = 4 << 20;
            stats.counts.pids = 3;
            stats
        };
        let names = Names([(task, ["web.1.x", "w1"].map(str::to_owned))].into());
        let list = list(&[sample(600, 1400)], &[sample(100, 400)], &names, false);

        let expected = "web.1.x w1 100.00% 1MiB / 4MiB 25.00% 0B / 0B 3\n";
        let format =
            "{{.Name}} {{.Node}} {{.CPUPerc}} {{.MemUsage}} {{.MemPerc}} {{.NetIO}} {{.PIDs}}";
        assert_eq!(render_list(&list, format), expected);
        assert!(
            render_list(&list, "table").starts_with("CONTAINER ID   NAME      NODE      CPU %")
        );
    }
}
