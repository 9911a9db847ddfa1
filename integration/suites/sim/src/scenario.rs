//! A history that can be played again, as a failing test prints it: `seed 17 nodes 4 steps 250`, or
//! `seed 17 managers 3 nodes 4 steps 250`; with `churn` behind it, nodes come and go.
//! With `even`, the cluster moves tasks to nodes with fewer tasks.
//! With `volumes`, services mount volumes, which users move, save and restore. With `stacks`, users deploy
//! releases of a stack.

use std::fmt;
use std::str::FromStr;

use crate::{Fleet, Sim};

/// A history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scenario {
    /// The seed.
    pub seed: u64,
    /// Managers of the cluster; 0 for the leader's driver alone, with nothing between it and
    /// the nodes.
    pub managers: usize,
    /// Nodes of the cluster.
    pub nodes: usize,
    /// Things that happen before all is well again.
    pub steps: u64,
    /// Whether nodes are removed, join and get other labels, and go in the midst of updates.
    pub churn: bool,
    /// Whether the cluster moves tasks to nodes with fewer tasks. Only for histories without managers.
    pub even: bool,
    /// Whether services mount volumes. Only for histories with managers.
    pub volumes: bool,
    /// Whether users deploy a stack. With managers, an operator also edits its file and runs other commands.
    pub stacks: bool,
}

/// A text that is no scenario.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidScenario;

impl Scenario {
    /// Plays it to its ends; says how many entries and rounds that took.
    ///
    /// # Panics
    ///
    /// When a rule is broken.
    pub fn play(&self) -> u64 {
        if self.managers > 0 {
            let mut fleet = Fleet::new(self);
            (0..self.steps).for_each(|_| fleet.step());
            fleet.heal();
            if !self.stacks {
                fleet.lose();
                fleet.heal();
                fleet.part();
            }
            return fleet.steps();
        }
        let endings: [fn(&mut Sim); 3] = [Sim::heal, Sim::lose, Sim::clear];
        // A migration on a lost node blocks its stack on purpose.
        let played = endings.iter().take(if self.stacks { 1 } else { 3 }).map(|end| {
            let mut sim = Sim::new(self);
            (0..self.steps).for_each(|_| sim.step());
            end(&mut sim);
            sim.steps()
        });
        played.sum()
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {} ", self.seed)?;
        if self.managers > 0 {
            write!(f, "managers {} ", self.managers)?;
        }
        write!(f, "nodes {} steps {}", self.nodes, self.steps)?;
        f.write_str(if self.churn { " churn" } else { "" })?;
        f.write_str(if self.even { " even" } else { "" })?;
        f.write_str(if self.volumes { " volumes" } else { "" })?;
        f.write_str(if self.stacks { " stacks" } else { "" })
    }
}

impl FromStr for Scenario {
    type Err = InvalidScenario;

    fn from_str(text: &str) -> Result<Self, InvalidScenario> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let ends_with = |words: &[&str], last| words.last() == Some(&last);
        let stacks = ends_with(&words, "stacks");
        let words = &words[..words.len() - usize::from(stacks)];
        let volumes = ends_with(words, "volumes");
        let words = &words[..words.len() - usize::from(volumes)];
        let even = ends_with(words, "even");
        let words = &words[..words.len() - usize::from(even)];
        let churn = ends_with(words, "churn");
        let words = &words[..words.len() - usize::from(churn)];
        let (seed, managers, nodes, steps) = match *words {
            ["seed", seed, "nodes", nodes, "steps", steps] => (seed, "0", nodes, steps),
            ["seed", seed, "managers", managers, "nodes", nodes, "steps", steps] => {
                (seed, managers, nodes, steps)
            }
            _ => return Err(InvalidScenario),
        };
        let number = |text: &str| text.parse::<u64>().map_err(|_| InvalidScenario);
        let count = |text: &str| usize::try_from(number(text)?).map_err(|_| InvalidScenario);
        let managers = count(managers)?;
        let nodes = count(nodes)?;
        Ok(Self {
            seed: number(seed)?,
            managers,
            nodes,
            steps: number(steps)?,
            churn,
            even,
            volumes,
            stacks,
        })
    }
}
