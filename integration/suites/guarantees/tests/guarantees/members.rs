//! No command without `--force` stops a member while its disruption budget is used up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;

/// Creates three members, whose updates only the budget slows down. The image follows.
pub(crate) const CREATE: &str = "swarm service create --timeout 30s --name STACK_members --replicas 3 --update-parallelism 0 --update-monitor 2s --label com.docker.stack.namespace=STACK -e PROJECT=STACK -e SERVICE=members -e MODE=serve -e STORE=STACK_member-{{.Task.Slot}} --mount source=STACK_member-{{.Task.Slot}},target=/data";
/// The managers have noticed the loss of a node after this time.
const NOTICE: Duration = Duration::from_secs(30);

/// Judges the stops during a command. `witnesses` are those of its stack, oldest first.
pub(crate) fn check(witnesses: &[Witness], event: &Event, earlier: &[Event]) -> Verdict {
    // Tasks may stop some time after the command that has ordered it.
    let is_exempt = |it: &Event| {
        let is_forced = it.command.has("--force") && it.name != "service update";
        let removes = it.name == "down" || it.name.ends_with(" rm") || it.is_deploy();
        (is_forced || removes) && it.end + NOTICE > event.start
    };
    if earlier.iter().chain([event]).any(is_exempt) {
        return Ok(());
    }
    let labels =
        earlier.iter().filter(|it| !it.is_refused).flat_map(|it| it.command.values("--label"));
    let budgets = labels.filter_map(|it| it.strip_prefix("swarm.disruption.max-unavailable="));
    let budget = budgets.map(|it| it.parse::<usize>().unwrap()).max().unwrap_or(1);
    let members = Vec::from_iter(witnesses.iter().filter(|it| it.release.service == "members"));
    let stops = members.iter().filter(|it| it.exit_code.is_some()).filter_map(|it| it.last_served);
    for at in stops.filter(|at| *at > event.start) {
        let away = away(&members, at);
        if away.len() > budget {
            let evidence = format!("{away:?} had no process at once, with a budget of {budget}");
            return Err(Violation::new("G8/budget-exceeded", evidence).tag(&event.tag()));
        }
    }
    Ok(())
}

/// The stores without a process at that time.
fn away<'w>(members: &[&'w Witness], at: Instant) -> Vec<&'w str> {
    let started = members.iter().copied().filter(|it| it.started <= at);
    let mut newest = BTreeMap::from_iter(started.map(|it| (it.release.store.as_str(), it)));
    newest.retain(|_, it| {
        let silence = if it.exit_code.is_some() { Duration::ZERO } else { NOTICE };
        it.last_served.is_some_and(|last| last + silence <= at)
    });
    newest.into_keys().collect()
}
