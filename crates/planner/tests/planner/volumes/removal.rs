//! Which copies a node may delete.

use swarm_planner::{forget_volume, release_volume};
use swarm_state::Removal;
use swarm_types::{Change, ServiceId};

use super::{Rig, mount, mounts_of, plain};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Stays,
    Deleted,
    /// The managers also forget the volume.
    Forgotten,
}

#[test]
fn prune_spares_referenced_volumes_and_stale_copies() {
    use Outcome::{Deleted, Forgotten, Stays};
    type Setup = fn(&mut Rig, ServiceId);
    let stopped: Setup = |rig, db| rig.world.scale(db, 0);
    let updating: Setup = |rig, db| rig.world.update(db, |spec| mounts_of(spec).clear());
    let unmounted: Setup = |rig, db| {
        rig.world.update(db, |spec| mounts_of(spec).clear());
        rig.run();
        rig.world.pass(std::time::Duration::from_secs(60));
    };
    let removed: Setup = |rig, db| rig.world.change(Change::RemoveService(db));
    let reset: Setup = |rig, db| {
        rig.world.change(Change::RemoveService(db));
        rig.run();
        rig.world.change(Change::ResetVolume(rig.id("pg")));
    };
    let forgotten: Setup = |rig, db| {
        rig.world.change(Change::RemoveService(db));
        rig.run();
        rig.world.change(Change::RemoveVolume(rig.id("pg")));
    };
    let adopted: Setup = |rig, db| {
        rig.world.scale(db, 0);
        rig.run();
        let volume = rig.id("pg");
        let node = rig.nodes[0];
        rig.world.change(Change::AdoptVolume { volume, node, name: "dump".to_owned() });
    };
    let rejoined: Setup = |rig, db| {
        rig.world.scale(db, 0);
        rig.run();
        let disk = rig.disks[&rig.nodes[0]].clone();
        rig.edit_disk(1, |other| *other = disk);
    };
    let newer: Setup = |rig, db| {
        rig.world.scale(db, 0);
        rig.run();
        rig.edit_disk(0, |disk| {
            disk.values_mut().flat_map(|it| &mut it.mark).for_each(|it| it.generation += 1);
        });
    };
    // Source of the mount; the volume and the node that is asked; result of prune and of rm.
    for (source, setup, (name, node), expected) in [
        ("pg", stopped, ("pg", 0), [Stays, Stays]),
        ("pg", updating, ("pg", 0), [Stays, Stays]),
        ("pg", unmounted, ("pg", 0), [Stays, Forgotten]),
        ("pg", removed, ("pg", 0), [Forgotten, Forgotten]),
        ("pg", removed, ("pg", 1), [Stays, Deleted]),
        ("pg", stopped, ("pg", 1), [Stays, Deleted]),
        ("pg", rejoined, ("pg", 1), [Stays, Stays]),
        ("pg", newer, ("pg", 0), [Stays, Stays]),
        ("pg", reset, ("pg", 0), [Stays, Deleted]),
        ("pg", forgotten, ("pg", 0), [Stays, Deleted]),
        ("pg", adopted, ("dump", 0), [Stays, Stays]),
        ("pg", stopped, ("unrelated", 0), [Deleted, Deleted]),
        ("pg:per-node", stopped, ("pg", 0), [Stays, Deleted]),
        ("pg:per-node", removed, ("pg", 0), [Forgotten, Forgotten]),
        ("pg:per-node", removed, ("pg", 1), [Deleted, Deleted]),
        ("pg{{.Task.Slot}}", stopped, ("pg1", 0), [Stays, Stays]),
        ("pg1{{.Task.Slot}}", stopped, ("pg17", 0), [Stays, Deleted]),
        ("pg-{{.Node.Hostname}}", stopped, ("pg-n0", 0), [Stays, Deleted]),
        ("pg-{{.Node.Hostname}}", stopped, ("pg-n0", 1), [Deleted, Deleted]),
    ] {
        let mut rig = Rig::new(2);
        let db = rig.service("db", 1, &[], |spec| {
            super::constrain(spec, 0);
            mounts_of(spec).push(mount(source));
        });
        rig.run();
        setup(&mut rig, db);
        rig.run();
        let view = rig.world.view();
        let node = rig.nodes[node];
        let copy = rig.disks[&node].get(name).cloned().unwrap_or_else(|| plain(name));

        let found = [Removal::Prune, Removal::Named].map(|removal| {
            match release_volume(&view, view.node(&node).expect("it exists"), &copy, removal)
                .map(|it| it.0)
            {
                Err(_) => Stays,
                Ok(None) => Deleted,
                Ok(Some(_)) => Forgotten,
            }
        });

        assert_eq!(found, expected, "{source} {name} {expected:?}");
    }
}

#[test]
fn refusal_names_the_service_to_remove() {
    let mut rig = Rig::new(1);
    rig.database();

    let refusal =
        forget_volume(&rig.world.view(), &rig.status("pg").volume).unwrap_err().to_string();

    assert_eq!(refusal, "volume pg is in use by service db: remove the service first");
}
