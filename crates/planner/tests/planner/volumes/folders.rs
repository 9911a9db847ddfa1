//! A service of `swarm up` that has a host folder beside its volume.

use swarm_planner::{Scope, explain, tied_services};
use swarm_types::object::cluster::RestorePoint;
use swarm_types::object::volume_operation::OperationKind::{Move, Restore, Standby};
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::{Change, Cluster, ServiceId};

use super::operations::{HOUR, assert_has};
use super::{Rig, compose_rules, mounts_of};

const TIE: &str = "the mount /srv/init:/init ties service db to n0";

fn tied_database() -> (Rig, ServiceId) {
    let mut rig = Rig::with_repository(3);
    rig.create_on(0, "pg");
    let db = rig.service("db", 1, &["pg"], |spec| {
        compose_rules(spec);
        let kind = MountKind::Bind;
        let source = "/srv/init".into();
        let target = "/init".into();
        mounts_of(spec).push(Mount { kind, source, target, read_only: true, ..Mount::default() });
    });
    rig.finish();
    (rig, db)
}

#[test]
fn each_message_about_another_node_names_the_mount() {
    let (mut rig, db) = tied_database();
    let view = rig.world.view();

    assert_eq!(tied_services(&view, rig.nodes[0]), [TIE]);
    let verdicts = explain(&view, &rig.world.wanted_in(db, 1), rig.world.now);
    assert_eq!(verdicts.iter().filter(|it| it.detail.contains(TIE)).count(), 2, "{verdicts:?}");
    for (kind, node) in [(Move, None), (Move, Some(1)), (Standby, None), (Standby, Some(1))] {
        assert_has(&rig.start(kind, "pg", node, |_| {}).expect_err("db is tied"), TIE);
    }
    let warnings = rig.start(Restore, "pg", Some(1), |it| it.force = true).expect("it is accepted");
    assert_has(&warnings.concat(), TIE);
}

#[test]
fn service_is_free_once_its_bind_has_left_the_spec() {
    let (mut rig, db) = tied_database();
    rig.world.update(db, |spec| mounts_of(spec).truncate(1));
    rig.run();
    rig.wait(HOUR);

    rig.begin(Move, "pg", Some(1));
    rig.finish();

    assert_eq!(rig.nodes_of(db), [1]);
}

#[test]
fn restored_cluster_does_not_advise_to_start_the_lost_host() {
    let (mut rig, db) = tied_database();
    rig.world.state.forget_sessions().expect("the nodes do not conflict");
    let mut cluster = Cluster::clone(rig.world.view().cluster().expect("it is founded"));
    let node = rig.nodes[1];
    let written_at = rig.world.now;
    cluster.restored = Some(RestorePoint { node, backup: String::new(), index: 1, written_at });
    rig.world.change(Change::SetCluster(Box::new(cluster)));
    rig.world.update(db, |spec| mounts_of(spec).retain(|it| it.kind == MountKind::Bind));
    rig.world.dirty.mark(Scope::All);
    rig.up(1);
    rig.world.down(rig.nodes[0]);
    rig.run();
    rig.wait(HOUR);

    let expected = format!("{TIE}, which has not connected since the restore; join a host");
    assert_has(&rig.reason(db), &expected);
    assert_has(&rig.reason(db), "db=NODE` (it starts without what /srv/init holds on n0)");
}
