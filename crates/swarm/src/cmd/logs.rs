//! `swarm logs [OPTIONS] SERVICE|TASK`, which is also `swarm service logs`, and `swarm stack logs`.
//!
//! Prints what the containers wrote to stdout and stderr to the same streams of this program.
//! `SERVICE.SLOT` covers all tasks of the slot, so a task that fails at each start shows why.
//! `--follow` also covers tasks that start later. A task whose logs cannot be read is reported at
//! once. Following ends when the service is removed and all its tasks have ended.

mod format;
mod reader;

use swarm_client::{
    Client, ClientError, Consistency, LogPart, LogQuery, Prefer, ServiceOrTask, TaskFilter,
    WholeLines,
};
use swarm_types::lookup::Match;
use swarm_types::{ServiceId, Task, Timestamp};

use crate::cmd::{folder, task};
use crate::output::{Exit, Printer};
use crate::view::moment::{self, Moment};
use format::Lines;
use reader::Reader;

#[derive(clap::Args, Debug)]
pub(crate) struct Logs {
    #[command(flatten)]
    options: Options,
    /// Service, or SERVICE.SLOT, SERVICE.NODE or the id of a task
    #[arg(value_name = "SERVICE|TASK")]
    name: String,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// Keep printing new lines
    #[arg(long, short)]
    follow: bool,
    /// Show lines written since this time: a duration such as 10m, or a date in local time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<Moment>,
    /// Show lines written before this time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    until: Option<Moment>,
    /// Number of lines to show from the end of each task's log, or all
    #[arg(long, short = 'n', value_name = "N|all", value_parser = tail, allow_negative_numbers = true)]
    tail: Option<Tail>,
    #[command(flatten)]
    pub(crate) look: Look,
}

/// What is printed before each log line.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
pub(crate) struct Look {
    /// Show the time at which each line was written
    #[arg(long, short)]
    timestamps: bool,
    /// Show the lines without the names of their tasks
    #[arg(long)]
    raw: bool,
    /// Do not show ids of tasks
    #[arg(long)]
    no_task_ids: bool,
    /// Show ids instead of names
    #[arg(long)]
    no_resolve: bool,
    /// Do not truncate ids
    #[arg(long)]
    no_trunc: bool,
    /// Has no effect; accepted for scripts that were written for Docker
    #[arg(long)]
    details: bool,
}

/// `None` means all.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Tail(Option<u64>);

fn tail(text: &str) -> Result<Tail, String> {
    match text.parse::<i64>() {
        _ if text == "all" => Ok(Tail(None)),
        Ok(lines) => Ok(Tail(u64::try_from(lines).ok())),
        Err(_) => Err("expected a number of lines, or all".to_owned()),
    }
}

pub(crate) async fn run(args: Logs, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let name = folder::full_name(&args.name, client).await?;
    let found = Source::find(&name, client).await;
    let source = task::or_container(found, &name, |it| Source::Task(Box::new(it)), client).await?;
    show(&args.options, source, client, out).await
}

/// The tasks whose logs to show.
pub(crate) enum Source {
    Task(Box<Task>),
    /// All tasks of a service. If a task is given, only those in its slot.
    Service(ServiceId, Option<Box<Task>>),
    /// All tasks of a stack.
    Stack(String),
}

impl Source {
    /// Finds a service or task. The name of a task means its slot, an id only that task.
    async fn find(name: &str, client: &Client) -> anyhow::Result<Self> {
        Ok(match client.service_or_task(name, Prefer::Running, Consistency::Linearizable).await? {
            ServiceOrTask::Service(service) => Self::Service(service.id, None),
            ServiceOrTask::Task(task, how) => match task.service() {
                Some(id) if how == Match::Name => Self::Service(id, Some(task)),
                _ => Self::Task(task),
            },
        })
    }

    /// Tasks that may have written output.
    async fn tasks(&self, client: &Client, consistency: Consistency) -> anyhow::Result<Vec<Task>> {
        let services = match self {
            Self::Task(task) if has_container(task) => return Ok(vec![Task::clone(task)]),
            Self::Task(task) => task.service().into_iter().collect(),
            Self::Service(id, _) => vec![*id],
            Self::Stack(stack) => services(stack, client, consistency).await?,
        };
        // An empty filter would select the tasks of all services.
        if services.is_empty() {
            return Ok(Vec::new());
        }
        let filter = TaskFilter { services, ..TaskFilter::default() };
        let mut tasks = client.tasks(&filter, consistency).await?.value;
        match self {
            Self::Task(task) => {
                tasks.retain(|it| it.id == task.id);
                let task = tasks.first().unwrap_or(task);
                let may_write = has_container(task) || !task.status.state.is_terminal();
                anyhow::ensure!(may_write, silent(task));
            }
            Self::Service(_, Some(task)) => tasks.retain(|it| is_in_slot_of(it, task)),
            Self::Service(_, None) | Self::Stack(_) => {}
        }
        tasks.retain(has_container);
        Ok(tasks)
    }

    /// Whether the task, service or stack is missing in the local replica.
    async fn is_gone(&self, client: &Client) -> anyhow::Result<bool> {
        let removed = match self {
            Self::Service(id, _) => client.service(id.as_str(), Consistency::Stale).await.map(drop),
            Self::Task(task) => client.task(task.id.as_str(), Consistency::Stale).await.map(drop),
            Self::Stack(stack) => {
                return Ok(services(stack, client, Consistency::Stale).await?.is_empty());
            }
        };
        match removed {
            Ok(()) => Ok(false),
            Err(ClientError::NotFound { .. }) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}

/// The present services of a stack.
async fn services(
    stack: &str,
    client: &Client,
    consistency: Consistency,
) -> anyhow::Result<Vec<ServiceId>> {
    let rows = client.services(consistency).await?.value.into_iter().map(|row| row.service);
    let rows = rows.filter(|service| service.spec.annotations.stack() == stack);
    Ok(rows.map(|service| service.id).collect())
}

/// Only tasks with a container have logs.
fn has_container(task: &Task) -> bool {
    task.status.container.is_some()
}

fn is_in_slot_of(task: &Task, other: &Task) -> bool {
    task.slot == other.slot && (!other.template.global || task.node == other.node)
}

fn silent(task: &Task) -> String {
    let standing = task::standing(task, Timestamp::now());
    format!("task {} has written nothing: {standing}", task::named(task))
}

/// Prints the lines until the logs end or the user interrupts.
pub(crate) async fn show(
    options: &Options,
    source: Source,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let now = Timestamp::now();
    let query = LogQuery {
        tasks: Vec::new(),
        follow: options.follow,
        tail: options.tail.and_then(|tail| tail.0),
        since: options.since.map(|since| since.at(now)),
        until: options.until.map(|until| until.at(now)),
    };
    let nodes = match &source {
        Source::Task(task) if task.service().is_none() => Vec::new(),
        _ => client.nodes(Consistency::Linearizable).await?.value,
    };
    let tasks = source.tasks(client, Consistency::Linearizable).await?;
    if let Source::Task(task) | Source::Service(_, Some(task)) = &source {
        anyhow::ensure!(options.follow || !tasks.is_empty(), silent(task));
    }
    let mut lines = Lines::new(options.look, &nodes);
    let mut reader = Reader::new(client.clone(), query);
    lines.learn(&tasks);
    reader.read(&tasks);
    let mut failures = Vec::new();
    let mut whole = WholeLines::default();
    loop {
        if options.follow {
            for (task, stderr, text) in whole.take_due() {
                print(out, stderr, &lines.line(task, Timestamp::now(), &text))?;
            }
        }
        let event = tokio::select! {
            biased;
            event = reader.next(&source) => event?,
            () = whole.until_due(), if options.follow => continue,
        };
        let Some(event) = event else { break };
        match event {
            reader::Event::Tasks(tasks) => {
                if !lines.know_the_nodes_of(&tasks) {
                    lines.learn_nodes(&client.nodes(Consistency::Stale).await?.value);
                }
                lines.learn(&tasks);
                reader.read(&tasks);
            }
            reader::Event::Part(LogPart::Failure { task, why }) => {
                let failure = format!("logs of task {}: {why}", lines.label_of(task));
                if options.follow {
                    out.warn(&failure);
                }
                failures.push(failure);
            }
            reader::Event::Part(LogPart::Line { task, at, stderr, data, partial }) => {
                if let Some(text) = whole.push(task, stderr, &data, partial) {
                    print(out, stderr, &lines.line(task, at, &text))?;
                }
            }
        }
    }
    for (task, stderr, text) in whole.take_begun() {
        print(out, stderr, &lines.line(task, Timestamp::now(), &text))?;
    }
    if options.follow && !failures.is_empty() {
        return Err(Exit { code: 1, why: String::new() }.into());
    }
    crate::cmd::all_done(&failures)
}

fn print(out: &mut Printer, stderr: bool, line: &[u8]) -> anyhow::Result<()> {
    if stderr {
        out.error_bytes(line)?
    } else {
        out.bytes(line)?
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tails_are_numbers_or_all() {
        assert_eq!(tail("all"), Ok(Tail(None)));
        assert_eq!(tail("5"), Ok(Tail(Some(5))));
        assert_eq!(tail("-1"), Ok(Tail(None)));
        assert!(tail("many").is_err());
    }
}
