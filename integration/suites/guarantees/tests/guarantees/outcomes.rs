//! G4: after a release, the exit code, the output, `stack status` and `doctor` agree with each other and
//! with the witnesses. [`crate::alerts`] then holds the alerts to the same outcome.

mod accounts;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guarantees::{Mode, Release};

use crate::hosts::Hosts;
use crate::project::MIGRATION;
use crate::releases::GRACE;
use crate::scene::Scene;
use crate::service::Service;
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;
use crate::{names, within};
use accounts::{Accounts, Status};

/// How long Swarm's accounts may differ: a follower lags, and a crashing task runs for a moment.
const LAG: Duration = Duration::from_secs(5);
const NOT_ROLLED_BACK: &str = "not rolled back";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    Completed,
    RolledBack,
    /// It has failed, and a service keeps the new image because its data may have changed.
    Kept,
    /// It has failed, and stays in place for another reason.
    Failed,
}

/// The result of a release, on which all accounts have agreed.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) stack: String,
    /// `None` without a deployment.
    pub(crate) revision: Option<u64>,
    pub(crate) ending: Ending,
    pub(crate) start: Instant,
    pub(crate) end: Instant,
    /// The full names of the services that the command has released.
    pub(crate) services: Vec<String>,
    /// The services that have had nothing wrong since that time.
    pub(crate) sound_since: BTreeMap<String, Instant>,
}

impl Ending {
    /// Whether a text about the release tells this ending.
    pub(crate) fn is_told_by(self, text: &str) -> bool {
        let has_way_back = ["`swarm stack rollback ", "`swarm service rollback "]
            .iter()
            .any(|it| text.contains(it));
        text.contains("was rolled back") == (self == Self::RolledBack)
            && (self != Self::Kept || (text.contains(NOT_ROLLED_BACK) && has_way_back))
    }
}

impl Outcome {
    /// Whether `doctor` and an alert must report it. The rollback of a single service leaves nothing to do.
    pub(crate) fn is_problem(&self) -> bool {
        match self.ending {
            Ending::Completed => false,
            Ending::RolledBack => self.revision.is_some(),
            Ending::Kept | Ending::Failed => true,
        }
    }

    /// Whether a text names its deployment.
    pub(crate) fn is_named_in(&self, text: &str) -> bool {
        let name = |revision| format!("revision {revision} of stack {}", self.stack);
        self.revision.is_some_and(|it| names(&text.to_lowercase(), &name(it)))
    }
}

/// Judges a command that has waited for its result. `None` if it is no release, or if the release continues.
pub(crate) fn judge<'a>(
    hosts: &Hosts,
    look: impl Fn() -> Scene<'a>,
) -> Result<Option<Outcome>, Violation> {
    let event = look().event;
    let releases = ["up", "stack deploy", "stack rollback", "service update", "service rollback"];
    if !releases.contains(&&*event.name) {
        return Ok(None);
    }
    let explain = |violation: Violation, accounts: &Accounts| {
        let evidence = format!("{}\n{accounts}output:\n{}", violation.evidence, event.output);
        Violation { evidence, ..violation }
    };
    let (outcome, accounts) = within(LAG, || {
        let accounts = Accounts::ask(hosts, event)?;
        let outcome = check_accounts(&look(), &accounts).map_err(|it| explain(it, &accounts))?;
        Ok((outcome, accounts))
    })?;
    let Some(outcome) = outcome else { return Ok(None) };
    // While a crashing task runs, `doctor` has no fault to report, until it has seen a crash loop.
    check_outages(&look(), &accounts).or_else(|_| {
        within(GRACE, || {
            let accounts = Accounts::ask(hosts, event)?;
            check_outages(&look(), &accounts).map_err(|it| explain(it, &accounts))
        })
    })?;
    within(GRACE, || check_witnesses(&look(), &accounts, &outcome))
        .map_err(|it| explain(it, &accounts))?;
    Ok(Some(outcome))
}

fn check_accounts(scene: &Scene, accounts: &Accounts) -> Result<Option<Outcome>, Violation> {
    let event = scene.event;
    let services = released(scene, accounts);
    let ending = match (&accounts.status, services.as_slice()) {
        (Some(status), _) => deployment_ending(scene, status)?,
        (None, [service]) if event.name.starts_with("service") => update_ending(scene, service)?,
        (None, _) => event.has_succeeded().then_some(Ending::Completed),
    };
    let Some(ending) = ending else { return Ok(None) };
    let sound = services.iter().filter(|it| ending == Ending::Completed && is_sound(scene, it));
    let sound_since = sound.map(|service| {
        let was_settled = scene.settled_of(service.name()).next().is_some();
        let since = if was_settled { event.start } else { event.end + GRACE };
        (service.full_name().to_owned(), since)
    });
    let outcome = Outcome {
        stack: scene.stack().to_owned(),
        revision: accounts.status.as_ref().map(|it| it.revision),
        ending,
        start: event.start,
        end: event.end,
        services: services.iter().map(|it| it.full_name().to_owned()).collect(),
        sound_since: sound_since.collect(),
    };
    check_doctor(accounts, &outcome)?;
    check_texts(scene, accounts, &outcome)?;
    Ok(Some(outcome))
}

/// The services that a command has made a claim about, if they still exist.
fn released<'a>(scene: &Scene, accounts: &'a Accounts) -> Vec<&'a Service> {
    let event = scene.event;
    if event.name.starts_with("service") {
        return Vec::from_iter(accounts.service(event.command.object()));
    }
    let names = event.project.services.keys();
    names.filter_map(|it| accounts.service(&scene.full_name(it))).collect()
}

fn deployment_ending(scene: &Scene, status: &Status) -> Result<Option<Ending>, Violation> {
    let event = scene.event;
    let is_completed = status.state == "completed";
    if event.has_succeeded() != is_completed || status.has_succeeded != is_completed {
        let evidence = format!("exit code {:?}, and the state {}", event.code, status.state);
        return Err(Violation::new("G4/accounts-differ", evidence).tag("exit-code"));
    }
    Ok(match status.state.as_str() {
        "completed" => Some(Ending::Completed),
        "rolled back" => Some(Ending::RolledBack),
        "superseded" => None,
        _ if kept(scene).next().is_some() => Some(Ending::Kept),
        _ => Some(Ending::Failed),
    })
}

fn update_ending(scene: &Scene, service: &Service) -> Result<Option<Ending>, Violation> {
    let event = scene.event;
    let state = service.update_state();
    let ending = match state {
        "rollback_completed" if event.name == "service update" => Some(Ending::RolledBack),
        _ if !service.is_paused() => None,
        _ if event.output.contains(NOT_ROLLED_BACK) => Some(Ending::Kept),
        _ => Some(Ending::Failed),
    };
    if !event.has_succeeded() {
        return Ok(ending);
    }
    // An update that replaces no task leaves the state of an earlier one.
    let has_replaced = scene.started(service.name()).any(|it| is_new(scene, it));
    if ending.is_some() && has_replaced && event.command.has("swarm") {
        let evidence = format!("exit code 0, and the state {state}");
        return Err(Violation::new("G4/accounts-differ", evidence).tag("exit-code"));
    }
    Ok(ending.is_none().then_some(Ending::Completed))
}

/// The services whose row in the table of a deployment says that they were not rolled back.
fn kept<'a>(scene: &Scene<'a>) -> impl Iterator<Item = &'a str> {
    let prefix = scene.full_name("");
    let rows = scene.event.output.lines().filter(|it| it.contains(NOT_ROLLED_BACK));
    rows.filter_map(move |it| it.split(' ').next()?.strip_prefix(&prefix))
}

/// Whether `doctor` has no reason to blame a service after a completed release. Swarm cannot foresee a late
/// crash, and it remembers a crash loop for a while.
fn is_sound(scene: &Scene, service: &Service) -> bool {
    let has_crashed = |it: &Witness| it.exit_code == Some(1) && service.specifies(&it.release);
    !matches!(service.mode(), Mode::CrashLate | Mode::OtherPort)
        && !scene.of(service.name()).any(has_crashed)
}

fn check_doctor(accounts: &Accounts, outcome: &Outcome) -> Verdict {
    let is_listed = accounts.problems.iter().any(|it| match outcome.revision {
        Some(_) => outcome.is_named_in(&it.text),
        None => outcome.services.contains(&it.object),
    });
    if outcome.is_problem() && !is_listed {
        return Err(Violation::new("G4/failure-not-listed", format!("{:?}", outcome.ending)));
    }
    let blame = accounts.problems.iter().find(|it| {
        (it.is_fault && outcome.sound_since.contains_key(&it.object))
            || (outcome.ending == Ending::Completed && outcome.is_named_in(&it.text))
    });
    blame.map_or(Ok(()), |it| Err(Violation::new("G4/fault-after-success", &it.text)))
}

fn check_texts(scene: &Scene, accounts: &Accounts, outcome: &Outcome) -> Verdict {
    // Without a deployment, the other endings have Docker's words.
    if !outcome.is_problem() || (outcome.revision.is_none() && outcome.ending != Ending::Kept) {
        return Ok(());
    }
    let problems = accounts.problems.iter();
    let own = problems
        .filter(|it| outcome.is_named_in(&it.text) || outcome.services.contains(&it.object));
    let doctor = Vec::from_iter(own.map(|it| it.text.as_str())).join("\n");
    let mut texts = vec![("output", &scene.event.output), ("doctor", &doctor)];
    texts.extend(accounts.status.as_ref().map(|it| ("stack status", &it.text)));
    texts.into_iter().find(|(_, text)| !outcome.ending.is_told_by(text)).map_or(
        Ok(()),
        |(source, _)| {
            let evidence = format!("{source} does not tell the ending {:?}", outcome.ending);
            Err(Violation::new("G4/accounts-differ", evidence).tag(source))
        },
    )
}

fn check_outages(scene: &Scene, accounts: &Accounts) -> Verdict {
    released(scene, accounts).into_iter().try_for_each(|it| check_outage(scene, accounts, it))
}

/// A service that the release has left crashing is a fault, not a warning.
fn check_outage(scene: &Scene, accounts: &Accounts, service: &Service) -> Verdict {
    let name = service.name();
    let is_down = service.mode().fails_at_once()
        && name != MIGRATION
        && scene.started(name).any(|it| service.specifies(&it.release))
        && !scene.of(name).any(Witness::is_serving);
    let objects = [service.full_name(), scene.stack()];
    let mut problems = objects.iter().flat_map(|it| accounts.problems_of(it));
    if is_down && !problems.any(|it| it.is_fault) {
        return Err(Violation::new("G4/outage-not-listed", name));
    }
    Ok(())
}

fn check_witnesses(scene: &Scene, accounts: &Accounts, outcome: &Outcome) -> Verdict {
    for service in released(scene, accounts) {
        let name = service.name();
        if outcome.ending == Ending::RolledBack && name != MIGRATION {
            check_undone(scene, service)?;
        }
        if outcome.ending != Ending::Completed {
            check_drain(scene, name)?;
        }
        let is_kept = outcome.ending == Ending::Kept && kept(scene).any(|it| it == name);
        let newest = scene.started(name).last();
        if let Some(witness) = newest.filter(|it| is_kept && !is_requested(scene, &it.release)) {
            return Err(Violation::new(
                "G4/not-kept",
                format!("{:?} has started", witness.release),
            ));
        }
    }
    Ok(())
}

/// After a rollback, the failed release neither serves nor starts again.
fn check_undone(scene: &Scene, service: &Service) -> Verdict {
    let name = service.name();
    let is_blamed = scene.event.output.contains(&format!("service {}: ", service.full_name()));
    let has_failed = |it: &&Witness| {
        let is_broken = it.release.mode.fails_at_once();
        is_new(scene, it) || (is_blamed && is_broken && is_requested(scene, &it.release))
    };
    // `specifies` compares only a part of a release.
    let is_new_spec =
        !scene.older(name).any(|it| service.specifies(&it.release) && it.last_served.is_some());
    let remains =
        |it: &&Witness| it.is_serving() || (is_new_spec && service.specifies(&it.release));
    scene.started(name).filter(has_failed).find(remains).map_or(Ok(()), |it| {
        Err(Violation::new("G4/not-rolled-back", format!("{:?} stays", it.release)))
    })
}

/// No deadline may pass while an old task uses its grace period, before the new one could start.
fn check_drain(scene: &Scene, service: &str) -> Verdict {
    let event = scene.event;
    let blame = format!("service {}: no progress", scene.full_name(service));
    if event.output.contains(&blame)
        && scene.older(service).any(|it| it.drained > Some(event.start))
        && !scene.started(service).any(|it| is_requested(scene, &it.release))
    {
        return Err(Violation::new("G4/grace-period-counted", service));
    }
    Ok(())
}

/// Whether a witness has a release that the command asked for, and that no witness had before.
fn is_new(scene: &Scene, witness: &Witness) -> bool {
    let release = &witness.release;
    is_requested(scene, release) && scene.older(&release.service).all(|it| it.release != *release)
}

/// Whether a deploy or `service update` asked for a release. Without `--build`, a build keeps its code.
fn is_requested(scene: &Scene, release: &Release) -> bool {
    let event = scene.event;
    if !event.is_deploy() {
        return event.name == "service update" && event.command.updated(release) == *release;
    }
    let mut wanted = event.project.release(&release.service);
    if !wanted.source.is_empty() && !event.command.has("--build") {
        wanted.source.clone_from(&release.source);
        wanted.image = release.image;
    }
    wanted == *release
}

#[cfg(test)]
mod tests;
