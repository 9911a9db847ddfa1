//! G4 and G6 for `stack stop` and `start`: a stopped stack runs nothing and is no fault, and it returns
//! without repeating its migration.

use std::time::Duration;

use crate::hosts::Hosts;
use crate::project::MIGRATION;
use crate::releases::GRACE;
use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::within;
use crate::witnesses::Witness;

/// A witness that drains at all does so for longer than this.
const MIN_DRAIN: Duration = Duration::from_secs(1);

/// What the commands of a stack have done to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunState {
    Started,
    Stopped,
    /// A command may have stopped or started some of its services.
    Unknown,
}

impl RunState {
    pub(crate) fn after(self, hosts: &Hosts, event: &Event) -> Self {
        let is_written = event.code == Some(0) || event.code.is_some() && hosts.faulty.is_empty();
        match event.name.as_str() {
            _ if event.is_refused => self,
            "stack stop" if event.has_succeeded() && hosts.faulty.is_empty() => Self::Stopped,
            "stack stop" => Self::Unknown,
            "stack start" if is_written => Self::Started,
            _ if self == Self::Stopped && may_start(event) => Self::Unknown,
            _ => self,
        }
    }

    /// Whether exit code 0 of the command claims that tasks run.
    pub(crate) fn expects_tasks(self, event: &Event) -> bool {
        self == Self::Started || event.is_deploy() && event.command.has("swarm")
    }
}

/// Whether the command may give a stopped stack tasks, also those of a new service.
fn may_start(event: &Event) -> bool {
    event.is_deploy() || ["stack start", "service create", "run"].contains(&&*event.name)
}

/// Judges one command. `state` is that after it.
pub(crate) fn check(hosts: &Hosts, event: &Event, state: RunState) -> Verdict {
    if !hosts.faulty.is_empty() {
        return Ok(());
    }
    if state == RunState::Stopped {
        check_idle(hosts, event)?;
    }
    match event.name.as_str() {
        "stack stop" if event.has_succeeded() => check_order(hosts, event),
        "stack start" if event.has_succeeded() => check_return(hosts, event),
        _ => Ok(()),
    }
}

fn check_idle(hosts: &Hosts, event: &Event) -> Verdict {
    let stack = &event.project.name;
    within(GRACE, || {
        let is_late = |it: &Witness| it.is_serving() || it.started > event.end;
        if let Some(witness) = hosts.history(stack).into_iter().find(is_late) {
            return Err(Violation::new("G4/runs-while-stopped", format!("{witness:?}")));
        }
        let doctor = hosts.admin("doctor").stdout;
        let blames =
            |line: &&str| line.starts_with("fault") && line.contains(&format!(" service {stack}_"));
        let blame = doctor.lines().find(blames);
        blame.map_or(Ok(()), |it| Err(Violation::new("G6/fault-while-stopped", it)))
    })
}

/// A service serves for as long as one that needs it drains.
fn check_order(hosts: &Hosts, event: &Event) -> Verdict {
    let stack = &event.project.name;
    let mut stopped = hosts.history(stack);
    stopped.retain(|it| {
        it.release.mode.is_healthy() && event.before.iter().any(|old| old.id == it.id)
    });
    let of = |name: &str| Vec::from_iter(stopped.iter().filter(|it| it.release.service == name));
    for service in hosts.services(stack).unwrap_or_default() {
        let drains = of(service.name()).into_iter().filter_map(|it| it.drained);
        let Some(drained) = drains.filter(|at| *at > event.start).max() else { continue };
        let needed = service.variable("NEEDS=").split_terminator(' ').flat_map(of);
        let mut early = needed.filter(|it| it.last_served < Some(drained + MIN_DRAIN));
        if let Some(witness) = early.next() {
            let evidence = format!("{witness:?} stopped while {} drained", service.name());
            return Err(Violation::new("G4/stopped-too-early", evidence));
        }
    }
    Ok(())
}

fn check_return(hosts: &Hosts, event: &Event) -> Verdict {
    let stack = &event.project.name;
    let mut runs = hosts.history(stack);
    runs.retain(|it| it.release.service == MIGRATION);
    let is_done =
        runs.iter().rfind(|it| it.started < event.start).filter(|it| it.exit_code == Some(0));
    if is_done
        .is_some_and(|done| runs.iter().any(|it| it.id > done.id && it.release == done.release))
    {
        return Err(Violation::new("G4/migration-repeated", "by `stack start`"));
    }
    let services = hosts.services(stack).unwrap_or_default();
    within(GRACE, || {
        let serving = hosts.serving(stack);
        for service in services.iter().filter(|it| it.mode().is_healthy()) {
            let name = service.name();
            let count = serving.iter().filter(|it| it.release.service == name).count();
            if count != service.replicas() {
                let evidence =
                    format!("{count} of {} replicas of {name} serve", service.replicas());
                return Err(Violation::new("G4/wrong-replicas", evidence));
            }
        }
        Ok(())
    })
}
