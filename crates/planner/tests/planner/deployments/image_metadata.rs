//! What admission and the planner do with an image's `VOLUME` and `EXPOSE`.

use swarm_planner::{Observations, forecast, volume_statuses};
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::deployment::DataEffectKind::{LeftBehind, StartsEmpty};
use swarm_types::object::task::ContainerStatus;
use swarm_types::object::volume::{COMPOSE_RULES, RULES_LABEL};
use swarm_types::route::{LABEL, PORT_LABEL};
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::{FailureAction, UpdateConfig, UpdateOrder};

use super::*;

const PATH_CHANGES: &str = "the data path of service db changes";
const MOVED: &str = "service db mounts it at /typo instead of /old";

impl Rig {
    /// Adds an image to the registry, and returns its pinned reference.
    pub(super) fn push(&mut self, name: &str, volumes: &[&str], ports: &[u16]) -> String {
        let image = format!("{name}@sha256:{:064x}", self.registry.len());
        let volumes = volumes.iter().map(ToString::to_string).collect();
        let metadata = ImageMetadata { volumes, ports: ports.to_vec(), ..ImageMetadata::default() };
        self.registry.insert(image.clone(), Ok(metadata));
        image
    }

    fn dry_run(&mut self, files: &StackSpec) -> DeployPlan {
        self.plan(files, DeployOptions::default()).expect("the stack is allowed")
    }
}

/// A database as `swarm stack deploy` sends it. The mounts are `VOLUME:PATH`.
fn deployed(image: &str, mounts: &[&str]) -> StackSpec {
    let mut db = service("db", image);
    db.spec.mode = ServiceMode::Replicated { replicas: 1 };
    for (source, target) in mounts.iter().filter_map(|it| it.split_once(':')) {
        let mount =
            Mount { source: source.to_owned(), target: target.to_owned(), ..Mount::default() };
        container(&mut db.spec).mounts.push(mount);
    }
    stack([db])
}

/// The same as `swarm up` sends it.
fn up(image: &str, mounts: &[&str]) -> StackSpec {
    labeled(deployed(image, mounts), RULES_LABEL, COMPOSE_RULES)
}

fn labeled(mut files: StackSpec, key: &str, value: &str) -> StackSpec {
    files.services[0].spec.annotations.labels.insert(key.to_owned(), value.to_owned());
    files
}

/// Such as `empty volume pg; left volume old`.
fn losses(plan: &DeployPlan) -> String {
    let effects = plan.data_effects.iter().filter_map(|it| match it.kind {
        StartsEmpty => Some(format!("empty {}", it.data)),
        LeftBehind => Some(format!("left {}", it.data)),
        _ => None,
    });
    Vec::from_iter(effects).join("; ")
}

fn warns(plan: &DeployPlan, text: &str) -> bool {
    plan.warnings.iter().any(|it| it.contains(text))
}

#[test]
fn plan_finds_a_changed_data_path_and_raises_no_false_alarm() {
    let lost = "empty volume db.1.new; left volume pg";
    // The old and new `VOLUME` paths, the old and new mounts, the effects, and whether it warns.
    for (old, new, before, after, effects, is_warned) in [
        ("/old", "/new", "pg:/old", "pg:/old", lost, true),
        ("", "/new", "pg:/old", "pg:/old", lost, true),
        (
            "/old",
            "/new",
            "pg:/old/db",
            "pg:/old/db",
            "empty volume db.1.new; left volume db.1.old; left volume pg",
            true,
        ),
        ("/c /old", "/c /new", "c:/c pg:/old", "c:/c pg:/old", lost, true),
        ("/old", "/new", "up:/uploads pg:/old", "up:/uploads pg:/old", lost, true),
        ("/old", "/new", "", "", "empty volume db.1.new; left volume db.1.old", true),
        ("/old", "", "", "", "left volume db.1.old", false),
        ("/pg/data", "/pg", "pg:/pg/data", "pg:/pg/data", "empty volume db.1.pg", true),
        ("", "/pg/data", "pg:/pg", "pg:/pg", "empty volume db.1.pg-data", true),
        ("/old", "/old", "pg:/old", "pg:/old", "", false),
        ("/old", "/old", "", "", "", false),
        ("/old/db", "/old/db", "pg:/old", "pg:/old", "", false),
        ("/old", "/new", "pg:/old", "pg:/new", "", false),
        ("/old", "", "pg:/old", "pg:/old", "", false),
        ("/old", "/logs /old", "pg:/old", "pg:/old", "empty volume db.1.logs", false),
        ("", "/logs /old", "pg:/old", "pg:/old", "empty volume db.1.logs", false),
        ("", "/new", "", "", "empty volume db.1.new", false),
    ] {
        let case = format!("VOLUME {old} -> {new}, mounts {before} -> {after}");
        let words = |text: &'static str| Vec::from_iter(text.split_whitespace());
        let mut rig = Rig::with_disk();
        let first = rig.push("db:1", &words(old), &[]);
        let second = rig.push("db:2", &words(new), &[]);
        let created = rig.submit(&up(&first, &words(before)), DeployOptions::default());
        assert_eq!(rig.finish(), DeploymentState::Completed, "{case}");
        assert!(!warns(&created, PATH_CHANGES), "{case}");

        let plan = rig.dry_run(&up(&second, &words(after)));

        assert_eq!(losses(&plan), effects, "{case}");
        assert_eq!(warns(&plan, PATH_CHANGES), is_warned, "{case}: {:?}", plan.warnings);
    }
}

#[test]
fn changed_data_path_is_found_without_compose_rules_and_in_a_service_update() {
    let mut rig = Rig::with_disk();
    let first = rig.push("db:1", &["/old"], &[]);
    let second = rig.push("db:2", &["/new"], &[]);
    rig.deploy(&deployed(&first, &["pg:/old"]));

    let deploy = rig.dry_run(&deployed(&second, &["pg:/old"]));
    let update = rig.plan_update("db", |spec| container(spec).image = second).unwrap();

    assert_eq!(losses(&deploy), "empty /new in db; left volume pg");
    assert!(warns(&update, PATH_CHANGES), "{:?}", update.warnings);
    assert!(warns(&update, "the data in /new is lost whenever a task is replaced"));
}

#[test]
fn changed_mount_or_data_path_is_found_after_the_service_was_removed() {
    let mut rig = Rig::with_disk();
    let first = rig.push("db:1", &["/old"], &[]);
    let second = rig.push("db:2", &["/new"], &[]);
    rig.deploy(&up(&first, &["pg:/old"]));
    rig.world.change(Change::RemoveService(rig.service("db").id));
    rig.pass(10);

    for (image, mount, effects, warning) in [
        (&first, "pg:/old", "", None),
        (&second, "pg:/new", "", None),
        (
            &first,
            "pg:/typo",
            "empty /old in db; empty volume db.1.old; left volume pg",
            Some(MOVED),
        ),
        (&second, "pg:/old", "empty volume db.1.new; left volume pg", Some(PATH_CHANGES)),
    ] {
        let plan = rig.dry_run(&up(image, &[mount]));

        assert_eq!(losses(&plan), effects, "{image} {mount}");
        for text in [MOVED, PATH_CHANGES] {
            assert_eq!(warns(&plan, text), warning == Some(text), "{:?}", plan.warnings);
        }
    }
}

#[test]
fn undoing_a_mistyped_target_does_not_leave_the_volume_behind() {
    let mut rig = Rig::with_disk();
    let image = rig.push("db:1", &["/old"], &[]);
    rig.deploy(&up(&image, &["pg:/old"]));
    rig.deploy(&up(&image, &["pg:/typo"]));

    let undone = rig.dry_run(&up(&image, &["pg:/old"]));
    let mistyped = rig.dry_run(&up(&image, &["pg:/other"]));

    assert!(!losses(&undone).contains("volume pg"), "{:?}", undone.warnings);
    assert!(losses(&mistyped).contains("left volume pg"), "{:?}", mistyped.warnings);
}

#[test]
fn copying_a_hidden_anonymous_volume_is_advised_only_into_a_new_volume() {
    let mut rig = Rig::with_disk();
    let image = rig.push("db:1", &["/old"], &[]);
    rig.deploy(&up(&image, &["pg:/old"]));
    rig.deploy(&up(&image, &["pg:/typo"]));
    let mut folder = up(&image, &["/srv/pg:/old"]);
    container(&mut folder.services[0].spec).mounts[0].kind = MountKind::Bind;

    for (files, is_advised) in
        [(up(&image, &["pg:/old"]), false), (folder, false), (up(&image, &["new:/old"]), true)]
    {
        let plan = rig.dry_run(&files);

        assert!(warns(&plan, "it stays in volume db.1.old"), "{:?}", plan.warnings);
        assert_eq!(warns(&plan, "copy its files"), is_advised, "{:?}", plan.warnings);
    }
}

#[test]
fn moved_mount_is_found_after_the_service_was_removed_although_the_image_declares_nothing() {
    let mut rig = Rig::with_disk();
    let image = rig.push("db:1", &[], &[]);
    rig.deploy(&up(&image, &["pg:/old"]));
    rig.world.change(Change::RemoveService(rig.service("db").id));
    rig.pass(10);

    for (mounts, effects) in [
        (&["pg:/old"][..], ""),
        (&["pg:/old", "pg:/also"], ""),
        (&["pg:/typo"], "empty /old in db; left volume pg"),
    ] {
        assert_eq!(losses(&rig.dry_run(&up(&image, mounts))), effects, "{mounts:?}");
    }
}

#[test]
fn anonymous_volume_stays_with_its_service_if_the_record_may_be_incomplete() {
    let many = Vec::from_iter((0..32).map(|number| format!("/a{number}")));
    let many = Vec::from_iter(many.iter().map(String::as_str));
    for (recorded, reported, stays) in
        [(&[][..], &[][..], false), (&[], &["/old"], true), (&many[..], &[], true)]
    {
        let mut rig = Rig::with_disk();
        let first = rig.push("db:1", &["/old"], &[]);
        let second = rig.push("db:2", recorded, &[]);
        rig.deploy(&up(&first, &[]));
        // Without Compose's rules, the recorded paths get no volumes of their own.
        let mut spec = deployed(&second, &[]).services.remove(0).spec;
        spec.update = rig.service("db").spec.update.clone();
        rig.update("db", |stored| *stored = spec);
        rig.pass(30);
        let view = rig.world.view();
        let task = view.tasks().find(|task| image(task) == second && task.wanted()).unwrap();
        let volumes = reported.iter().map(ToString::to_string).collect();
        let image = Some(ImageMetadata { volumes, ..ImageMetadata::default() });
        let mut status = task.status.clone();
        status.container = Some(ContainerStatus { pid: 7, image, ..ContainerStatus::default() });
        status.revision += 1;

        rig.world.observe(task.id, status).unwrap();

        let statuses = volume_statuses(&rig.world.view());
        let old = statuses.iter().find(|it| it.volume.name() == "db.1.old").unwrap();
        assert_eq!(!old.services.is_empty(), stays, "{recorded:?} {reported:?}");
    }
}

#[test]
fn repeated_deploy_of_a_paused_unread_image_shows_the_full_plan() {
    let mut rig = Rig::with_disk();
    let first = rig.push("db:1", &["/old"], &[]);
    let second = rig.push("db:missing", &["/new"], &[]);
    let readable = rig.registry.insert(second.clone(), Err("no answer".to_owned())).unwrap();
    rig.deploy(&up(&first, &["pg:/old"]));
    let files = up(&second, &["pg:/old"]);
    let pause = DeployOptions { failure_action: FailureAction::Pause, ..Default::default() };
    rig.submit(&files, pause);
    rig.pass(1);
    let refused = rig.world.view().tasks().find(|task| image(task) == second).unwrap().id;
    rig.world.report(refused, TaskState::Rejected);
    rig.finish();
    assert!(rig.service("db").is_paused());

    let unread = rig.dry_run(&files);
    rig.registry.insert(second, readable);
    let read = rig.submit(&files, pause);

    assert!(warns(&unread, "cannot read image"), "{:?}", unread.warnings);
    assert_eq!(losses(&read), "empty volume db.1.new; left volume pg");
    let stored = rig.service("db");
    assert_eq!(stored.spec.image_metadata().unwrap().volumes, ["/new"]);
    assert_eq!(stored.previous_spec().unwrap().image(), first);
}

#[test]
fn volume_that_the_old_image_never_mounted_neither_holds_a_rollback_nor_stays() {
    // With `idle`, the new image leaves the old volume alone.
    for (name, is_rolled_back) in [("db:crash-idle", true), ("db:crash", false)] {
        let mut rig = Rig::with_disk();
        let first = rig.push("db:1", &["/pg/data"], &[]);
        let second = rig.push(name, &["/pg"], &[]);
        rig.deploy(&up(&first, &["pg:/pg/data"]));

        rig.deploy(&up(&second, &["pg:/pg/data"]));
        rig.pass(10);

        assert_eq!(rig.running() == [first], is_rolled_back, "{name}");
        let statuses = volume_statuses(&rig.world.view());
        let added = statuses.iter().find(|it| it.volume.name() == "db.1.pg").unwrap();
        assert_eq!(added.services.is_empty(), is_rolled_back, "{name}");
    }
}

#[test]
fn route_needs_exactly_one_exposed_port_or_the_label() {
    for (ports, label, refusal) in [
        (&[80][..], None, None),
        (&[80, 443], Some("80"), None),
        (&[], Some("80"), None),
        (&[80, 443], None, Some("several ports [80, 443]; set the label swarm.https.port")),
        (&[], None, Some("exposes no port; set the label swarm.https.port")),
    ] {
        let mut rig = Rig::new(1);
        let image = rig.push("web:1", &[], ports);
        let mut files = labeled(deployed(&image, &[]), LABEL, "web.internal");
        if let Some(port) = label {
            files = labeled(files, PORT_LABEL, port);
        }
        let spec = files.services[0].spec.clone();
        let id = rig.ids.draw();

        let deploy = rig.plan(&files, DeployOptions::default());
        let create = rig.admit(Submission::CreateService(id, spec.clone()));
        rig.deploy(&deployed(&image, &[]));
        let update = rig.plan_update("db", |stored| *stored = spec);

        for answer in [deploy, create, update] {
            let error = answer.err().map(|it| it.to_string());
            assert_eq!(error.is_some(), refusal.is_some(), "{ports:?} {label:?}: {error:?}");
            assert!(error.unwrap_or_default().contains(refusal.unwrap_or_default()));
        }
    }
}

#[test]
fn metadata_comes_from_the_cluster_and_survives_updates_without_a_lookup() {
    let mut rig = Rig::new(1);
    let image = rig.push("db:1", &["/data"], &[]);
    let mut files = deployed(&image, &["pg:/data"]);
    files.services[0].spec.set_image_metadata(Some(ImageMetadata::default()));
    rig.deploy(&files);
    let stored = rig.service("db");
    let mut forced = files.services[0].spec.clone();
    forced.task.force_update = 1;
    let update = Submission::UpdateService(stored.id, stored.meta.spec_version, forced);

    assert!(rig.lookups(update.clone()).is_empty());
    assert!(rig.dry_run(&files).changes.is_empty());
    let plan = rig.admit(update).unwrap();
    rig.propose(&plan);

    assert_eq!(rig.service("db").spec.image_metadata().unwrap().volumes, ["/data"]);
}

#[test]
fn unreadable_image_gets_a_warning_and_is_read_again_only_for_new_tasks() {
    let mut rig = Rig::new(1);
    let image = rig.push("db:1", &[], &[]);
    rig.registry.insert(image.clone(), Err("no answer".to_owned()));
    let mut files = deployed(&image, &[]);
    files.services[0].spec.set_image_metadata(Some(ImageMetadata::default()));

    let plan = rig.submit(&files, DeployOptions::default());

    assert!(warns(&plan, "cannot read image db:1 of service db"), "{:?}", plan.warnings);
    let stored = rig.service("db");
    assert_eq!(stored.spec.image_metadata(), None);
    let update = |spec| Submission::UpdateService(stored.id, stored.meta.spec_version, spec);
    let scaled =
        ServiceSpec { mode: ServiceMode::Replicated { replicas: 3 }, ..stored.spec.clone() };
    let mut forced = stored.spec.clone();
    forced.task.force_update = 1;
    assert!(rig.lookups(update(scaled)).is_empty());
    assert_eq!(rig.lookups(update(forced)), [image]);
}

#[test]
fn new_volume_of_an_image_that_the_plan_could_not_read_does_not_replace_a_task_with_data() {
    for (is_readable, mounts, is_allowed) in
        [(false, &["pg:/old"][..], false), (true, &["pg:/old"], true), (false, &[], true)]
    {
        let mut rig = Rig::with_disk();
        let first = rig.push("db:1", &[], &[]);
        let second = rig.push("db:2", &["/new"], &[]);
        if !is_readable {
            rig.registry.insert(second.clone(), Err("no answer".to_owned()));
        }
        rig.deploy(&up(&first, mounts));
        rig.submit(&up(&second, mounts), DeployOptions::default());
        rig.world.settle();
        let view = rig.world.view();
        let new = view.tasks().find(|task| image(task) == second).unwrap();

        let requested = image_volumes(&view, new, &["/new".to_owned()], &mut rig.ids);

        assert_eq!(requested.is_ok(), is_allowed, "{is_readable} {mounts:?}: {requested:?}");
    }
}

#[test]
fn first_plan_and_forecast_know_the_volume_of_an_image() {
    for (has_compose_rules, warning, effect, loss) in [
        (true, "volume db.1.data must not have two writers", "stops", "all"),
        (false, "the data in /data is lost whenever a task is replaced", "moves", "all in /data"),
    ] {
        let mut rig = Rig::with_disk();
        let image = rig.push("db:1", &["/data"], &[]);
        let mut files = if has_compose_rules { up(&image, &[]) } else { deployed(&image, &[]) };
        let order = UpdateOrder::StartFirst;
        files.services[0].spec.update = Some(UpdateConfig { order, ..UpdateConfig::default() });

        let plan = rig.submit(&files, DeployOptions::default());
        rig.finish();
        rig.world.node();

        assert!(warns(&plan, warning), "{:?}", plan.warnings);
        let view = rig.world.view();
        let home = view.tasks().find_map(|task| view.node(&task.node?)).unwrap();
        let observed = Observations { voters: 3, ..rig.world.observations() };
        let db = forecast(&view, &observed, home).services.remove(0);
        assert_eq!((db.effect.as_str(), db.data_loss.as_str()), (effect, loss));
    }
}
