//! Releases of a stack whose database has a standby copy.

use swarm_planner::{JobReport, report_job};
use swarm_types::fault::JobFault;
use swarm_types::object::deployment::{DataEffectKind, DeploymentState};
use swarm_types::object::volume_operation::{Operation, OperationKind, PhaseResult};
use swarm_types::spec::mount::{Mount, VolumeOptions};
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::volume_policy::STANDBY_LABEL;
use swarm_types::{Change, NodeId};

use super::{MIGRATION_MODES, Rig, container, service, with_migration};
use crate::volumes::{mount, plain};

fn release(mode: ServiceMode, version: u32, standby: Option<&str>) -> StackSpec {
    let mut stack = with_migration(mode, &format!("ends:{version}"), &format!("app:{version}"));
    let mut db = service("db", "db:1");
    let labels = standby.iter().map(|it| (STANDBY_LABEL.to_owned(), (*it).to_owned())).collect();
    let volume = Some(VolumeOptions { labels, ..VolumeOptions::default() });
    db.spec.mode = ServiceMode::Replicated { replicas: 1 };
    container(&mut db.spec).mounts = vec![Mount { volume, ..mount("pg") }];
    stack.services.push(db);
    stack
}

fn operation(rig: &Rig) -> Option<Operation> {
    rig.world.view().volume_by_name("pg")?.operation().cloned()
}

fn send(rig: &mut Rig, report: &JobReport) {
    let view = rig.world.view();
    let node: NodeId = view.volume_by_name("pg").and_then(|it| it.node).expect("it has data");
    let id = operation(rig).expect("a round runs").id;
    let decision = report_job(&view, node, id, report, &mut rig.ids, rig.world.clock());
    rig.world.change_all(decision.changes);
    rig.pass(1);
}

fn complete_round(rig: &mut Rig) {
    let Operation { node, copy, phase, .. } = operation(rig).expect("a round runs");
    let session =
        rig.world.view().node(&node).and_then(|it| it.session.clone()).expect("it is up").id;
    rig.world.change(Change::ReportVolumes {
        node,
        session,
        volumes: vec![plain(&copy)],
        pool: None,
    });
    send(rig, &JobReport::Done(PhaseResult { snapshots: vec![copy], ..PhaseResult::of(phase) }));
}

/// A deployed stack whose first round runs.
fn deployed(mode: ServiceMode) -> Rig {
    let mut rig = Rig::with_disk();
    assert_eq!(rig.deploy(&release(mode, 1, Some("24h"))), DeploymentState::Completed);
    assert_eq!(warnings(&rig), "");
    // From now on, only `complete_round` reports volumes.
    rig.disk = None;
    let node = rig.world.node();
    rig.world.up_as(node, |it| it.peer_port = 2377);
    rig.pass(40);
    rig
}

fn migrate(rig: &mut Rig, mode: ServiceMode) {
    rig.submit(&release(mode, 2, Some("24h")), DeployOptions::default());
    rig.pass(50);
    assert_eq!(rig.newest().state, DeploymentState::Running);
}

fn warnings(rig: &Rig) -> String {
    rig.newest().services.into_iter().map(|it| it.warning).collect()
}

#[test]
fn release_waits_for_a_round_that_has_started_after_its_migration() {
    for mode in MIGRATION_MODES {
        let mut rig = deployed(mode);
        migrate(&mut rig, mode);

        for expected in [DeploymentState::Running, DeploymentState::Completed] {
            complete_round(&mut rig);
            assert_eq!(rig.newest().state, expected, "{mode:?}");
        }

        assert_eq!((warnings(&rig), operation(&rig)), (String::new(), None));
    }
}

#[test]
fn release_completes_with_a_warning_if_the_round_fails_or_hangs() {
    let ends: [fn(&mut Rig); 2] = [
        |rig| send(rig, &JobReport::Failed(JobFault::RoundInterrupted.into())),
        |rig| rig.pass(25),
    ];
    for end in ends {
        let mut rig = deployed(MIGRATION_MODES[0]);
        complete_round(&mut rig);
        migrate(&mut rig, MIGRATION_MODES[0]);

        end(&mut rig);

        assert_eq!(rig.newest().state, DeploymentState::Completed);
        assert!(warnings(&rig).contains("the standby copy of volume pg was not renewed"));
    }
}

#[test]
fn plan_announces_the_conversion_which_waits_for_the_release() {
    let mode = MIGRATION_MODES[0];
    let mut rig = Rig::with_disk();
    rig.deploy(&release(mode, 1, None));
    rig.pass(40);

    let plan = rig.submit(&release(mode, 2, Some("10s")), DeployOptions::default());

    let effects = Vec::from_iter(plan.data_effects.iter().map(|it| (it.kind, it.service.as_str())));
    assert_eq!(effects, [(DataEffectKind::Interrupted, "db")]);
    assert!(format!("{:?}", plan.warnings).contains("stops them once"));
    rig.pass(3);
    assert_eq!(operation(&rig), None);
    assert_eq!(rig.finish(), DeploymentState::Completed);
    rig.pass(3);
    assert_eq!(operation(&rig).map(|it| it.kind), Some(OperationKind::Convert));
}
