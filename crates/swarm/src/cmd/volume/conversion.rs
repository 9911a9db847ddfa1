//! Waits for the conversions that a change of labels causes, and then for their services.
//!
//! The leader starts a conversion only after the release, and it stops the services once more. A command that
//! returned before that would report a success that nobody has checked. The same goes for the stop in which a
//! log moves.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail};
use swarm_client::{Client, ClusterVolume, Consistency};
use swarm_types::NodeId;
use swarm_types::fault::OperationFault;
use swarm_types::object::volume_operation::{Operation, OperationKind, OperationOutcome};
use tokio::time::{Instant, sleep};

use super::report;
use super::switch::{self, Until};
use crate::cmd::waiting::Timeout;
use crate::output::{Meter, Printer};

/// How long the command waits for a conversion to start, while no other operation delays it. It then only warns.
const START_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The change whose conversions a command waits for.
#[derive(Clone, Copy)]
pub(crate) struct Cause<'a> {
    pub(crate) subject: Subject<'a>,
    /// All volumes from before the change.
    pub(crate) before: &'a [ClusterVolume],
}

/// What a command has changed.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// The specs of the services with these names.
    Services(&'a [String]),
    /// The labels of the volume with this name. That also retries its conversion.
    Labels(&'a str),
}

impl Cause<'_> {
    /// `None` if the volume has no conversion that concerns the command.
    fn stage<'v>(&self, it: &'v ClusterVolume) -> Option<Stage<'v>> {
        let old = self.before.iter().find(|old| old.volume.id == it.volume.id);
        let was_due = old.is_some_and(|old| old.needs_conversion);
        let is_own = match self.subject {
            Subject::Services(names) if it.services.iter().any(|it| names.contains(it)) => !was_due,
            Subject::Labels(name) if it.volume.name() == name => true,
            // Only the managers know the volume's group, but it is on one node.
            Subject::Labels(name) if self.node_of(name) == it.node && !was_due => true,
            Subject::Services(_) | Subject::Labels(_) => return None,
        };
        let last = it.volume.activity.outcome(OperationKind::Convert);
        let known = old.and_then(|old| old.volume.activity.outcome(OperationKind::Convert));
        let new = last.filter(|last| known.is_none_or(|known| known.id != last.id));
        if !is_own {
            // A release, which may be an urgent fix, neither waits nor fails for an earlier change.
            let fault = last.and_then(|it| it.fault.as_ref());
            return it.needs_conversion.then(|| Stage::Unawaited(fault.map(|it| it.with_advice())));
        }
        // The leader may have begun the next attempt already.
        if let Some(fault) = new.and_then(|it| it.fault.as_ref()) {
            return Some(Stage::Failed(fault));
        }
        if !it.needs_conversion {
            return new.map(Stage::Done);
        }
        if let Some(problem) = &it.problem {
            return Some(Stage::Unawaited(Some(problem.with_advice())));
        }
        Some(match it.volume.operation() {
            Some(operation) if operation.kind == OperationKind::Convert => {
                Stage::Running(operation)
            }
            other => Stage::Waiting(other),
        })
    }

    /// Whether the command has changed the log label of a volume with data.
    fn moves_log(&self, it: &ClusterVolume) -> bool {
        let is_subject = match self.subject {
            Subject::Services(names) => it.services.iter().any(|service| names.contains(service)),
            Subject::Labels(name) => it.volume.name() == name,
        };
        let Some(old) = self.before.iter().find(|old| old.volume.id == it.volume.id) else {
            return false;
        };
        is_subject
            && old.volume.copy.has_data()
            && old.volume.policy().log != it.volume.policy().log
    }

    fn node_of(&self, volume: &str) -> Option<NodeId> {
        self.before.iter().find(|it| it.volume.name() == volume)?.node
    }
}

/// How far a volume's conversion is.
#[derive(PartialEq, Eq, Debug)]
enum Stage<'v> {
    /// It starts when the services have settled, or after this other operation.
    Waiting(Option<&'v Operation>),
    Running(&'v Operation),
    Done(&'v OperationOutcome),
    Failed(&'v OperationFault),
    /// The command only warns about it, with its obstacle if it has one.
    Unawaited(Option<String>),
}

/// Shows the conversions until they have ended and their services stay up. Returns at once without any.
///
/// # Errors
///
/// A conversion has failed, a service fails after it, or the wait has ended early.
pub(crate) async fn follow(
    cause: &Cause<'_>,
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    const CONTINUES: &str = "any conversion of a volume continues: see `swarm volume ls`";
    let work = async {
        let volumes = await_end(cause, client, out).await?;
        await_services(cause, &volumes, client, out).await?;
        for volume in volumes.iter().filter(|volume| cause.moves_log(volume)) {
            await_log(volume.volume.name(), client, out).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        biased;
        result = work => result,
        after = timeout.over() => bail!("not complete after {after}; {CONTINUES}"),
        _ = tokio::signal::ctrl_c() => bail!("stopped waiting; {CONTINUES}"),
    }
}

/// Returns all volumes once no conversion is left to wait for.
async fn await_end(
    cause: &Cause<'_>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<ClusterVolume>> {
    let mut meter = Meter::default();
    let mut phases = Vec::new();
    let mut active_at = Instant::now();
    loop {
        let volumes = client.poll_volumes().await?;
        let mut lines = Vec::new();
        let mut current = Vec::new();
        for volume in &volumes {
            let name = volume.volume.name();
            let state = match cause.stage(volume) {
                Some(Stage::Failed(fault)) => bail!(failure(name, fault)),
                Some(Stage::Running(operation)) => {
                    active_at = Instant::now();
                    current.push(operation.phase);
                    report::progress(operation)
                }
                Some(Stage::Waiting(Some(other))) => {
                    active_at = Instant::now();
                    format!("waiting for its {}", other.kind.as_str())
                }
                Some(Stage::Waiting(None)) => "waiting until its services have settled".to_owned(),
                Some(Stage::Done(_) | Stage::Unawaited(_)) | None => continue,
            };
            lines.push(format!("conversion of volume {name}: {state}"));
        }
        if lines.is_empty() || active_at.elapsed() > START_TIMEOUT {
            return Ok(volumes);
        }
        if current != phases {
            phases = current;
            meter = Meter::default();
        }
        meter.show(lines, out);
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the leader has stopped the volume's tasks for its log, and they run again.
async fn await_log(name: &str, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let volumes = client.poll_volumes().await?;
        let volume = volumes.iter().find(|volume| volume.volume.name() == name);
        let Some(volume) = volume.filter(|volume| volume.log_awaits_stop) else { break };
        if volume.problem.is_some() || started.elapsed() > START_TIMEOUT {
            out.warn(format_args!(
                "the log of volume {name} has not moved yet, so its services will still stop once"
            ));
            return Ok(());
        }
        out.progress(vec![format!(
            "log of volume {name}: waiting until its services have settled"
        )]);
        sleep(POLL_INTERVAL).await;
    }
    let replaced = switch::wait_for_replacement(client, name, out).await;
    replaced.with_context(|| format!("a service fails since the log of volume {name} has moved"))
}

fn failure(name: &str, fault: &OperationFault) -> String {
    format!(
        "conversion of volume {name} failed: {}\nThe labels have changed, but the volume stays where it is, \
         with its data. Swarm tries again later: see `swarm volume inspect {name}`",
        fault.with_advice()
    )
}

/// Prints the results, and checks the services that the conversions have stopped.
async fn await_services(
    cause: &Cause<'_>,
    volumes: &[ClusterVolume],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let mut converted = Vec::new();
    for volume in volumes {
        let name = volume.volume.name();
        match cause.stage(volume) {
            Some(Stage::Done(outcome)) => converted.push((volume, outcome)),
            Some(Stage::Unawaited(Some(why))) => {
                out.warn(format_args!("volume {name} still awaits its conversion: {why}"));
            }
            Some(Stage::Unawaited(None) | Stage::Waiting(_)) => out.warn(format_args!(
                "volume {name} still awaits its conversion, which stops its services once: see `swarm volume \
                 inspect {name}`"
            )),
            _ => {}
        }
    }
    for (volume, _) in &converted {
        switch::wait_for_adoption(client, volume.volume.name(), out).await?;
    }
    if converted.is_empty() {
        return Ok(());
    }
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    for (volume, outcome) in &converted {
        report::conversion(volume, outcome.pause, &nodes).iter().for_each(|line| out.note(line));
    }
    let mut checked = BTreeSet::new();
    for (volume, outcome) in converted {
        let name = volume.volume.name();
        let names = volume.services.iter().filter(|it| checked.insert(*it)).collect();
        let until = Until::Stable { switched_at: outcome.ended_at };
        let checks = switch::wait_for_services(client, names, volumes, until, out).await;
        checks.with_context(|| match volume.pool(&nodes) {
            Some(_) => format!(
                "a service fails since volume {name} is in the pool (to take it out, remove its history \
                 and standby labels)"
            ),
            None => format!("a service fails since volume {name} has left the pool"),
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use swarm_types::{ClusterTime, OperationId};

    use super::*;
    use crate::view::volumes::tests::cluster;

    /// The volume `pg` of the service `db`. Each word of `state` is `due`, or describes the last conversion.
    fn pg(state: &str) -> ClusterVolume {
        let mut pg = cluster().volumes.remove(0);
        pg.needs_conversion = state.contains("due");
        if state.contains("old") || state.contains("new") {
            pg.volume.activity.outcomes.push(OperationOutcome {
                id: if state.contains("old") { OperationId::MIN } else { OperationId::MAX },
                kind: OperationKind::Convert,
                ended_at: ClusterTime::default(),
                fault: state.contains("failure").then_some(OperationFault::Cancelled),
                warnings: Vec::new(),
                pause: Duration::ZERO,
            });
        }
        pg
    }

    #[test]
    fn command_waits_and_fails_only_for_the_conversions_that_it_has_caused() {
        let names = ["db", "web"].map(str::to_owned);
        let release = Subject::Services(&names);
        for (subject, before, after, expected) in [
            (release, "", "due", "Some(Waiting"),
            (release, "old failure", "due, old failure", "Some(Waiting"),
            (release, "old success", "due, new failure", "Some(Failed"),
            (release, "old success", "new success", "Some(Done"),
            (release, "old failure", "old failure", "None"),
            (release, "due", "due", "Some(Unawaited(None"),
            (release, "due", "due, new failure", "Some(Unawaited(Some"),
            (release, "due", "new success", "None"),
            (Subject::Services(&names[1..]), "", "due", "None"),
            (Subject::Labels("pg"), "due, old failure", "due, old failure", "Some(Waiting"),
            (Subject::Labels("pg"), "due, old failure", "due, new failure", "Some(Failed"),
        ] {
            let cause = Cause { subject, before: &[pg(before)] };

            let found = format!("{:?}", cause.stage(&pg(after)));

            assert!(found.starts_with(expected), "{before} -> {after}: {found}");
        }
    }
}
