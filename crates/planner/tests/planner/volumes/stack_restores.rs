//! Restores from history and old copies, and of a stack on several nodes.

use swarm_access::Caller;
use swarm_planner::{
    AdmissionContext, ChoiceRequest, ConflictPolicy, ImageReadings, ReplacedBinds,
    StackRestoreRequest, admit_restore, choose_states, obsolete_copies, volume_jobs,
};
use swarm_types::history::{RestoreSource, SnapshotReason};
use swarm_types::object::volume_operation::OperationKind::{Failover, Restore};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::timeline::{SavedState, StateKind, Subject, Target, VolumeSnapshot};
use swarm_types::volume_policy::HISTORY_LABEL;
use swarm_types::{Change, OperationId, ServiceId, Timestamp};
use testkit::objects::{history_source, stack_restore};

use super::agents::failed;
use super::operations::{HOUR, SECOND, assert_has};
use super::{Rig, constrain};

const VOLUMES: [&str; 2] = ["pg", "files"];

/// A stack without a backup repository. Each node runs one service, and the last one has no volume.
fn shop() -> (Rig, [ServiceId; 3]) {
    let mut rig = Rig::new(3);
    let services = [0, 1, 2].map(|node| {
        let mounts = Vec::from_iter(VOLUMES.get(node).copied());
        rig.service(&format!("s{node}"), 1, &mounts, |spec| {
            spec.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
            constrain(spec, node);
        })
    });
    rig.finish();
    VOLUMES.iter().for_each(|name| rig.store_backup(name, &[1000]));
    (rig, services)
}

fn start(rig: &mut Rig, stack: &str, sources: &[RestoreSource]) -> Result<OperationId, String> {
    let id = rig.ids.draw();
    let request = StackRestoreRequest {
        id,
        stack: stack_restore(stack),
        sources: sources.to_vec(),
        force: false,
    };
    let cx = AdmissionContext {
        view: &rig.world.view(),
        caller: &Caller::local_admin(),
        policy: &ConflictPolicy::default(),
        images: &ImageReadings::new(),
        binds: &ReplacedBinds::new(),
        now: rig.world.now,
    };
    let plan = admit_restore(cx, request, &mut rig.ids).map_err(|it| it.to_string())?;
    rig.commit(plan.start);
    Ok(id)
}

/// Lets one node make its copies.
fn prepare(rig: &mut Rig, number: usize) {
    let node = rig.nodes[number];
    let job = volume_jobs(&rig.world.view(), node).remove(0);
    let report = rig.perform(node, &job).expect("it has work");
    rig.send(node, job.id, &report);
    rig.world.settle();
}

fn generations(rig: &Rig) -> [u64; 2] {
    VOLUMES.map(|it| rig.status(it).volume.generation)
}

#[test]
fn stack_stops_once_all_nodes_are_ready_and_switches_once_all_tasks_have_ended() {
    let (mut rig, services) = shop();
    let tasks = services.map(|it| rig.world.wanted(it)[0].id);
    start(&mut rig, "shop", &VOLUMES.map(history_source)).unwrap();

    prepare(&mut rig, 0);
    assert_eq!(services.map(|it| rig.nodes_of(it)), [[0], [1], [2]]);

    prepare(&mut rig, 1);
    for task in tasks {
        assert_eq!(generations(&rig), [1, 1]);
        assert!(services.iter().all(|it| rig.world.wanted(*it).is_empty()));
        rig.step(&rig.world.task(task));
        rig.world.pass(SECOND);
        rig.world.settle();
    }
    assert_eq!(generations(&rig), [2, 2]);
    rig.finish();
    assert_eq!(services.map(|it| rig.nodes_of(it)), [[0], [1], [2]]);
    assert_eq!([0, 1].map(|it| rig.writes(rig.nodes[it], VOLUMES[it])[0]), [1000, 1000]);
}

#[test]
fn failure_keeps_all_data_and_starts_the_services_again() {
    type Failure = fn(&mut Rig);
    let failures: [(&str, Failure); 5] = [
        ("cancelled", |rig| _ = rig.cancel("files")),
        ("disk", |rig| rig.send(rig.nodes[1], rig.operation("pg").id, &failed("disk"))),
        ("does not have the copy", |rig| {
            rig.edit_disk(1, |it| it.retain(|name, _| name == "files"))
        }),
        ("has not stopped", |rig| rig.world.pass(HOUR)),
        ("n1 is down", |rig| {
            rig.world.down(rig.nodes[1]);
            rig.world.settle();
            rig.up(1);
        }),
    ];
    for (error, fail) in failures {
        let (mut rig, services) = shop();
        start(&mut rig, "shop", &VOLUMES.map(history_source)).unwrap();
        prepare(&mut rig, 0);
        prepare(&mut rig, 1);

        fail(&mut rig);
        rig.finish();

        assert_has(&rig.error("pg", Restore), error);
        assert_eq!(generations(&rig), [1, 1], "{error}");
        assert_eq!(services.map(|it| rig.nodes_of(it)), [[0], [1], [2]], "{error}");
        assert_eq!(rig.disks[&rig.nodes[0]].len(), 1, "the unused copy is removed: {error}");
    }
}

#[test]
fn user_can_replace_a_restore_that_has_stopped_the_services() {
    let (mut rig, services) = shop();
    start(&mut rig, "shop", &VOLUMES.map(history_source)).unwrap();
    prepare(&mut rig, 0);
    prepare(&mut rig, 1);
    let view = rig.world.view();
    assert!(view.service(&services[0]).unwrap().is_stopped());

    let mut changes = vec![Change::Origin(Box::default())];
    for name in VOLUMES {
        let mut activity = rig.status(name).volume.activity.clone();
        activity.operation.as_mut().unwrap().id = OperationId::MAX;
        changes.push(Change::SetVolumeActivity(rig.id(name), Box::new(activity)));
    }

    view.after(&changes).unwrap();
}

#[test]
fn replaced_copy_joins_the_history_or_stays_and_one_id_names_both() {
    let (mut rig, _) = shop();
    rig.label("pg", HISTORY_LABEL, "1h").unwrap();
    let id = start(&mut rig, "shop", &VOLUMES.map(history_source)).unwrap();
    rig.work();
    rig.run();
    rig.wait(SECOND);

    let [pg, files] = [0, 1].map(|it| obsolete_copies(&rig.world.view(), rig.nodes[it]));
    let kept = pg[0].keep_as.as_ref().unwrap();
    assert_eq!((kept.id, kept.reason, kept.generation), (id, SnapshotReason::Replaced, 1));
    assert_eq!(files, []);

    rig.finish();
    let undo = VOLUMES.map(|it| RestoreSource { id: id.to_string(), ..history_source(it) });
    start(&mut rig, "shop", &undo).unwrap();
    assert_eq!(
        VOLUMES.map(|it| rig.operation(it).restore.unwrap().old_copy.is_some()),
        [false, true]
    );
}

#[test]
fn sources_that_cannot_work_are_refused() {
    let (mut rig, _) = shop();
    let pg = || history_source("pg");
    for (stack, sources, error) in [
        ("shop", vec![], "1 to 128 volumes"),
        ("shop", vec![pg(), pg()], "each once"),
        ("bank", vec![pg()], "not part of stack bank"),
        ("shop", vec![RestoreSource { id: "../x".into(), ..pg() }], "invalid snapshot id"),
        ("shop", vec![RestoreSource { node: Some(rig.nodes[2]), ..pg() }], "cannot run service s0"),
        ("shop", vec![RestoreSource::backup("pg", "ab")], "repository"),
    ] {
        assert_has(&start(&mut rig, stack, &sources).unwrap_err(), error);
    }
}

#[test]
fn snapshot_on_another_node_takes_the_whole_group_or_is_refused() {
    let (mut rig, _) = Rig::with_database(&["pg", "wal"]);
    let mut restore = |with_group| {
        rig.start(Restore, "pg", Some(1), |it| {
            it.source = Some(history_source("pg"));
            it.with_group = with_group;
        })
    };

    assert_has(&restore(false).unwrap_err(), "apart from volume wal");
    assert_eq!(restore(true), Ok(Vec::new()));
    assert_eq!(rig.operation("wal").restore.unwrap().source.volume, "wal");
}

#[test]
fn restore_of_one_volume_names_the_others_of_its_stack() {
    let (mut rig, _) = shop();

    let warnings = rig.start(Restore, "pg", None, |it| it.source = Some(history_source("pg")));

    let warnings = warnings.unwrap().concat();
    assert_has(&warnings, "may no longer match the data in files");
    assert_has(&warnings, "also sets aside the later writes to files");
}

#[test]
fn restore_of_a_volume_on_a_lost_host_does_not_suggest_rewinding_its_stack() {
    let (mut rig, services) = shop();
    rig.world.down(rig.nodes[0]);
    rig.world.update(services[0], |spec| constrain(spec, 1));
    rig.run();

    let source = RestoreSource { node: Some(rig.nodes[1]), ..history_source("pg") };
    let warnings = rig.start(Restore, "pg", Some(1), |it| {
        it.source = Some(source);
        it.force = true;
    });

    let warnings = warnings.unwrap().concat();
    assert_has(&warnings, "may no longer match the data in files");
    assert!(!warnings.contains("stack restore"), "{warnings}");
}

#[test]
fn removed_stack_gets_its_removed_volume_back() {
    let (mut rig, services) = shop();
    rig.world.change_all(services.map(Change::RemoveService).into());
    rig.finish();
    rig.world.change(Change::RemoveVolume(rig.id("pg")));
    rig.edit_disk(0, |disk| disk.clear());
    let source = RestoreSource { node: Some(rig.nodes[0]), ..history_source("pg") };

    start(&mut rig, "shop", &[source]).unwrap();
    rig.finish();

    assert_eq!(rig.writes(rig.nodes[0], "pg"), [1000]);
    assert_eq!(rig.status("pg").volume.stack, "shop");
}

#[test]
fn old_copy_on_another_node_stays_and_does_not_keep_a_removed_volume_away() {
    let (mut rig, services) = shop();
    rig.world.change_all(services.map(Change::RemoveService).into());
    rig.finish();
    rig.world.change(Change::RemoveVolume(rig.id("pg")));
    let old = rig.disks[&rig.nodes[0]]["pg"].clone();
    let sources = [RestoreSource { node: Some(rig.nodes[0]), ..history_source("pg") }];
    assert_has(&start(&mut rig, "shop", &sources).unwrap_err(), "volume pg exists on n0");
    rig.edit_disk(0, |disk| disk.clear());
    rig.create_on(2, "pg");
    assert_has(&start(&mut rig, "shop", &sources).unwrap_err(), "volume pg exists on n2");
    rig.edit_disk(2, |disk| _ = disk.insert("pg".to_owned(), old.clone()));

    start(&mut rig, "shop", &sources).unwrap();
    rig.finish();
    let db = rig.service("db", 1, &["pg"], |_| {});
    rig.wait(HOUR);
    rig.finish();

    assert_eq!((rig.nodes_of(db), rig.writes(rig.nodes[0], "pg")[0]), (vec![0], 1000));
    assert_eq!(rig.disks[&rig.nodes[2]]["pg"], old);
}

#[test]
fn host_that_dies_just_after_a_restore_is_recovered_from_the_history_on_its_standby() {
    let (mut rig, _) = Rig::with_standby();
    rig.label("pg", HISTORY_LABEL, "1h").unwrap();
    rig.finish();
    let standby = rig.standby().node;
    let now = |rig: &Rig| rig.status("pg").volume.meta.wall_time(rig.world.now);
    let [good, bad] = [20, 10].map(|age| {
        let time = Timestamp(now(&rig).0 - age);
        let saved = VolumeSnapshot { id: age.to_string(), time, ..VolumeSnapshot::default() };
        SavedState {
            stack: rig.status("pg").volume.stack.clone(),
            kind: StateKind::History(SnapshotReason::Periodic),
            node: Some(standby),
            generation: Some((rig.id("pg"), rig.status("pg").volume.generation)),
            backup: None,
            ..SavedState::of_backup("pg", saved)
        }
    });
    rig.store_backup("pg", &[1000]);
    let source = RestoreSource { taken_at: Some(good.until), ..history_source("pg") };
    rig.start(Restore, "pg", None, |it| it.source = Some(source)).unwrap();
    let generation = rig.status("pg").volume.generation;
    // The host dies between the switch and the next standby round.
    let has_switched = (0..10).any(|_| {
        rig.work();
        rig.run();
        rig.status("pg").volume.generation > generation
    });
    assert!(has_switched);
    rig.wait(SECOND);
    assert_eq!(rig.activity("pg").standby, None);

    rig.world.down(rig.nodes[0]);

    assert_has(&rig.problem("pg"), "`swarm volume restore --at now --node ");
    assert_has(&format!("{:?}", rig.world.problems()), "volume restore --force --at now --node ");
    let refusal = rig.start(Failover, "pg", None, |it| it.force = true).unwrap_err();
    assert_has(&refusal, "from the history on ");
    let request = ChoiceRequest {
        subject: Subject::Volume("pg".to_owned()),
        target: Target::At(now(&rig).after(SECOND)),
        node: Some(standby),
        states: vec![good.clone(), bad],
        gaps: Vec::new(),
    };
    assert_eq!(choose_states(&rig.world.view(), &request, &|_| true).unwrap().states, [good]);
}

#[test]
fn choice_names_no_volume_that_the_caller_may_not_read() {
    let (rig, _) = shop();
    let time = Timestamp(i64::MAX);
    let saved = VolumeSnapshot {
        id: "4f1c09ab".to_owned(),
        time,
        stack: "shop".to_owned(),
        ..VolumeSnapshot::default()
    };
    let request = ChoiceRequest {
        subject: Subject::Stack("shop".to_owned()),
        target: Target::At(time),
        node: None,
        states: vec![SavedState::of_backup("pg", saved)],
        gaps: Vec::new(),
    };

    for (may_read, expected) in [(true, vec!["files"]), (false, Vec::new())] {
        let choice = choose_states(&rig.world.view(), &request, &|_| may_read).unwrap();

        assert_eq!(Vec::from_iter(choice.unchanged.iter().map(|it| it.volume.as_str())), expected);
    }
}
