//! Random histories of services that share volumes, and of operations on these volumes.

use std::time::Duration;

use proptest::prelude::*;
use swarm_planner::{Dirty, Scope, volume_jobs};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::ServiceMode;
use swarm_types::volume_policy::{BACKUP_SCHEDULE_LABEL, STANDBY_LABEL};
use swarm_types::{Change, ServiceId, Task, TaskState};

use super::operations::{HOUR, WEEK};
use super::{Rig, compose_rules};

const NODES: usize = 3;
const MOUNTS: [&[&str]; 5] = [&["v1"], &["v1", "v2"], &["v2"], &["s{{.Task.Slot}}"], &[""]];

/// Carries out one event of a history. `number` selects the object.
fn happen(rig: &mut Rig, event: u8, number: usize) {
    let view = rig.world.view();
    let services: Vec<ServiceId> = view.services().map(|it| it.id).collect();
    let service = services.get(number % services.len().max(1)).copied();
    let tasks: Vec<_> = view.tasks().filter(|it| it.may_run() && !view.is_lost(it)).collect();
    let task = tasks.get(number % tasks.len().max(1));
    let node = number % NODES;
    let kind = number % MOUNTS.len();
    match (event, service, task) {
        (0 | 1, ..) if view.service_by_name(&format!("s{kind}")).is_none() => {
            rig.service(&format!("s{kind}"), 1, MOUNTS[kind], compose_rules);
        }
        (2, Some(service), _) => rig.world.scale(service, (number % 3) as u64),
        (3, Some(service), _) => rig.world.update(service, |spec| spec.task.force_update += 1),
        (4, Some(service), _) => rig.world.change(Change::RemoveService(service)),
        (5, ..) => rig.world.down(rig.nodes[node]),
        (6, ..) => rig.up(node),
        (7, ..) => rig.world.set_availability(rig.nodes[node], Availability::Drain),
        (8, ..) => rig.world.set_availability(rig.nodes[node], Availability::Active),
        (9, _, Some(task)) => rig.world.report(task.id, TaskState::Failed),
        (10..=12, _, Some(task)) => _ = rig.step(task),
        (13, ..) => rig.world.pass(Duration::from_secs(40)),
        (14, ..) => rig.run(),
        _ => _ = rig.world.step(),
    }
}

/// As [`happen`], with the events of operations.
fn operate(rig: &mut Rig, event: u8, number: usize) {
    use OperationKind::{Backup, Failover, Move, Restore};
    let view = rig.world.view();
    let names: Vec<_> = view.volumes_with_prefix("").map(|it| it.name()).collect();
    let name = names[number % names.len()];
    let node = number / 7 % NODES;
    match event {
        ..19 => happen(rig, event, number),
        19..=23 => {
            let kind = [Move, Move, Backup, Restore, Failover][usize::from(event - 19)];
            _ = rig.start(kind, name, Some(node), |it| it.force = !number.is_multiple_of(4));
        }
        24 => _ = rig.cancel(name),
        25 => _ = rig.label(name, STANDBY_LABEL, "30s"),
        26 => _ = rig.label(name, BACKUP_SCHEDULE_LABEL, "0 * * * *"),
        27..=30 => _ = rig.work(),
        // The daemon restarts before its report, or the report is late.
        31 => {
            for job in volume_jobs(&view, rig.nodes[node]) {
                rig.perform(rig.nodes[node], &job);
            }
        }
        32 => rig.repeat_report(number),
        33 => {
            rig.world.dirty = Dirty::default();
            rig.world.dirty.mark(Scope::All);
        }
        34 => rig.world.pass([HOUR, WEEK][number % 2]),
        35 => rig.write(),
        36 => rig.up(node),
        _ => check_marks(rig),
    }
}

/// A full pass finds nothing more than the marks, except for work that polls: a volume whose group is busy,
/// and a stop or an update that waits for a disruption budget. Its next poll must find that work.
fn check_marks(rig: &mut Rig) {
    rig.run();
    let view = rig.world.view();
    let full = rig.world.plan(Scope::All).groups;
    let changes = || full.iter().flat_map(|it| &it.changes);
    let has_budget = |change: &Change| {
        let service = match change {
            Change::SetDesired { task, .. } => view.task(task).and_then(|it| it.service()),
            Change::SetUpdateStatus(service, _) => Some(*service),
            _ => None,
        };
        service.and_then(|it| view.service(&it)).is_some_and(|it| it.spec.has_members())
    };
    if !full.is_empty() {
        let is_of_volumes = changes().all(|it| matches!(it, Change::SetVolumeActivity(..)));
        assert!(is_of_volumes || changes().any(has_budget), "{full:?}");
        rig.world.pass(Duration::from_secs(5));
        assert!(rig.world.settle() > 0, "no mark for {full:?}");
    }
}

#[test]
fn advice_for_a_lost_member_follows_the_health_of_the_others() {
    let mut rig = Rig::new(NODES);
    let db = rig.service("db", 2, &["db-{{.Task.Slot}}"], |_| {});
    rig.run();
    rig.world.down(rig.world.wanted_in(db, 1).node.expect("it is assigned"));
    rig.run();

    for is_unhealthy in [true, false] {
        rig.world.report_health(rig.world.wanted_in(db, 2).id, TaskState::Running, is_unhealthy);
        rig.world.settle();

        let waiting = rig.world.wanted(db).into_iter().find(|it| !it.may_run());
        let advice = waiting.expect("the lost member has a successor").status.error();
        assert_eq!(advice.contains("replace the member"), !is_unhealthy, "{advice}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Also checks that the marks of the planner suffice: a full pass finds nothing more.
    #[test]
    fn tasks_start_on_one_node_for_each_volume(
        events in prop::collection::vec((0..19u8, 0..60usize), 0..120),
    ) {
        let mut rig = Rig::new(NODES);
        for (event, number) in events {
            happen(&mut rig, event, number);
        }
        for node in 0..NODES {
            rig.up(node);
            rig.world.set_availability(rig.nodes[node], Availability::Active);
        }
        for _ in 0..8 {
            rig.run();
            rig.world.pass(Duration::from_secs(40));
        }
        rig.run();

        prop_assert!(rig.starts.values().all(|nodes| nodes.len() == 1), "{:?}", rig.starts);
        prop_assert_eq!(rig.world.plan(Scope::All).groups, []);
        let view = rig.world.view();
        for task in view.tasks().filter(|it| it.wanted() && it.status.state != TaskState::Running) {
            // Two services can take their volumes to different nodes before a third one links them.
            prop_assert!(task.status.error().contains("one node must have both"), "{task:?}");
        }
    }

}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// The simulated agents check at each start that the copy has all writes and no second writer.
    #[test]
    fn operations_end_and_lose_no_write(
        events in prop::collection::vec((0..40u8, 0..420usize), 0..120),
    ) {
        check_operations(&events);
    }
}

#[test]
fn update_waits_for_a_member_whose_restore_failed() {
    // Scale to 2, restore the new member's volume without a snapshot, and force an update.
    check_operations(&[(2, 80), (1, 49), (16, 160), (22, 406), (3, 216)]);
}

fn check_operations(events: &[(u8, usize)]) {
    let mut rig = Rig::with_repository(NODES);
    for kind in [1, 3] {
        happen(&mut rig, 0, kind);
    }
    rig.run();
    for (event, number) in events.iter().copied() {
        operate(&mut rig, event, number);
    }
    for node in 0..NODES {
        rig.up(node);
        rig.world.set_availability(rig.nodes[node], Availability::Active);
    }
    for _ in 0..8 {
        rig.world.pass(Duration::from_secs(40));
        rig.finish();
    }

    let view = rig.world.view();
    for volume in view.volumes() {
        assert_eq!(volume.operation(), None);
        rig.check_writes(volume.name());
    }
    // A restore can take one volume of a group to another node, or fail on a new volume.
    let reasons = ["one node must have both", "has no data, because its restore failed"];
    let is_blocked = |task: &Task| reasons.iter().any(|it| task.status.error().contains(it));
    // The disruption budget then holds back the update of the other members.
    let waits_for_a_member = |task: &Task| {
        let service = task.service().and_then(|it| view.service(&it));
        let mut others =
            view.tasks().filter(|it| it.service() == task.service() && it.slot != task.slot);
        task.desired == TaskState::Ready
            && service.is_some_and(|it| it.spec.has_members())
            && others.any(|it| it.wanted() && is_blocked(it))
    };
    for task in view.tasks().filter(|it| it.wanted() && it.status.state != TaskState::Running) {
        assert!(is_blocked(task) || waits_for_a_member(task), "{:?}", task.status);
    }
    for service in view.services() {
        let is_stopped = service.spec.mode == ServiceMode::Replicated { replicas: 0 };
        assert_eq!(rig.world.wanted(service.id).is_empty(), is_stopped);
    }
    check_marks(&mut rig);
}
