//! `swarm logs [OPTIONS] SERVICE|TASK`, which is also `swarm service logs`, and `swarm stack logs`.
//!
//! Prints what the containers wrote to stdout and stderr to the same streams of this program. With
//! `--format`, all lines go to stdout.
//! `SERVICE.SLOT` covers all tasks of the slot, so a task that fails at each start shows why.
//! `--follow` also covers tasks that start later. A task whose logs cannot be read is reported at
//! once. Following ends when the service is removed and all its tasks have ended.
//! The nodes also have the logs of removed tasks and services.

mod format;
mod reader;
pub(super) mod removed;

use std::collections::{BTreeMap, BTreeSet};

use swarm_client::{
    Client, ClientError, Consistency, LogFilter, LogPart, LogQuery, Prefer, ServiceOrTask,
    StoredLogs, TaskFilter, WholeLines,
};
use swarm_template::Template;
use swarm_types::lookup::Match;
use swarm_types::{Service, ServiceId, Task, Timestamp};

use crate::cmd::{folder, task};
use crate::output::{Exit, Printer};
use crate::view::moment::{self, Moment};
use format::{Line, Lines};
use reader::Reader;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm logs --follow --tail 20 web
  swarm logs --since 24h --grep Traceback web
  swarm logs --format json web")]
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
    /// Show lines that match a regular expression; (?i) at its start ignores case
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    grep: Option<String>,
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
    let source = match present(&args.name, client).await {
        Err(error) if is_unknown(&error, &args.name) => {
            removed::find(removed::meanings(&args.name), client, out).await?.ok_or(error)?
        }
        found => found?,
    };
    show(&args.options, source, client, out).await
}

async fn present(typed: &str, client: &Client) -> anyhow::Result<Source> {
    let name = folder::full_name(typed, client).await?;
    let found = Source::find(&name, client).await;
    task::or_container(found, &name, |it| Source::Task(Box::new(it)), client).await
}

/// Whether an error of [`present`] says that the managers have no such object.
fn is_unknown(error: &anyhow::Error, typed: &str) -> bool {
    let is_of_folder = || folder::stack_that_defines(typed).is_some();
    error.downcast_ref().map_or_else(is_of_folder, ClientError::is_missing)
}

/// The tasks whose logs to show.
pub(crate) enum Source {
    Task(Box<Task>),
    /// All tasks of a service.
    Service(Box<Service>),
    /// The tasks of a service in the slot of this task.
    Slot(ServiceId, Box<Task>),
    /// All tasks of a stack.
    Stack(String),
    /// Tasks that only their nodes know.
    Removed(LogFilter),
}

impl Source {
    /// Finds a service or task. The name of a task means its slot, an id only that task.
    async fn find(name: &str, client: &Client) -> anyhow::Result<Self> {
        Ok(match client.service_or_task(name, Prefer::Running, Consistency::Linearizable).await? {
            ServiceOrTask::Service(service) => Self::Service(service),
            ServiceOrTask::Task(task, how) => match task.service() {
                Some(id) if how == Match::Name => Self::Slot(id, task),
                _ => Self::Task(task),
            },
        })
    }

    /// Tasks that may have written output.
    async fn tasks(&self, client: &Client, consistency: Consistency) -> anyhow::Result<Vec<Task>> {
        let services = match self {
            Self::Task(task) if has_container(task) => return Ok(vec![Task::clone(task)]),
            Self::Task(task) => task.service().into_iter().collect(),
            Self::Service(service) => vec![service.id],
            Self::Slot(id, _) => vec![*id],
            Self::Removed(_) => Vec::new(),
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
            Self::Slot(_, task) => tasks.retain(|it| is_in_slot_of(it, task)),
            Self::Service(_) | Self::Stack(_) | Self::Removed(_) => {}
        }
        tasks.retain(has_container);
        Ok(tasks)
    }

    /// Selects its logs on the nodes, with those of earlier services that had this name in this stack.
    /// `None` for a plain container.
    fn filter(&self) -> Option<LogFilter> {
        let any = LogFilter::default();
        let (service, filter) = match self {
            Self::Removed(filter) => return Some(filter.clone()),
            Self::Stack(stack) => return Some(LogFilter { stack: Some(stack.clone()), ..any }),
            Self::Task(task) => {
                return task
                    .service()
                    .map(|_| LogFilter { task_prefix: task.id.to_string(), ..any });
            }
            Self::Service(service) => (&service.spec.annotations, any),
            Self::Slot(_, task) => {
                let (slot, node) = task.slot_key();
                (&task.template.service_annotations, LogFilter { slot: Some(slot), node, ..any })
            }
        };
        Some(LogFilter {
            stack: Some(service.stack().to_owned()),
            service: service.name.clone(),
            ..filter
        })
    }

    /// Whether the task, service or stack is missing in the local replica.
    async fn is_gone(&self, client: &Client) -> anyhow::Result<bool> {
        let removed = match self {
            Self::Removed(_) => return Ok(true),
            Self::Service(it) => client.service(it.id.as_str(), Consistency::Stale).await.map(drop),
            Self::Slot(id, _) => client.service(id.as_str(), Consistency::Stale).await.map(drop),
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

impl Options {
    fn query(&self) -> LogQuery {
        let now = Timestamp::now();
        LogQuery {
            follow: self.follow,
            tail: self.tail.and_then(|tail| tail.0),
            since: self.since.map(|since| since.at(now)),
            until: self.until.map(|until| until.at(now)),
            grep: self.grep.clone().unwrap_or_default(),
            ..LogQuery::default()
        }
    }
}

/// Opens the logs, and names the nodes and times that are missing.
async fn open(
    options: &Options,
    source: &Source,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<(Lines, Reader)> {
    let mut query = options.query();
    let filter = source.filter();
    let nodes = match filter {
        Some(_) => client.nodes(Consistency::Linearizable).await?.value,
        None => Vec::new(),
    };
    let tasks = source.tasks(client, Consistency::Linearizable).await?;
    // `--tail` alone means the latest lines, not the tail of every task of the past week.
    let is_latest =
        query.tail.is_some() && query.since.or(query.until).is_none() && query.grep.is_empty();
    let mut stored = match filter {
        Some(filter) if !is_latest || tasks.is_empty() => {
            client.stored_logs(&filter, &query).await?
        }
        _ => StoredLogs::default(),
    };
    if let Source::Task(task) | Source::Slot(_, task) = source {
        anyhow::ensure!(options.follow || !tasks.is_empty() || !stored.is_empty(), silent(task));
    }
    stored.notices(&nodes, moment::local).iter().for_each(|notice| out.warn(notice));
    query.addresses = stored.addresses();
    let present = BTreeSet::from_iter(tasks.iter().map(|task| task.id));
    stored.logs.retain(|log| !present.contains(&log.task));
    let mut lines = Lines::new(options.look, &nodes);
    let mut reader = Reader::new(client.clone(), query);
    lines.learn_removed(&stored.logs);
    lines.learn(&tasks);
    reader.read_removed(&stored.logs);
    reader.read(&tasks);
    Ok((lines, reader))
}

/// Prints the lines until the logs end or the user interrupts.
pub(crate) async fn show(
    options: &Options,
    source: Source,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let template = out.row_template()?;
    let Look { raw, no_task_ids, no_resolve, .. } = options.look;
    anyhow::ensure!(
        template.is_none() || !(raw || no_task_ids || no_resolve),
        "--format cannot be combined with --raw, --no-task-ids or --no-resolve"
    );
    let template = template.as_ref();
    let (mut lines, mut reader) = open(options, &source, client, out).await?;
    let mut failures = Vec::new();
    let mut whole = WholeLines::default();
    // When each stream wrote the last part of its incomplete line.
    let mut begun_at = BTreeMap::new();
    loop {
        if options.follow {
            for (task, stderr, text) in whole.take_due() {
                let at = begun_at.remove(&(task, stderr)).unwrap_or_default();
                print(&Line { task, at, stderr, text, partial: true }, &lines, template, out)?;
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
                // A node may evict the log of a removed task at any time.
                let is_removed = reader.is_removed(task);
                if options.follow || is_removed {
                    out.warn(&failure);
                }
                failures.extend((!is_removed).then_some(failure));
            }
            reader::Event::Part(LogPart::Line { task, at, stderr, data, partial }) => {
                if let Some(text) = whole.push(task, stderr, &data, partial) {
                    begun_at.remove(&(task, stderr));
                    print(&Line { task, at, stderr, text, partial }, &lines, template, out)?;
                } else {
                    begun_at.insert((task, stderr), at);
                }
            }
        }
    }
    for (task, stderr, text) in whole.take_begun() {
        let at = begun_at.remove(&(task, stderr)).unwrap_or_default();
        print(&Line { task, at, stderr, text, partial: true }, &lines, template, out)?;
    }
    if options.follow && !failures.is_empty() {
        return Err(Exit { code: 1, why: String::new() }.into());
    }
    crate::cmd::all_done(&failures)
}

fn print(
    line: &Line,
    lines: &Lines,
    template: Option<&Template>,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match template {
        // A line may be longer than the output of a template.
        Some(_) if out.is_json() => out.json(&lines.row(line).into())?,
        Some(template) => out.row(&lines.row(line), template)?,
        None if line.stderr => out.error_bytes(&lines.line(line.task, line.at, &line.text))?,
        None => out.bytes(&lines.line(line.task, line.at, &line.text))?,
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
