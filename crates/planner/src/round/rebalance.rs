//! Moves tasks to nodes with fewer tasks: [`balance`](crate::schedule) finds the
//! moves, and this module decides when to look for them, and how many to start.
//!
//! Replicas also move once after a node returns. Otherwise the first host to boot after a power cut
//! would keep all tasks, and waiting for the others would prolong each outage.

use crate::plan::builder::PlanBuilder;
use crate::schedule::{Balance, Goal};
use crate::{Dirty, orchestrate};

/// Number of moves at the same time after a node has joined or returned.
const MOVES_ON_ARRIVAL: u32 = 2;

/// Starts as many moves as the cluster allows at the same time. If the round already has other decisions,
/// which can change the numbers, the next round tries again.
pub(crate) fn rebalance(builder: &mut PlanBuilder<'_>, dirty: &mut Dirty) {
    if !builder.is_empty() {
        return dirty.comparison.request();
    }
    let Some(goal) = Goal::of(builder.view, builder.now) else {
        // Rebalancing is off, and no node has arrived that needs tasks.
        return dirty.comparison.set(false, builder.now);
    };
    // The number of moves that may be in progress at the same time.
    let budget = match goal {
        Goal::Even => builder.view.cluster().map_or(0, |cluster| cluster.spec.rebalance),
        Goal::Refill(_) => MOVES_ON_ARRIVAL,
    };
    let (context, counted) = dirty.scheduler_context(builder.view);
    let mut balance = Balance::of(builder.view, context.node_set.clone(), goal, Some(builder.now));
    builder.examined += counted + builder.view.tasks_oldest_first().count();
    let new_moves = usize::try_from(budget).unwrap_or(usize::MAX).saturating_sub(balance.moving());
    for _ in 0..new_moves {
        if builder.is_full() {
            break;
        }
        let Some(next) = balance.next_move() else { break };
        balance.apply(&next);
        // Each service moves one task at a time.
        balance.hold(&next);
        orchestrate::relocate(builder, &next);
    }
    // No move has started, and no event will say that a task has run for long enough.
    if builder.is_empty()
        && let Some(at) = balance.steady_at()
    {
        dirty.comparison.request_at(at);
    }
}
