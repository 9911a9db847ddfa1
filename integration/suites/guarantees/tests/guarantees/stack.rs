//! One stack in a run: its files, and the record of its commands.

use std::thread;
use std::time::{Duration, Instant};

use guarantees::Release;
use netns_test::{Load, Pool};

use crate::hosts::Hosts;
use crate::outcomes::{self, Outcome};
use crate::plans::{self, Plan};
use crate::project::Project;
use crate::scene::Scene;
use crate::script::{Command, StackAction};
use crate::stops::{self, RunState};
use crate::undo::{self, Mark, Restore};
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;
use crate::{alerts, isolation, members, pulls, rehearsals, releases, space, within};

/// Output of a command that has switched a volume or continued a deployment. The history lacks both. It also
/// shows Docker's quick update of a new service as part of its creation.
const SIGNS_OF_WORK: [&str; 6] = [
    " is now ",
    " is saved as ",
    " tasks run\n",
    "\nRevision ",
    "service update paused",
    "service rolled back",
];

/// Time for a conversion and a first round.
const FIRST_STANDBY: Duration = Duration::from_secs(60);

/// The [`Event::name`] of a deploy with `--dry-run`.
const DRY_RUN: &str = "dry run";

/// The [`Event::name`] of `stack rollback --data` too.
pub(crate) const RESTORE: &str = "stack restore";

/// A command that has run.
pub(crate) struct Event {
    pub(crate) command: Command,
    /// The subcommand.
    pub(crate) name: String,
    /// The files at that time.
    pub(crate) project: Project,
    /// The witnesses that served at its start.
    pub(crate) before: Vec<Witness>,
    pub(crate) start: Instant,
    pub(crate) end: Instant,
    /// `None` if it was interrupted.
    pub(crate) code: Option<i32>,
    /// Without the plan, which names changed labels and interrupted volumes. That must not count as a warning
    /// about them.
    pub(crate) output: String,
    /// The output of the second client, if the command was doubled.
    pub(crate) twin_output: String,
    pub(crate) plan: Plan,
    pub(crate) restore: Option<Restore>,
    /// The output of `doctor` right after a command whose client drops warnings.
    pub(crate) doctor: String,
    /// It failed, and changed neither a service nor a volume.
    pub(crate) is_refused: bool,
}

impl Event {
    pub(crate) fn begin(command: &Command, project: &Project, before: Vec<Witness>) -> Self {
        let name = if command.has("--dry-run") {
            DRY_RUN.into()
        } else if command.has("--data") {
            RESTORE.into()
        } else {
            command.name()
        };
        let command = command.clone();
        let mut project = project.clone();
        let start = Instant::now();
        let output = String::new();
        // `swarm up SERVICE` claims nothing about the other services of the files.
        if name == "up" && project.services.contains_key(command.object()) {
            project.services.retain(|it, _| it == command.object());
        }
        Self {
            command,
            name,
            project,
            before,
            start,
            end: start,
            code: None,
            output,
            twin_output: String::new(),
            plan: Plan::default(),
            restore: None,
            doctor: String::new(),
            is_refused: false,
        }
    }

    pub(crate) fn release_before(&self, service: &str) -> Option<&Release> {
        self.before.iter().map(|it| &it.release).rfind(|it| it.service == service)
    }

    pub(crate) fn is_deploy(&self) -> bool {
        self.name == "up" || self.name == "stack deploy"
    }

    /// It is `swarm up SERVICE`.
    pub(crate) fn is_partial(&self) -> bool {
        self.name == "up" && self.project.services.contains_key(self.command.object())
    }

    /// It waited for its result, and exited with 0.
    pub(crate) fn has_succeeded(&self) -> bool {
        // `docker` 28 exits with 0 after an automatic rollback, also against Docker Engine 26.1.
        let has_gone_back =
            self.command.has("docker") && self.output.contains("update rolled back due to");
        self.code == Some(0) && !self.command.has("--detach") && !has_gone_back
    }

    /// It has reported that the volumes are those of its plan, even if a service then failed.
    pub(crate) fn has_restored(&self) -> bool {
        self.restore.as_ref().is_some_and(|it| it.is_done)
    }

    /// No work of the command goes on after its end.
    pub(crate) fn is_final(&self) -> bool {
        self.has_succeeded() || self.is_refused
    }

    /// The user asked for an earlier state of this volume, or for an empty one.
    pub(crate) fn may_discard(&self, store: &str) -> bool {
        let discards = ["volume restore", "volume failover", "volume reset", "volume rm"];
        let is_left = |folder: &str| self.output.contains(&format!("{folder} stays behind"));
        if self.command.has("--move-without-data") {
            // An interrupted command may not have printed its warning.
            return store.strip_prefix('.').is_some_and(|it| is_left(it) || self.code.is_none());
        }
        let has_promised_all =
            self.output.contains("with all its writes") && !self.command.has("--force");
        discards.contains(&&*self.name)
            && self.command.has(store)
            && !self.is_refused
            && !has_promised_all
    }

    /// It has labeled this volume as shared, or has deployed files that declare the store shared.
    pub(crate) fn shares(&self, store: &str) -> bool {
        let has_labeled = self.command.has("swarm.volume.shared=true") && self.command.has(store);
        !self.is_refused && (has_labeled || (self.is_deploy() && self.project.shares(store)))
    }

    /// The services that `docker stack deploy` has created. That client drops their warnings.
    pub(crate) fn created_in_silence(&self) -> impl Iterator<Item = &str> {
        let lines = self.output.lines().filter(|_| self.tag() == "docker stack deploy");
        lines.filter_map(|it| it.trim().strip_prefix("Creating service "))
    }

    pub(crate) fn saved_volume(&self) -> Option<&str> {
        (self.name == "volume backup" && self.has_succeeded()).then(|| self.command.object())
    }

    /// The program and the subcommand.
    pub(crate) fn tag(&self) -> String {
        format!("{} {}", self.command.words[0], self.name)
    }
}

pub(crate) struct Stack {
    pub(crate) project: Project,
    pub(crate) events: Vec<Event>,
    pub(crate) run_state: RunState,
    /// The index of the first event after the last fault or crash.
    calm_since: usize,
    /// The witnesses that a completed deploy left. Only this stack, a fault or rebalancing may stop them.
    undisturbed: Vec<usize>,
    /// Of the last release, until another command or a fault may have changed it.
    outcome: Option<Outcome>,
    visitors: Option<Load>,
    mark: Option<Mark>,
}

impl Stack {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            project: Project::new(name),
            events: Vec::new(),
            run_state: RunState::Started,
            calm_since: 0,
            undisturbed: Vec::new(),
            outcome: None,
            visitors: None,
            mark: None,
        }
    }

    /// Notes that tasks may end or change without a command of this stack.
    pub(crate) fn disturb(&mut self) {
        self.calm_since = self.events.len();
        self.undisturbed.clear();
        self.outcome = None;
    }

    /// Whether a move, backup or other operation that a command has started may still run.
    pub(crate) fn may_operate_on_volumes(&self) -> bool {
        let mut open = self.events.iter().filter(|it| !it.is_final());
        open.any(|it| it.name.starts_with("volume") || it.name == RESTORE)
    }

    /// The plain volumes that have got a standby label. Their conversion will stop their tasks once.
    fn unconverted(&self, hosts: &Hosts) -> Vec<&str> {
        let commands = self.events.iter().filter(|it| !it.is_refused).map(|it| &it.command);
        let labeled = commands.filter(|it| {
            it.values("--label-add").any(|it| it.starts_with("swarm.volume.standby="))
        });
        let is_pooled =
            |volume| hosts.addresses.keys().any(|it| Pool::of(&hosts.cluster, it).contains(volume));
        labeled.map(Command::object).filter(|it| !is_pooled(*it)).collect()
    }

    /// Whether the volume's log label has changed in a deploy that didn't wait, and its stop is still to come.
    fn awaits_log(&self, hosts: &Hosts, volume: &str) -> bool {
        let deploys =
            Vec::from_iter(self.events.iter().filter(|it| it.is_deploy() && !it.is_refused));
        let last_change = deploys.windows(2).rfind(|it| it[0].project.log() != it[1].project.log());
        let Some(&[_, change]) = last_change else { return false };
        let has_waited = change.has_succeeded() && change.command.has("swarm");
        !has_waited && hosts.is_split(volume) != change.project.log().is_some()
    }

    pub(crate) fn act(&mut self, hosts: &Hosts, action: &StackAction) -> Verdict {
        match action {
            StackAction::Edit(edit) => self.project.edit(edit),
            StackAction::Crash(service, mishap) => {
                self.disturb();
                // The service may be restarting, or may not exist.
                let victims = within(releases::GRACE, || {
                    let mut victims = hosts.serving(&self.project.name);
                    victims.retain(|it| it.release.service == *service);
                    if victims.is_empty() { Err(()) } else { Ok(victims) }
                });
                for victim in victims.unwrap_or_default() {
                    hosts.witnesses.order(victim.id, *mishap);
                    node_test::until("the witness exits", || {
                        let left =
                            hosts.witnesses.select(|it| it.id == victim.id && it.is_serving());
                        left.first().map_or(Ok(()), |it| Err(format!("{it:?}")))
                    });
                }
            }
            StackAction::Fill { service, mib, times } => {
                space::fill(hosts, &self.project.name, service, *mib, *times)?;
            }
            StackAction::Free(service) => space::free(hosts, &self.project.name, service)?,
            StackAction::Visit(port) => {
                let server = (hosts.addresses["m1"], *port).into();
                self.visitors = Some(Load::start(vec![(hosts.cluster.netns("m1"), server)]));
            }
            StackAction::AwaitAlert => {
                if let Some(outcome) = &self.outcome {
                    alerts::await_release(&hosts.webhook, outcome)?;
                }
            }
            StackAction::AwaitStandby(volume) => {
                let line =
                    format!("volume inspect --format {{{{.Cluster.Standby.Name}}}} {volume}");
                // In a random script, the volume may not exist or may have no second node.
                let _ = within(FIRST_STANDBY, || {
                    hosts.admin(&line).stdout.contains(".standby-").then_some(()).ok_or(())
                });
            }
            StackAction::ExpectLog { volume, is_split } => {
                let is_in_place = within(FIRST_STANDBY, || {
                    (hosts.is_split(volume) == *is_split).then_some(()).ok_or(())
                });
                is_in_place.map_err(|()| Violation::new("script/log-not-moved", volume))?;
            }
            StackAction::MoveTag(service) => {
                hosts.registry.iter().for_each(|it| it.move_tag(&self.project, service));
            }
            StackAction::ExpireLogin => {
                hosts.registry.iter().for_each(|it| it.expire(self.project.folder()));
            }
            StackAction::LogIn => {
                hosts.registry.iter().for_each(|it| it.log_in(self.project.folder()));
            }
            StackAction::Mark => self.mark = Some(Mark::set(hosts, &self.project.name)?),
            // It is no event, so all that held for the stack before must still hold after it.
            StackAction::Run(command) if rehearsals::only_rehearses(command) => {
                rehearsals::run(hosts, self, command)?;
                self.check(hosts)?;
            }
            StackAction::Run(command) => {
                match undo::fill_in(command, self.mark.as_ref(), &self.events) {
                    Some(command) => self.run(hosts, &command)?,
                    None => assert!(command.expected.is_none(), "{command:?} lacks a value"),
                }
            }
        }
        Ok(())
    }

    /// Checks the alerts and builds so far, and that nothing has stopped the stack's tasks or failed its visitors.
    pub(crate) fn check(&self, hosts: &Hosts) -> Verdict {
        if let Some(outcome) = &self.outcome {
            alerts::check_release(&hosts.webhook.messages(), outcome, Instant::now())?;
        }
        if let Some(registry) = &hosts.registry {
            let witnesses = hosts.history(&self.project.name);
            pulls::check_builds(&witnesses, &self.events, &registry.builds())?;
        }
        if let Some(visitors) = &self.visitors {
            node_test::until("visitors get answers", || {
                (visitors.served() > 0).then_some(()).ok_or_else(String::new)
            });
        }
        within(releases::GRACE, || {
            let settled = hosts.witnesses.select(|it| self.undisturbed.contains(&it.id));
            let serving = hosts.serving(&self.project.name);
            let returned = hosts.recently_returned();
            settled
                .iter()
                .find(|it| !it.is_serving() && !it.has_moved(&settled, &serving, &returned))
                .map_or(Ok(()), |it| Err(Violation::new("G7/stopped-unasked", format!("{it:?}"))))
        })
    }

    /// The volume that the last command has saved.
    pub(crate) fn just_saved(&self) -> Option<&str> {
        self.events.last()?.saved_volume()
    }

    fn run(&mut self, hosts: &Hosts, command: &Command) -> Verdict {
        let name = self.project.name.clone();
        hosts.check_out(&self.project);
        let mut events: Vec<_> = thread::scope(|scope| {
            let second = command.is_doubled.then(|| scope.spawn(|| self.execute(hosts, command)));
            [self.execute(hosts, command)]
                .into_iter()
                .chain(second.map(|it| it.join().unwrap()))
                .collect()
        });
        if let [one, other] = &mut events[..] {
            one.twin_output.clone_from(&other.output);
            other.twin_output.clone_from(&one.output);
        }
        events.sort_by_key(|it| it.start);
        let first = self.events.len();
        self.events.extend(events);
        for event in &self.events[first..] {
            isolation::check(hosts, event, &self.events[..first])?;
            members::check(&hosts.history(&name), event, &self.events[..first])?;
            space::check_command(hosts, event)?;
            check_expected(event)?;
            undo::check(hosts, event, &self.events[..first], self.mark.as_ref())?;
            self.run_state = self.run_state.after(hosts, event);
            stops::check(hosts, event, self.run_state).map_err(|it| it.tag(&event.tag()))?;
            if !self.run_state.expects_tasks(event) {
                self.outcome = None;
                self.undisturbed.clear();
                continue;
            }
            let calm = &self.events[self.calm_since..first];
            releases::check(hosts, event, &self.events[..first], calm)
                .map_err(|it| it.tag(&event.tag()))?;
            pulls::check_deploy(hosts, event).map_err(|it| it.tag(&event.tag()))?;
            if !event.is_refused {
                let outcome = self.check_claims(hosts, event, &self.events[..first]);
                self.outcome = outcome.map_err(|it| it.tag(&event.tag()))?;
                self.undisturbed.clear();
            }
            if event.is_deploy()
                && event.has_succeeded()
                && hosts.faulty.is_empty()
                && !self.may_operate_on_volumes()
            {
                let unconverted = self.unconverted(hosts);
                let healthy = hosts.serving(&name).into_iter().filter(|it| {
                    it.release.mode.is_healthy()
                        && event.project.services.contains_key(&it.release.service)
                        && !unconverted.contains(&it.release.store.as_str())
                        && (it.release.store.is_empty()
                            || !self.awaits_log(hosts, &it.release.store))
                });
                self.undisturbed = healthy.map(|it| it.id).collect();
            }
        }
        if self.events[first..].iter().any(undo::needs_admin) {
            return self
                .run(hosts, &Command { is_deployer: false, expected: None, ..command.clone() });
        }
        Ok(())
    }

    /// Compares the plan and the outcome of a release with the witnesses. `None` if the command is no release,
    /// or if another client or a fault may have decided its outcome.
    fn check_claims(
        &self,
        hosts: &Hosts,
        event: &Event,
        earlier: &[Event],
    ) -> Result<Option<Outcome>, Violation> {
        let has_waited = event.code.is_some() && !event.command.has("--detach");
        if !has_waited || event.command.is_doubled || !hosts.faulty.is_empty() {
            return Ok(None);
        }
        let look = || Scene::look(hosts, event, earlier, &self.undisturbed);
        within(releases::GRACE, || plans::check(&look()))?;
        outcomes::judge(hosts, look)
    }

    fn execute(&self, hosts: &Hosts, command: &Command) -> Event {
        let name = &self.project.name;
        // The history lists each change of a spec. A client without an answer cannot know its effect.
        let changes = || hosts.admin(&format!("history --format json --stack {name}")).stdout;
        let earlier_changes = hosts.faulty.is_empty().then(changes);
        let mut event = Event::begin(command, &self.project, hosts.serving(name));
        let ran = hosts.run(name, command);
        event.end = Instant::now();
        event.code = ran.code;
        event.output = ran.stdout;
        if event.name == RESTORE {
            event.restore = Restore::parse(&event.output);
        }
        let has_started = hosts
            .history(name)
            .iter()
            .any(|it| it.started > event.start && it.release.mode.is_healthy());
        event.is_refused = event.code.is_some_and(|it| it != 0)
            && !has_started
            && !event.has_restored()
            && !SIGNS_OF_WORK.iter().any(|it| event.output.contains(it))
            && earlier_changes
                .as_ref()
                .map_or(event.output.contains("in use"), |it| *it == changes());
        if event.name == DRY_RUN {
            // Exit code 2 means that the plan has changes.
            event.code = event
                .code
                .map(|it| if it == 2 && event.output.contains(plans::HEADING) { 0 } else { it });
            // The managers may roll back an earlier deploy meanwhile.
            let deploy = format!(r#""Command":"{}""#, command.name());
            let count = |history: &str| history.matches(&deploy).count();
            event.is_refused = earlier_changes.is_none_or(|it| count(&changes()) <= count(&it));
        }
        let is_first = self.events.is_empty() && !self.project.is_staging();
        if event.created_in_silence().next().is_some() && !is_first {
            event.doctor = hosts.admin("doctor").stdout;
        }
        let line = command.words.join(" ");
        let seconds = (event.end - event.start).as_secs_f32();
        let output: String =
            event.output.lines().flat_map(|it| ["\n", name, "|     ", it]).collect();
        println!("{name}| {line}: {} after {seconds:.1} s{output}", result(&event));
        (event.plan, event.output) = Plan::split_off(&event.output);
        event
    }
}

const fn result(event: &Event) -> &'static str {
    match event.code {
        None => "interrupted",
        Some(0) => "ok",
        Some(_) if event.is_refused => "refused",
        Some(_) => "failed",
    }
}

fn check_expected(event: &Event) -> Verdict {
    let violation = |check| {
        Err(Violation::new(check, format!("{}: {}", result(event), event.output)).tag(&event.tag()))
    };
    match &event.command.expected {
        _ if event.code.is_none() && event.command.interrupt.is_none() => {
            violation("G4/command-hangs")
        }
        _ if event.name == DRY_RUN && !event.is_refused => violation("G8/dry-run-writes"),
        // clap's exit code. The command would count as drawn, but never run.
        _ if event.code == Some(2) => violation("script/bad-usage"),
        Some((wanted, text)) if wanted != result(event) || !event.output.contains(text) => {
            violation("script/unexpected-result")
        }
        _ => Ok(()),
    }
}
