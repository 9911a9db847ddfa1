//! What the witnesses have reported around one command. The checks of its claims read only this.

use std::net::IpAddr;

use crate::hosts::Hosts;
use crate::project::folder_of;
use crate::stack::Event;
use crate::witnesses::Witness;

pub(crate) struct Scene<'a> {
    pub(crate) event: &'a Event,
    /// The earlier commands of its stack.
    pub(crate) earlier: &'a [Event],
    /// The witnesses of both projects on the stack's files, oldest first.
    pub(crate) witnesses: Vec<Witness>,
    /// The ids of the witnesses that a completed deploy had left, and that only this command may stop.
    pub(crate) settled_ids: &'a [usize],
    /// The hosts to which replicas may move without a command.
    pub(crate) returned: Vec<IpAddr>,
}

impl<'a> Scene<'a> {
    pub(crate) fn look(
        hosts: &Hosts,
        event: &'a Event,
        earlier: &'a [Event],
        settled_ids: &'a [usize],
    ) -> Self {
        let folder = event.project.folder();
        let witnesses =
            hosts.witnesses.select(|it| folder_of(&it.release.stack) == folder && hosts.runs(it));
        Self { event, earlier, witnesses, settled_ids, returned: hosts.recently_returned() }
    }

    pub(crate) fn stack(&self) -> &str {
        &self.event.project.name
    }

    pub(crate) fn full_name(&self, service: &str) -> String {
        format!("{}_{service}", self.stack())
    }

    /// All witnesses that a service of the stack has had.
    pub(crate) fn of(&self, service: &str) -> impl Iterator<Item = &Witness> {
        let all = self.witnesses.iter();
        all.filter(move |it| it.release.stack == self.stack() && it.release.service == service)
    }

    /// The witnesses of a service that have started since the command did.
    pub(crate) fn started(&self, service: &str) -> impl Iterator<Item = &Witness> {
        self.of(service).filter(|it| it.started > self.event.start)
    }

    /// The witnesses of a service that had started before the command.
    pub(crate) fn older(&self, service: &str) -> impl Iterator<Item = &Witness> {
        self.of(service).filter(|it| it.started <= self.event.start)
    }

    pub(crate) fn settled(&self) -> impl Iterator<Item = &Witness> {
        self.witnesses.iter().filter(|it| self.settled_ids.contains(&it.id))
    }

    pub(crate) fn settled_of(&self, service: &str) -> impl Iterator<Item = &Witness> {
        self.settled().filter(move |it| it.release.service == service)
    }
}

/// A made-up command of stack `s` for the tests of the checks. It follows a completed deploy.
pub(crate) mod example {
    use std::time::{Duration, Instant};

    use guarantees::{Declared, Found, ImageVolume, Mode, Rows};

    use super::Scene;
    use crate::plans::Plan;
    use crate::project::{Project, replicas};
    use crate::script::{Action, StackAction, Step};
    use crate::stack::Event;
    use crate::witnesses::Witness;

    pub(crate) struct Example {
        pub(crate) event: Event,
        pub(crate) earlier: Vec<Event>,
        pub(crate) witnesses: Vec<Witness>,
        pub(crate) settled_ids: Vec<usize>,
    }

    /// Runs steps that are separated by `; `. The last one is the command, and it exits with 0.
    fn run(project: &mut Project, steps: &str) -> Event {
        for line in steps.split("; ") {
            match Step::parse(&format!("s: {line}")).action {
                Action::Stack(_, StackAction::Edit(edit)) => project.edit(&edit),
                Action::Stack(_, StackAction::Run(command)) => {
                    return Event { code: Some(0), ..Event::begin(&command, project, Vec::new()) };
                }
                _ => panic!("unexpected step {line}"),
            }
        }
        panic!("no command in {steps}")
    }

    impl Example {
        /// Deploys the edits in `setup`, and then runs `steps`. All witnesses of the first deploy still serve.
        pub(crate) fn new(setup: &str, steps: &str) -> Self {
            let mut project = Project::new("s");
            let first = run(&mut project, &format!("{setup}; swarm up"));
            let event = run(&mut project, steps);
            let mut example =
                Self { event, earlier: Vec::new(), witnesses: Vec::new(), settled_ids: Vec::new() };
            for (name, service) in &first.project.services {
                for _ in 0..replicas(service) {
                    example.start_from(&first.project, name).started = first.start;
                }
            }
            example.settled_ids = (0..example.witnesses.len()).collect();
            example.earlier.push(first);
            example
        }

        pub(crate) fn prints(&mut self, output: &str) {
            (self.event.plan, self.event.output) = Plan::split_off(output);
        }

        /// Starts a witness of the command's files. It finds one row of each earlier writer.
        pub(crate) fn start(&mut self, service: &str) -> &mut Witness {
            self.start_from(&self.event.project.clone(), service)
        }

        fn start_from(&mut self, project: &Project, service: &str) -> &mut Witness {
            let mut witness =
                Witness::new(project.release(service), [0; 4].into(), &self.witnesses);
            witness.started = self.event.start + Duration::from_secs(1);
            let is_moved = project.services[service]["image"].ends_with("moved");
            if is_moved {
                witness.declared = Some(Declared { volume: ImageVolume::Moved, was_empty: true });
            } else if !witness.release.store.is_empty() {
                let rows: Rows = witness.earlier_rows.keys().map(|id| (*id, 1)).collect();
                witness.found = Some(Found { rows, ..Found::default() });
            }
            match witness.release.mode {
                Mode::Crash | Mode::CrashAfterWrite => witness.exit_code = Some(1),
                Mode::Complete => witness.exit_code = Some(0),
                // It must not fall silent while a slow test runs.
                _ => witness.last_served = Some(Instant::now() + Duration::from_secs(3600)),
            }
            self.witnesses.push(witness);
            self.witnesses.last_mut().unwrap()
        }

        pub(crate) fn stop(&mut self, id: usize) {
            self.witnesses[id].exit_code = Some(143);
        }

        pub(crate) fn scene(&self) -> Scene<'_> {
            Scene {
                event: &self.event,
                earlier: &self.earlier,
                witnesses: self.witnesses.clone(),
                settled_ids: &self.settled_ids,
                returned: Vec::new(),
            }
        }
    }
}
