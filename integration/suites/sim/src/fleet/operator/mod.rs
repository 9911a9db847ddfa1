//! A user who edits the compose file of a stack and runs commands, at random or by a script.
//!
//! Each action is a line of text, which a test prints when it fails. [`mod@file`] has the edits, and
//! [`commands`] the requests. The user waits for the answer to a request, but not for its rollout.

mod commands;
mod file;

use std::collections::VecDeque;

use super::Fleet;
use crate::dice::Dice;
use file::{ComposeFile, STACK};

/// Each history has these actions.
const DEPLOY: &str = "up|deploy --prune|";
/// Each history has about half of these. `|` separates choices. `KEY` is a service of the file,
/// and `SERVICE` a service of the cluster.
const ACTIONS: &[&str] = &[
    "edit db|web|api add",
    "edit KEY remove",
    "edit KEY rename db|web|api|pg",
    "edit KEY image good",
    "edit KEY image good|crash|late",
    "edit KEY variable 1|2|3",
    "edit KEY volume data|files|none",
    "edit KEY folder uploads|none",
    "edit KEY network default|back",
    "edit KEY secret key|none",
    "edit KEY port 80:host|81:ingress|82:ingress|none",
    "edit KEY replicas 0|1|1|2|3",
    "edit KEY condition any|on-failure|none",
    "edit KEY max_attempts 0|1|3",
    "edit KEY order start-first|stop-first",
    "edit KEY delay 0s|20s",
    "edit KEY failure_action rollback|pause|continue",
    "edit secret",
    "stack rollback",
    "stack rm",
    "stack keep-history|backup",
    "stack stop|start",
    "stack mark|restore|restore|undo",
    "service SERVICE image good|crash|late",
    "service SERVICE force",
    "service SERVICE scale 0|1|2|3",
    "service SERVICE rollback",
    "service SERVICE rm",
    "service SERVICE restart-task",
    "node 0|1|2|3 drain|activate|activate",
    "volume data|files move 0|1|2|3",
    "volume data|files backup|restore 0|1|2|3",
    "volume data|files standby|failover 0|1|2|3",
    "network default|back rm",
    "secret key rm",
    "rebalance 0|1|2",
];
/// Average number of steps between two random actions.
const PAUSE: u64 = 10;

#[derive(Default)]
pub(super) struct Operator {
    file: ComposeFile,
    enabled: Vec<&'static str>,
    queue: VecDeque<String>,
    /// Faults are this many times rarer than in other histories, in which few deployments would complete.
    calm: u64,
}

impl Operator {
    pub(super) fn new(dice: &mut Dice) -> Self {
        let enabled = ACTIONS.iter().copied().filter(|_| dice.roll(2) == 0);
        let enabled = enabled.chain([DEPLOY]).collect();
        let first = ["edit db add", "edit db volume data", "edit web add", "up"];
        let queue = first.map(String::from).into();
        let calm = dice.pick(&[1, 4, 16]).unwrap();
        Self { enabled, queue, calm, ..Self::default() }
    }
}

impl Fleet {
    /// Deploys the first file, and then runs actions without faults. `;` separates them, and
    /// `wait SECONDS` lets time pass. Ends as a random history does. Returns the refused actions.
    ///
    /// # Panics
    ///
    /// When a guarantee is broken.
    #[must_use]
    pub fn play_script(script: &str) -> Vec<String> {
        let mut fleet = Self::after_script(script);
        fleet.heal();
        fleet.guarantees.refusals
    }

    /// The cluster right after the script's last action.
    pub(super) fn after_script(script: &str) -> Self {
        let mut fleet = Self::new(&"seed 0 managers 1 nodes 4 steps 0 stacks".parse().unwrap());
        fleet.faults = false;
        fleet.follows_script = true;
        for line in ["wait 15"].into_iter().chain(script.split(';').map(str::trim)) {
            let seconds = line.strip_prefix("wait ").map(|it| it.parse::<u64>().unwrap());
            fleet.operator.queue.extend(seconds.is_none().then(|| line.to_owned()));
            (0..seconds.map_or(1, |it| 2 * it)).for_each(|_| fleet.step());
        }
        fleet
    }

    /// Whether a node, a manager or a task may fail now.
    pub(super) fn may_fail(&mut self) -> bool {
        self.faults && (!self.has_operator || self.dice.roll(self.operator.calm) == 0)
    }

    /// Runs the next action. The managers plan a request on a linearizable read, which needs a leader.
    pub(super) fn act(&mut self) {
        if self.seat.is_none() || !self.unanswered.is_empty() {
            return;
        }
        if self.faults && self.operator.queue.is_empty() && self.dice.roll(PAUSE) == 0 {
            self.draw_actions();
        }
        let Some(line) = self.operator.queue.pop_front() else { return };
        self.guarantees.script.push(format!("{} s: {line}", self.ticks / 2));
        let result = match Vec::from_iter(line.split_whitespace())[..] {
            ["edit", ref edit @ ..] => self.operator.file.edit(edit).ok_or("no such edit".into()),
            ref command => self.run(command),
        };
        result.unwrap_or_else(|why| self.guarantees.note_refusal(&why));
    }

    fn draw_actions(&mut self) {
        let action = self.dice.pick(&self.operator.enabled).unwrap();
        let deploys = action.starts_with("edit") && self.dice.roll(2) == 0;
        for action in [action].into_iter().chain(deploys.then_some(DEPLOY)) {
            let Some(line) = self.fill(action) else { return };
            let times = 1 + usize::from(self.dice.roll(8) == 0);
            self.operator.queue.extend(std::iter::repeat_n(line, times));
        }
    }

    /// Makes the choices of an action. `None` if it needs a service, and none exists.
    fn fill(&mut self, action: &str) -> Option<String> {
        let view = self.cluster.view();
        let words = action.split(' ').map(|word| {
            let choices: Vec<&str> = match word {
                "KEY" => self.operator.file.keys().collect(),
                "SERVICE" => {
                    view.services().map(|it| &it.spec.annotations.name[STACK.len() + 1..]).collect()
                }
                _ => word.split('|').collect(),
            };
            self.dice.pick(&choices)
        });
        Some(words.collect::<Option<Vec<_>>>()?.join(" "))
    }
}
