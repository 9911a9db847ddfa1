//! `swarm audit [--since TIME] [--until TIME]`
//!
//! Prints the audit logs of all nodes as one list, the oldest call first. Fails after that list if a node did
//! not answer.

use futures::{StreamExt, stream};
use swarm_client::{AuditEntry, AuditLog, Client, Consistency};
use swarm_types::{NodeId, Timestamp};

use crate::output::{List, ListKind, Printer, Row};
use crate::view::moment::{self, Moment};

/// Number of nodes that are read at a time.
const MAX_CONCURRENT_NODES: usize = 16;

const ENTRIES: ListKind = ListKind {
    table: "{{.Time}}\t{{.Node}}\t{{.Caller}}\t{{.Address}}\t{{.Call}}\t{{.Outcome}}\t{{.Object}}\t{{.Detail}}",
    headers: &[
        ("Time", "TIME"),
        ("Node", "NODE"),
        ("Caller", "CALLER"),
        ("Address", "ADDRESS"),
        ("API", "API"),
        ("Call", "CALL"),
        ("Outcome", "OUTCOME"),
        ("Object", "OBJECT"),
        ("Detail", "DETAIL"),
        ("Reason", "REASON"),
    ],
    raw: &[
        ("time", "{{.Time}}"),
        ("node", "{{.Node}}"),
        ("caller", "{{.Caller}}"),
        ("address", "{{.Address}}"),
        ("api", "{{.API}}"),
        ("call", "{{.Call}}"),
        ("outcome", "{{.Outcome}}"),
        ("object", "{{.Object}}"),
        ("detail", "{{.Detail}}"),
        ("reason", "{{.Reason}}"),
    ],
    quiet: "{{.Call}}",
    config_key: "auditFormat",
};

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  swarm audit --since 2d\n  swarm audit --format json")]
pub(crate) struct Audit {
    /// Only calls since this time: a duration such as 2d, or a date in local time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<Moment>,
    /// Only calls before this time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    until: Option<Moment>,
}

pub(crate) async fn run(args: Audit, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let now = Timestamp::now();
    let since = args.since.map(|it| it.at(now));
    let until = args.until.map(|it| it.at(now));
    let info = client.info().await?;
    let nodes = if info.cluster.is_some() {
        nodes(client).await?
    } else {
        vec![(None, "local".to_owned())]
    };
    let read = |(id, name)| async move { (name, client.audit_log(id, since, until).await) };
    let mut logs = stream::iter(nodes).map(read).buffered(MAX_CONCURRENT_NODES);
    let mut rows = Vec::new();
    let mut losses = Vec::new();
    let mut silent = Vec::new();
    while let Some((node, log)) = logs.next().await {
        match log {
            Ok(log) => {
                losses.extend(losses_of(&node, &log));
                rows.extend(log.entries.iter().map(|it| (it.at_ns, row(&node, it))));
            }
            Err(error) if error.is_denied() => return Err(error.into()),
            Err(error) => silent.push(format!("node {node} ({})", one_line(&error.reason()))),
        }
    }
    rows.sort_by_key(|(at, _)| *at);
    out.list(&List::new(&ENTRIES, rows.into_iter().map(|(_, row)| row).collect()))?;
    losses.iter().for_each(|it| out.warn(it));
    anyhow::ensure!(silent.is_empty(), "the list lacks the log of {}", silent.join(", "));
    anyhow::ensure!(
        info.cluster.is_some() || info.node.is_none(),
        "the list has only the log of this node, which runs no manager: ask a manager for all logs"
    );
    Ok(())
}

/// The nodes with their names. The list needs no leader, so the logs can be read during an outage.
async fn nodes(client: &Client) -> anyhow::Result<Vec<(Option<NodeId>, String)>> {
    let nodes = client.nodes(Consistency::Stale).await?.value;
    let named = nodes.iter().map(|node| match node.description.hostname.as_str() {
        "" => (Some(node.id), node.id.to_string()),
        name => (Some(node.id), one_line(name)),
    });
    Ok(named.collect())
}

fn losses_of(node: &str, log: &AuditLog) -> Vec<String> {
    let mut losses = Vec::from_iter(log.deleted.iter().map(|(group, before)| {
        let before = moment::local(*before);
        format!("node {node} has deleted entries of {} from before {before}", one_line(group))
    }));
    if log.lost_lines > 0 {
        losses.push(format!("node {node} has damaged or unwritten lines: {}", log.lost_lines));
    }
    losses
}

fn row(node: &str, entry: &AuditEntry) -> Row {
    let time = jiff::Timestamp::from_nanosecond(entry.at_ns.into()).unwrap_or_default();
    let texts = [
        ("Caller", &entry.caller),
        ("Address", &entry.address),
        ("API", &entry.api),
        ("Call", &entry.call),
        ("Outcome", &entry.outcome),
        ("Object", &entry.object),
        ("Detail", &entry.detail),
        ("Reason", &entry.reason),
    ];
    let details = [&entry.detail, &entry.reason].into_iter().filter(|it| !it.is_empty());
    Row::new(texts.map(|(key, text)| (key, one_line(text))))
        .with("Time", format!("{time:.3}"))
        .with("Node", node)
        .in_tables("Time", moment::local(Timestamp(entry.at_ns)))
        .in_tables("Detail", Vec::from_iter(details.map(|it| one_line(it))).join(": "))
}

/// Callers choose names and paths. Escapes keep them from adding a row or a column, or reversing the text.
fn one_line(text: &str) -> String {
    let mut line = String::new();
    for letter in text.chars() {
        match letter {
            '"' | '\'' => line.push(letter),
            _ => line.extend(letter.escape_debug()),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;

    #[test]
    fn a_name_cannot_add_a_row_or_a_column_in_any_format() {
        let object = "a\nb\tc\r\u{1b}[2K\u{202e}\u{2028}".to_owned();
        let list =
            List::new(&ENTRIES, vec![row("m1", &AuditEntry { object, ..Default::default() })]);

        for (format, lines) in [("table", 2), ("json", 1), ("{{.Object}}", 1)] {
            let text = list.render(&Format::parse(format), false).unwrap();

            assert_eq!(text.lines().count(), lines, "{text}");
            assert!(text.chars().all(|it| it.is_ascii_graphic() || " \n".contains(it)), "{text}");
        }
    }
}
