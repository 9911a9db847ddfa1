//! Under Docker's rules, a `VOLUME` with data gets an automatic volume too.

use swarm_types::spec::mount::Mount;

use super::folders::cluster;
use super::*;
use crate::volumes::mount;

const DATA: &str = "/var/lib/db/data";
const AUTOMATIC: &str = "db.1.var-lib-db-data";

/// The service `db`. `parent` is a mount at the folder above its `VOLUME`.
fn files(image: &str, replicas: u64, parent: Option<Mount>) -> StackSpec {
    let mut db = service("db", image);
    db.spec.mode = ServiceMode::Replicated { replicas };
    let parent = parent.map(|it| Mount { target: "/var/lib/db".to_owned(), ..it });
    container(&mut db.spec).mounts = Vec::from_iter(parent);
    stack([db])
}

fn mounted(rig: &Rig) -> Vec<String> {
    let task = rig.world.wanted_in(rig.service("db").id, 1);
    task.volumes.iter().map(|it| it.mount.name.clone()).collect()
}

#[test]
fn volume_below_a_mount_or_of_a_single_database_is_kept() {
    let read_only = Mount { read_only: true, ..mount("parent") };
    for (port, replicas, parent, is_kept) in [
        (5432, 1, None, true),
        (5432, 1, Some(mount("parent")), true),
        (8080, 1, Some(mount("parent")), true),
        (6379, 1, Some(mount("parent")), true),
        (8080, 1, Some(read_only), false),
        (8080, 1, None, false),
        (6379, 1, None, false),
        (5432, 3, None, false),
    ] {
        let (mut rig, _) = cluster();
        let image = rig.push("db:1", &[DATA], &[port]);
        let case = format!("{port} {replicas} {parent:?}");

        assert_eq!(rig.deploy(&files(&image, replicas, parent)), DeploymentState::Completed);

        assert_eq!(mounted(&rig).iter().any(|it| it == AUTOMATIC), is_kept, "{case}");
    }
}

#[test]
fn running_task_gets_its_volume_once_its_node_can_keep_the_files() {
    let (mut rig, _) = cluster();
    let image = rig.push("db:1", &[DATA], &[5432]);
    rig.deploy(&files(&image, 2, None));
    rig.update("db", |it| it.mode = ServiceMode::Replicated { replicas: 1 });
    let task = rig.world.wanted_in(rig.service("db").id, 1);
    let node = task.node.unwrap();

    for (level, expected) in [(2, &[][..]), (3, &[AUTOMATIC])] {
        rig.world.up_as(node, |it| it.level = level);
        rig.pass(2);

        assert_eq!(mounted(&rig), expected, "level {level}");
        assert_eq!(rig.world.wanted_in(rig.service("db").id, 1).id, task.id);
    }
    assert_eq!(rig.world.view().volume_by_name(AUTOMATIC).unwrap().node, Some(node));
}

#[test]
fn replicas_that_are_scaled_down_get_no_volumes() {
    for (replicas, volumes) in [(0, 0), (1, 1)] {
        let (mut rig, nodes) = cluster();
        for node in nodes {
            rig.world.up_as(node, |it| it.level = 3);
        }
        let image = rig.push("db:1", &[DATA], &[5432]);
        rig.deploy(&files(&image, 3, None));

        rig.update("db", |it| it.mode = ServiceMode::Replicated { replicas });
        rig.pass(5);

        assert_eq!(rig.world.view().volumes().count(), volumes, "{replicas} replicas");
    }
}
