//! `swarm explain TASK`
//!
//! Shows for each node whether it can run the task, and if not, why. For `SERVICE.SLOT` this is the
//! newest task of the slot that has not ended.

use swarm_client::{Client, NodeVerdict, Prefer, TaskFilter, Verdict};
use swarm_types::convergence::reasons;

use crate::cmd::{task, waiting};
use crate::output::{List, ListKind, Printer, Row};
use crate::view::ReadArgs;

static KIND: ListKind = ListKind {
    table: "{{.Node}}\t{{.Verdict}}\t{{.Filter}}\t{{.Detail}}",
    headers: &[
        ("Node", "NODE"),
        ("Verdict", "VERDICT"),
        ("Filter", "FILTER"),
        ("Detail", "DETAIL"),
        ("ID", "ID"),
    ],
    raw: &[
        ("node", "{{.Node}}"),
        ("verdict", "{{.Verdict}}"),
        ("filter", "{{.Filter}}"),
        ("detail", "{{.Detail}}"),
    ],
    quiet: "{{.ID}}",
    config_key: "",
};

#[derive(clap::Args, Debug)]
pub(crate) struct Explain {
    #[command(flatten)]
    read: ReadArgs,
    /// Task by id, start of an id, SERVICE.SLOT or SERVICE.NODE
    task: String,
}

pub(crate) async fn run(args: Explain, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let name = super::folder::full_name(&args.task, client).await?;
    let found = client.service_or_task(&name, Prefer::Live, args.read.consistency()).await?;
    let task = task::only_task(found, Prefer::Live, "swarm service ps", client).await?;
    let verdicts = client.explain(task.id, args.read.consistency()).await?;
    let verdicts = args.read.unwrap(verdicts, out);
    let services = task.service().into_iter().collect();
    let history = TaskFilter { services, ..TaskFilter::default() };
    let history = client.tasks(&history, args.read.consistency()).await?.value;
    // A node that fits can still fail to run the task.
    let before = history.iter().find(|it| it.has_failed() && Some(it.id) == task.replaces);
    let output = match before {
        Some(before) => waiting::last_output(before.id, client).await,
        None => String::new(),
    };
    if let Some(reason) = reasons(&history).get(&task.id) {
        out.warn(format_args!("{} waits: {reason}{output}", args.task));
    } else if let Some(before) = before {
        out.warn(format_args!("the task before it failed: {}{output}", before.status.err));
    }
    out.list(&list(verdicts))
}

fn list(verdicts: Vec<NodeVerdict>) -> List {
    let row = |it: NodeVerdict| {
        let verdict = match it.verdict {
            Verdict::Fits => "fits",
            Verdict::Refused => "refused",
            Verdict::Assigned => "assigned",
        };
        Row::new([
            ("Node", if it.hostname.is_empty() { it.node.to_string() } else { it.hostname }),
            ("Verdict", verdict.to_owned()),
            ("Filter", it.filter),
            ("Detail", it.detail),
            ("ID", it.node.to_string()),
        ])
    };
    List::new(&KIND, verdicts.into_iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;
    use crate::output::tests::render_list;

    #[test]
    fn explain_lists_reason_per_node() {
        let verdict = |hostname: &str, verdict, filter: &str, detail: &str| NodeVerdict {
            node: IdSource::system().draw(),
            hostname: hostname.into(),
            verdict,
            filter: filter.into(),
            detail: detail.into(),
        };
        let list = list(vec![
            verdict("m1", Verdict::Assigned, "", ""),
            verdict("w2", Verdict::Refused, "constraint", "node.role==manager is not true"),
        ]);

        assert_eq!(
            render_list(&list, "table"),
            "NODE      VERDICT    FILTER       DETAIL\n\
             m1        assigned\n\
             w2        refused    constraint   node.role==manager is not true\n"
        );
    }
}
