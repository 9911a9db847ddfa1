//! What a rollback needs is not removed, for each kind of object.

use swarm_planner::{REVISION_LIMIT, release_volume};
use swarm_state::Removal;
use swarm_types::ObjectId;
use swarm_types::archive::{self, Entry};
use swarm_types::spec::Driver;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};

use super::*;
use crate::volumes::{mount, plain};

/// A deployed service `web` with a network, a secret and the volume `data`.
fn deployed() -> (Rig, [ObjectId; 2]) {
    let mut rig = Rig::new(1);
    rig.world.found_as(ClusterSpec::default());
    let network = rig.world.network(|_| {});
    let mut web = service("web", "web:1");
    let target = NetworkTarget::Network(network);
    web.spec.task.networks = vec![NetworkAttachmentConfig { target, ..Default::default() }];
    container(&mut web.spec).mounts = vec![mount("data:per-node")];
    assert_eq!(rig.deploy(&with_secret(stack([web]), "one")), DeploymentState::Completed);
    let secret = rig.world.view().secret_by_name("key").expect("it was deployed").id;
    (rig, [ObjectId::Network(network), ObjectId::Secret(secret)])
}

#[test]
fn objects_stay_for_revisions_and_updates_and_then_go_only_by_name() {
    for (has_revision, image, answer) in [
        (true, "web:2", Err("revision 1 of stack s")),
        (false, "web:crash", Err("the previous spec of service web")),
        (false, "web:2", Ok("service web can no longer be rolled back")),
    ] {
        let (mut rig, objects) = deployed();
        for deployment in rig.world.view().deployments().filter(|_| !has_revision) {
            rig.world.change(Change::RemoveDeployment(deployment.id));
        }
        rig.update("web", |it| {
            *it = service("web", image).spec;
            it.update.get_or_insert_default().parallelism = 0;
        });
        rig.pass(60);

        let view = rig.world.view();
        for object in objects {
            let named = view.check_removal(object, Removal::Named);
            let text = named.as_ref().map_or_else(ToString::to_string, |it| it.concat());
            assert!(text.contains(answer.unwrap_or_else(|it| it)), "{text}");
            assert!(view.check_removal(object, Removal::Prune).is_err());
            let removed = rig.world.try_change(match object {
                ObjectId::Network(id) => Change::RemoveNetwork(id),
                ObjectId::Secret(id) => Change::RemoveSecret(id),
                _ => unreachable!(),
            });
            assert_eq!(removed.is_ok(), answer.is_ok(), "{object}: {removed:?}");
        }
    }
}

#[test]
fn prune_spares_the_volume_of_a_removed_service_while_a_revision_has_it() {
    let (mut rig, _) = deployed();
    rig.submit(
        &stack([service("api", "api:1")]),
        DeployOptions { prune: true, ..Default::default() },
    );
    rig.finish();

    let view = rig.world.view();
    let refusal =
        release_volume(&view, view.nodes().next().unwrap(), &plain("data"), Removal::Prune);

    assert!(refusal.unwrap_err().to_string().contains("`swarm stack forget s`"));
}

#[test]
fn archive_goes_after_its_last_revision_and_another_secret_stays() {
    for (driver, remaining) in [(archive::DRIVER, 0), ("", 1)] {
        let mut rig = Rig::new(1);
        let mut first = with_secret(stack([service("web", "web:a")]), "");
        let folder = Entry { path: Vec::new(), mode: 0o755, uid: 0, gid: 0, content: None };
        first.secrets[0].data = archive::encode(vec![folder]).unwrap();
        first.secrets[0].templating = Some(Driver { name: driver.into(), ..Driver::default() });
        rig.deploy(&first);

        let counts = Vec::from_iter((0..=REVISION_LIMIT + 1).map(|version| {
            rig.deploy(&stack([service("web", &format!("web:{version}"))]));
            rig.world.view().secrets().count()
        }));

        assert_eq!((counts[REVISION_LIMIT - 2], counts.last()), (1, Some(&remaining)));
    }
}
