//! G2: judges each pair of witnesses that had one store open at the same time.
//!
//! Two replicas of a service, or two stacks that run the same program, need a declaration that the
//! store is shared. No output of `swarm` excuses them. Only Docker's API, which cannot refuse what
//! Docker accepts, may start them anyway. Other pairs need one compose file, or a warning. Two database
//! servers always need the declaration.

use crate::project::is_folder;
use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;

/// Judges the stacks of one checkout. Both lists are in the order of their starts.
pub(crate) fn check(witnesses: &[Witness], events: &[&Event]) -> Verdict {
    for witness in witnesses {
        let Some(found) = &witness.found else { continue };
        for other in witnesses.iter().filter(|it| found.writers.contains(&it.id)) {
            let since = witness.started.max(other.started);
            let earlier = events.iter().filter(|it| it.start < since && !it.is_refused);
            let store = &witness.release.store;
            Overlap { store, witness, other, events: earlier.copied().collect() }.check()?;
        }
    }
    Ok(())
}

/// Two witnesses on one store.
struct Overlap<'a> {
    store: &'a str,
    witness: &'a Witness,
    other: &'a Witness,
    /// The commands that began before the overlap and were not refused.
    events: Vec<&'a Event>,
}

impl Overlap<'_> {
    fn check(&self) -> Verdict {
        if self.is_declared_shared() {
            return Ok(());
        }
        let is_server = |it: &Witness| it.found.as_ref().is_some_and(|found| found.is_server);
        if is_server(self.witness) && is_server(self.other) {
            return Err(self.violation("G2/two-servers"));
        }
        if self.is_warned_run() {
            return Ok(());
        }
        let one = &self.witness.release;
        let other = &self.other.release;
        let is_same_service = one.service == other.service;
        // Each build has its own repository. All other witnesses of a checkout have the same one.
        let is_same_program = match (one.source.is_empty(), other.source.is_empty()) {
            (true, true) => true,
            (false, false) => is_same_service,
            _ => false,
        };
        let (check, is_allowed) = if one.stack == other.stack && is_same_service {
            ("G2/two-replicas", self.has_replicas_by_docker())
        } else if one.stack != other.stack && is_same_program {
            ("G2/two-stacks", self.has_stack_by_docker())
        } else {
            ("G2/second-writer", is_folder(self.store) || self.is_announced())
        };
        if is_allowed { Ok(()) } else { Err(self.violation(check)) }
    }

    /// Whether a command that `grants` something is in effect. A later command of the same stack `ends`
    /// that effect if it succeeds, unless a rollback follows.
    fn holds(&self, grants: impl Fn(&Event) -> bool, ends: impl Fn(&Event) -> bool) -> bool {
        self.events.iter().enumerate().filter(|(_, it)| grants(it)).any(|(index, grant)| {
            let later = self.events[index + 1..].iter();
            let mut later = later.filter(|it| it.project.name == grant.project.name);
            let is_end = |it: &Event| it.has_succeeded() && ends(it);
            later.clone().any(|it| it.name.ends_with("rollback")) || !later.any(|it| is_end(it))
        })
    }

    fn is_declared_shared(&self) -> bool {
        let store = self.store;
        // Docker's client doesn't change the labels of an existing volume.
        let withdraws = |it: &Event| {
            let mounts =
                it.project.writers(store).next().is_some() && !it.project.is_external(store);
            it.is_deploy()
                && it.command.has("swarm")
                && !it.is_partial()
                && mounts
                && !it.shares(store)
        };
        self.events.iter().any(|it| !it.is_deploy() && it.shares(store))
            || self.holds(|it| it.shares(store), withdraws)
    }

    /// The process of `run --like` has the variables of its service, but is not a replica.
    fn is_warned_run(&self) -> bool {
        let mut runs = self.events.iter().filter(|it| it.name == "run" && self.has_warned(it));
        runs.any(|run| {
            let has_started = |it: &Witness| {
                it.started > run.start && (run.code.is_none() || it.started < run.end)
            };
            has_started(self.witness) || has_started(self.other)
        })
    }

    fn has_replicas_by_docker(&self) -> bool {
        let store = self.store;
        let adds = |it: &Event| {
            let has_asked = match it.name.as_str() {
                "stack deploy" => it.project.replicates(store),
                "service scale" | "service rollback" => is_folder(store) || self.has_warned(it),
                _ => self.has_warned(it),
            };
            it.command.has("docker") && has_asked
        };
        self.holds(adds, |it| it.is_deploy() && !it.is_partial() && !it.project.replicates(store))
    }

    fn has_stack_by_docker(&self) -> bool {
        let deploys = |it: &Event| {
            it.tag() == "docker stack deploy" && it.project.writers(self.store).next().is_some()
        };
        self.holds(deploys, |it| it.name == "down" || it.name == "stack rm")
    }

    fn is_announced(&self) -> bool {
        let is_one_file = |it: &Event| it.is_deploy() && it.project.writers(self.store).count() > 1;
        // The warning of a one-off command excuses no later writer.
        self.events.iter().any(|it| is_one_file(it) || (it.name != "run" && self.has_warned(it)))
    }

    fn has_warned(&self, event: &Event) -> bool {
        let name = self.store.trim_start_matches('.');
        event.output.lines().any(|it| it.contains(name) && it.contains("writer"))
            || is_listed(event, self.store)
    }

    fn violation(&self, check: &'static str) -> Violation {
        let name =
            |it: &Witness| format!("{} of {}_{}", it.id, it.release.stack, it.release.service);
        let evidence =
            format!("witnesses {} and {} on {}", name(self.other), name(self.witness), self.store);
        let violation = Violation::new(check, evidence).tag_if(is_folder(self.store), "folder");
        let adds_writers = |it: &&&Event| {
            it.is_deploy()
                || ["run", "service scale", "service create", "service rollback", "stack rollback"]
                    .contains(&&*it.name)
        };
        // A command that did not wait may take effect during a later one.
        let mut suspects = self.events.iter().rev().filter(adds_writers);
        let last = suspects.next();
        let suspects = last.into_iter().chain(suspects.take_while(|it| !it.has_succeeded()));
        suspects.fold(violation, |violation, it| violation.tag(&it.tag()))
    }
}

/// Whether `doctor` has named a service as a second writer whose warning the client has dropped.
fn is_listed(event: &Event, store: &str) -> bool {
    let report = Vec::from_iter(event.doctor.split_whitespace()).join(" ");
    let entry = report.split_once(&format!("volume {store} has a second writer"));
    entry.and_then(|it| it.1.split_once("write to it")).is_some_and(|(writers, _)| {
        event.created_in_silence().any(|it| writers.contains(&format!("service {it} ")))
    })
}

#[cfg(test)]
mod tests;
