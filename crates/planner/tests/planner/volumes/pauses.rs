//! What follows from a long freeze, and from one that exceeds its limit.

use swarm_planner::{JobReport, announced_pauses};
use swarm_types::fault::CopyFault;
use swarm_types::object::volume_operation::OperationKind::Backup;
use swarm_types::object::volume_operation::OperationPhase::Copying;
use swarm_types::problem::Severity;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::volume_policy::{BACKUP_PATH_LABEL, BACKUP_SCHEDULE_LABEL};

use super::Rig;
use super::agents::done;
use super::operations::{HOUR, SECOND, assert_has};

/// One node with a service for each of the volumes `files` and `pg`, in the stack `shop`.
fn shop() -> Rig {
    let mut rig = Rig::with_repository(1);
    for name in ["files", "pg"] {
        rig.service(name, 1, &[name], |spec| {
            spec.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
        });
        rig.finish();
    }
    rig
}

#[test]
fn backup_past_its_pause_limit_waits_for_the_schedule_and_delays_no_other_group() {
    for estimate in [None, Some(30 * SECOND)] {
        let mut rig = shop();
        for name in ["files", "pg"] {
            rig.label(name, BACKUP_SCHEDULE_LABEL, "0 3 * * *").unwrap();
        }
        rig.wait(2 * HOUR);
        let id = rig.operation("pg").id;
        assert_eq!(rig.operation("files").id, id);
        let fault =
            CopyFault::PlainPauseExceeded { volume: "pg".into(), limit: 20 * SECOND, estimate };

        rig.send(rig.nodes[0], id, &JobReport::Failed(fault.into()));
        rig.run();

        assert_eq!([rig.kind("files"), rig.kind("pg")], [Some(Backup), None]);
        rig.finish();
        // The clock began at 01:46:40.
        rig.wait(23 * HOUR);
        assert_eq!(rig.kind("pg"), None);
        assert_has(&rig.faults("pg"), "pause limit exceeded");
        rig.wait(HOUR);
        assert_eq!(rig.kind("pg"), Some(Backup));
    }
}

#[test]
fn long_pause_is_a_warning_of_its_own_volume_until_it_is_avoided() {
    let warnings = |rig: &Rig| {
        let mut problems = rig.world.problems();
        problems.retain(|it| it.key.ends_with("long_pause"));
        problems
    };
    let mut rig = shop();
    rig.edit_disk(0, |disk| disk.values_mut().for_each(|it| it.is_pooled = false));
    rig.start(Backup, "", None, |it| it.stack = "shop".to_owned()).unwrap();
    let mut report = done(Copying, 2);
    if let JobReport::Done(result) = &mut report {
        result.pauses = vec![2 * SECOND, 7 * SECOND / 2];
    }

    rig.send(rig.nodes[0], rig.operation("pg").id, &report);

    let [warning] = &warnings(&rig)[..] else { panic!("{:?}", warnings(&rig)) };
    assert_eq!(warning.text, "the last backup of volume pg froze its tasks for 3.5 s");
    assert_eq!(warning.severity, Severity::Warning);
    assert_has(&warning.advice, "swarm.volume.history, or save only a dump");
    rig.label("pg", BACKUP_PATH_LABEL, "dumps").unwrap();
    assert_eq!(warnings(&rig), []);
}

#[test]
fn announced_pause_concerns_the_stack_of_the_frozen_tasks_while_their_node_is_up() {
    let mut rig = shop();
    let other = rig.service("other", 1, &[], |_| {});
    rig.finish();
    assert_eq!(announced_pauses(&rig.world.view()), []);

    rig.edit_disk(0, |disk| disk.get_mut("pg").unwrap().announced_pause = 20 * SECOND);

    let view = rig.world.view();
    let [pause] = &announced_pauses(&view)[..] else { panic!("expected one pause") };
    let files = view.service_by_name("files").unwrap().id;
    assert!(pause.concerns(&rig.world.wanted_in(files, 1)));
    assert!(!pause.concerns(&rig.world.wanted_in(other, 1)));
    rig.world.down(rig.nodes[0]);
    assert_eq!(announced_pauses(&rig.world.view()), []);
}
