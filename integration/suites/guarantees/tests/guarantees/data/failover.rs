//! G1 and G2 for a volume whose label `swarm.volume.auto-failover` accepts a loss.

use std::time::Duration;

use guarantees::{Found, Rows};

use super::missing;
use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;

const LABEL: &str = "swarm.volume.auto-failover";

/// The present value of the label. Scripts give it in seconds.
pub(super) fn accepted_loss(store: &str, events: &[Event]) -> Option<Duration> {
    let mut updates = events.iter().rev().filter(|it| !it.is_refused && it.command.has(store));
    let value = updates.find_map(|it| {
        let mut labels = it.command.values("--label-add").chain(it.command.values("--label-rm"));
        labels.find_map(|label| label.strip_prefix(LABEL))
    })?;
    Some(Duration::from_secs(value.strip_prefix('=')?.strip_suffix('s')?.parse().ok()?))
}

/// Checks the first witness on another node. It may lack only the last `max_loss` of the `required` rows,
/// and their writers must have ended.
pub(super) fn check(
    witness: &Witness,
    found: &Found,
    all: &[Witness],
    required: &Rows,
    max_loss: Duration,
) -> Verdict {
    let store = &witness.release.store;
    let id = witness.id;
    let writers = all.iter().filter(|it| required.contains_key(&it.id));
    let last_write =
        writers.clone().filter_map(|it| it.last_served).max().unwrap_or(witness.started);
    if last_write > witness.started {
        let evidence =
            format!("the old copy of {store} was written after the start of witness {id}");
        return Err(Violation::new("G2/second-writer", evidence).tag("failover"));
    }
    let old_rows = |writer: &Witness| {
        let sample = writer.samples.iter().rfind(|(at, _)| *at + max_loss < last_write);
        (writer.id, sample.map_or(0, |it| it.1).min(required[&writer.id]))
    };
    match missing(&found.rows, &writers.map(old_rows).collect()) {
        0 => Ok(()),
        lost => {
            let evidence = format!("witness {id} lacks {lost} rows of {store} beyond {max_loss:?}");
            Err(Violation::new("G1/rows-lost", evidence).tag("failover"))
        }
    }
}
