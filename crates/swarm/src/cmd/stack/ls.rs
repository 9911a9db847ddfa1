//! `swarm stack ls`

use swarm_client::{Client, stack_state};
use swarm_types::text::natural_cmp;

use crate::output::{List, ListKind, Printer, Row};

static KIND: ListKind = ListKind {
    table: "{{.Name}}\t{{.Services}}",
    headers: &[
        ("Name", "NAME"),
        ("Services", "SERVICES"),
        ("State", "STATE"),
        ("ForkOf", "FORK OF"),
    ],
    raw: &[("name", "{{.Name}}"), ("services", "{{.Services}}")],
    quiet: "{{.Name}}",
    config_key: "stacksFormat",
};

/// The table for a list with a stopped stack. Other lists look as Docker's do.
static WITH_STATE: ListKind = ListKind { table: "{{.Name}}\t{{.Services}}\t{{.State}}", ..KIND };

#[derive(clap::Args, Debug)]
pub(crate) struct Ls {}

pub(crate) async fn run(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let mut stacks = Vec::from_iter(client.stacks().await?);
    stacks.sort_by(|a, b| natural_cmp(&a.0, &b.0));
    let has_stopped = stacks.iter().flat_map(|(_, rows)| rows).any(|row| row.service.is_stopped());
    let rows = stacks.into_iter().map(|(name, services)| {
        let state = stack_state(&services).to_owned();
        let source = services.first().map_or("", |row| row.service.spec.annotations.fork_source());
        Row::new([
            ("Name", name),
            ("Services", services.len().to_string()),
            ("State", state),
            ("ForkOf", source.to_owned()),
        ])
    });
    let list = List::new(if has_stopped { &WITH_STATE } else { &KIND }, rows.collect());
    out.list(&list.with_optional_columns(&["ForkOf"], ""))
}
