//! Which image `swarm up` gives a service after its tag has moved.

use swarm_types::spec::stack::{EarlierImage, TagLookup};
use swarm_types::spec::task::Platform;
use swarm_types::{Rights, Role, Stacks, User};

use super::folders::{cluster, on};
use super::instances::project;
use super::writers::writer;
use super::*;

fn digest(build: u8) -> String {
    format!("sha256:{}", build.to_string().repeat(64))
}

/// The files as `swarm up` sends them while their tags point to this build.
fn looked_up(mut files: StackSpec, build: u8, lookup: &TagLookup) -> StackSpec {
    for service in &mut files.services {
        container(&mut service.spec).image += &format!("@{}", digest(build));
        service.tag_lookup = Some(lookup.clone());
    }
    files
}

/// The registry still has build 1, which differs from the others on all platforms.
fn keep(files: StackSpec, build: u8) -> StackSpec {
    let first = EarlierImage { digest: digest(1), changed_platforms: vec![Platform::default()] };
    looked_up(files, build, &TagLookup { pulls: false, earlier: vec![first] })
}

fn pull(files: StackSpec, build: u8) -> StackSpec {
    looked_up(files, build, &TagLookup { pulls: true, earlier: Vec::new() })
}

/// The build that the plan gives each service of the files.
fn builds(rig: &mut Rig, files: &StackSpec) -> Vec<u8> {
    let plan = rig.plan(files, DeployOptions::default()).expect("the stack is allowed");
    let build = |file: &StackServiceSpec| {
        let planned = plan.objects.iter().find(|it| it.name == file.spec.annotations.name);
        let spec = planned.and_then(|it| it.spec.as_ref()).expect("the service is planned");
        (1..=9).find(|it| spec.image().ends_with(&digest(*it))).expect("it has a digest")
    };
    files.services.iter().map(build).collect()
}

#[test]
fn service_keeps_the_image_that_its_stack_or_its_data_has() {
    for (case, name, image, expected) in [
        ("unchanged", "db", "db:1", 1),
        ("another tag", "db", "db:2", 2),
        ("removed", "db", "db:1", 1),
        ("updated by hand", "db", "db:1", 1),
        ("down", "db", "db:1", 1),
        ("down", "renamed", "db:1", 1),
        ("down", "db", "db:2", 2),
    ] {
        let mut rig = Rig::with_disk();
        rig.deploy(&keep(stack([writer("db", "db:1", "pg"), service("web", "web:1")]), 1));
        let remove = |rig: &mut Rig, name| {
            rig.world.change(Change::RemoveService(rig.service(name).id));
        };
        match case {
            "removed" => remove(&mut rig, "web"),
            "updated by hand" => rig.update("web", |it| container(it).image = "web:9".to_owned()),
            "down" => ["db", "web"].into_iter().for_each(|it| remove(&mut rig, it)),
            _ => {}
        }
        rig.pass(10);
        let files =
            stack([writer(name, image, "pg"), service("a", image), service("web", "web:1")]);

        let stateless = if case == "down" { 2 } else { 1 };
        let kept = builds(&mut rig, &keep(files.clone(), 2));
        assert_eq!(kept, [expected, expected, stateless], "{case} {name} {image}");
        assert_eq!(builds(&mut rig, &pull(files, 2)), [2; 3], "{case} {name} {image}");
    }
}

#[test]
fn slow_first_lookup_replaces_no_task_later() {
    let files = || stack([writer("db", "db:1", "pg")]);
    let mut rig = Rig::with_disk();
    rig.deploy(&files());
    let tasks = rig.world.wanted(rig.service("db").id);

    let plan = rig.submit(&keep(files(), 2), DeployOptions::default());
    rig.pass(10);

    assert!(plan.warnings.concat().contains("`swarm up --pull` pins it"), "{:?}", plan.warnings);
    assert_eq!(rig.world.wanted(rig.service("db").id)[0].id, tasks[0].id);
    assert_eq!(builds(&mut rig, &pull(files(), 2)), [2]);
}

#[test]
fn host_folder_keeps_its_image_when_the_project_is_renamed_or_moved() {
    for (name, folder, expected) in [("t", "/srv/pg", 1), ("s", "/new/pg", 1), ("t", "/new/pg", 2)]
    {
        let (mut rig, nodes) = cluster();
        rig.submit(&keep(project("s", "db:1", "/srv/pg"), 1), on(nodes[0]));
        rig.finish();
        rig.world.change(Change::RemoveService(rig.service("s_db").id));
        let view = rig.world.view();
        view.deployments_of("s").for_each(|it| rig.world.change(Change::RemoveDeployment(it.id)));
        rig.pass(10);

        let files = keep(project(name, "db:1", folder), 2);

        assert_eq!(builds(&mut rig, &files), [expected], "{name} {folder}");
    }
}

#[test]
fn image_that_only_a_worker_reports_must_be_named() {
    let files = || stack([writer("db", "db:1", "pg")]);
    let mut rig = Rig::with_disk();
    rig.deploy(&keep(files(), 3));
    rig.world.change(Change::RemoveService(rig.service("db").id));
    rig.pass(10);

    let refusal = rig.plan(&keep(files(), 2), DeployOptions::default()).map(drop).unwrap_err();

    assert!(refusal.to_string().contains(&format!("`image: db:1@{}`", digest(3))), "{refusal}");
}

#[test]
fn migration_returns_to_the_image_from_before_a_rolled_back_pull() {
    for mode in MIGRATION_MODES {
        let files = || with_migration(mode, "migrate:ends", "app:1");
        let mut rig = Rig::new(1);
        rig.deploy(&keep(files(), 1));
        rig.deploy(&pull(files(), 2));
        rig.roll_back(RollbackTarget::Previous);

        assert_eq!(builds(&mut rig, &keep(files(), 2)), [1, 1], "{mode:?}");
    }
}

#[test]
fn pull_replaces_only_services_on_a_changed_platform() {
    let mut rig = Rig::new(1);
    rig.world.node_of(&[], |it| it.platform.architecture = "aarch64".to_owned());
    let on = |name: &str, architecture: &str| {
        let mut it = service(name, "app:1");
        it.spec.task.placement.constraints = vec![format!("node.platform.arch=={architecture}")];
        it
    };
    let files = || stack([on("amd", "x86_64"), on("arm", "aarch64")]);
    rig.deploy(&keep(files(), 1));

    for (os, architecture, expected) in [
        ("linux", "arm64", [1, 2]),
        ("linux", "amd64", [2, 1]),
        ("linux", "arm", [1, 1]),
        ("unknown", "unknown", [1, 1]),
        ("", "", [2, 2]),
    ] {
        let changed = Platform { os: os.to_owned(), architecture: architecture.to_owned() };
        let earlier = vec![EarlierImage { digest: digest(1), changed_platforms: vec![changed] }];
        let next = looked_up(files(), 2, &TagLookup { pulls: true, earlier });

        assert_eq!(builds(&mut rig, &next), expected, "{os}/{architecture}");
    }
}

#[test]
fn new_host_access_is_refused_if_a_deployer_may_have_chosen_the_kept_image() {
    let mut rig = Rig::new(1);
    rig.deploy(&keep(stack([service("db", "db:1")]), 1));
    let mut privileged = service("db", "db:1");
    container(&mut privileged.spec).privileged = true;
    let files = || stack([privileged.clone()]);
    assert_eq!(builds(&mut rig, &keep(files(), 2)), [1]);
    let user = User {
        id: rig.ids.draw(),
        meta: Default::default(),
        annotations: Annotations { name: "ci".to_owned(), ..Annotations::default() },
        rights: Rights::new(Role::Deployer, Stacks::Only(["s".to_owned()].into())),
        expires_at: None,
        oidc: None,
        token: None,
        keys: Vec::new(),
    };
    rig.world.change(Change::CreateUser(Box::new(user)));

    let refusal = rig.plan(&keep(files(), 2), DeployOptions::default()).map(drop).unwrap_err();

    assert!(refusal.to_string().contains(&format!("`image: db:1@{}`", digest(1))), "{refusal}");
    assert_eq!(builds(&mut rig, &keep(files(), 1)), [1]);
    assert_eq!(builds(&mut rig, &pull(files(), 2)), [2]);
}
