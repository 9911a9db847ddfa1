//! Tasks start only on the current copy of a volume.

use swarm_planner::{VolumeState, scope_change};
use swarm_types::object::volume::{CopyMark, VolumeMount, VolumeScope};
use swarm_types::problem::ProblemKind;
use swarm_types::spec::node::Availability;
use swarm_types::{AssignTask, Change, Reason, TaskState};

use super::{Rig, constrain};

#[test]
fn task_never_starts_without_the_current_copy_until_a_user_resets_it() {
    type Damage = fn(&mut Rig, usize);
    fn mark(rig: &mut Rig, home: usize, edit: fn(&mut CopyMark)) {
        rig.edit_disk(home, |disk| disk.values_mut().flat_map(|it| &mut it.mark).for_each(edit));
    }
    let cases: [(&str, Damage); 7] = [
        ("no longer has it", |rig, home| rig.edit_disk(home, |disk| disk.clear())),
        ("older or different copy", |rig, home| rig.create_on(home, "pg")),
        ("older or different copy", |rig, home| mark(rig, home, |it| it.revision -= 1)),
        ("older or different copy", |rig, home| {
            mark(rig, home, |it| it.revision += 1);
            mark(rig, home, |it| it.revision -= 1);
        }),
        ("if that copy has the data, run `swarm volume adopt pg n", |rig, home| {
            mark(rig, home, |it| it.volume = swarm_types::VolumeId::MIN);
        }),
        ("has a newer copy on", |rig, home| mark(rig, home, |it| it.generation += 4)),
        ("was removed", |rig, home| {
            let node = rig.nodes[home];
            rig.world
                .change(Change::RemoveNode { node, refuse_until: rig.world.now.latest_wall() });
        }),
    ];
    for (cause, damage) in cases {
        let mut rig = Rig::new(3);
        let (db, home) = rig.database();
        rig.world.scale(db, 0);
        rig.run();

        damage(&mut rig, home);
        rig.world.scale(db, 1);
        rig.run();

        let reason = rig.reason(db);
        assert!(reason.contains(cause) && reason.contains(&format!("n{home}")), "{reason}");
        assert_eq!(rig.problem("pg"), reason);
        rig.world.change(Change::ResetVolume(rig.id("pg")));
        rig.run();
        assert_eq!((rig.nodes_of(db).len(), rig.status("pg").state), (1, VolumeState::Ready));
    }
}

#[test]
fn advice_names_the_newest_copy_of_a_volume_that_was_created_again_and_moved() {
    let mut rig = Rig::new(2);
    let (db, home) = rig.database();
    let other = 1 - home;
    rig.world.scale(db, 0);
    rig.run();
    rig.create_on(other, "pg");

    for (node, generation) in [(home, 1), (other, 2)] {
        let id = swarm_types::IdSource::seeded(generation).draw();
        let mark = CopyMark { volume: swarm_types::VolumeId::MIN, generation, id, revision: 1 };
        rig.edit_disk(node, |disk| disk.values_mut().for_each(|it| it.mark = Some(mark)));
    }
    rig.run();

    let problem = rig.problem("pg");
    assert!(problem.contains(&format!("run `swarm volume adopt pg n{other}`")), "{problem}");
}

#[test]
fn state_refuses_another_node_and_another_copy_while_a_task_should_run() {
    let mut rig = Rig::new(2);
    let (db, home) = rig.database();
    let volume = rig.id("pg");
    let other = rig.nodes[1 - home];
    let waiting = rig.service("second", 1, &["pg"], |spec| constrain(spec, 1 - home));
    rig.run();
    let task = rig.world.wanted_in(waiting, 1).id;
    let volumes = vec![VolumeMount { name: "pg".to_owned(), target: "/pg".to_owned() }];
    let generic = Vec::new();
    let message = String::new();

    for change in [
        Change::AssignTask(Box::new(AssignTask {
            task,
            node: other,
            primary: None,
            outlives_primary: false,
            generic,
            volumes,
            message,
        })),
        Change::AdoptVolume { volume, node: other, name: "pg".to_owned() },
        Change::ResetVolume(volume),
        Change::RemoveVolume(volume),
    ] {
        assert!(rig.world.try_change(change.clone()).is_err(), "{change:?}");
    }

    let reason = rig.reason(waiting);
    assert!(
        reason.starts_with(&format!("volume pg is on n{home}: no suitable node (sch")),
        "{reason}"
    );
    assert_eq!(rig.nodes_of(db), [home]);
}

#[test]
fn report_of_another_node_records_no_copy() {
    let mut rig = Rig::new(2);
    let (_, home) = rig.database();
    let before = rig.status("pg").volume;
    let mut forged = rig.disks[&rig.nodes[home]]["pg"].clone();
    forged.mark.iter_mut().for_each(|mark| mark.revision += 9);

    rig.edit_disk(1 - home, |disk| _ = disk.insert("pg".to_owned(), forged));

    assert_eq!(rig.status("pg").volume, before);
}

#[test]
fn existing_volume_decides_the_node_unless_several_suitable_nodes_have_it() {
    for (holders, only, expected) in [
        (&[2][..], None, Ok(2)),
        (&[0], None, Ok(0)),
        (&[0, 2], Some(2), Ok(2)),
        (&[0, 2], None, Err("volume pg exists on several nodes (n0, n2)")),
        (&[0], Some(1), Err("volume pg is on n0: no suitable node")),
    ] {
        let mut rig = Rig::new(3);
        holders.iter().for_each(|node| rig.create_on(*node, "pg"));

        let db = rig
            .service("db", 1, &["pg"], |spec| only.into_iter().for_each(|it| constrain(spec, it)));
        rig.run();

        match expected {
            Ok(node) => assert_eq!(rig.nodes_of(db), [node]),
            Err(reason) => assert!(rig.reason(db).starts_with(reason), "{}", rig.reason(db)),
        }
    }
}

#[test]
fn copy_of_another_cluster_needs_an_adoption() {
    let mut former = Rig::new(1);
    former.database();
    let mut copy = former.disks[&former.nodes[0]]["pg"].clone();
    copy.mark.iter_mut().for_each(|mark| mark.volume = swarm_types::VolumeId::MAX);
    let mut rig = Rig::new(2);
    rig.edit_disk(1, |disk| _ = disk.insert("pg".to_owned(), copy));
    rig.run();
    let is_listed =
        |rig: &Rig| rig.world.problems().iter().any(|it| it.kind == ProblemKind::UnusedVolume);
    assert!(is_listed(&rig));
    let db = rig.service("db", 1, &["pg"], |_| {});
    rig.run();
    assert!(!is_listed(&rig));
    assert!(rig.reason(db).contains("`swarm volume adopt pg n1`"), "{}", rig.reason(db));

    let volume = rig.id("pg");
    let node = rig.nodes[1];
    rig.world.change(Change::AdoptVolume { volume, node, name: "pg".to_owned() });
    rig.run();

    assert_eq!(rig.nodes_of(db), [1]);
}

#[test]
fn removal_of_the_node_with_data_from_before_leads_to_no_empty_start() {
    let mut rig = Rig::new(2);
    rig.create_on(0, "pg");
    let node = rig.nodes[0];
    rig.world.set_availability(node, Availability::Drain);
    let db = rig.service("db", 1, &["pg"], |_| {});
    rig.run();

    rig.world.change(Change::RemoveNode { node, refuse_until: rig.world.now.latest_wall() });
    rig.run();

    assert!(rig.reason(db).starts_with("volume pg is lost: its node n0"), "{}", rig.reason(db));
}

#[test]
fn restored_cluster_waits_for_the_reports_of_its_nodes_or_for_a_user() {
    type Sequel = fn(&mut Rig, usize);
    let cases: [(Sequel, Option<&str>); 5] = [
        (|_, _| {}, Some("has not reported since the restore")),
        (|rig, home| rig.up(1 - home), None),
        (
            |rig, home| {
                let node = rig.nodes[1 - home];
                rig.world
                    .change(Change::RemoveNode { node, refuse_until: rig.world.now.latest_wall() });
            },
            None,
        ),
        (
            |rig, home| {
                let volume = rig.id("pg");
                let node = rig.nodes[home];
                rig.world.change(Change::AdoptVolume { volume, node, name: "pg".to_owned() });
            },
            None,
        ),
        (
            |rig, home| {
                let mut newer = rig.disks[&rig.nodes[home]]["pg"].clone();
                newer.mark.iter_mut().for_each(|mark| mark.generation += 1);
                rig.disks.insert(rig.nodes[1 - home], [("pg".to_owned(), newer)].into());
                rig.up(1 - home);
            },
            Some("has a newer copy on"),
        ),
    ];
    for (sequel, expected) in cases {
        let mut rig = Rig::new(2);
        let (db, home) = rig.database();
        rig.world.scale(db, 0);
        rig.run();
        rig.world.state.forget_sessions().expect("the nodes do not conflict");
        rig.world.dirty.mark(swarm_planner::Scope::All);
        rig.up(home);
        rig.world.scale(db, 1);
        rig.run();

        sequel(&mut rig, home);
        rig.run();

        match expected {
            Some(reason) => assert!(rig.reason(db).contains(reason), "{}", rig.reason(db)),
            None => assert_eq!(rig.nodes_of(db), [home]),
        }
    }
}

#[test]
fn adoption_needs_the_tasks_on_all_other_copies_to_stop() {
    let mut rig = Rig::new(2);
    let db = rig.service("db", 2, &["pg"], |_| {});
    rig.run();
    rig.world.change(scope_change(
        &rig.world.view(),
        &rig.status("pg").volume,
        VolumeScope::Single,
    ));
    let volume = rig.id("pg");
    let retained = rig.world.wanted_in(db, 1);
    let node = retained.node.expect("it runs");
    let adopt = Change::AdoptVolume { volume, node, name: "pg".to_owned() };
    assert!(rig.world.try_change(adopt.clone()).is_err());

    let task = rig.world.wanted_in(db, 2).id;
    let desired = TaskState::Shutdown;
    rig.world.change(Change::SetDesired { task, desired, reason: Reason::Updated });
    rig.world.change(adopt);
    rig.run();

    assert_eq!(
        (rig.world.wanted_in(db, 1).id, rig.nodes_of(db)),
        (retained.id, vec![rig.number(node); 2])
    );
}

#[test]
fn status_offers_an_old_copy_as_such_and_names_a_constraint_that_excludes_the_node() {
    let mut rig = Rig::new(2);
    let (db, home) = rig.database();
    rig.create_on(1 - home, "pg");

    rig.world.update(db, |spec| constrain(spec, 1 - home));
    let excluded = rig.problem("pg");
    rig.world.down(rig.nodes[home]);
    let down = rig.problem("pg");

    assert!(excluded.contains("which the constraints of service db exclude"), "{excluded}");
    assert!(down.contains(&format!("an older or different copy (n{})", 1 - home)), "{down}");
}
