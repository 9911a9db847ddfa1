//! Services whose slots have gaps after a scale-down.

use swarm_types::spec::task::TaskRuntime;
use swarm_types::{ServiceId, TaskState};

use super::Rig;
use super::operations::HOUR;

/// The service `db`, with one member on each of three nodes.
fn members() -> (Rig, ServiceId) {
    let mut rig = Rig::new(3);
    let db = rig.service("db", 3, &["pg{{.Task.Slot}}"], |_| {});
    rig.run();
    (rig, db)
}

fn make_unhealthy(rig: &mut Rig, service: ServiceId, slot: u64) {
    let task = rig.world.wanted_in(service, slot).id;
    rig.world.report_health(task, (TaskState::Running, true));
}

#[test]
fn primary_and_sidecar_give_up_the_same_slot() {
    let (mut rig, db) = members();
    let etcd = rig.service("etcd", 3, &["etcd{{.Task.Slot}}"], |spec| {
        if let TaskRuntime::Container(it) = &mut spec.task.runtime {
            "service:db".clone_into(&mut it.network_mode);
        }
    });
    rig.run();
    rig.wait(HOUR);
    make_unhealthy(&mut rig, etcd, 1);

    rig.world.scale(db, 2);
    rig.world.scale(etcd, 2);
    rig.run();
    rig.wait(HOUR);

    assert_eq!(rig.world.slots(db), [2, 3]);
    assert_eq!(rig.world.slots(etcd), [2, 3]);
}
