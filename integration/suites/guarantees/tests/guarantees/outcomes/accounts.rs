//! What Swarm says about a stack after a release, apart from the command's own output.

use std::fmt;

use node_test::Ran;
use serde_json::Value;

use crate::hosts::Hosts;
use crate::service::Service;
use crate::stack::Event;
use crate::violation::Violation;

pub(super) struct Accounts {
    /// `None` unless the command has made or followed the stack's newest deployment.
    pub(super) status: Option<Status>,
    /// Those of the stack.
    pub(super) problems: Vec<Problem>,
    pub(super) services: Vec<Service>,
}

/// The answer of `stack status`.
#[derive(Debug)]
pub(super) struct Status {
    pub(super) revision: u64,
    pub(super) state: String,
    pub(super) has_succeeded: bool,
    pub(super) text: String,
}

/// A root cause or an effect that `doctor` lists.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) is_fault: bool,
    /// The name of a service, volume or stack.
    pub(super) object: String,
    /// With the advice.
    pub(super) text: String,
}

impl Accounts {
    pub(super) fn ask(hosts: &Hosts, event: &Event) -> Result<Self, Violation> {
        let stack = &event.project.name;
        let unanswered = |ran: Ran| Violation::new("G6/no-manager", ran);
        let status = match followed_revision(event) {
            Some(revision) => Some(status(hosts, stack, revision).map_err(unanswered)?),
            None => None,
        };
        let problems = problems(hosts, stack).map_err(unanswered)?;
        Ok(Self { status, problems, services: hosts.services(stack).map_err(unanswered)? })
    }

    pub(super) fn service(&self, full_name: &str) -> Option<&Service> {
        self.services.iter().find(|it| it.full_name() == full_name)
    }

    pub(super) fn problems_of(&self, object: &str) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(move |it| it.object == object)
    }
}

/// The revision in the conclusion of a deploy or of `stack rollback`.
pub(super) fn followed_revision(event: &Event) -> Option<u64> {
    let after_number = [format!("of stack {} ", event.project.name), "see `".to_owned()];
    event.output.lines().rev().find_map(|line| {
        let (_, rest) = line.split_once("Revision ").or_else(|| line.split_once("as revision "))?;
        let (number, rest) = rest.split_once(' ')?;
        let is_conclusion = after_number.iter().any(|it| rest.starts_with(it));
        number.trim_end_matches(':').parse().ok().filter(|_| is_conclusion)
    })
}

fn status(hosts: &Hosts, stack: &str, revision: u64) -> Result<Status, Ran> {
    let ran = hosts.admin(&format!("stack status --format json --revision {revision} {stack}"));
    let Ok(row) = serde_json::from_str::<Value>(&ran.stdout) else { return Err(ran) };
    let state = text(&row, "State");
    Ok(Status { revision, state, has_succeeded: ran.code == Some(0), text: ran.stderr })
}

fn problems(hosts: &Hosts, stack: &str) -> Result<Vec<Problem>, Ran> {
    let ran = hosts.admin("doctor --format json");
    let entries: Result<Vec<Value>, _> = ran.stdout.lines().map(serde_json::from_str).collect();
    let Ok(entries) = entries else { return Err(ran) };
    let is_fault = |entry: &Value| entry["Severity"] == "fault";
    if ran.code != Some(entries.iter().any(is_fault).into()) {
        return Err(ran);
    }
    let problem = |entry: &Value| Problem {
        is_fault: is_fault(entry),
        object: text(entry, "Object"),
        text: format!("{}; {}", text(entry, "Problem"), text(entry, "Fix")),
    };
    let effects = entries.iter().filter_map(|it| it["Effects"].as_array()).flatten();
    Ok(entries.iter().chain(effects).filter(|it| it["Stack"] == stack).map(problem).collect())
}

fn text(object: &Value, key: &str) -> String {
    object[key].as_str().unwrap_or_else(|| panic!("no {key} in {object}")).to_owned()
}

impl fmt::Display for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.status.iter().try_for_each(|it| writeln!(f, "stack status: {it:?}"))?;
        self.problems.iter().try_for_each(|it| writeln!(f, "doctor: {it:?}"))?;
        self.services.iter().try_for_each(|it| {
            writeln!(f, "service {}: {:?}, update {:?}", it.name(), it.mode(), it.update_state())
        })
    }
}
