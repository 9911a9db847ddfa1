//! The forecast of the loss of a node, and the severity of a real loss.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_planner::{Observations, Urgency, forecast, image_uses};
use swarm_types::forecast::LossEffect::{Degraded, FailsOver, Impaired, Moves, Stops, Unaffected};
use swarm_types::forecast::ServiceForecast;
use swarm_types::problem::{ProblemKind, Severity};
use swarm_types::spec::service::{UpdateConfig, UpdateOrder};

use super::auto_failover::protected;
use super::causes::{depend, route};
use super::operations::assert_has;
use super::restores::saved;
use super::{Rig, constrain};

/// `voters` is 0 for a cluster without a quorum.
fn without(rig: &Rig, number: usize, voters: usize, service: &str) -> ServiceForecast {
    let view = rig.world.view();
    let observed = Observations { voters, ..rig.world.observations() };
    let all = forecast(&view, &observed, view.node(&rig.nodes[number]).expect("a node"));
    all.services.into_iter().find(|it| it.name == service).expect("it is listed")
}

#[test]
fn forecast_equals_the_real_loss_of_each_node() {
    for lost in 0..3 {
        let mut rig = Rig::new(3);
        let (db, home) = rig.database();
        let web = rig.service("web", 3, &[], |it| it.task.restart.delay = Duration::from_secs(5));
        let large = rig
            .service("large", 3, &[], |it| it.task.resources.reservations.memory_bytes = 5 << 30);
        let members = rig.service("etcd", 3, &["etcd-{{.Task.Slot}}"], |_| {});
        rig.run();
        let of_db = if lost == home { (Stops, 0) } else { (Unaffected, 1) };
        let cases = [
            ("db", db, of_db),
            ("web", web, (Moves, 3)),
            ("large", large, (Degraded, 2)),
            ("etcd", members, (Degraded, 2)),
        ];
        let effects = cases.map(|(name, ..)| without(&rig, lost, 1, name).effect);
        assert_has(&without(&rig, lost, 1, "large").detail, "insufficient resources");
        assert_eq!(without(&rig, home, 1, "db").data_loss, "all");

        rig.world.down(rig.nodes[lost]);
        rig.run();
        rig.wait(Duration::from_secs(10));

        for ((name, id, expected), effect) in cases.into_iter().zip(effects) {
            assert_eq!((effect, rig.nodes_of(id).len()), expected, "{name} without n{lost}");
        }
        let problems = rig.world.problems();
        let faults = problems.iter().filter(|it| it.severity == Severity::Fault);
        let faults: Vec<&str> = faults.map(|it| it.object.as_str()).collect();
        if lost == home {
            assert_eq!(faults, [format!("n{home}").as_str(), "pg", "db", "load"])
        } else {
            assert!(faults.is_empty(), "{problems:?}")
        }
    }
}

#[test]
fn nothing_moves_without_a_quorum_and_leases_end() {
    let (mut rig, ..) = saved(60);
    let web = rig.service("web", 1, &[], |_| {});
    rig.service("far", 1, &[], |it| constrain(it, 1));
    rig.run();

    assert_eq!(without(&rig, rig.nodes_of(web)[0], 0, "web").effect, Stops);
    assert_eq!(without(&rig, 0, 0, "far").effect, Unaffected);
    assert_has(&without(&rig, 1, 0, "db").detail, "lease");
    assert_has(&without(&rig, 0, 1, "db").data_loss, "(standby copy)");
}

#[test]
fn loss_of_most_members_is_a_fault() {
    let mut rig = Rig::new(3);
    rig.service("etcd", 3, &["etcd-{{.Task.Slot}}"], |_| {});
    rig.run();

    rig.world.down(rig.nodes[0]);
    rig.run();
    assert_eq!(without(&rig, 1, 1, "etcd").effect, Stops);
    rig.world.down(rig.nodes[1]);
    rig.run();

    let short = rig.world.problems().into_iter().find(|it| it.kind == ProblemKind::ShortOfTasks);
    assert_eq!(short.map(|it| it.severity), Some(Severity::Fault));
}

#[test]
fn unhealthy_member_is_no_survivor() {
    let mut rig = Rig::new(3);
    let etcd = rig.service("etcd", 3, &["etcd-{{.Task.Slot}}"], |_| {});
    rig.run();

    rig.world.report_health(rig.world.wanted_in(etcd, 2).id, swarm_types::TaskState::Running, true);

    let found = without(&rig, rig.nodes_of(etcd)[0], 1, "etcd");
    assert_eq!((found.effect, found.data_loss.as_str()), (Stops, "a member's copy"));
}

#[test]
fn members_on_one_node_lose_all_data() {
    let mut rig = Rig::new(2);
    rig.service("etcd", 3, &["etcd-{{.Task.Slot}}"], |it| constrain(it, 0));
    rig.run();

    assert_eq!(without(&rig, 0, 1, "etcd").data_loss, "all");
}

#[test]
fn detail_says_why_a_volume_would_not_fail_over() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.label("pg", "swarm.volume.standby", "1m").unwrap();
    rig.label("pg", "swarm.volume.auto-failover", "5m").unwrap();

    assert_has(&without(&rig, 0, 1, "db").detail, "no automatic failover: it has no standby copy");
}

#[test]
fn member_that_an_update_restarts_is_a_survivor() {
    let mut rig = Rig::new(3);
    let db = rig.service("db", 3, &["db-{{.Task.Slot}}"], |_| {});
    rig.run();
    rig.wait(Duration::from_secs(120));

    rig.world.update(db, |spec| spec.task.force_update += 1);

    let mut steps = 0;
    loop {
        rig.world.settle();
        for lost in 0..3 {
            assert_eq!(without(&rig, lost, 1, "db").effect, Degraded, "step {steps}, n{lost}");
        }
        let view = rig.world.view();
        if !view.tasks().filter(|it| it.may_run()).any(|it| rig.step(it)) {
            break;
        }
        steps += 1;
    }
    assert!(steps >= 2, "no member has restarted");
}

#[test]
fn task_that_starts_beside_its_predecessor_is_a_survivor() {
    let mut rig = Rig::new(3);
    let web = rig.service("web", 2, &[], |it| {
        it.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..Default::default() });
    });
    rig.run();
    let hosts = rig.nodes_of(web);

    rig.world.update(web, |spec| spec.task.force_update += 1);
    rig.world.settle();

    assert_eq!(rig.world.view().tasks_of_service(&web).count(), 3);
    for lost in hosts {
        assert_eq!(without(&rig, lost, 1, "web").effect, Moves, "without n{lost}");
    }
}

#[test]
fn service_whose_database_stops_or_fails_over_is_impaired() {
    for (fate, (mut rig, _)) in
        [("stops", Rig::with_database(&["pg"])), ("fails over", protected())]
    {
        for (name, needed) in [("api", Some("db")), ("web", Some("api")), ("other", None)] {
            rig.service(name, 1, &[], |spec| {
                constrain(spec, 2);
                needed.into_iter().for_each(|it| depend(spec, it));
            });
        }
        rig.run();

        for name in ["api", "web"] {
            let found = without(&rig, 0, 1, name);
            assert_eq!(found.effect, Impaired, "{name}");
            assert_eq!(found.detail, format!("it depends on db, which {fate}"));
        }
        assert_eq!(without(&rig, 0, 1, "other").effect, Unaffected);
    }
}

#[test]
fn routed_service_is_impaired_by_the_loss_of_the_only_proxy() {
    for (constraints, expected) in [(&["node.hostname==n0"][..], Impaired), (&[], Unaffected)] {
        let mut rig = Rig::new(2);
        let mut cluster = swarm_types::spec::cluster::ClusterSpec::default();
        cluster.https.proxy_constraints = constraints.iter().map(ToString::to_string).collect();
        rig.world.found_as(cluster);
        rig.service("web", 1, &[], |spec| {
            constrain(spec, 1);
            route(spec);
        });
        rig.run();

        assert_eq!(without(&rig, 0, 1, "web").effect, expected);
    }
}

#[test]
fn service_stops_where_its_image_would_be_missing() {
    let (mut rig, db) = protected();
    let home = rig.nodes[rig.nodes_of(db)[0]];
    let web = rig.service("web", 6, &[], |_| {});
    rig.run();
    let view = rig.world.view();
    let effects = |nodes: &[swarm_types::NodeId]| {
        let without_image =
            BTreeMap::from([db, web].map(|id| (id, nodes.iter().copied().collect())));
        let observed = Observations { voters: 3, without_image, ..rig.world.observations() };
        let all = forecast(&view, &observed, view.node(&home).expect("a node")).services;
        ["db", "web"].map(|name| all.iter().find(|it| it.name == name).expect("listed").clone())
    };

    let with_copies = effects(&[home]);
    let without_copies = effects(&rig.nodes);

    assert_eq!(with_copies.map(|it| it.effect), [FailsOver, Moves]);
    without_copies.iter().for_each(|it| assert_has(&it.detail, "no copy of its image"));
    assert_eq!(without_copies.map(|it| it.effect), [Stops, Degraded]);
}

#[test]
fn image_is_needed_on_the_standby_node_and_only_where_constraints_allow() {
    let (mut rig, db) = protected();
    rig.service("far", 1, &[], |it| constrain(it, 1));
    rig.run();
    let view = rig.world.view();

    let uses = Vec::from_iter(image_uses(&view).into_values().flatten());

    let of = |name: &str| uses.iter().find(|it| it.spec.annotations.name == name).unwrap();
    let standby = rig.activity("pg").standby.unwrap().node;
    assert_eq!(of("db").standby_nodes, [standby].into());
    assert_eq!(of("db").task_nodes, [rig.nodes[rig.nodes_of(db)[0]]].into());
    assert_eq!(of("db").urgency, Urgency::Active);
    let eligible = view.nodes().filter(|it| of("far").is_eligible(it)).map(|it| it.id);
    assert_eq!(Vec::from_iter(eligible), [rig.nodes[1]]);
}
