//! Advice leads with the least destructive remedy, and names what the others cost.

use swarm_types::advice::{Advice, Loss};
use swarm_types::object::pool::PoolReport;
use swarm_types::problem::Problem;

use super::auto_failover::protected;
use super::operations::{SECOND, assert_has};
use super::{Rig, constrain};

fn find(rig: &Rig, key_end: &str) -> Option<Problem> {
    rig.world.problems().into_iter().find(|problem| problem.key.ends_with(key_end))
}

fn losses(advice: &Advice) -> Vec<Loss> {
    advice.remedies().iter().map(|remedy| remedy.loss).collect()
}

#[test]
fn dead_host_of_an_unprotected_volume_is_started_before_a_reset() {
    let mut rig = Rig::new(2);
    let cache = rig.service("cache", 1, &["data"], |_| {});
    rig.run();
    let home = rig.nodes[rig.nodes_of(cache)[0]];

    rig.world.down(home);
    rig.run();

    let advice = find(&rig, &format!("node/{home}")).expect("it is down").advice;
    assert_eq!(losses(&advice), [Loss::Nothing, Loss::VolumeData]);
    assert_has(&advice, "`swarm volume reset --force data` (service cache starts empty");
    assert!(!advice.contains("node rm"), "{advice}");
    let of_volume = rig.status("data").problem.expect("its node is down").to_fault().advice;
    assert_eq!(of_volume.remedies().first().map(|remedy| remedy.loss), Some(Loss::Nothing));
    assert_eq!(of_volume.remedies().last(), advice.remedies().last());
}

#[test]
fn resets_that_are_all_needed_are_one_remedy() {
    let mut rig = Rig::new(2);
    rig.service("cache", 1, &["data"], |spec| constrain(spec, 1));
    rig.service("queue", 1, &["jobs"], |spec| constrain(spec, 1));
    rig.run();

    rig.world.down(rig.nodes[1]);
    rig.run();

    let advice = find(&rig, &format!("node/{}", rig.nodes[1])).expect("it is down").advice;
    assert_eq!(losses(&advice), [Loss::Nothing, Loss::VolumeData]);
    let reset = &advice.remedies()[1];
    for (service, volume) in [("cache", "data"), ("queue", "jobs")] {
        assert_has(&reset.action, &format!("`swarm volume reset --force {volume}`"));
        assert_has(&reset.cost, &format!("service {service} starts empty"));
    }
}

#[test]
fn volume_without_a_standby_copy_defeats_the_failover_of_its_own_stack_only() {
    for (stack, is_reported) in [("shop", true), ("blog", false)] {
        let mut rig = Rig::new(3);
        for (name, volume, stack) in [("db", "pg", "shop"), ("cache", "data", stack)] {
            rig.service(name, 1, &[volume], |spec| {
                spec.annotations.labels.insert("com.docker.stack.namespace".into(), stack.into());
                spec.annotations.fields.stack = stack.to_owned();
            });
        }
        rig.finish();
        assert_eq!(find(&rig, "/defeats_failover"), None);

        rig.label("pg", "swarm.volume.standby", "1m").expect("it is valid");
        rig.label("pg", "swarm.volume.auto-failover", "5m").expect("it is valid");

        let problem = find(&rig, "/defeats_failover");
        assert_eq!(problem.is_some(), is_reported, "{stack}");
        let Some(problem) = problem else { continue };
        assert_has(&problem.text, "service cache defeats the failover of stack shop");
        assert_eq!(losses(&problem.advice), [Loss::Nothing, Loss::VolumeData]);
        assert_has(&problem.advice, "`swarm volume update --scope per-node data`");
        rig.label("data", "swarm.volume.standby", "1m").expect("it is valid");
        assert_eq!(find(&rig, "/defeats_failover"), None);
    }
}

#[test]
fn writes_left_by_a_failover_are_rescued_before_their_removal() {
    let (mut rig, _) = protected();
    rig.write();
    rig.wait(61 * SECOND);
    rig.finish();
    rig.write();

    rig.world.down(rig.nodes[0]);
    for _ in 0..150 {
        rig.wait(SECOND);
        rig.finish();
    }

    let advice = find(&rig, "volume/pg/failover/1").expect("it has failed over").advice;
    assert_eq!(losses(&advice), [Loss::Nothing, Loss::RecentWrites]);
    assert_has(&advice.remedies()[0].action, "`swarm volume export --node n0 ");
    let of_node = find(&rig, &format!("node/{}", rig.nodes[0])).expect("it is down").advice;
    assert_eq!(losses(&of_node), [Loss::Nothing, Loss::RecentWrites]);
    assert_has(&of_node, "node rm n0` (gives up the writes that a failover has left only in pg");
    let view = rig.world.view();
    let warning = |node| swarm_planner::left_writes_warning(&view, view.node(&node).unwrap());
    assert!(warning(rig.nodes[0]).is_some_and(|text| text.contains("the files stay on n0")));
    assert_eq!(warning(rig.nodes[1]), None);
}

#[test]
fn pool_is_reported_as_unused_only_without_volumes() {
    let pool = PoolReport { size: 3 << 30, used: 2 << 30, ..PoolReport::default() };
    let mut idle = Rig::new(1);
    let (mut busy, _) = Rig::with_standby();

    idle.set_pool(idle.nodes[0], pool.clone());
    busy.set_pool(busy.nodes[0], pool.clone());
    busy.set_pool(busy.standby().node, pool);

    let advice = find(&idle, "/unused_pool").expect("nothing uses it").advice;
    assert_has(&advice, "`swarm volume prune --pool n0`");
    assert_eq!(find(&busy, "/unused_pool"), None);
}
