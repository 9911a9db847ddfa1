//! Deploys and users change the labels of volumes, and no task restarts.

use swarm_planner::review_volumes;
use swarm_types::ServiceId;
use swarm_types::object::volume::SCOPE_LABEL;
use swarm_types::spec::mount::VolumeOptions;
use swarm_types::volume_policy::{MAX_PAUSE_LABEL, SHARED_LABEL, STANDBY_LABEL};

use super::operations::assert_has;
use super::{Rig, mounts_of};

/// Deploys the service with that limit of the pause in its mount.
fn deploy(rig: &mut Rig, db: ServiceId, pause: Option<&str>) {
    let view = rig.world.view();
    let old = &view.service(&db).expect("it exists").spec;
    let mut new = old.clone();
    let labels = pause.iter().map(|it| (MAX_PAUSE_LABEL.to_owned(), (*it).to_owned())).collect();
    mounts_of(&mut new)[0].volume = Some(VolumeOptions { labels, ..VolumeOptions::default() });
    swarm_types::labels::derive(&mut new);
    let review = review_volumes(&view, db, Some(old), &new).expect("it is accepted");
    rig.world.update(db, |spec| *spec = new);
    review.changes.into_iter().for_each(|change| rig.world.change(change));
    rig.run();
}

#[test]
fn deploy_changes_only_the_labels_that_differ_from_the_previous_spec() {
    let (mut rig, db) = Rig::with_database(&["pg"]);
    let task = rig.world.wanted_in(db, 1).id;

    for (of_user, of_spec, expected) in [
        (None, Some("5s"), Some("5s")),
        (Some("9s"), Some("5s"), Some("9s")),
        (None, Some("6s"), Some("6s")),
        (None, None, None),
    ] {
        if let Some(value) = of_user {
            rig.label("pg", MAX_PAUSE_LABEL, value).expect("it is valid");
        }
        deploy(&mut rig, db, of_spec);

        let volume = rig.status("pg").volume;
        assert_eq!(volume.annotations.labels.get(MAX_PAUSE_LABEL).map(String::as_str), expected);
        assert_eq!(rig.world.wanted_in(db, 1).id, task);
    }
}

#[test]
fn verification_of_a_volume_without_a_stack_is_refused_by_name() {
    let (mut rig, db) = Rig::with_database(&["pg"]);
    let labels = [("swarm.backup.schedule", "@daily"), ("swarm.backup.verify", "@weekly")];
    let view = rig.world.view();
    let old = &view.service(&db).expect("it exists").spec;
    let mut new = old.clone();
    let options = mounts_of(&mut new)[0].volume.get_or_insert_default();
    options.labels.extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
    swarm_types::labels::derive(&mut new);
    rig.label("pg", labels[0].0, labels[0].1).expect("it is valid");

    let by_mount = review_volumes(&view, db, Some(old), &new).expect_err("it is refused");
    let by_command = rig.label("pg", labels[1].0, labels[1].1).unwrap_err();

    for refusal in [by_mount.to_string(), by_command] {
        assert!(refusal.contains("volume pg belongs to none"), "{refusal}");
    }
}

#[test]
fn invalid_label_is_refused() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.service("cache", 1, &["tmp:per-node"], |_| {});
    rig.run();

    for (name, key, value, error) in [
        ("pg", STANDBY_LABEL, "soon", "must be 1s or more"),
        ("pg", SCOPE_LABEL, "per-node", "use --scope"),
        ("tmp", STANDBY_LABEL, "5m", "needs the scope single"),
    ] {
        assert_has(&rig.label(name, key, value).expect_err(error), error);
    }
}

#[test]
fn volume_without_a_current_copy_can_be_shared_but_has_no_standby() {
    let (mut rig, _) = Rig::with_database(&["nfs"]);
    rig.service("cache", 1, &["tmp:per-node"], |_| {});
    rig.run();
    rig.edit_disk(0, |disk| disk.get_mut("nfs").expect("n0 has it").is_unmanaged = true);

    for (name, error) in [("tmp", "needs the scope single"), ("nfs", "without driver_opts")] {
        assert_has(&rig.label(name, STANDBY_LABEL, "5m").expect_err(error), error);
        rig.label(name, SHARED_LABEL, "true").expect("it needs no current copy");
    }
}
