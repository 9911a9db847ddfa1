//! Services whose slots have gaps after a scale-down.

use swarm_access::Caller;
use swarm_planner::{
    AdmissionContext, ConflictPolicy, ReplacedBinds, Submission, admit, review_volumes,
};
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, ServiceId, TaskState};

use super::operations::{HOUR, assert_has};
use super::{Rig, compose_rules, constrain, mounts_of};

/// The service `db`, with one member on each of three nodes.
fn members() -> (Rig, ServiceId) {
    let mut rig = Rig::new(3);
    let db = rig.service("db", 3, &["pg{{.Task.Slot}}"], |_| {});
    rig.run();
    (rig, db)
}

fn make_unhealthy(rig: &mut Rig, service: ServiceId, slot: u64) {
    let task = rig.world.wanted_in(service, slot).id;
    rig.world.report_health(task, TaskState::Running, true);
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

/// The warnings for two replicas of `spec` that may not run on the node `excluded`, or the refusal.
fn review(
    rig: &Rig,
    id: ServiceId,
    spec: &ServiceSpec,
    excluded: usize,
) -> Result<Vec<String>, String> {
    let view = rig.world.view();
    let mut new = ServiceSpec { mode: ServiceMode::Replicated { replicas: 2 }, ..spec.clone() };
    new.task.placement.constraints = vec![format!("node.hostname!=n{excluded}")];
    review_volumes(&view, id, view.service(&id).map(|it| &it.spec), &new)
        .map(|it| it.warnings.lines())
        .map_err(|refusal| refusal.to_string())
}

#[test]
fn review_guards_the_kept_members_before_and_after_a_scale_down_and_a_removal() {
    let (mut rig, db) = members();
    let homes = rig.nodes_of(db);
    let spec = rig.world.view().service(&db).unwrap().spec.clone();
    let warnings = |rig: &Rig| {
        assert_has(&review(rig, db, &spec, homes[2]).unwrap_err(), "the data of volume pg3");
        review(rig, db, &spec, homes[0]).unwrap().concat()
    };

    make_unhealthy(&mut rig, db, 1);
    assert_eq!(warnings(&rig), "");

    rig.world.scale(db, 2);
    rig.run();
    rig.wait(HOUR);
    assert_eq!(rig.world.slots(db), [2, 3]);
    assert_eq!(warnings(&rig), "");

    rig.world.change(Change::RemoveService(db));
    rig.run();
    assert_has(&warnings(&rig), "volume pg2 is on n");
}

#[test]
fn review_guards_the_anonymous_volume_of_a_slot_after_a_gap() {
    let mut rig = Rig::new(3);
    let db = rig.service("db", 3, &[""], compose_rules);
    rig.run();
    let homes = rig.nodes_of(db);
    let spec = rig.world.view().service(&db).unwrap().spec.clone();
    make_unhealthy(&mut rig, db, 1);
    rig.world.scale(db, 2);
    rig.run();

    let refusal = review(&rig, db, &spec, homes[2]).unwrap_err();

    assert_has(&refusal, "the data of volume db.3.data");
}

#[test]
fn folder_on_the_node_of_a_retired_member_is_refused() {
    let (mut rig, db) = members();
    let retired = rig.nodes_of(db)[0];
    let add_folder = |spec: &mut ServiceSpec| {
        compose_rules(spec);
        let kind = MountKind::Bind;
        let source = "/srv/files".into();
        let target = "/files".into();
        mounts_of(spec).push(Mount { kind, source, target, ..Mount::default() });
    };
    make_unhealthy(&mut rig, db, 1);
    rig.world.scale(db, 1);
    rig.service("app", 1, &[], |spec| {
        add_folder(spec);
        constrain(spec, retired);
    });
    rig.run();
    let view = &rig.world.view();
    let policy = &ConflictPolicy::default();
    let images = &Default::default();
    let cx = AdmissionContext {
        view,
        caller: &Caller::local_admin(),
        policy,
        images,
        binds: &ReplacedBinds::new(),
        now: rig.world.now,
    };
    let stored = view.service(&db).unwrap();
    let mut spec = stored.spec.clone();
    add_folder(&mut spec);

    let plan =
        admit(cx, Submission::UpdateService(db, stored.meta.spec_version, spec), &mut rig.ids);

    assert_has(&plan.unwrap_err().to_string(), "but volume pg2 is on n");
}
