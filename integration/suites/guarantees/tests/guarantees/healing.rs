//! G6: without faults, each service runs, or `doctor` names it with a fix that works.

use std::time::{Duration, Instant};

use guarantees::Mode;

use crate::checkout::Checkout;
use crate::hosts::Hosts;
use crate::project::{MIGRATION, is_folder};
use crate::remedies::Suspects;
use crate::script::{StackAction, Step};
use crate::stops::RunState;
use crate::violation::{Verdict, Violation};
use crate::within;

/// Longer than `doctor` waits before it reports a service that is short of tasks.
const HEALING_TIMEOUT: Duration = Duration::from_secs(75);
/// The advice that the judge follows. None of these commands discards data.
const FIXES: [&str; 5] =
    ["volume adopt ", "service update ", "task restart ", "service rollback ", "stack rollback "];
const SLOT: &str = "{{.Task.Slot}}";
/// Tags a service that still has most of its members. Only then is a warning of `doctor` enough.
const MAJORITY_SERVES: &str = "majority-serves";

/// A violation, and the names under which `doctor` may report it.
type Unhealed = (Violation, Vec<String>);

pub(crate) fn check(hosts: &Hosts, checkout: &mut Checkout) -> Verdict {
    checkout.stack_names().iter().try_for_each(|name| check_stack(hosts, checkout, name))
}

fn check_stack(hosts: &Hosts, checkout: &mut Checkout, name: &str) -> Verdict {
    // A stopped stack is down on purpose.
    if checkout.stack(name).run_state != RunState::Started {
        let step = Step::parse(&format!("interrupt=60000ms swarm stack start {name}"));
        checkout.act(hosts, name, &StackAction::Run(step.command().unwrap().clone()))?;
    }
    let start = Instant::now();
    let mut followed: Vec<String> = Vec::new();
    let mut suspects = Suspects::default();
    while let Err((violation, subjects)) =
        within(HEALING_TIMEOUT, || check_services(hosts, name, start))
    {
        let doctor = hosts.admin("doctor");
        let tasks = hosts.admin(&format!("stack ps --no-trunc {name}"));
        let violation =
            Violation { evidence: format!("{}\n{doctor}{tasks}", violation.evidence), ..violation };
        // A fix is on an indented line below its fault.
        let entries = doctor.stdout.replace("\n ", " ");
        let may_warn = violation.tags.contains(MAJORITY_SERVES);
        let is_own = |line: &&str| {
            (line.starts_with("fault") || may_warn && line.starts_with("warning"))
                && subjects.iter().any(|it| line.contains(it))
        };
        let faults: String = entries.lines().filter(is_own).collect();
        let advice = faults.split("`swarm ").skip(1).filter_map(|it| it.split('`').next());
        let deploy = faults
            .contains("then deploy with `--with-registry-auth`")
            .then(|| format!("stack deploy --yes --with-registry-auth -c compose.yaml {name}"));
        let mut fixes = advice
            .filter(|line| FIXES.iter().any(|it| line.starts_with(it)) && !line.contains("--data"))
            .map(String::from)
            .chain(deploy)
            .peekable();
        let check = match fixes.peek() {
            _ if faults.is_empty() => violation.check,
            None => "G6/no-fix",
            Some(_) => "G6/fix-fails",
        };
        let fix =
            fixes.find(|it| !followed.contains(it)).ok_or(Violation { check, ..violation })?;
        suspects.add_stack(hosts, name);
        if fix.contains("--with-registry-auth") {
            checkout.act(hosts, name, &StackAction::LogIn)?;
        }
        let step = Step::parse(&format!("interrupt=60000ms swarm {fix}"));
        checkout.act(hosts, name, &StackAction::Run(step.command().unwrap().clone()))?;
        followed.push(fix);
    }
    suspects.cured_by(&format!("`swarm {}`", followed.join("`, `swarm ")))
}

/// Each service with a healthy program has a witness of its spec for each replica.
fn check_services(hosts: &Hosts, stack: &str, since: Instant) -> Result<(), Unhealed> {
    let services =
        hosts.services(stack).map_err(|it| (Violation::new("G6/no-manager", it), Vec::new()))?;
    let serving = hosts.serving(stack);
    if let Some(orphan) = serving
        .iter()
        .find(|witness| services.iter().all(|it| it.name() != witness.release.service))
    {
        return Err((
            Violation::new("G6/orphan", format!("{orphan:?} has no service")),
            Vec::new(),
        ));
    }
    // The other services wait for a migration that can never complete.
    if services.iter().any(|it| it.name() == MIGRATION && it.mode() != Mode::Complete) {
        return Ok(());
    }
    for service in services.iter().filter(|it| it.mode().is_healthy()) {
        let name = service.name();
        let wanted = service.replicas();
        let store = service.variable("STORE=");
        let own: Vec<_> = serving.iter().filter(|it| it.release.service == name).collect();
        let outdated =
            own.iter().find(|it| !service.specifies(&it.release) && !service.is_paused());
        let violation = if own.len() != wanted || own.iter().any(|it| it.last_served < Some(since))
        {
            Violation::new(
                "G6/down-in-silence",
                format!("{} of {wanted} replicas of {name} serve", own.len()),
            )
        } else if let Some(witness) = outdated {
            Violation::new(
                "G6/update-stuck",
                format!("{:?} differs from its spec", witness.release),
            )
        } else {
            continue;
        };
        let violation = violation
            .tag(service.variable("MODE="))
            .tag(service.restart_condition())
            .tag_if(service.has_max_attempts(), "max-attempts")
            .tag_if(store.contains(SLOT) && own.len() * 2 > wanted, MAJORITY_SERVES);
        let stores = (1..=wanted.max(1)).map(|slot| store.replace(SLOT, &slot.to_string()));
        let subjects = stores
            .map(|it| format!("volume {it} "))
            .chain([format!("{stack}_{name}"), format!("stack {stack} ")]);
        return Err((violation.tag_if(is_folder(store), "folder"), subjects.collect()));
    }
    Ok(())
}
