//! Runs a script on a new cluster.
//!
//! The steps of different stacks run at the same time. A step of the cluster waits for all earlier
//! steps. A stack takes no further step after a violation, which could cause others.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use crate::checkout::Checkout;
use crate::forecasts::{self, Loss};
use crate::hosts::Hosts;
use crate::registry::Registry;
use crate::remedies::{self, Suspects};
use crate::script::{Action, ClusterAction, Fault, Script, StackAction, Step};
use crate::violation::{Verdict, Violation};
use crate::{alerts, faults, healing, rehearsals, space};

#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) violation: Violation,
    /// `None` if it concerns the cluster.
    pub(crate) stack: Option<String>,
    /// The index of the last step of the script that can have caused it.
    pub(crate) position: usize,
    /// The number of steps that had run by then.
    pub(crate) steps: usize,
}

#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) findings: Vec<Finding>,
    pub(crate) steps: usize,
    pub(crate) commands: usize,
    /// Commands that did not exit with 0.
    pub(crate) unsuccessful: usize,
}

/// The progress of a script, which the threads of all stacks share.
struct Run<'a> {
    script: &'a Script,
    findings: Mutex<Vec<Finding>>,
    steps: AtomicUsize,
    deadline: Option<Instant>,
}

/// Ends with `heal`. Starts no step after the deadline.
pub(crate) fn run(script: &Script, deadline: Option<Instant>) -> Outcome {
    let names: BTreeSet<_> = script.steps.iter().filter_map(Step::stack).collect();
    let mut stacks: Vec<_> = names.into_iter().map(Checkout::new).collect();
    let run = Run { script, findings: Mutex::default(), steps: AtomicUsize::new(0), deadline };
    // The mount namespace of the hosts ends with this thread.
    let ended = thread::scope(|scope| scope.spawn(|| run.all_steps(&mut stacks)).join());
    let verdict = ended.map_err(|_| Violation::new("judge/panicked", "see the message above"));
    run.note(verdict, None, script.steps.len());
    let events = stacks.iter().flat_map(Checkout::events);
    Outcome {
        findings: run.findings.into_inner().unwrap(),
        steps: run.steps.into_inner(),
        unsuccessful: events.clone().filter(|it| it.code != Some(0)).count(),
        commands: events.count(),
    }
}

/// Runs `work` at once for all stacks that have not ended.
fn each(stacks: &mut [Checkout], work: impl Fn(&mut Checkout) + Sync) {
    thread::scope(|scope| {
        for stack in stacks.iter_mut().filter(|it| !it.has_ended) {
            scope.spawn(|| work(stack));
        }
    });
}

impl Run<'_> {
    fn all_steps(&self, stacks: &mut [Checkout]) {
        let mut hosts = Hosts::start(self.script, self.deadline);
        let last = Step::parse("heal");
        let mut first = 0;
        let mut loss = None;
        for (position, step) in self.script.steps.iter().chain([&last]).enumerate() {
            let Action::Cluster(action) = &step.action else { continue };
            each(stacks, |stack| self.stack_steps(&hosts, stack, first, position));
            each(stacks, |stack| self.note(stack.check(&hosts), Some(stack), position));
            first = position + 1;
            if !self.begin(step) {
                break;
            }
            let verdict = self.cluster_step(&mut hosts, stacks, &mut loss, action, position);
            if verdict.is_err() {
                self.note(verdict, None, position);
                break;
            }
        }
        if !self.findings.lock().unwrap().is_empty() {
            hosts.cluster.keep_logs();
        }
    }

    /// Counts and prints a step, unless the deadline has passed.
    fn begin(&self, step: &Step) -> bool {
        let is_in_time = self.deadline.is_none_or(|it| Instant::now() < it);
        if is_in_time {
            self.steps.fetch_add(1, Ordering::Relaxed);
            println!("{}", step.line);
        }
        is_in_time
    }

    fn stack_steps(&self, hosts: &Hosts, stack: &mut Checkout, first: usize, end: usize) {
        for (position, step) in self.script.steps[..end].iter().enumerate().skip(first) {
            if let Action::Stack(name, action) = &step.action
                && step.stack() == Some(stack.folder.as_str())
                && !stack.has_ended
                && self.begin(step)
            {
                self.note(stack.act(hosts, name, action), Some(stack), position);
            }
        }
    }

    /// `loss` is the last `power-off`, if only `await-alert` and `heal` have followed it.
    fn cluster_step(
        &self,
        hosts: &mut Hosts,
        stacks: &mut [Checkout],
        loss: &mut Option<Loss>,
        action: &ClusterAction,
        position: usize,
    ) -> Verdict {
        if !hosts.faulty.is_empty()
            || matches!(
                action,
                ClusterAction::Fault(..)
                    | ClusterAction::PowerOff(..)
                    | ClusterAction::RestoreState
                    | ClusterAction::Rejoin(_)
            )
        {
            stacks.iter_mut().for_each(Checkout::disturb);
        }
        let previous_loss = loss.take();
        match action {
            // With an earlier fault, the managers may not know yet what still runs.
            ClusterAction::PowerOff(node, _) if !hosts.faulty.is_empty() => {
                faults::strike(hosts, Fault::KillAll, node);
            }
            ClusterAction::PowerOff(node, expected) => {
                forecasts::await_spare_images(hosts)?;
                let running = stacks.iter().filter(|it| !it.has_ended);
                let foreseen = Loss::foresee(hosts, node, running.flat_map(Checkout::stacks))?;
                foreseen.check_expected(expected)?;
                faults::strike(hosts, Fault::KillAll, node);
                forecasts::await_reaction(hosts, &foreseen)?;
                each(stacks, |stack| {
                    let verdict = forecasts::judge(hosts, &foreseen, &stack.stack_names());
                    self.note(verdict, Some(stack), position);
                });
                *loss = Some(foreseen);
            }
            ClusterAction::Fault(fault, node) => faults::strike(hosts, *fault, node),
            ClusterAction::AwaitAlert => {
                match &previous_loss {
                    Some(lost) if hosts.faulty.is_empty() => {
                        alerts::await_end(&hosts.webhook, lost)?
                    }
                    Some(lost) => alerts::await_loss(&hosts.webhook, lost)?,
                    None => {}
                }
                *loss = previous_loss;
            }
            ClusterAction::AwaitSpace => space::await_return(hosts)?,
            ClusterAction::RateLimit => hosts.registry.iter_mut().for_each(Registry::limit),
            ClusterAction::SaveState => faults::save_state(hosts),
            ClusterAction::RestoreState => faults::restore_state(hosts)?,
            ClusterAction::Rejoin(node) => faults::rejoin(hosts, node)?,
            ClusterAction::Drill { is_isolated } => {
                let saved: Vec<_> = stacks
                    .iter()
                    .filter(|it| !it.has_ended)
                    .filter_map(Checkout::just_saved)
                    .collect();
                faults::drill(hosts, &saved, *is_isolated)?;
            }
            ClusterAction::Run(command) => {
                Checkout::new("").act(hosts, "", &StackAction::Run(command.clone()))?
            }
            ClusterAction::Heal => {
                let is_off = previous_loss.is_some() && !hosts.faulty.is_empty();
                let suspects =
                    if is_off { Suspects::of_lost_nodes(hosts) } else { Suspects::default() };
                *loss = previous_loss;
                faults::heal(hosts)?;
                let may_fail_over =
                    self.script.steps.iter().any(|it| it.line.contains("auto-failover"));
                each(stacks, |stack| {
                    let mut healed = healing::check(hosts, stack);
                    if may_fail_over {
                        healed =
                            healed.and_then(|()| remedies::check_rescues(hosts, &stack.folder));
                    }
                    self.note(stack.check(hosts).and(healed), Some(stack), position);
                });
                rehearsals::await_cleanup(hosts, self.script)?;
                // A stack that has ended may not have come back with all its rows.
                if stacks.iter().all(|stack| !stack.has_ended) {
                    suspects.cured_by("starting the host")?;
                }
            }
        }
        Ok(())
    }

    /// Records a violation, and ends its stack.
    fn note(&self, verdict: Verdict, stack: Option<&mut Checkout>, position: usize) {
        let Err(violation) = verdict else { return };
        let is_restored = self.script.steps[..position].iter().any(|it| it.line == "restore-state");
        let violation = violation.tag_if(is_restored, "restore-state");
        let stack = stack.map(|stack| {
            stack.has_ended = true;
            stack.folder.clone()
        });
        println!("{}| VIOLATION {violation}", stack.as_deref().unwrap_or_default());
        let steps = self.steps.load(Ordering::Relaxed);
        self.findings.lock().unwrap().push(Finding { violation, stack, position, steps });
    }
}
