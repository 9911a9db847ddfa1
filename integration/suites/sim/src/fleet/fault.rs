//! Faults, and requests of users meanwhile.

use std::time::Duration;

use swarm_manager::pure::lost;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::ServiceMode;
use swarm_types::{Change, ServiceId};

use super::Fleet;
use super::agent::Agent;
use crate::cluster::KINDS;

/// How far a clock that is wrong is wrong.
pub(super) const WRONG: Duration = Duration::from_secs(2 * 3600);
/// Services there are at most.
const SERVICES: usize = 4;
/// Steps in a minute.
pub(super) const MINUTE: u64 = 120;

impl Fleet {
    /// Of a cluster without faults, all nodes but one fall silent at once, and the leader falls:
    /// within a minute a tenth of the nodes is given up, one at least. Fewer than four say nothing
    /// of the network, and are given up as they fall silent.
    ///
    /// # Panics
    ///
    /// When it is another number of them.
    pub fn part(&mut self) {
        let falls = self.dice.roll(MINUTE);
        self.part_and_unseat(falls);
    }

    /// As [`Self::part`], with a leader that falls at the given step.
    pub(super) fn part_and_unseat(&mut self, falls: u64) {
        self.agents.iter_mut().skip(1).for_each(|agent| agent.cut = true);
        let mut down = 0;
        for step in 0..MINUTE {
            if step == falls {
                self.unseat();
            }
            self.step();
            // An unanswered proposal of a lost leader may bring a node back for a while.
            down = down.max(lost(&self.cluster.view()).len());
        }
        let nodes = self.agents.len();
        let due = if nodes < 4 { nodes - 1 } else { (nodes / 10).max(1) };
        assert_eq!(down, due, "of {nodes} nodes are given up within a minute");
    }

    /// Something may go wrong or come back, and a user may want something.
    pub(super) fn fault(&mut self) {
        let manager = usize::try_from(self.dice.roll(self.managers.len() as u64)).unwrap();
        let agent = usize::try_from(self.dice.roll(self.agents.len() as u64)).unwrap();
        let may_fail = self.may_fail();
        match self.dice.roll(160) {
            2..=9 => self.managers[manager].up = true,
            12..=19 => self.managers[manager].cut = false,
            21..=22 => self.managers[manager].ahead = Duration::ZERO,
            31..=34 => self.agents[agent].up = true,
            37..=42 => self.agents[agent].cut = false,
            _ if !may_fail => {}
            0..=1 => {
                self.managers[manager].crash();
                self.elect();
            }
            10..=11 => self.managers[manager].cut = true,
            20 => self.managers[manager].ahead = WRONG,
            23..=24 => self.unseat(),
            30 => self.agents[agent].power_off(),
            35..=36 => self.agents[agent].cut = true,
            // The agent's process is replaced; its containers live on.
            43 => self.agents[agent].session = None,
            // The leader does nothing for a while: its machine slept.
            44 => self.boot += Duration::from_secs(30),
            45..=46 if self.churn => self.replace(agent),
            47..=49 if self.churn => {
                if let Some(relabel) = self.cluster.relabel(self.agents[agent].node) {
                    self.ask(relabel);
                }
            }
            50..=69 if !self.has_operator => {
                if let Some(change) = self.want(agent) {
                    self.ask(change);
                }
            }
            _ => {}
        }
    }

    /// A node is removed, whatever runs there, and another one joins.
    fn replace(&mut self, agent: usize) {
        let Some(removal) = self.cluster.removal(self.agents[agent].node) else { return };
        let new = self.cluster.fresh(self.agents.len());
        self.agents.push(Agent::new(new.id));
        let join = self.cluster.group(Change::CreateNode(Box::new(new)));
        self.unanswered.extend([removal, join]);
    }

    fn want(&mut self, agent: usize) -> Option<Change> {
        use Availability::{Active, Drain, Pause};
        let view = self.cluster.view();
        let services: Vec<ServiceId> = view.services().map(|service| service.id).collect();
        let service = self.dice.pick(&services);
        match self.dice.roll(12) {
            0..=1 if services.len() < SERVICES && self.cluster.has_volumes => {
                self.service_with_volumes()
            }
            0..=2 if services.len() < SERVICES => {
                let kind = self.dice.roll(KINDS);
                let replicas = self.dice.roll(6);
                Some(self.cluster.service(kind, replicas))
            }
            3 => service.filter(|_| self.dice.roll(4) == 0).map(Change::RemoveService),
            4 => {
                let to = self.dice.pick(&[Active, Active, Drain, Pause])?;
                Some(self.cluster.turn(self.agents[agent].node, to))
            }
            kind => {
                let mut spec = view.service(&service?)?.spec.clone();
                let replicas = self.dice.roll(8);
                // Several replicas would be meant to share their volumes.
                let has_volumes = spec.task.container().is_some_and(|it| !it.mounts.is_empty());
                let replicas = if has_volumes { replicas.min(1) } else { replicas };
                match spec.mode {
                    ServiceMode::Replicated { .. } if kind < 9 => {
                        spec.mode = ServiceMode::Replicated { replicas };
                    }
                    _ => spec.task.force_update += 1,
                }
                Some(Change::UpdateService(service?, Box::new(spec)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::Reason;

    use crate::{Fleet, Scenario};

    /// True when some history comes to that.
    fn is_drawn(what: impl Fn(&Fleet) -> bool) -> bool {
        (0..100).any(|seed| {
            let scenario = Scenario {
                seed,
                managers: 3,
                nodes: 4,
                steps: 250,
                churn: true,
                even: false,
                volumes: false,
                stacks: false,
            };
            let mut fleet = Fleet::new(&scenario);
            (0..scenario.steps).any(|_| {
                fleet.step();
                what(&fleet)
            })
        })
    }

    #[test]
    fn nodes_are_removed_with_running_tasks_and_label_change_moves_tasks() {
        let unfit = Some(Reason::NodeUnfit);

        assert!(is_drawn(|fleet| {
            let view = fleet.cluster.view();
            let mut removed = fleet.agents.iter().filter(|it| view.node(&it.node).is_none());
            removed.any(|agent| agent.containers.values().any(|it| it.runs()))
        }));
        assert!(is_drawn(|fleet| {
            fleet.cluster.view().tasks().any(|task| task.desired_reason == unfit)
        }));
    }
}
