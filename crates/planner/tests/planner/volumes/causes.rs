//! An outage is one incident, whatever its effects are and however long they last.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_planner::{Observations, problems};
use swarm_types::problem::ProblemKind::{
    self, CrashLoop, Failover, JobOverdue, NodeDown, Recovering, RouteFailing, ShortOfTasks,
    StaleCopy, Unhealthy,
};
use swarm_types::problem::{Incident, Problem, Severity};
use swarm_types::route::requests::{RequestCounts, Tally};
use swarm_types::route::{LABEL, PORT_LABEL, RESPONSE_TIMEOUT_LABEL};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::service::{Dependency, DependencyCondition, ServiceMode, ServiceSpec};
use swarm_types::{ServiceId, TaskState};

use super::auto_failover::protected;
use super::operations::SECOND;
use super::{Rig, constrain};

pub(super) fn depend(spec: &mut ServiceSpec, service: &str) {
    let condition = DependencyCondition::Started;
    spec.depends_on.push(Dependency { service: service.to_owned(), condition, restart: false });
}

pub(super) fn route(spec: &mut ServiceSpec) {
    let labels = [(LABEL, "a.internal"), (PORT_LABEL, "80")];
    spec.annotations.labels.extend(labels.map(|(key, value)| (key.into(), value.into())));
}

fn in_stack(spec: &mut ServiceSpec) {
    spec.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
}

/// A running service `web` on n2, which stays up.
fn web(rig: &mut Rig, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
    let web = rig.service("web", 1, &[], |spec| {
        constrain(spec, 2);
        edit(spec);
    });
    rig.finish();
    web
}

/// A service `db` with its volume on n0.
fn database() -> Rig {
    let mut rig = Rig::new(3);
    rig.world.set_history_limit(5);
    rig.create_in_shop(0, "pg");
    rig.service("db", 1, &["pg"], in_stack);
    rig.run();
    rig
}

fn lose_first_node(rig: &mut Rig) {
    rig.world.down(rig.nodes[0]);
    rig.wait(SECOND);
}

fn fail_check(rig: &mut Rig, service: ServiceId) {
    rig.world.report_health(rig.world.wanted_in(service, 1).id, TaskState::Running, true);
}

fn crash_often(rig: &mut Rig, service: ServiceId) {
    // The first task may have run too long to count.
    for _ in 0..4 {
        rig.crash(service);
        rig.wait(SECOND);
    }
}

fn fail_requests(rig: &mut Rig, service: ServiceId) {
    let counts = RequestCounts { tally: Tally { requests: 50, errors: 50 }, ..Default::default() };
    let route = (service, "a.internal".to_owned());
    Arc::make_mut(&mut rig.world.requests).record(route, &counts, rig.world.now);
}

/// The root cause of the problem of this kind that `web` has.
#[track_caller]
fn root(rig: &Rig, kind: ProblemKind) -> Problem {
    let requests = Arc::clone(&rig.world.requests);
    let all = problems(&rig.world.view(), &Observations { requests, ..rig.world.observations() });
    let is_wanted = |it: &Problem| it.kind == kind && it.object == "web";
    let incident = Incident::group(&all).into_iter().find(|it| it.problems().any(is_wanted));
    let Some(incident) = incident else { panic!("web has no {kind:?}: {all:#?}") };
    let mut advised = incident.effects.iter().filter(|it| !it.advice.is_empty());
    assert!(advised.all(|it| it.kind == Failover), "{incident:#?}");
    incident.root.clone()
}

#[test]
fn route_that_times_out_names_the_limit_and_its_label() {
    for (label, timeouts, limit) in [
        (None, 50, Some("45s")),
        (Some("20s"), 50, Some("20s")),
        (Some("0s"), 50, None),
        (None, 5, None),
    ] {
        let mut rig = database();
        let web = web(&mut rig, |spec| {
            route(spec);
            let label = label.map(|it| (RESPONSE_TIMEOUT_LABEL.to_owned(), it.to_owned()));
            spec.annotations.labels.extend(label);
        });
        let tally = Tally { requests: 50, errors: 50 };
        let counts = RequestCounts { tally, timeouts, ..Default::default() };
        let key = (web, "a.internal".to_owned());
        Arc::make_mut(&mut rig.world.requests).record(key, &counts, rig.world.now);

        let problem = root(&rig, RouteFailing);

        let named = problem.text.split_once("doesn't begin within ").map(|(_, limit)| limit);
        assert_eq!(named, limit, "{problem:?}");
        assert_eq!(problem.advice.contains(RESPONSE_TIMEOUT_LABEL), limit.is_some(), "{problem:?}");
    }
}

#[test]
fn timeouts_under_an_earlier_limit_are_not_reported() {
    let mut rig = database();
    let web = web(&mut rig, route);
    let time_out = |rig: &mut Rig| {
        let tally = Tally { requests: 50, errors: 50 };
        let counts = RequestCounts { tally, timeouts: 50, ..Default::default() };
        let key = (web, "a.internal".to_owned());
        Arc::make_mut(&mut rig.world.requests).record(key, &counts, rig.world.now);
    };
    time_out(&mut rig);
    rig.wait(5 * SECOND);

    rig.world.update(web, |spec| {
        spec.annotations.labels.insert(RESPONSE_TIMEOUT_LABEL.to_owned(), "50s".to_owned());
    });

    let requests = Arc::clone(&rig.world.requests);
    let all = problems(&rig.world.view(), &Observations { requests, ..rig.world.observations() });
    assert!(all.iter().all(|problem| problem.kind != RouteFailing), "{all:#?}");
    rig.wait(5 * SECOND);
    time_out(&mut rig);
    assert!(root(&rig, RouteFailing).text.ends_with("within 50s"));
}

#[test]
fn symptoms_of_dependents_are_effects_of_the_dead_node() {
    type Link = fn(&mut ServiceSpec);
    type Symptom = fn(&mut Rig, ServiceId);
    let links: [(&str, Link, bool); 4] = [
        ("direct", |it| depend(it, "db"), true),
        ("through api", |it| depend(it, "api"), true),
        ("same stack", in_stack, true),
        ("unrelated", |_| {}, false),
    ];
    let symptoms: [(ProblemKind, Symptom); 3] =
        [(Unhealthy, fail_check), (CrashLoop, crash_often), (RouteFailing, fail_requests)];
    for (case, link, is_effect) in links {
        for (kind, symptom) in symptoms {
            let mut rig = database();
            rig.service("api", 1, &[], |spec| {
                constrain(spec, 1);
                depend(spec, "db");
            });
            let web = web(&mut rig, |spec| {
                route(spec);
                link(spec);
            });

            lose_first_node(&mut rig);
            rig.wait(600 * SECOND);
            symptom(&mut rig, web);

            let expected = if is_effect { NodeDown } else { kind };
            assert_eq!(root(&rig, kind).kind, expected, "{case}: {kind:?}");
        }
    }
}

#[test]
fn failure_that_is_older_than_the_loss_or_follows_a_release_is_no_effect() {
    for is_older in [true, false] {
        let mut rig = database();
        let web = web(&mut rig, in_stack);
        if is_older {
            rig.world.update(web, |it| depend(it, "db"));
            fail_check(&mut rig, web);
        }
        rig.wait(120 * SECOND);

        lose_first_node(&mut rig);
        if !is_older {
            rig.world.update(web, |spec| spec.task.force_update += 1);
            rig.run();
            fail_check(&mut rig, web);
        }

        assert_eq!(root(&rig, Unhealthy).kind, Unhealthy, "{is_older}");
    }
}

#[test]
fn task_that_needs_the_dead_node_is_its_effect() {
    type Edit = fn(&mut ServiceSpec);
    let job: Edit =
        |it| it.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    let cases: [(&[&str], Edit, ProblemKind, ProblemKind); 3] = [
        (&["pg:ro"], job, JobOverdue, NodeDown),
        (&[], |it| constrain(it, 0), ShortOfTasks, NodeDown),
        (&[], |it| constrain(it, 7), ShortOfTasks, ShortOfTasks),
    ];
    for (mounts, edit, kind, expected) in cases {
        let mut rig = database();
        lose_first_node(&mut rig);

        rig.service("web", 1, mounts, edit);
        rig.run();

        assert_eq!(root(&rig, kind).kind, expected, "{mounts:?}");
    }
}

#[test]
fn automatic_failover_is_one_warning_that_says_to_wait() {
    let (mut rig, db) = protected();
    let web = web(&mut rig, |it| depend(it, "db"));
    fail_check(&mut rig, web);
    let others = rig.world.problems();

    rig.world.down(rig.nodes[0]);

    for second in 0..150 {
        rig.wait(SECOND);
        let is_pending = rig.status("pg").node == Some(rig.nodes[0]);
        let node = root(&rig, Unhealthy);
        assert_eq!((node.kind, node.severity), (NodeDown, Severity::Warning), "{second}");
        assert_eq!(node.advice == "wait for the automatic failover", is_pending, "{second}");
        assert_eq!(rig.status("pg").failover_node(&rig.world.view()), None);
        let all = rig.world.problems();
        let mut roots = all.iter().filter(|it| it.cause.is_none() && it.key != node.key);
        assert!(roots.all(|it| others.iter().any(|old| old.key == it.key)), "{second}: {all:#?}");
        rig.finish();
    }
    assert!(!rig.nodes_of(db).is_empty());
    rig.wait(120 * SECOND);
    assert_eq!(root(&rig, Unhealthy).kind, Unhealthy);
}

#[test]
fn failover_neither_begins_nor_ends_another_incident() {
    let (mut rig, _) = protected();
    rig.write();
    rig.wait(601 * SECOND);
    rig.finish();
    rig.write();
    let roots = |rig: &Rig| {
        let roots = rig.world.problems().into_iter().filter(|it| it.cause.is_none());
        BTreeSet::from_iter(roots.filter(|it| it.kind != NodeDown).map(|it| it.key))
    };
    let stale = |rig: &Rig| rig.world.problems().into_iter().find(|it| it.kind == StaleCopy);
    let before = roots(&rig);
    assert!(before.contains("volume/pg/few_managers"), "{before:?}");

    rig.world.down(rig.nodes[0]);

    for second in 0..150 {
        rig.wait(SECOND);
        assert_eq!(roots(&rig), before, "{second}");
        rig.finish();
    }
    assert_eq!(stale(&rig), None);
    rig.up(0);
    rig.finish();
    assert_eq!(stale(&rig), None);
    let left =
        rig.world.problems().into_iter().find(|it| it.key == "volume/pg/failover/1").unwrap();
    assert!(left.advice.contains("swarm volume rm"), "{left:?}");
}

#[test]
fn returned_node_stays_the_cause_while_services_recover() {
    let mut rig = database();
    let web = web(&mut rig, |it| depend(it, "db"));
    lose_first_node(&mut rig);
    fail_check(&mut rig, web);
    rig.wait(600 * SECOND);
    let down = root(&rig, Unhealthy);

    rig.up(0);
    rig.wait(60 * SECOND);

    let back = root(&rig, Unhealthy);
    assert_eq!((back.kind, back.key), (Recovering, down.key));
    rig.wait(120 * SECOND);
    assert_eq!(root(&rig, Unhealthy).kind, Unhealthy);
    assert!(rig.world.problems().iter().all(|it| it.kind != Recovering));
}

#[test]
fn second_loss_is_the_cause_and_not_the_node_that_has_returned() {
    // Tasks are listed by their random ids, which other services shift.
    for others in 0..6 {
        let mut rig = Rig::new(3);
        rig.world.set_history_limit(5);
        for number in 0..others {
            rig.service(&format!("other{number}"), 1, &[], |_| {});
        }
        let web = rig.service("web", 1, &[], route);
        rig.run();
        let first = rig.world.wanted_in(web, 1).node.unwrap();
        rig.world.down(first);
        rig.wait(30 * SECOND);
        rig.run();
        rig.up(rig.nodes.iter().position(|it| *it == first).unwrap());
        rig.wait(70 * SECOND);

        rig.world.down(rig.world.wanted_in(web, 1).node.unwrap());
        rig.wait(SECOND);
        fail_requests(&mut rig, web);

        assert_eq!(root(&rig, RouteFailing).kind, NodeDown, "{others}");
    }
}

#[test]
fn returned_node_is_not_the_cause_of_a_service_that_has_given_up() {
    let mut rig = database();
    let web = web(&mut rig, |it| {
        depend(it, "db");
        it.task.restart.max_attempts = 1;
    });
    lose_first_node(&mut rig);
    rig.up(0);
    rig.wait(SECOND);

    rig.crash(web);
    rig.wait(SECOND);
    rig.crash(web);
    rig.wait(60 * SECOND);

    assert_eq!(root(&rig, ShortOfTasks).kind, ShortOfTasks);
}

#[test]
fn services_that_need_each_other_are_one_incident() {
    let mut rig = Rig::new(3);
    let api = rig.service("api", 1, &[], |_| {});
    let web = web(&mut rig, |it| depend(it, "api"));
    rig.world.update(api, |it| depend(it, "web"));
    rig.run();

    fail_check(&mut rig, api);
    fail_check(&mut rig, web);

    assert_eq!(root(&rig, Unhealthy).object, "api");
}

#[test]
fn crash_loop_of_a_needed_service_is_no_cause_while_another_slot_serves() {
    for (replicas, expected) in [(1, "api"), (3, "web")] {
        let mut rig = Rig::new(3);
        let api = rig.service("api", replicas, &[], |_| {});
        let web = web(&mut rig, |it| depend(it, "api"));

        for _ in 0..4 {
            rig.world.report(rig.world.wanted_in(api, 1).id, TaskState::Failed);
            rig.run();
            rig.wait(SECOND);
        }
        fail_check(&mut rig, web);

        assert!(rig.world.problems().iter().any(|it| it.kind == CrashLoop), "{replicas}");
        assert_eq!(root(&rig, Unhealthy).object, expected);
    }
}
