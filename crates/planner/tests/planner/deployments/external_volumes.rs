//! A volume that the files call external must exist.

use swarm_types::NodeId;
use swarm_types::object::volume::ReportedVolume;
use swarm_types::spec::mount::VolumeOptions;

use super::admission::as_deployer;
use super::folders::cluster;
use super::instances::project;
use super::*;

fn external(mount: &str) -> StackSpec {
    let name = mount.split(' ').next().expect("a source").to_owned();
    StackSpec { external_volumes: vec![name, "unused".to_owned()], ..project("s", "db:1", mount) }
}

fn report(rig: &mut Rig, node: NodeId, names: &[&str]) {
    let session =
        rig.world.view().node(&node).and_then(|it| it.session.clone()).expect("a session").id;
    let volume = |name: &&str| ReportedVolume { name: (*name).to_owned(), ..Default::default() };
    let volumes = names.iter().map(volume).collect();
    rig.world.change(Change::ReportVolumes { node, session, volumes, pool: None });
}

#[test]
fn up_refuses_a_missing_volume_and_suggests_the_nearest_name() {
    let (mut rig, nodes) = cluster();
    report(&mut rig, nodes[1], &["old_uploads", "pgdata", "slot1"]);
    rig.world.down(nodes[1]);
    for (mount, refusal) in [
        ("pgdata", None),
        ("slot{{.Task.Slot}}", None),
        ("pgdta", Some("`swarm volume create pgdta`; did you mean pgdata?")),
        ("pgdta ro", Some("did you mean pgdata?")),
        ("pgdta replicas=0", Some("did you mean pgdata?")),
        ("pgdta global", Some("did you mean pgdata?")),
        ("uploads", Some("did you mean old_uploads?")),
        ("slot{{.Task.Slot}} replicas=2", Some("did you mean slot1?")),
        ("other", Some("`swarm volume create other`")),
    ] {
        let error = rig.plan(&external(mount), DeployOptions::default()).err();

        match (error.map(|it| it.to_string()), refusal) {
            (None, None) => {}
            (Some(error), Some(end)) if error.ends_with(end) => {}
            (error, _) => panic!("{mount}: {error:?}"),
        }
    }
}

#[test]
fn stack_deploy_warns_of_a_missing_volume() {
    let (mut rig, _) = cluster();

    let plan = rig.plan(&external("pgdta docker-rules"), DeployOptions::default()).unwrap();

    assert!(plan.warnings.concat().contains("external volume pgdta doesn't exist"), "{plan:?}");
}

#[test]
fn deployer_learns_no_name_of_another_stack() {
    let (mut rig, nodes) = cluster();
    report(&mut rig, nodes[0], &["t_pgdata"]);

    let error = as_deployer(rig).plan(&external("s_pgdata"), DeployOptions::default()).unwrap_err();

    assert!(error.to_string().ends_with("to start with an empty one"), "{error}");
}

#[test]
fn refusal_of_replicas_names_a_label_that_the_file_can_set() {
    let (mut rig, nodes) = cluster();
    report(&mut rig, nodes[0], &["uploads"]);

    let error = rig.plan(&external("uploads replicas=2"), DeployOptions::default()).unwrap_err();
    let advised = rig.plan(&external("uploads replicas=2 folders=/data"), DeployOptions::default());

    assert!(error.to_string().ends_with("swarm.shared-folders=/data"), "{error}");
    advised.unwrap();
}

#[test]
fn existing_volume_joins_only_a_stack_that_declares_it_or_that_its_labels_name() {
    for (label_of_copy, is_declared, expected) in [
        (Some(""), false, ""),
        (Some("other"), false, ""),
        (Some("s"), false, "s"),
        (Some(""), true, "s"),
        (None, false, "s"),
    ] {
        let (mut rig, nodes) = cluster();
        if let Some(stack) = label_of_copy {
            let node = nodes[0];
            let session = rig.world.view().node(&node).unwrap().session.clone().unwrap().id;
            let name = "media".to_owned();
            let volumes =
                vec![ReportedVolume { name, stack: stack.to_owned(), ..Default::default() }];
            rig.world.change(Change::ReportVolumes { node, session, volumes, pool: None });
        }
        let mut files = project("s", "db:1", "media");
        if is_declared {
            let labels = [(NAMESPACE_LABEL.to_owned(), "s".to_owned())].into();
            container(&mut files.services[0].spec).mounts[0].volume =
                Some(VolumeOptions { labels, ..VolumeOptions::default() });
        }

        rig.deploy(&files);

        let stack = rig.world.view().volume_by_name("media").unwrap().stack.clone();
        assert_eq!(stack, expected, "{label_of_copy:?} {is_declared}");
        if expected.is_empty() {
            let update = project("s", "db:2", "media");
            let error = as_deployer(rig).plan(&update, DeployOptions::default()).unwrap_err();
            assert!(error.to_string().contains("volume media"), "{error}");
        }
    }
}
