//! `swarm explain TASK`, `swarm explain --without NODE` and `swarm explain --rebalance`
//!
//! Shows for each node whether it can run the task, and if not, why. For `SERVICE.SLOT` this is the
//! newest task of the slot that has not ended.

mod rebalance;

use swarm_client::{Client, Consistency, NodeVerdict, Prefer, TaskFilter, Verdict};
use swarm_types::Reason;
use swarm_types::convergence::reasons;
use swarm_types::forecast::Forecast;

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

static FORECAST: ListKind = ListKind {
    table: "{{.Name}}\t{{.Effect}}\t{{.DataLost}}\t{{.Detail}}",
    headers: &[
        ("Name", "NAME"),
        ("Effect", "EFFECT"),
        ("DataLost", "DATA LOST"),
        ("Detail", "DETAIL"),
    ],
    raw: &[("name", "{{.Name}}"), ("effect", "{{.Effect}}"), ("data_lost", "{{.DataLost}}")],
    quiet: "{{.Name}}",
    config_key: "",
};

#[derive(clap::Args, Debug)]
pub(crate) struct Explain {
    #[command(flatten)]
    read: ReadArgs,
    /// Show what the loss of this node would do; nothing is changed
    #[arg(long, value_name = "NODE", conflicts_with_all = ["task", "stale"])]
    without: Option<String>,
    /// List the tasks that rebalancing would move; those with a volume, a bind mount or a host port stay
    #[arg(long, conflicts_with_all = ["task", "stale", "without"])]
    rebalance: bool,
    /// Task by id, start of an id, SERVICE.SLOT or SERVICE.NODE
    #[arg(required_unless_present_any = ["without", "rebalance"])]
    task: Option<String>,
}

pub(crate) async fn run(args: Explain, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    if args.rebalance {
        return rebalance::run(client, out).await;
    }
    if let Some(node) = &args.without {
        let node = client.node(node, Consistency::Linearizable).await?.value;
        return out.list(&effects(client.forecast_loss(node.id).await?));
    }
    let reference = args.task.unwrap_or_default();
    let name = super::folder::full_name(&reference, client).await?;
    let found = client.service_or_task(&name, Prefer::Live, args.read.consistency()).await?;
    let task = task::only_task(found, Prefer::Live, "swarm service ps", client).await?;
    if task.desired_reason == Some(Reason::StackStopped) {
        let stack = task.template.service_annotations.stack();
        out.warn(format_args!("{reference} was stopped by `swarm stack stop {stack}`"));
    }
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
        out.warn(format_args!("{reference} waits: {}{output}", reason.message()));
    } else if let Some(before) = before {
        out.warn(format_args!("the task before it failed: {}{output}", before.status.error()));
    }
    out.list(&list(verdicts))
}

fn effects(forecast: Forecast) -> List {
    let row = |name, effect: &str, data_lost, detail| {
        Row::new([
            ("Name", name),
            ("Effect", effect.to_owned()),
            ("DataLost", data_lost),
            ("Detail", detail),
        ])
    };
    let effect = if forecast.keeps_quorum() { "holds" } else { "lost" };
    let detail = format!("{} of {} managers stay", forecast.voters_left, forecast.voters);
    let mut rows = vec![row("quorum".to_owned(), effect, String::new(), detail)];
    rows.extend(
        forecast
            .services
            .into_iter()
            .map(|it| row(it.name, it.effect.as_str(), it.data_loss, it.detail)),
    );
    List::new(&FORECAST, rows)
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
