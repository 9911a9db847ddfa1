//! Volumes in the list of problems.

use swarm_types::Change;
use swarm_types::object::volume_operation::OperationKind::{Import, Restore};
use swarm_types::problem::ProblemKind::{
    self, NoBackup, NodeDown, NotSaved, ShortOfTasks, StaleCopy, VolumeUnavailable,
};
use swarm_types::spec::node::Availability;
use swarm_types::volume_policy::{BACKUP_SCHEDULE_LABEL, HISTORY_LABEL};

use super::Rig;
use super::operations::assert_has;
use super::restores::{replace, saved};

impl Rig {
    pub(super) fn lacks_backup(&self, name: &str) -> bool {
        self.world.problems().iter().any(|it| it.text == format!("volume {name} has no backup"))
    }
}

#[test]
fn stack_gets_one_piece_of_advice_until_all_its_volumes_have_a_schedule() {
    let mut rig = Rig::with_repository(1);
    for (name, mounts) in [("db", &["pg", "wal"][..]), ("web", &["files"])] {
        rig.service(name, 1, mounts, |spec| {
            spec.annotations.labels.insert("com.docker.stack.namespace".into(), "shop".into());
            spec.annotations.fields.stack = "shop".to_owned();
        });
    }
    rig.finish();
    let advice = |rig: &Rig| {
        let mut problems = rig.world.problems();
        problems.retain(|it| matches!(it.kind, NoBackup | NotSaved));
        assert!(problems.len() <= 1, "{problems:#?}");
        String::from_iter(problems.iter().map(|it| format!("{}: {}", it.text, it.advice)))
    };
    assert_has(&advice(&rig), "stack shop has unprotected data: volumes files, pg, wal have no");
    assert_has(&advice(&rig), HISTORY_LABEL);

    rig.label("pg", BACKUP_SCHEDULE_LABEL, "@daily").expect("it is valid");
    rig.label("files", HISTORY_LABEL, "24h").expect("it is valid");

    assert_eq!(
        advice(&rig),
        "stack shop has unprotected data: volume files has no backup: run `swarm volume update \
         --label-add swarm.backup.schedule='0 3 * * *' files`, or set that label to off"
    );
    rig.label("files", BACKUP_SCHEDULE_LABEL, "@daily").expect("it is valid");
    assert_eq!(advice(&rig), "");
}

#[test]
fn problems_of_a_volume_and_its_service_name_their_first_cause() {
    type Event = fn(&mut Rig, usize);
    type Found = &'static [(ProblemKind, Option<ProblemKind>)];
    let cases: [(Event, Found); 4] = [
        (|_, _| {}, &[(NoBackup, None)]),
        (|rig, home| rig.create_on(1 - home, "pg"), &[(NoBackup, None), (StaleCopy, None)]),
        (
            |rig, home| rig.world.set_availability(rig.nodes[home], Availability::Drain),
            // The old task serves until the drain gives up on its replacement.
            &[(VolumeUnavailable, None), (NoBackup, None)],
        ),
        (
            |rig, home| rig.world.down(rig.nodes[home]),
            &[
                (NodeDown, None),
                (VolumeUnavailable, Some(NodeDown)),
                (ShortOfTasks, Some(NodeDown)),
                (NoBackup, None),
            ],
        ),
    ];
    for (event, expected) in cases {
        let mut rig = Rig::new(2);
        let db = rig.service("db", 1, &["pg"], |_| {});
        rig.run();
        let home = rig.nodes_of(db)[0];

        event(&mut rig, home);
        rig.run();

        let all = rig.world.problems();
        let kind = |key: &String| all.iter().find(|it| it.key == *key).map(|it| it.kind);
        let found =
            Vec::from_iter(all.iter().map(|it| (it.kind, it.cause.as_ref().and_then(kind))));
        assert_eq!(found, expected, "{all:?}");
        let reset = "`swarm volume reset --force pg` (service db starts empty";
        assert!(all[0].kind != NodeDown || all[0].advice.contains(reset), "{all:?}");
    }
}

#[test]
fn stale_copy_is_listed_with_its_date_and_the_command_that_left_it() {
    type Event = fn(&mut Rig);
    let cases: [(&str, Event); 5] = [
        ("replaced by restore", |rig| _ = replace(rig, Restore, false)),
        ("replaced by import", |rig| _ = replace(rig, Import, false)),
        ("standby copy until restore", |rig| _ = replace(rig, Restore, false)),
        ("replaced by reset", |rig| rig.world.change(Change::ResetVolume(rig.id("pg")))),
        ("replaced by adopt", |rig| {
            let volume = rig.id("pg");
            let node = rig.nodes[1];
            rig.world.change(Change::AdoptVolume { volume, node, name: "archive".to_owned() });
        }),
    ];
    for (reason, event) in cases {
        let (mut rig, db, _) = saved(0);
        rig.world.scale(db, 0);
        rig.finish();

        event(&mut rig);
        rig.finish();

        let texts = String::from_iter(rig.world.problems().into_iter().map(|it| it.text));
        assert_has(&texts, &format!("{reason} on 2001-09-09 01:47 UTC"));
    }
}
