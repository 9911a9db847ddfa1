//! `swarm volume prune --pool NODE`: empties a pool that all volumes have left, so that its file goes.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use swarm_client::{Client, HistoryOf, Missing};
use swarm_types::object::pool::pool_leftovers;

use super::change::holder;
use super::{Prune, target};
use crate::output::Printer;
use crate::prompt;

pub(super) async fn run(
    host: &str,
    args: &Prune,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let cluster = target::cluster("prune --pool", client).await?;
    let id = holder(host, client).await?;
    let node = cluster.nodes.iter().find(|node| node.id == id && node.pool.is_some());
    let node = node.with_context(|| format!("node {host} has no pool"))?;
    let copies = pool_leftovers(node, cluster.volumes.iter().map(|listed| &listed.volume));
    let copies = copies.with_context(|| {
        format!(
            "the pool of {host} is damaged, is in use, or has a copy with writes of its own: see \
             `swarm volume ls --node {host}`"
        )
    })?;
    let snapshots = client.volume_history(id, HistoryOf::All).await?;
    let names = BTreeSet::from_iter(snapshots.iter().map(|snapshot| snapshot.name.as_str()));
    let mut losses =
        Vec::from_iter(names.iter().map(|name| format!("the history of volume {name}")));
    losses.extend(copies.iter().map(|copy| format!("the old copy {copy}")));
    if !losses.is_empty() && !args.force {
        let effect = format!("deletes {} on {host}", losses.join(", "));
        ensure!(prompt::can_confirm(args.force), "this {effect}; add --force if you want that");
        let question = format!("This {effect}. Continue? [y/N] ");
        ensure!(prompt::agreed(question, out)?, "nothing was deleted: that was not confirmed");
    }
    // Only what was listed goes, because a volume may have entered the pool meanwhile.
    for copy in copies {
        out.warn_once(&client.remove_volume_of(id, copy, Missing::Ignore).await?);
    }
    for snapshot in &snapshots {
        client.purge_history(id, &snapshot.name, Some(snapshot.id)).await?;
    }
    for loss in &losses {
        out.line(format_args!("deleted {loss}"))?;
    }
    out.note(format_args!("The pool file of {host} goes within a few minutes."));
    Ok(())
}
