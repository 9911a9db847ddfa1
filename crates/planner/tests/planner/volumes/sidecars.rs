//! The volumes of a sidecar and of its primary keep both on one node.

use swarm_types::object::volume_operation::OperationKind::Move;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::task::TaskRuntime;

use super::{Rig, constrain};

#[test]
fn volume_of_either_service_places_and_moves_both() {
    let cases: [(&[&str], &[&str]); 4] =
        [(&["pg"], &[]), (&[], &["pg"]), (&["pg"], &["cache"]), (&["cache"], &["pg"])];
    for (of_primary, of_sidecar) in cases {
        let mut rig = Rig::new(4);
        rig.create_on(2, "pg");
        let vpn = rig.service("vpn", 1, of_primary, |_| {});
        let app = rig.service("app", 1, of_sidecar, |spec| {
            if let TaskRuntime::Container(it) = &mut spec.task.runtime {
                "service:vpn".clone_into(&mut it.network_mode);
            }
        });
        rig.finish();
        let nodes = |rig: &Rig| [rig.nodes_of(vpn), rig.nodes_of(app)];
        assert_eq!(nodes(&rig), [[2], [2]], "{of_primary:?} {of_sidecar:?}");

        rig.begin(Move, "pg", Some(1));
        rig.finish();

        assert_eq!(nodes(&rig), [[1], [1]], "moved: {of_primary:?} {of_sidecar:?}");
    }
}

#[test]
fn global_primary_also_runs_where_its_sidecar_may_not() {
    let mut rig = Rig::new(2);
    let vpn = rig.service("vpn", 1, &[], |spec| spec.mode = ServiceMode::Global);
    rig.service("app", 1, &[], |spec| {
        spec.mode = ServiceMode::Global;
        constrain(spec, 0);
        if let TaskRuntime::Container(it) = &mut spec.task.runtime {
            "service:vpn".clone_into(&mut it.network_mode);
        }
    });

    rig.run();

    assert_eq!(rig.nodes_of(vpn).len(), 2);
}
