//! The builds that a stack keeps, and those that it takes from another stack.

use swarm_planner::RollbackTarget::{Previous, Revision};
use swarm_planner::image_needs;
use swarm_types::object::deployment::DeploymentState::{Completed, RolledBack};
use swarm_types::provenance::{BUILD_LABEL, Provenance};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::stack::{DeployOptions, IMAGE_LABEL, StackServiceSpec, StackSpec};

use super::{MIGRATION_MODES, Rig, container, service, stack, with_migration};

fn digest(build: u8) -> String {
    format!("sha256:{}", build.to_string().repeat(64))
}

/// The files as `swarm up` sends them: after this build, or without one.
pub(super) fn built(mut files: StackSpec, build: Option<u8>) -> StackSpec {
    for StackServiceSpec { spec, keeps_image, .. } in &mut files.services {
        spec.annotations.labels.insert(IMAGE_LABEL.to_owned(), spec.image().to_owned());
        *keeps_image = build.is_none();
        let Some(build) = build else { continue };
        container(spec).image += &format!("@{}", digest(build));
        container(spec).labels.insert(BUILD_LABEL.to_owned(), digest(build));
        spec.set_build_commit(build.to_string().repeat(40).parse().ok());
    }
    files
}

/// The files for another stack, with its prefix in the names of the services.
fn named(mut files: StackSpec, name: &str) -> StackSpec {
    name.clone_into(&mut files.name);
    for annotations in files.services.iter_mut().map(|it| &mut it.spec.annotations) {
        annotations.name = format!("{name}_{}", annotations.name);
        annotations.labels.insert(NAMESPACE_LABEL.to_owned(), name.to_owned());
    }
    files
}

pub(super) fn assert_build(rig: &Rig, name: &str, build: u8) {
    let spec = &rig.service(name).spec;
    let commit = spec.build_commit().map(|it| it.short());
    assert_eq!(spec.build_digest(), Some(&*digest(build)), "{name}");
    assert_eq!(commit, Some(build.to_string().repeat(7)), "{name}");
}

fn refusal(rig: &mut Rig, files: &StackSpec) -> String {
    rig.plan(files, DeployOptions::default()).map(drop).expect_err("it is refused").to_string()
}

#[test]
fn deploy_without_a_build_keeps_the_images_to_which_a_rollback_returned() {
    for (mode, is_automatic) in MIGRATION_MODES.into_iter().zip([false, true, false]) {
        let files = |build| built(with_migration(mode, "migrate:ends", "app:1"), build);
        let mut rig = Rig::new(1);
        rig.deploy(&files(Some(1)));
        let mut rejected = files(Some(2));
        if is_automatic {
            rejected.services.push(service("worker", "worker:crash"));
            assert_eq!(rig.deploy(&rejected), RolledBack);
        } else {
            rig.deploy(&rejected);
            assert_eq!(rig.roll_back(Previous), Completed);
        }

        for value in ["A=1", "A=2"] {
            let mut next = files(None);
            container(&mut next.services[0].spec).env.push(value.to_owned());
            assert_eq!(rig.deploy(&next), Completed);

            assert_build(&rig, "app", 1);
            assert_build(&rig, "migrate", 1);
        }
    }
}

#[test]
fn new_service_shares_the_build_of_its_stack_unless_it_has_host_access() {
    let mut rig = Rig::new(1);
    let files = || built(stack([service("app", "app:1"), service("worker", "app:1")]), None);
    assert!(refusal(&mut rig, &files()).contains("the stack has no image app:1"));
    rig.deploy(&built(stack([service("app", "app:1")]), Some(1)));

    for position in 0..2 {
        let mut privileged = files();
        container(&mut privileged.services[position].spec).privileged = true;
        assert!(refusal(&mut rig, &privileged).contains("it gets host access"));
        // The client has found the same build under an admin's tag.
        container(&mut privileged.services[position].spec).image += &format!("@{}", digest(1));
        assert!(rig.plan(&privileged, DeployOptions::default()).is_ok());
    }
    assert_eq!(rig.deploy(&files()), Completed);

    assert_build(&rig, "worker", 1);
}

#[test]
fn images_from_takes_only_the_builds_of_a_completed_revision() {
    let files = |name, image, build| built(named(stack([service("app", image)]), name), build);
    let production = || StackSpec { images_from: "s".to_owned(), ..files("p", "p-app", None) };
    let mut rig = Rig::new(1);
    assert!(refusal(&mut rig, &production()).contains("images of stack s: it has no revision"));
    rig.submit(&files("s", "s-app", Some(1)), DeployOptions::default());
    assert!(refusal(&mut rig, &production()).contains("has not completed (running)"));
    rig.finish();
    let mut privileged = production();
    container(&mut privileged.services[0].spec).privileged = true;
    assert!(refusal(&mut rig, &privileged).contains("it gets host access"));

    rig.submit(&production(), DeployOptions::default());
    rig.pass(60);
    rig.deploy(&files("s", "s-app", Some(2)));
    let plan = rig.plan(&files("p", "p-app", None), DeployOptions::default()).unwrap();

    assert_build(&rig, "p_app", 1);
    assert_eq!(plan.changes, []);
    rig.update("s_app", |it| container(it).image = "other:1".to_owned());
    assert!(refusal(&mut rig, &production()).contains("changed after revision 2: s_app"));
}

/// The builds that the nodes must keep, and those that they give up, in that order.
fn needed_builds(rig: &Rig) -> [String; 2] {
    let needs = image_needs(&rig.world.view());
    let build = |name: &String| name.chars().next_back();
    let required = needs.required.iter().filter_map(build).collect();
    [required, needs.old.iter().filter_map(|it| build(&it.name)).collect()]
}

#[test]
fn old_revisions_give_up_images_in_order() {
    let files = |build| built(stack([service("app", "app:1")]), Some(build));
    let mut rig = Rig::new(1);
    for build in [1, 2, 3, 1, 4, 5] {
        rig.deploy(&files(build));
    }
    assert_eq!(needed_builds(&rig), ["45", "231"]);

    let mut broken = files(6);
    broken.services.push(service("worker", "worker:crash"));
    assert_eq!(rig.deploy(&broken), RolledBack);
    assert!(needed_builds(&rig)[0].contains('5'));

    assert_eq!(rig.roll_back(Revision(2)), Completed);
    assert_eq!(needed_builds(&rig), ["25", "314"]);
}

#[test]
fn stack_keeps_the_image_of_its_rollback_target_after_repeated_restarts() {
    let files = |build| built(stack([service("app", "app:1")]), Some(build));
    let mut rig = Rig::new(1);
    for build in [1, 2, 3] {
        rig.deploy(&files(build));
    }

    for _ in 0..2 {
        rig.update("app", |it| it.task.force_update += 1);
        rig.pass(60);
    }

    assert_eq!(needed_builds(&rig), ["23", "1"]);
}

#[test]
fn rollback_has_the_provenance_of_its_target() {
    let files = |build: u8| {
        let provenance =
            Provenance { message: format!("release {build}"), ..Provenance::default() };
        StackSpec { provenance, ..built(stack([service("app", "app:1")]), Some(build)) }
    };
    let mut rig = Rig::new(1);
    rig.deploy(&files(1));
    rig.deploy(&files(2));
    let mut hostile = files(3);
    hostile.provenance.subject = "\u{1b}[2J".to_owned();
    assert!(refusal(&mut rig, &hostile).contains("invalid commit or --message"));

    rig.roll_back(Previous);

    assert_eq!(rig.newest().provenance, files(1).provenance);
    assert_eq!(rig.newest().services[0].old_commit.as_ref().unwrap().short(), "2222222");
}

#[test]
fn job_that_only_a_rejected_release_had_needs_a_new_build() {
    let files = |build| built(with_migration(MIGRATION_MODES[0], "migrate:ends", "app:1"), build);
    let mut rig = Rig::new(1);
    rig.deploy(&built(stack([service("app", "app:1")]), Some(1)));
    rig.deploy(&files(Some(2)));
    rig.roll_back(Previous);

    assert!(refusal(&mut rig, &files(None)).contains("the stack has no image migrate:ends"));
}

#[test]
fn sidecar_keeps_no_build_when_its_primary_gets_host_access() {
    let files = |build, privileged| {
        let mut sidecar = service("sidecar", "sidecar:1");
        container(&mut sidecar.spec).network_mode = "service:app".to_owned();
        let mut files = built(stack([sidecar]), build);
        let mut app = service("app", "app:1");
        container(&mut app.spec).privileged = privileged;
        files.services.push(app);
        files
    };
    let mut rig = Rig::new(1);
    rig.deploy(&files(Some(1), false));

    assert!(refusal(&mut rig, &files(None, true)).contains("service sidecar: it gets host access"));
    rig.deploy(&files(Some(2), true));
    assert!(rig.plan(&files(None, true), DeployOptions::default()).is_ok());
}
