//! One folder of files in a run, and the stacks deployed from it: its own, and perhaps a second project.
//!
//! Both stacks may mount the same data, so their steps run in order and the data checks are here.

use std::collections::BTreeSet;

use crate::hosts::Hosts;
use crate::project::Project;
use crate::script::StackAction;
use crate::stack::{Event, Stack};
use crate::violation::Verdict;
use crate::witnesses::Witness;
use crate::{data, writers};

pub(crate) struct Checkout {
    pub(crate) folder: String,
    /// A violation keeps it from further steps.
    pub(crate) has_ended: bool,
    /// The first is named after the folder.
    stacks: Vec<Stack>,
    /// Volumes that Docker's rules gave a copy on each node. G1 and G2 don't apply to them.
    per_node: BTreeSet<String>,
}

impl Checkout {
    pub(crate) fn new(folder: &str) -> Self {
        let stacks = vec![Stack::new(folder)];
        Self { folder: folder.into(), has_ended: false, stacks, per_node: BTreeSet::new() }
    }

    pub(crate) fn stack_names(&self) -> Vec<String> {
        self.stacks.iter().map(|it| it.project.name.clone()).collect()
    }

    pub(crate) fn stacks(&self) -> &[Stack] {
        &self.stacks
    }

    pub(crate) fn events(&self) -> impl Iterator<Item = &Event> + Clone {
        self.stacks.iter().flat_map(|it| &it.events)
    }

    pub(crate) fn disturb(&mut self) {
        self.stacks.iter_mut().for_each(Stack::disturb);
    }

    pub(crate) fn just_saved(&self) -> Option<&str> {
        self.stacks[0].just_saved()
    }

    /// Runs a step of the stack with this name. An edit changes the files of both stacks.
    pub(crate) fn act(&mut self, hosts: &Hosts, name: &str, action: &StackAction) -> Verdict {
        match action {
            StackAction::Edit(_) => self.stacks.iter_mut().try_for_each(|it| it.act(hosts, action)),
            StackAction::Run(command) => {
                self.check(hosts)?;
                if command.has("volume") {
                    // The operation restarts the tasks of every stack on that volume.
                    let others = self.stacks.iter_mut().filter(|it| it.project.name != name);
                    others.for_each(Stack::disturb);
                }
                let verdict = self.stack(name).act(hosts, action);
                // The cause is more useful than its effects on the release.
                self.check_data(hosts).and(verdict)
            }
            _ => self.stack(name).act(hosts, action),
        }
    }

    /// The checks that hold at any time.
    pub(crate) fn check(&mut self, hosts: &Hosts) -> Verdict {
        self.check_data(hosts)?;
        self.stacks.iter().try_for_each(|it| it.check(hosts))
    }

    pub(crate) fn stack(&mut self, name: &str) -> &mut Stack {
        if self.stacks.iter().all(|it| it.project.name != name) {
            let mut stack = Stack::new(name);
            stack.project = Project { name: name.into(), ..self.stacks[0].project.clone() };
            self.stacks.push(stack);
        }
        self.stacks.iter_mut().find(|it| it.project.name == name).unwrap()
    }

    fn check_data(&mut self, hosts: &Hosts) -> Verdict {
        self.check_stores(hosts).or_else(|_| {
            // The scope depends on which service mounted a volume first, which only the managers know.
            let mut per_node = hosts.per_node_volumes();
            per_node.retain(|store| {
                let mut deploys = self.events().filter(|it| it.name == "stack deploy");
                deploys.any(|it| !it.is_refused && it.project.replicates(store))
            });
            self.per_node.extend(per_node);
            self.check_stores(hosts)
        })
    }

    fn check_stores(&self, hosts: &Hosts) -> Verdict {
        let names = self.stack_names();
        let all = hosts.witnesses.select(|it| {
            names.contains(&it.release.stack) && !self.per_node.contains(&it.release.store)
        });
        let (witnesses, of_drills): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| hosts.runs(it));
        let of_drills: Vec<_> = of_drills.iter().map(|it| it.id).collect();
        let mut events: Vec<_> = self.events().collect();
        events.sort_by_key(|it| it.start);
        witnesses.iter().try_for_each(|it| data::check_external(it, &events))?;
        writers::check(&witnesses, &events)?;
        self.stacks.iter().try_for_each(|stack| {
            data::check(&own_history(&stack.project, &witnesses), &stack.events, &of_drills)
        })
    }
}

/// A project's witnesses, without the rows that the other project wrote to the same stores.
///
/// The first project's commands decide what happens to data that both mount, so only it judges that data.
fn own_history(project: &Project, witnesses: &[Witness]) -> Vec<Witness> {
    let (mut own, others): (Vec<_>, Vec<_>) =
        witnesses.iter().cloned().partition(|it| it.release.stack == project.name);
    if project.is_staging() {
        own.retain(|it| it.release.store.starts_with(&project.name));
    }
    for witness in &mut own {
        let Some(found) = &mut witness.found else { continue };
        for other in others.iter().filter(|it| it.release.store == witness.release.store) {
            found.rows.remove(&other.id);
        }
    }
    own
}
