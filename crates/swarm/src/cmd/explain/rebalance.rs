//! `swarm explain --rebalance`
//!
//! Lists the tasks that `swarm update --rebalance` would move.

use swarm_client::{Client, Consistency, Moves, TaskMove};

use crate::output::{List, ListKind, Printer, Row};

static KIND: ListKind = ListKind {
    table: "{{.Task}}\t{{.From}}\t{{.To}}\t{{.Reason}}",
    headers: &[("Task", "TASK"), ("From", "FROM"), ("To", "TO"), ("Reason", "REASON")],
    raw: &[("task", "{{.Task}}"), ("from", "{{.From}}"), ("to", "{{.To}}")],
    quiet: "{{.Task}}",
    config_key: "movesFormat",
};

pub(super) async fn run(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let found = client.moves(Consistency::Linearizable).await?;
    out.note(summary(&found));
    if found.moves.is_empty() {
        return Ok(());
    }
    out.list(&List::new(&KIND, found.moves.into_iter().map(row).collect()))
}

fn summary(found: &Moves) -> String {
    let moves = match found.moves.len() {
        0 => {
            return "No task has to move: the nodes have equal numbers, or no other node suits."
                .to_owned();
        }
        count if found.is_cut => format!("More than {count} tasks"),
        1 => "1 task".to_owned(),
        count => format!("{count} tasks"),
    };
    match found.at_once {
        0 => format!("{moves} would move. `swarm update --rebalance 1` moves one task at a time."),
        budget => format!("{moves} will move, at most {budget} at the same time."),
    }
}

fn row(it: TaskMove) -> Row {
    Row::new([("Task", it.task), ("From", it.from), ("To", it.to), ("Reason", it.reason)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rebalance_prints_budget() {
        let it = || String::new();
        let one = TaskMove { task: it(), from: it(), to: it(), reason: it() };
        let message = |count, at_once| {
            summary(&Moves { moves: vec![one.clone(); count], at_once, is_cut: false })
        };

        assert!(message(0, 2).starts_with("No task has to move"));
        assert!(message(1, 0).starts_with("1 task would move. `swarm update --rebalance 1`"));
        assert_eq!(message(3, 2), "3 tasks will move, at most 2 at the same time.");
    }
}
