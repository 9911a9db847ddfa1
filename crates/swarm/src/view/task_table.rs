//! The table of tasks that `swarm ps` and the `ps` of services and nodes print.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::fault::TaskFault;
use swarm_types::fault::TaskWarning;
use swarm_types::text::{ellipsis, natural_cmp, short_id};
use swarm_types::{Node, NodeId, Reason, Task, TaskState, Timestamp};

use super::{ago, capitalized, familiar, ports, revisions};
use crate::output::{List, ListKind, Row};

/// Maximum width of the error column.
const ERROR_WIDTH: usize = 30;
/// The same for the cause of an error about a volume.
const VOLUME_ERROR_WIDTH: usize = 120;

static KIND: ListKind = ListKind {
    table: "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}\t{{.Ports}}",
    headers: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Image", "IMAGE"),
        ("Node", "NODE"),
        ("DesiredState", "DESIRED STATE"),
        ("CurrentState", "CURRENT STATE"),
        ("Error", "ERROR"),
        ("Ports", "PORTS"),
        ("Run", "RUN"),
        ("Verdict", "VERDICT"),
    ],
    raw: &[
        ("id", "{{.ID}}"),
        ("name", "{{.Name}}"),
        ("image", "{{.Image}}"),
        ("node", "{{.Node}}"),
        ("desired_state", "{{.DesiredState}}"),
        ("current_state", "{{.CurrentState}}"),
        ("error", "{{.Error}}"),
        ("ports", "{{.Ports}}"),
    ],
    quiet: "{{.ID}}",
    config_key: "tasksFormat",
};

/// The table for a list that has only tasks of jobs.
static OF_JOBS: ListKind = ListKind {
    table: "{{.ID}}\t{{.Name}}\t{{.Run}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}\t{{.Ports}}",
    ..KIND
};

/// Options for the length of a table's cells.
#[derive(clap::Args, Debug, Clone, Copy)]
pub(crate) struct Width {
    /// Do not truncate ids, images and errors
    #[arg(long)]
    no_trunc: bool,
    /// Show ids of nodes instead of their names
    #[arg(long)]
    no_resolve: bool,
}

impl Width {
    /// Returns full ids if the table has only ids.
    pub(crate) const fn whole_if_quiet(self, quiet: bool) -> Self {
        Self { no_trunc: self.no_trunc || quiet, ..self }
    }
}

/// Returns the rows, sorted by name, the newest task first. In tables, older tasks of the same name
/// are indented.
pub(crate) fn list(mut tasks: Vec<Task>, nodes: &[Node], width: Width, now: Timestamp) -> List {
    let hosts: BTreeMap<NodeId, &str> = nodes.iter().map(|node| (node.id, host(node))).collect();
    let lost: BTreeSet<NodeId> =
        nodes.iter().filter(|it| !it.may_run_tasks()).map(|it| it.id).collect();
    tasks.sort_by(|a, b| {
        natural_cmp(&name(a), &name(b)).then(b.meta.created_at.cmp(&a.meta.created_at))
    });

    let mut above = String::new();
    let mut rows = Vec::new();
    for task in &tasks {
        let name = name(task);
        let node = task.node.map(|id| match hosts.get(&id) {
            Some(host) if !width.no_resolve => (*host).to_owned(),
            _ => id.to_string(),
        });
        let row = Row::new([
            ("ID", if width.no_trunc { id_of(task) } else { short_id_of(task) }),
            ("Name", name.clone()),
            ("Image", if width.no_trunc { image(task).to_owned() } else { familiar(image(task)) }),
            ("Node", node.unwrap_or_default()),
            ("DesiredState", capitalized(task.desired.as_str())),
            ("CurrentState", current_state(task, &lost, now)),
            ("Error", format_error(&error(task), task.status.fault.as_ref(), width)),
            ("Ports", ports::of_task(&task.status.ports)),
            ("Run", task.job_iteration.map(|run| run.to_string()).unwrap_or_default()),
            ("Verdict", revisions::verdict(&task.verdict).to_owned()),
        ]);
        let is_older = name == above;
        rows.push(if is_older { row.in_tables("Name", format!(r" \_ {name}")) } else { row });
        above = name;
    }
    let are_runs = !tasks.is_empty() && tasks.iter().all(|task| task.job_iteration.is_some());
    List::new(if are_runs { &OF_JOBS } else { &KIND }, rows)
}

fn error(task: &Task) -> String {
    match task.desired_reason {
        Some(reason @ Reason::RunTimedOut) if task.status.fault.is_none() => reason.to_string(),
        _ if task.status.is_healthy() && task.status.restarts > 0 => task.status.message.clone(),
        _ if task.status.fault.is_none() && task.wanted() => {
            Vec::from_iter(task.warnings().map(TaskWarning::with_advice)).join("; ")
        }
        _ => task.status.error(),
    }
}

/// Returns the node's name, or else its host name.
pub(crate) fn host(node: &Node) -> &str {
    [&node.spec.annotations.name, &node.description.hostname]
        .into_iter()
        .find(|name| !name.is_empty())
        .map_or(node.id.as_str(), String::as_str)
}

/// `SERVICE.SLOT`, or `SERVICE.NODE` for tasks without a slot.
pub(crate) fn name(task: &Task) -> String {
    let full = task.name();
    if task.service().is_some()
        && let Some((name, _id)) = full.rsplit_once('.')
    {
        return name.to_owned();
    }
    full
}

/// Returns the id of a task. A container without a service has the id that `docker ps` shows.
fn id_of(task: &Task) -> String {
    if task.service().is_some() { task.id.to_string() } else { task.id.to_hex() }
}

/// Returns the start of [`id_of`].
pub(crate) fn short_id_of(task: &Task) -> String {
    short_id(&id_of(task)).to_owned()
}

fn image(task: &Task) -> &str {
    task.spec().container().map_or("", |container| container.image.as_str())
}

/// The last report of a `lost` node is out of date. Docker would still show it.
fn current_state(task: &Task, lost: &BTreeSet<NodeId>, now: Timestamp) -> String {
    if task.may_run() && task.node.is_some_and(|it| lost.contains(&it)) {
        return "Unknown (node is down)".to_owned();
    }
    let readiness = match task.status.state {
        TaskState::Running if task.passes_readiness() => " (ready)",
        TaskState::Running if task.fails_readiness() => " (not ready)",
        _ => "",
    };
    format!("{} {}{readiness}", capitalized(task.status.state.as_str()), ago(task.status.at, now))
}

/// Docker truncates the text first and adds quotes afterwards.
fn format_error(text: &str, fault: Option<&TaskFault>, width: Width) -> String {
    if text.is_empty() {
        return String::new();
    }
    let line = text.replace(['\n', '\t'], " ");
    let line = if width.no_trunc { line } else { ellipsis(&line, error_width(fault)) };
    format!("\"{line}\"")
}

/// A fault about a volume or a drain keeps its first sentence, which names the obstacle.
fn error_width(fault: Option<&TaskFault>) -> usize {
    // Nothing else tells the user about the owner and the fix.
    if fault.and_then(TaskFault::access).is_some() {
        return usize::MAX;
    }
    let Some(
        fault @ (TaskFault::VolumeUnusable { .. }
        | TaskFault::VolumeCopyMissing { .. }
        | TaskFault::VolumesApart { .. }
        | TaskFault::DataNodeUnsuitable { .. }
        | TaskFault::DrainBlocked { .. }),
    ) = fault
    else {
        return ERROR_WIDTH;
    };
    let length = fault.to_fault().chain().map(|it| it.text.len()).find(|length| *length > 0);
    length.map_or(ERROR_WIDTH, |length| (length + 1).clamp(ERROR_WIDTH, VOLUME_ERROR_WIDTH))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_types::TaskState;
    use swarm_types::fault::Fault;

    use super::*;
    use crate::output::tests::render_list;
    use crate::view::fixture;

    const SHORT: Width = Width { no_trunc: false, no_resolve: false };
    const FULL: Width = Width { no_trunc: true, no_resolve: true };

    #[test]
    fn an_error_is_cut_to_thirty_columns_and_quoted_whole() {
        let text = "no suitable node (insufficient resources on 1 node)";

        assert_eq!(format_error(text, None, SHORT), "\"no suitable node (insufficien…\"");
        assert_eq!(format_error(text, None, FULL), format!("\"{text}\""));
        assert_eq!(format_error("", None, SHORT), "");
    }

    #[test]
    fn error_about_a_volume_keeps_its_cause() {
        let text = "volume shop_pg is on w1, which is down".to_owned();
        let cause = Box::new(Fault { text, advice: "start w1 again".into(), ..Fault::default() });
        let fault = TaskFault::VolumeUnusable { volume: "shop_pg".into(), cause };

        let cell = format_error(&fault.message(), Some(&fault), SHORT);

        assert_eq!(cell, "\"volume shop_pg is on w1, which is down…\"");
    }

    #[test]
    fn history_is_indented_below_the_newest() {
        let now = fixture::at(600);
        let service = fixture::service("web", 1);
        let node = fixture::node("m1", 1);
        let mut old = fixture::task(&service, 1, 1);
        old.node = Some(node.id);
        old.desired = TaskState::Shutdown;
        old.status.state = TaskState::Failed;
        old.status.fault = Some(TaskFault::NonZeroExit { exit_code: 1, access: None });
        let mut new = fixture::task(&service, 1, 2);
        new.node = Some(node.id);
        new.meta.created_at = fixture::cluster_time(60);
        new.status.at = now.after(Duration::ZERO);
        new.status.ports = fixture::host_ports();
        let list = list(vec![old, new], &[node], SHORT, now);

        let expected = "\
ID             NAME        IMAGE     NODE      DESIRED STATE   CURRENT STATE                    ERROR                       PORTS
ID2            web.1       web:1     m1        Running         Running less than a second ago                               *:8080->80/tcp
ID1             \\_ web.1   web:1     m1        Shutdown        Failed 10 minutes ago            \"task: non-zero exit (1)\"
"
        .replace("ID2         ", &fixture::short_id::<swarm_types::TaskId>(2))
        .replace("ID1         ", &fixture::short_id::<swarm_types::TaskId>(1));
        assert_eq!(render_list(&list, "table"), expected);
        assert_eq!(render_list(&list, "{{.Name}}"), "web.1\nweb.1\n");
    }
}
