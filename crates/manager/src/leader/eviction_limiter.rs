//! Limits how many silent nodes are declared down per minute. Pure.
//!
//! If more than half of the nodes become silent at once, the network is probably broken. Moving all
//! of their tasks would overload the remaining nodes. The limit is then a tenth of the nodes per
//! minute, until no node is silent.
//!
//! A new leader continues at that rate, because the state shows which nodes were declared down
//! last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::{Node, NodeId};

use super::heartbeat_timeout::{Observation, Silent};

/// Smallest number of nodes for which this limit applies.
const MIN_LIMITED_NODES: usize = 4;
/// One node in this many may be declared down within a [`EVICTION_WINDOW`].
const NODES_PER_EVICTION: usize = 10;
const EVICTION_WINDOW: Duration = Duration::from_secs(60);
/// Longest time between two evictions in the same outage, including a change of leader.
const MAX_EVICTION_GAP: Duration = Duration::from_secs(120);

/// Limits how fast silent nodes are declared down.
#[derive(Debug, Default)]
pub struct EvictionLimiter {
    evicted: BTreeMap<NodeId, Duration>,
    /// Number of nodes when the outage was detected; `None` without an outage.
    slow: Option<usize>,
    before: Before,
}

/// Nodes that earlier leaders declared down in an outage that may continue.
#[derive(Debug, Default)]
struct Before {
    nodes: BTreeSet<NodeId>,
    began: Duration,
}

/// The decision for one check.
#[derive(Debug, PartialEq, Eq)]
pub struct Verdicts {
    /// Nodes to declare down.
    pub down: Vec<Silent>,
    /// Set when the limit starts to apply.
    pub(crate) alarm: Option<Alarm>,
}

/// Number of silent nodes, and of all nodes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Alarm {
    pub(crate) silent: usize,
    pub(crate) of: usize,
}

impl EvictionLimiter {
    /// Starts a new leadership. `lost` are the nodes that are down ([`lost`]).
    pub fn begin(&mut self, lost: &[(NodeId, Duration)], now: Duration) {
        let mut ages: Vec<_> = lost.to_vec();
        ages.sort_by_key(|(_, age)| *age);
        let newer = std::iter::once(Duration::ZERO).chain(ages.iter().map(|(_, age)| *age));
        let in_a_row =
            ages.iter().zip(newer).take_while(|((_, age), newer)| *age - *newer < MAX_EVICTION_GAP);
        let nodes: BTreeSet<_> = in_a_row.map(|((node, _), _)| *node).collect();
        let lately = ages.iter().filter(|(_, age)| *age < EVICTION_WINDOW);
        let evicted = lately.map(|(node, age)| (*node, now.saturating_sub(*age))).collect();
        *self = Self { evicted, slow: None, before: Before { nodes, began: now } };
    }

    /// Chooses which silent nodes are declared down now. The nodes that have been silent for
    /// longest come first.
    pub fn admit(&mut self, observation: Observation, grace: Duration, now: Duration) -> Verdicts {
        let retention = EVICTION_WINDOW.max(grace);
        self.evicted.retain(|_, at| now.saturating_sub(*at) < retention);
        let alarm = self.check_outage(&observation, grace, now);
        let down =
            observation.silent.into_iter().filter(|silent| self.may(silent.node, now)).collect();
        Verdicts { down, alarm }
    }

    fn check_outage(
        &mut self,
        observation: &Observation,
        grace: Duration,
        now: Duration,
    ) -> Option<Alarm> {
        let recent = self.evicted.iter().filter(|(_, at)| now.saturating_sub(**at) <= grace);
        let mut gone: BTreeSet<_> = recent.map(|(node, _)| node).collect();
        // Count earlier evictions only while some node is still silent.
        if observation.quiet > 0 {
            gone.extend(self.before.nodes.iter());
        }
        gone.retain(|node| !observation.nodes.contains(node));
        let of = observation.nodes.len() + gone.len();
        let silent = observation.quiet + gone.len();
        let falls = of >= MIN_LIMITED_NODES && 2 * silent > of;
        if !falls && observation.silent.is_empty() {
            self.slow = None;
            // A new leader cannot detect silent nodes before the end of their first grace period.
            if now.saturating_sub(self.before.began) > 2 * grace {
                self.before.nodes.clear();
            }
        }
        if !falls || self.slow.is_some() {
            return None;
        }
        self.slow = Some(of);
        Some(Alarm { silent, of })
    }

    /// Whether the node may be declared down now. If so, it is counted.
    fn may(&mut self, node: NodeId, now: Duration) -> bool {
        // If the earlier decision was not committed, it is repeated without counting again.
        if self.evicted.contains_key(&node) {
            return true;
        }
        let most = self.slow.map(|of| (of / NODES_PER_EVICTION).max(1));
        let lately =
            self.evicted.values().filter(|at| now.saturating_sub(**at) < EVICTION_WINDOW).count();
        let may = most.is_none_or(|most| lately < most);
        if may {
            self.evicted.insert(node, now);
        }
        may
    }
}

/// The nodes that are down but had a session, and for how long.
///
/// The times come from the replicated clock, which does not advance while nothing is committed. So
/// a time can be too short, and the limit too strict for a minute.
pub fn lost(snapshot: &Snapshot) -> Vec<(NodeId, Duration)> {
    let is_lost = |it: &&Arc<Node>| it.status.state == NodeState::Down && it.session.is_some();
    let lost = snapshot.nodes().filter(is_lost);
    lost.map(|node| (node.id, snapshot.at().since(node.meta.updated_at))).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use swarm_types::IdSource;

    use super::*;

    const GRACE: Duration = Duration::from_secs(6);
    const TICK: Duration = Duration::from_millis(500);

    /// A cluster in which nodes become silent at the given times, in milliseconds.
    struct World {
        nodes: BTreeMap<NodeId, Option<Duration>>,
        down: Vec<Duration>,
        alarms: usize,
    }

    impl World {
        fn new(silent_at: &[Option<u64>]) -> Self {
            let mut ids = IdSource::seeded(1);
            let at = |ms: &u64| Duration::from_millis(*ms);
            let nodes = silent_at.iter().map(|ms| (ids.draw(), ms.as_ref().map(at))).collect();
            Self { nodes, down: Vec::new(), alarms: 0 }
        }

        fn observation(&self, now: Duration) -> Observation {
            let silent_for = |at: &Option<Duration>| at.map(|at| now.saturating_sub(at));
            let over = |least: Duration| {
                self.nodes.iter().filter(move |(_, at)| silent_for(at).is_some_and(|it| it > least))
            };
            Observation {
                nodes: self.nodes.keys().copied().collect(),
                quiet: over(GRACE * 2 / 3).count(),
                silent: over(GRACE).map(|(id, _)| Silent { node: *id, session: None }).collect(),
            }
        }

        /// Runs the checks for `time`. Evicted nodes are down.
        fn run(self, time: Duration) -> Self {
            self.run_under(&[], time)
        }

        /// As `run`, but a new leader starts at each of these times and grants all nodes a grace
        /// period.
        fn run_under(mut self, leaders: &[Duration], time: Duration) -> Self {
            let mut limiter = EvictionLimiter::default();
            let mut now = Duration::ZERO;
            let mut lost = BTreeMap::new();
            let mut deaf = Duration::ZERO;
            let mut leaders = leaders.iter().peekable();
            while now < time {
                if leaders.next_if(|from| now >= **from).is_some() {
                    let ages: Vec<_> = lost.iter().map(|(id, at)| (*id, now - *at)).collect();
                    limiter.begin(&ages, now);
                    deaf = now + GRACE;
                }
                let hears = if now > deaf { now } else { Duration::ZERO };
                let verdicts = limiter.admit(self.observation(hears), GRACE, now);
                self.alarms += usize::from(verdicts.alarm.is_some());
                for silent in verdicts.down {
                    self.nodes.remove(&silent.node);
                    self.down.push(now);
                    lost.insert(silent.node, now);
                }
                now += TICK;
            }
            self
        }
    }

    #[test]
    fn a_few_that_fall_silent_are_given_up_at_once() {
        let silent: Vec<_> = (0..30).map(|node| (node < 15).then_some(1_000)).collect();

        let world = World::new(&silent).run(Duration::from_secs(10));

        assert_eq!((world.down.len(), world.alarms), (15, 0));
    }

    #[test]
    fn of_three_nodes_two_may_die_at_once() {
        let world = World::new(&[Some(0), Some(0), None]).run(Duration::from_secs(10));

        assert_eq!((world.down.len(), world.alarms), (2, 0));
    }

    /// Heartbeats are two seconds apart, so silence is detected over a period of two seconds.
    #[test]
    fn mass_failure_evicts_a_tenth_per_minute_and_alarms_once() {
        let silent: Vec<_> = (0..40).map(|node| (node < 30).then_some(node * 66)).collect();

        let world = World::new(&silent).run(Duration::from_secs(125));

        assert_eq!((world.down.len(), world.alarms), (4 * 2, 1), "{:?}", world.down);
    }

    #[test]
    fn when_all_are_back_the_next_one_is_given_up_at_once_again() {
        let mut limiter = EvictionLimiter::default();
        let all = World::new(&[Some(0); 8]);
        let first = limiter.admit(all.observation(GRACE + TICK), GRACE, GRACE + TICK);
        assert_eq!(first.down.len(), 1);
        let later = Duration::from_secs(100);
        let none = Observation {
            silent: Vec::new(),
            quiet: 0,
            nodes: all.nodes.keys().copied().collect(),
        };
        limiter.admit(none, GRACE, later);

        let some = World::new(&[Some(0), Some(0), None, None, None, None, None, None]);
        let two = limiter.admit(some.observation(later), GRACE, later);

        assert_eq!((two.down.len(), two.alarm), (2, None));
    }

    #[test]
    fn old_node_losses_do_not_slow_new_leader() {
        let mut ids = IdSource::seeded(2);
        let day = Duration::from_secs(24 * 3600);
        let lost: Vec<_> = (0..20).map(|_| (ids.draw(), day)).collect();
        let world = World::new(&[Some(0), Some(0), None, None, None]);
        let mut limiter = EvictionLimiter::default();
        limiter.begin(&lost, Duration::ZERO);

        let verdicts = limiter.admit(world.observation(GRACE + TICK), GRACE, GRACE + TICK);

        assert_eq!((verdicts.down.len(), verdicts.alarm), (2, None));
    }

    #[test]
    fn outage_that_ended_before_new_leader_raises_no_alarm() {
        let mut ids = IdSource::seeded(2);
        let lost: Vec<_> = (0..21).map(|_| (ids.draw(), Duration::from_secs(70))).collect();
        let alive = World::new(&[None; 19]);
        let mut limiter = EvictionLimiter::default();
        limiter.begin(&lost, Duration::ZERO);

        for now in [TICK, GRACE + TICK, 2 * GRACE + TICK] {
            let verdicts = limiter.admit(alive.observation(now), GRACE, now);
            assert_eq!((verdicts.down.len(), verdicts.alarm), (0, None));
        }
        let silent: Vec<_> = (0..19).map(|node| (node < 9).then_some(0)).collect();
        let verdicts = limiter.admit(World::new(&silent).observation(3 * GRACE), GRACE, 3 * GRACE);

        assert_eq!((verdicts.down.len(), verdicts.alarm), (9, None));
    }

    /// 30 of 40 nodes are silent. When the last leader starts, less than half of the remaining
    /// nodes are silent.
    #[test]
    fn the_last_of_many_leaders_still_goes_slowly() {
        let silent: Vec<_> = (0..40).map(|node| (node < 30).then_some(0)).collect();
        let leaders = [100, 200, 320].map(Duration::from_secs);

        let world = World::new(&silent).run_under(&leaders, Duration::from_secs(500));

        for (at, from) in world.down.iter().enumerate() {
            let minute =
                world.down[at..].iter().filter(|it| **it - *from < EVICTION_WINDOW).count();
            assert!(minute <= 4, "{:?}", world.down);
        }
        assert!(world.down.len() >= 4 * 7, "{:?}", world.down);
    }

    #[test]
    fn a_verdict_that_was_not_agreed_on_is_given_again() {
        let mut limiter = EvictionLimiter::default();
        let world = World::new(&[Some(0); 8]);
        let observation = |now| world.observation(now);

        let first = limiter.admit(observation(GRACE + TICK), GRACE, GRACE + TICK).down;
        let again = limiter.admit(observation(GRACE + 2 * TICK), GRACE, GRACE + 2 * TICK).down;

        assert_eq!(first.len(), 1);
        assert_eq!(first, again);
    }

    proptest! {
        /// If most nodes become silent within one heartbeat interval, at most a tenth and at least
        /// one is declared down in each minute, whatever the order and the changes of leader.
        #[test]
        fn no_minute_gives_up_more_than_its_share(
            count in 4..60usize,
            alive in 0..20usize,
            spread in prop::collection::vec(0..2_000u64, 60),
            leaders in prop::collection::btree_set(8..150u64, 0..4),
        ) {
            let alive = alive.min((count - 1) / 2);
            let silent: Vec<_> =
                (0..count).map(|node| (node >= alive).then_some(spread[node])).collect();

            let leaders: Vec<_> = leaders.into_iter().map(Duration::from_secs).collect();
            let world = World::new(&silent).run_under(&leaders, Duration::from_secs(200));

            let share = (count / NODES_PER_EVICTION).max(1);
            for (at, from) in world.down.iter().enumerate() {
                let minute =
                    world.down[at..].iter().filter(|it| **it - *from < EVICTION_WINDOW).count();
                prop_assert!(minute <= share, "{:?}", world.down);
            }
            prop_assert!(!world.down.is_empty());
        }
    }
}
