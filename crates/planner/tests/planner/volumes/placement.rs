//! Tasks follow their data, or wait and say why.

use std::time::Duration;

use swarm_planner::{Verdict, VolumeState, explain, image_volumes, moves, scope_change};
use swarm_types::fault::Filter;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::Driver;
use swarm_types::spec::mount::VolumeOptions;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_types::{Change, ServiceId, StopNotice, TaskState};

use super::{Rig, compose_rules, constrain, mount, mounts_of};

const JOB: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

fn force(spec: &mut ServiceSpec) {
    spec.task.force_update += 1;
}

fn start_first(spec: &mut ServiceSpec) {
    spec.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
}

#[test]
fn every_replacement_runs_on_the_node_of_the_volume() {
    type Replace = fn(&mut Rig, ServiceId) -> ServiceId;
    let cases: [(&str, Replace); 6] = [
        ("update", |rig, db| {
            rig.world.update(db, force);
            db
        }),
        ("rollback", |rig, db| {
            rig.world.update(db, force);
            rig.run();
            rig.world.change(Change::RollbackService(
                db,
                Box::new(UpdateStatus::new(UpdateState::RollbackStarted, rig.world.now)),
            ));
            db
        }),
        ("crash", |rig, db| {
            rig.crash(db);
            db
        }),
        ("scale to 0 and back", |rig, db| {
            rig.world.scale(db, 0);
            rig.run();
            rig.world.scale(db, 1);
            db
        }),
        ("remove and create", |rig, db| {
            rig.world.change(Change::RemoveService(db));
            rig.run();
            rig.service("other", 1, &["pg"], |_| {})
        }),
        ("job", |rig, _| rig.service("dump", 1, &["pg:ro"], |spec| spec.mode = JOB)),
    ];
    for (name, replace) in cases {
        let mut rig = Rig::new(3);
        let (db, home) = rig.database();
        let old = rig.world.wanted_in(db, 1).id;

        let service = replace(&mut rig, db);
        rig.run();

        assert_eq!(rig.nodes_of(service), [home], "{name}");
        assert_ne!(rig.world.wanted_in(service, 1).id, old, "{name}");
        assert_eq!(rig.starts["pg"].len(), 1, "{name}");
    }
}

#[test]
fn task_waits_for_an_unavailable_node_and_runs_when_it_is_back() {
    type Fault = fn(&mut Rig, ServiceId, usize);
    let cases: [(&str, &str, Fault); 4] = [
        ("which is down", "swarm volume adopt pg", |rig, _, home| rig.world.down(rig.nodes[home])),
        ("which is drained", "--availability active", |rig, _, home| {
            rig.world.set_availability(rig.nodes[home], Availability::Drain);
        }),
        ("which is paused", "--availability active", |rig, db, home| {
            rig.world.set_availability(rig.nodes[home], Availability::Pause);
            rig.crash(db);
        }),
        ("whose host shuts down", "swarm volume adopt pg", |rig, _, home| {
            rig.world.stop(rig.nodes[home], StopNotice::Host);
        }),
    ];
    for (cause, way_out, fault) in cases {
        let mut rig = Rig::new(3);
        let (db, home) = rig.database();

        fault(&mut rig, db, home);
        for _ in 0..3 {
            rig.run();
            rig.world.pass(Duration::from_secs(20));
        }

        let reason = rig.reason(db);
        assert!(reason.starts_with(&format!("volume pg is on n{home}, {cause}; ")), "{reason}");
        // A reset is the last resort, and only for a host that may be lost.
        let (gentler, reset) = reason.split_once("volume reset").unwrap_or((&reason, ""));
        assert!(gentler.contains(way_out), "{reason}");
        assert_eq!(reset.contains("starts empty"), cause == "which is down", "{reason}");
        assert_eq!((rig.nodes_of(db), rig.status("pg").state), (vec![], VolumeState::Unavailable));
        let waiting = rig.world.wanted(db).pop().expect("a task waits");
        for it in explain(&rig.world.view(), &waiting, rig.world.now) {
            assert_eq!((it.verdict, &it.detail), (Verdict::Refused(Filter::Volume), &reason));
        }
        rig.up(home);
        rig.world.set_availability(rig.nodes[home], Availability::Active);
        rig.run();
        assert_eq!(rig.nodes_of(db), [home], "{cause}");
    }
}

#[test]
fn volume_without_data_follows_the_next_task() {
    for is_down in [false, true] {
        let mut rig = Rig::new(2);
        let db = rig.service("db", 1, &["pg"], |_| {});
        rig.world.settle();
        let first = rig.world.wanted_in(db, 1);
        let node = first.node.expect("it is assigned");

        if is_down {
            rig.world.down(node);
        } else {
            rig.world.report(first.id, TaskState::Rejected);
            rig.world.set_availability(node, Availability::Pause);
        }
        rig.run();

        assert_eq!(rig.nodes_of(db), [1 - rig.number(node)], "{is_down}");
    }
}

#[test]
fn group_gets_the_node_that_suits_all_of_its_services() {
    type Need = fn(&mut ServiceSpec);
    let cases: [Need; 2] = [
        |spec| constrain(spec, 2),
        // With that of the first service, this exceeds the 8 GiB of the other nodes.
        |spec| spec.task.resources.reservations.memory_bytes = 6 << 30,
    ];
    for need in cases {
        let mut rig = Rig::new(3);
        rig.world.up_as(rig.nodes[2], |it| {
            it.hostname = "n2".into();
            it.memory_bytes = 16 << 30;
        });
        rig.service("load", 4, &[], |spec| constrain(spec, 2));
        let a = rig.service("a", 1, &["v1"], |spec| {
            spec.task.resources.reservations.memory_bytes = 3 << 30;
        });
        let b = rig.service("b", 2, &["v1", "v2"], |_| {});
        let c = rig.service("c", 1, &["v2"], need);
        rig.run();

        assert_eq!([a, b, c].map(|it| rig.nodes_of(it)), [vec![2], vec![2, 2], vec![2]]);
    }
}

#[test]
fn group_that_no_node_suits_waits_as_a_whole() {
    let mut rig = Rig::new(2);
    let a = rig.service("a", 1, &["v1"], |spec| constrain(spec, 0));
    rig.service("b", 1, &["v1"], |spec| constrain(spec, 1));

    rig.run();

    assert!(rig.reason(a).starts_with("all tasks of a, b share volumes"), "{}", rig.reason(a));
    assert!(rig.starts.is_empty());
}

#[test]
fn default_scope_follows_from_the_service_and_the_name() {
    use VolumeScope::{PerNode, Single};
    type Edit = fn(&mut ServiceSpec);
    let external: Edit = |spec| {
        let options = [("type".to_owned(), "nfs".to_owned())].into();
        let driver = Some(Driver { options, ..Driver::default() });
        mounts_of(spec)[0].volume = Some(VolumeOptions { driver, ..VolumeOptions::default() });
    };
    let global: Edit = |spec| spec.mode = ServiceMode::Global;
    let none: Edit = |_| {};
    // Source, replicas; the tracked volumes, and the number of nodes with tasks.
    for (source, replicas, edit, expected, nodes) in [
        ("pg", 1, none, &[("pg", Single)][..], 1),
        ("pg", 2, none, &[("pg", PerNode)], 2),
        ("pg", 2, compose_rules, &[("pg", Single)], 1),
        ("pg", 1, global, &[("pg", PerNode)], 2),
        ("pg:per-node", 1, none, &[("pg", PerNode)], 1),
        ("pg:single", 2, none, &[("pg", Single)], 1),
        ("pg{{.Task.Slot}}", 2, none, &[("pg1", Single), ("pg2", Single)], 2),
        ("{{.Service.Name}}", 1, none, &[("db", Single)], 1),
        ("pg{{.Task.Slot}}", 1, global, &[], 2),
        ("pg{{.Node.Hostname}}", 2, none, &[], 2),
        ("pg{{.Task.ID}}", 2, none, &[], 2),
        ("", 2, none, &[], 2),
        ("", 2, compose_rules, &[("db.1.data", Single), ("db.2.data", Single)], 2),
        ("pg", 2, external, &[], 2),
    ] {
        let mut rig = Rig::new(2);

        let db = rig.service("db", replicas, &[source], edit);
        rig.run();

        let view = rig.world.view();
        let found: Vec<_> = view.volumes_with_prefix("").map(|it| (it.name(), it.scope)).collect();
        assert_eq!(found, expected, "{source} {replicas}");
        let used = std::collections::BTreeSet::from_iter(rig.nodes_of(db));
        assert_eq!(used.len(), nodes, "{source} {replicas}");
    }
}

#[test]
fn per_node_volume_prefers_its_last_node_and_fails_over() {
    let mut rig = Rig::new(3);
    let cache = rig.service("cache", 1, &["pg:per-node"], |_| {});
    rig.run();
    let home = rig.nodes_of(cache)[0];
    rig.service("load", 3, &[], |spec| constrain(spec, home));
    rig.world.scale(cache, 0);
    rig.run();
    rig.world.scale(cache, 1);
    rig.run();
    assert_eq!(rig.nodes_of(cache), [home], "it has the only copy");
    (0..3).for_each(|node| rig.create_on(node, "pg"));
    rig.world.update(cache, force);
    rig.run();
    assert_eq!(rig.nodes_of(cache), [home], "the slot ran there");

    rig.world.down(rig.nodes[home]);
    rig.run();

    assert!(matches!(rig.nodes_of(cache)[..], [other] if other != home));
}

#[test]
fn volume_with_options_of_its_node_keeps_tasks_on_the_nodes_that_have_it() {
    let mut rig = Rig::new(3);
    for node in [0, 2] {
        rig.create_on(node, "nfs");
        rig.edit_disk(node, |disk| disk.values_mut().for_each(|it| it.is_unmanaged = true));
    }
    let db = rig.service("db", 1, &["nfs"], |_| {});
    rig.run();
    let first = rig.nodes_of(db)[0];

    rig.world.down(rig.nodes[first]);
    rig.run();
    assert_eq!(rig.nodes_of(db), [2 - first]);
    rig.world.down(rig.nodes[2 - first]);
    rig.run();

    assert!(
        rig.reason(db).starts_with("volume nfs was created with options"),
        "{}",
        rig.reason(db)
    );
}

#[test]
fn start_first_becomes_stop_first_for_two_writers_of_one_copy() {
    for (source, overlaps) in
        [("pg", false), ("pg:ro", true), ("pg:per-node", false), ("pg{{.Task.ID}}", true)]
    {
        let mut rig = Rig::new(1);
        let db = rig.service("db", 1, &[source], start_first);
        rig.run();
        let old = rig.world.wanted_in(db, 1).id;

        rig.world.update(db, force);
        rig.world.settle();
        let new = rig.world.tasks(db).pop().expect("a successor").id;
        rig.world.report(new, TaskState::Ready);
        rig.world.settle();

        let desired = [old, new].map(|task| rig.world.task(task).desired);
        let stop_first = [TaskState::Shutdown, TaskState::Ready];
        assert_eq!(
            desired,
            if overlaps { [TaskState::Running; 2] } else { stop_first },
            "{source}"
        );
    }
}

#[test]
fn change_of_scope_restarts_no_task_and_keeps_the_copy_in_use() {
    let mut rig = Rig::new(3);
    let (db, home) = rig.database();
    let task = rig.world.wanted_in(db, 1).id;
    rig.create_on((home + 1) % 3, "pg");

    for (source, scope) in [("pg:per-node", VolumeScope::PerNode), ("pg", VolumeScope::Single)] {
        rig.world.update(db, |spec| mounts_of(spec)[0] = mount(source));
        rig.world.change(scope_change(&rig.world.view(), &rig.status("pg").volume, scope));
        rig.run();
        assert_eq!((rig.world.wanted_in(db, 1).id, rig.status("pg").volume.scope), (task, scope));
    }
    rig.crash(db);

    assert_eq!(rig.nodes_of(db), [home]);
}

#[test]
fn volume_of_an_image_holds_its_slot_under_the_rules_of_compose() {
    let mut rig = Rig::new(2);
    let db = rig.service("db", 1, &[], compose_rules);
    let plain = rig.service("plain", 1, &[], |_| {});
    rig.world.settle();
    let declare = |rig: &mut Rig, service| {
        let task = rig.world.wanted_in(service, 1);
        image_volumes(&rig.world.view(), &task, &["/var/lib/db".to_owned()], &mut rig.ids)
    };
    assert!(declare(&mut rig, plain).is_err());
    for change in declare(&mut rig, db).expect("it has the rules of Compose") {
        rig.world.change(change);
    }
    rig.run();
    let home = rig.nodes_of(db)[0];
    rig.service("load", 4, &[], |spec| constrain(spec, home));
    rig.world.change(Change::RemoveService(plain));

    rig.world.update(db, force);
    rig.run();

    assert_eq!(rig.nodes_of(db), [home]);
    let task = rig.world.wanted_in(db, 1);
    assert!(task.mounts_volume("db.1.var-lib-db"), "{task:?}");
    assert_eq!(moves(&rig.world.view(), 10), [], "rebalancing leaves it there");
}

#[test]
fn reservations_of_running_services_count_once_when_they_get_a_shared_volume() {
    let mut rig = Rig::new(1);
    let reserve = |spec: &mut ServiceSpec| spec.task.resources.reservations.memory_bytes = 4 << 30;
    let services = ["a", "b"].map(|name| rig.service(name, 1, &[], reserve));
    rig.run();

    services.iter().for_each(|it| rig.world.update(*it, |spec| mounts_of(spec).push(mount("v1"))));
    rig.run();

    assert!(services.iter().all(|it| rig.world.wanted_in(*it, 1).mounts_volume("v1")));
}

#[test]
fn anonymous_volume_stays_with_a_service_that_loses_the_rules_of_compose() {
    for is_of_image in [false, true] {
        let mut rig = Rig::new(2);
        let db = rig.service("db", 1, &[""], compose_rules);
        rig.run();

        rig.world.update(db, |spec| {
            spec.annotations.labels.clear();
            mounts_of(spec).retain(|_| !is_of_image);
            force(spec);
        });
        rig.run();

        let task = rig.world.wanted_in(db, 1);
        assert!(task.spec().force_update == 1 && task.mounts_volume("db.1.data"), "{task:?}");
        let view = rig.world.view();
        let old = &view.service(&db).expect("it exists").spec;
        let mut new = old.clone();
        *mounts_of(&mut new) = vec![mount("data")];
        let review = swarm_planner::review_volumes(&view, db, Some(old), &new);
        let warnings = review.expect("it is accepted").warnings.lines();
        assert!(warnings.iter().any(|it| it.contains("stays in volume db.1.data")), "{warnings:?}");
    }
}

#[test]
fn existing_volume_gets_the_slot_that_names_it() {
    let mut rig = Rig::new(1);
    let first = rig.service("first", 1, &["pg2"], |_| {});
    rig.run();
    rig.world.change(Change::RemoveService(first));
    rig.run();

    rig.service("db", 2, &["pg{{.Task.Slot}}"], |_| {});
    rig.run();

    assert_eq!(rig.status("pg2").services, ["db"]);
}
