//! Plays random histories, and the operator's scripts. The cases that histories once found are in
//! `src/regressions`.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use sim::{Fleet, InvalidScenario, Scenario, Sim};
use swarm_types::object::deployment::DeploymentState;
use swarm_types::object::volume_operation::OperationKind;

/// Fresh histories of a lone driver.
const DRIVERS: u64 = 30;
/// Fresh histories with volumes, unless `SWARM_SIM_VOLUMES` has another number.
const VOLUMES: u64 = 6;
/// Fresh histories with a stack, unless `SWARM_SIM_STACKS` has another number.
const STACKS: u64 = 16;
/// Fresh histories with several managers, unless `SWARM_SIM_MOST` has another number or
/// `SWARM_SIM_SECONDS` sets a time limit instead. With both, the first limit reached applies.
const FLEETS: u64 = 4;

fn fresh(seed: u64, managers: usize) -> Scenario {
    let is_lone = managers == 0;
    let even = is_lone && seed % 2 == 1;
    Scenario {
        seed,
        managers,
        nodes: 4,
        steps: 250,
        churn: true,
        even,
        volumes: false,
        stacks: false,
    }
}

/// Operations need time, and most would fail if nodes were always being removed.
fn with_volumes(seed: u64) -> Scenario {
    Scenario { steps: 800, churn: seed % 4 == 3, volumes: true, ..fresh(seed, 3) }
}

fn with_stack(seed: u64) -> Scenario {
    Scenario { steps: 500, churn: false, even: false, stacks: true, ..fresh(seed, 0) }
}

fn with_operator(seed: u64) -> Scenario {
    Scenario { steps: 600, churn: false, stacks: true, ..fresh(seed, 3) }
}

/// Plays histories on all processors until one breaks a rule, and says how many.
fn play_all(scenarios: impl Iterator<Item = Scenario> + Send) -> usize {
    let scenarios = Mutex::new(scenarios);
    let broken = Mutex::new(Vec::new());
    let next = || scenarios.lock().unwrap().next().filter(|_| broken.lock().unwrap().is_empty());
    let work = || {
        let mut played = 0_usize;
        while let Some(scenario) = next() {
            played += 1;
            if catch_unwind(|| scenario.play()).is_err() {
                broken.lock().unwrap().push(scenario.to_string());
            }
        }
        played
    };
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let played: usize = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..processors).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().unwrap()).sum()
    });
    let broken = broken.into_inner().unwrap();
    assert!(
        broken.is_empty(),
        "one of {played} histories broke a rule: {broken:?}; repeat it with its seed in \
         SWARM_SIM_FIRST, then add its case to integration/suites/sim/src/regressions"
    );
    played
}

fn setting(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|why| panic!("{name} is {value}: {why}")))
}

/// That many seeds, from `SWARM_SIM_FIRST` or else from 0.
fn seeds(count: u64) -> Range<u64> {
    let first = setting("SWARM_SIM_FIRST").unwrap_or(0);
    first..first.saturating_add(count)
}

#[test]
fn whatever_fails_several_managers_speak_with_one_voice() {
    let time_limit = setting("SWARM_SIM_SECONDS").map(Duration::from_secs);
    let default_count = if time_limit.is_some() { u64::MAX } else { FLEETS };
    let seeds = seeds(setting("SWARM_SIM_MOST").unwrap_or(default_count));
    println!("simulated histories from seed {} on", seeds.start);
    let began = Instant::now();
    let seeds = seeds.take_while(|_| time_limit.is_none_or(|limit| began.elapsed() < limit));

    let played = play_all(seeds.map(|seed| fresh(seed, if seed % 4 == 3 { 5 } else { 3 })));

    println!("{played} histories played, and none broke a rule");
}

#[test]
fn tasks_write_alone_on_the_current_copy_and_moves_lose_no_write() {
    play_all(seeds(setting("SWARM_SIM_VOLUMES").unwrap_or(VOLUMES)).map(with_volumes));
}

#[test]
fn stack_runs_one_deployment_at_rest_and_migrations_run_alone_and_only_when_ordered() {
    play_all(seeds(setting("SWARM_SIM_STACKS").unwrap_or(STACKS)).map(with_stack));
}

#[test]
fn random_edits_and_commands_break_no_guarantee() {
    // These histories have managers and agents, and cost more than the others with a stack.
    let count = setting("SWARM_SIM_STACKS").unwrap_or(STACKS).div_ceil(6);

    play_all(seeds(count).map(with_operator));
}

#[test]
fn each_command_of_the_operator_is_accepted() {
    let refusals = Fleet::play_script(
        "volume data backup 0; wait 5; volume data restore 0; wait 10; volume data move 1; wait 10; \
         volume data standby 0; wait 25; volume data failover 0; wait 10; \
         edit web secret key; edit web network back; edit web port 81:ingress; deploy; wait 15; \
         edit secret; edit web variable 1; up; wait 15; stack rollback; wait 15; \
         service web image good; wait 15; service web rollback; service web force; \
         service web scale 2; service web restart-task; node 2 drain; node 2 activate; rebalance 1; \
         stack stop; wait 15; stack start; wait 15; \
         service web rm; service db rm; wait 10; stack rm",
    );

    assert!(refusals.is_empty(), "{refusals:#?}");
}

#[test]
fn past_failing_scripts_pass() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts.txt");
    let text = std::fs::read_to_string(path).unwrap();
    let lines = text.lines().filter(|it| !it.starts_with('#'));
    let scripts = lines.map(|line| line.split_once(": ").unwrap());

    for (name, script) in scripts {
        println!("{name}: refused {:?}", Fleet::play_script(script));
    }
}

#[test]
fn one_seed_gives_one_history() {
    for text in [
        "seed 99 nodes 3 steps 100 churn even",
        "seed 99 managers 3 nodes 4 steps 100 churn",
        "seed 99 managers 3 nodes 4 steps 200 volumes",
        "seed 99 managers 3 nodes 4 steps 100 stacks",
    ] {
        let scenario: Scenario = text.parse().unwrap();

        assert_eq!(scenario.play(), scenario.play());
        assert_eq!(scenario.to_string(), text);
    }
    for text in [
        "",
        "churn",
        "seed 1 nodes 3 steps 1 even churn",
        "seed 1",
        "seed x nodes 3 steps 1",
        "seed 1 nodes 3 steps 1 more",
    ] {
        assert_eq!(text.parse::<Scenario>(), Err(InvalidScenario), "{text}");
    }
}

#[test]
fn cluster_converges_after_tasks_were_unhealthy() {
    for seed in 0..10 {
        let mut sim = Sim::new(&fresh(seed, 0));
        for _ in 0..125 {
            sim.change_health();
            sim.step();
            sim.step();
        }
        sim.recover();
        sim.heal();
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: scripts/test sim"]
    fn whatever_fails_the_cluster_keeps_its_word_and_comes_to_rest() {
        play_all((0..DRIVERS).map(|seed| fresh(seed, 0)));
    }

    #[test]
    #[ignore = "slow: scripts/test sim"]
    fn histories_with_volumes_complete_each_kind_of_operation() {
        use OperationKind::{Backup, Convert, Failover, Move, Restore, Standby};
        let mut missing = vec![Move, Convert, Standby, Failover, Backup, Restore];

        let is_complete = (0..20).map(with_volumes).any(|scenario| {
            let mut fleet = Fleet::new(&scenario);
            (0..scenario.steps).for_each(|_| fleet.step());
            missing.retain(|kind| !fleet.has_completed(*kind));
            missing.is_empty()
        });

        assert!(is_complete, "no history completes {missing:?}");
    }

    #[test]
    #[ignore = "slow: scripts/test sim"]
    fn histories_with_volumes_take_a_volume_out_of_its_pool() {
        let has_left = (0..100).map(with_volumes).any(|scenario| {
            let mut fleet = Fleet::new(&scenario);
            (0..scenario.steps).any(|_| {
                fleet.step();
                fleet.has_left_pool()
            })
        });

        assert!(has_left);
    }

    #[test]
    #[ignore = "slow: scripts/test sim"]
    fn histories_with_a_stack_reach_each_end_of_a_deployment() {
        use DeploymentState::{Completed, Failed, RolledBack};
        let mut missing = vec![Completed, RolledBack, Failed];

        let is_complete = (0..20).map(with_stack).any(|scenario| {
            let mut sim = Sim::new(&scenario);
            (0..scenario.steps).for_each(|_| sim.step());
            missing.retain(|state| !sim.has_seen(*state));
            missing.is_empty()
        });

        assert!(is_complete, "no history reaches {missing:?}");
    }
}
