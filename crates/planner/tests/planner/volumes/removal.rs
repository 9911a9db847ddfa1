//! Which copies a node may delete.

use swarm_planner::{forget_volume, release_volume};
use swarm_state::Removal;
use swarm_types::problem::ProblemKind;
use swarm_types::{Change, ServiceId};

use super::{Rig, mount, mounts_of, plain};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Stays,
    Deleted,
    /// It is deleted only if the user confirms that.
    Asks,
    /// The managers also forget the volume.
    Forgotten,
}

/// The host of the first node leaves, and is the second node from now on.
fn rejoin(rig: &mut Rig) {
    let disk = rig.disks[&rig.nodes[0]].clone();
    rig.world.down(rig.nodes[0]);
    rig.edit_disk(1, |other| *other = disk);
}

#[test]
fn rejoined_host_gets_only_the_advice_to_adopt_its_copy() {
    type Departure = fn(&mut Rig, ServiceId);
    let stop: Departure = |rig, db| {
        rig.world.scale(db, 0);
        rig.run();
    };
    let cases: [(Departure, bool, &str); 3] = [
        (|_, _| {}, false, "`swarm volume adopt --force pg n1`"),
        (stop, false, "`swarm volume adopt pg n1`"),
        (stop, true, "`swarm volume adopt pg n1`"),
    ];
    for (depart, is_removed, command) in cases {
        let mut rig = Rig::new(2);
        let db = rig.service("db", 1, &["pg"], |spec| super::constrain(spec, 0));
        rig.run();
        depart(&mut rig, db);

        rejoin(&mut rig);
        if is_removed {
            let refuse_until = rig.world.now.latest_wall();
            rig.world.change(Change::RemoveNode { node: rig.nodes[0], refuse_until });
        }
        rig.run();

        let problems = rig.world.problems();
        let kinds = [ProblemKind::NodeDown, ProblemKind::VolumeUnavailable];
        // An effect doesn't repeat the advice of its cause.
        let outages = problems.iter().filter(|it| kinds.contains(&it.kind) && it.cause.is_none());
        let outages = Vec::from_iter(outages);
        assert!(!outages.is_empty(), "{problems:#?}");
        for outage in outages {
            assert!(outage.advice.remedies()[0].action.contains(command), "{outage:#?}");
        }
        for problem in &problems {
            assert_ne!(problem.kind, ProblemKind::StaleCopy);
            assert!(!problem.advice.contains("volume reset"), "{problem:#?}");
        }
        assert_eq!(rig.status("pg").volume.node, Some(rig.nodes[0]));
    }
}

#[test]
fn standby_copy_needs_a_confirmation_only_without_the_current_copy() {
    let (mut rig, _) = Rig::with_standby();
    let asks = |rig: &Rig| {
        let view = rig.world.view();
        let node = view.node(&rig.nodes[1]).expect("it exists");
        let copy = node.volume(&rig.standby().name).expect("it is reported");
        release_volume(&view, node, copy, Removal::Named).unwrap().unless_confirmed.is_some()
    };
    assert!(!asks(&rig));

    rig.world.down(rig.nodes[0]);

    assert!(asks(&rig));
}

#[test]
fn prune_spares_referenced_volumes_and_stale_copies() {
    use Outcome::{Asks, Deleted, Forgotten, Stays};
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
    let restarted_empty: Setup = |rig, db| {
        rig.world.scale(db, 0);
        rig.run();
        let mut old = rig.disks[&rig.nodes[0]]["pg"].clone();
        old.name = "pg.stale-1".to_owned();
        rig.world.change(Change::ResetVolume(rig.id("pg")));
        rig.world.scale(db, 1);
        rig.run();
        rig.edit_disk(0, |disk| _ = disk.insert(old.name.clone(), old));
    };
    let home_down: Setup = |rig, _| rig.world.down(rig.nodes[0]);
    let returned: Setup = |rig, _| rejoin(rig);
    let returned_unused: Setup = |rig, db| {
        rig.world.change(Change::RemoveService(db));
        rig.run();
        rejoin(rig);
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
        ("pg", reset, ("pg", 0), [Stays, Asks]),
        ("pg", restarted_empty, ("pg.stale-1", 0), [Stays, Asks]),
        ("pg", forgotten, ("pg", 0), [Stays, Asks]),
        ("pg", home_down, ("pg", 1), [Stays, Asks]),
        ("pg", returned, ("pg", 1), [Stays, Stays]),
        ("pg", returned_unused, ("pg", 1), [Stays, Asks]),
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
            match release_volume(&view, view.node(&node).expect("it exists"), &copy, removal) {
                Err(_) => Stays,
                Ok(released) if released.unless_confirmed.is_some() => Asks,
                Ok(released) if released.change.is_some() => Forgotten,
                Ok(_) => Deleted,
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
