//! No request adds a writer to data, or takes a service away from it, in silence.

use swarm_types::problem::ProblemKind;
use swarm_types::spec::Driver;
use swarm_types::spec::mount::{Mount, MountKind, VolumeOptions};
use swarm_types::spec::service::FailureAction;
use swarm_types::{Reason, ServiceId, TaskId};

use super::*;

pub(super) fn writer(name: &str, image: &str, source: &str) -> StackServiceSpec {
    let mut it = service(name, image);
    let read_only = source.ends_with(":ro");
    let source = source.replace(":ro", "");
    container(&mut it.spec).mounts =
        vec![Mount { source, target: "/data".to_owned(), read_only, ..Mount::default() }];
    it.spec.mode = ServiceMode::Replicated { replicas: 1 };
    it
}

#[test]
fn new_writer_is_refused_only_beside_a_left_over_writer() {
    let db = |source| writer("db", "db:1", source);
    let with_mode = |mode| {
        let mut it = writer("db", "db:ends", "pg");
        it.spec.update = None;
        it.spec.rollback = None;
        it.spec.mode = mode;
        it.spec.task.restart.condition = RestartCondition::None;
        stack([it])
    };
    for (case, before, source, is_refused) in [
        ("rename", stack([db("pg")]), "pg", true),
        ("the same slots", stack([db("pg{{.Task.Slot}}")]), "pg{{.Task.Slot}}", true),
        ("a reader begins to write", stack([db("pg"), writer("new", "db:1", "pg:ro")]), "pg", true),
        ("declared together before", stack([db("pg"), writer("new", "db:1", "pg")]), "pg", false),
        ("own volumes", stack([db("{{.Service.Name}}")]), "{{.Service.Name}}", false),
        ("old reader", stack([db("pg:ro")]), "pg", false),
        ("new reader", stack([db("pg")]), "pg:ro", false),
        ("no replicas", with_mode(ServiceMode::Replicated { replicas: 0 }), "pg", false),
        ("completed service", with_mode(MIGRATION_MODES[0]), "pg", false),
        ("completed job", with_mode(MIGRATION_MODES[1]), "pg", false),
    ] {
        let mut rig = Rig::new(1);
        assert_eq!(rig.deploy(&before), DeploymentState::Completed, "{case}");
        let mut files = stack([writer("new", "other:2", source)]);

        let error = rig.plan(&files, DeployOptions::default()).err();

        assert_eq!(
            error.map(|it| it.to_string().contains("--prune")),
            is_refused.then_some(true),
            "{case}"
        );
        files.inactive_services = vec!["db".to_owned()];
        assert!(rig.plan(&files, DeployOptions::default()).is_ok(), "{case} in another profile");
    }
}

/// `swarm stack start` would bring it back.
#[test]
fn server_that_has_given_up_still_counts_as_a_writer() {
    let mut db = writer("db", "db:1", "pg");
    db.spec.task.restart.condition = RestartCondition::None;
    let mut rig = Rig::new(1);
    rig.deploy(&stack([db]));
    let task = rig.world.wanted_in(rig.service("db").id, 1).id;
    rig.world.report(task, TaskState::Failed);
    rig.pass(10);
    assert_eq!(rig.running(), [""; 0]);
    let renamed = writer("pg", "db:1", "pg");
    let mut elsewhere = renamed.spec.clone();
    elsewhere.annotations = Annotations { name: "pg".to_owned(), ..Annotations::default() };
    let mut repair = ServiceSpec {
        mode: MIGRATION_MODES[1],
        update: None,
        rollback: None,
        ..renamed.spec.clone()
    };
    repair.task.restart.condition = RestartCondition::None;
    container(&mut repair).attached = true;
    let id = rig.ids.draw();

    assert_eq!(verdict(&rig.admit(Submission::CreateService(id, repair))), "silent");
    assert_eq!(verdict(&rig.plan(&stack([renamed]), DeployOptions::default())), "refused");
    assert_eq!(verdict(&rig.admit(Submission::CreateService(id, elsewhere))), "refused");
}

/// Starts the job of `swarm run --like db`, with these arguments in place of the server's.
fn run_like_db(rig: &mut Rig, arguments: &[&str]) -> ServiceId {
    let db = rig.service("db").spec.clone();
    let mut job = ServiceSpec { mode: MIGRATION_MODES[1], update: None, rollback: None, ..db };
    job.annotations.name = "s_db-run".to_owned();
    container(&mut job).attached = true;
    container(&mut job).args = arguments.iter().map(|&it| it.to_owned()).collect();
    let id = rig.ids.draw();
    let plan = rig.admit(Submission::CreateService(id, job)).expect("the job is admitted");
    rig.propose(&plan);
    id
}

#[test]
fn server_that_comes_back_is_checked_against_the_repair_of_its_files() {
    let mut db = writer("db", "db:1", "pg");
    db.spec.task.restart.condition = RestartCondition::None;
    let files = stack([db]);
    let stop = |rig: &mut Rig| {
        rig.world.change_all(swarm_planner::stop_stack(&rig.world.view(), "s").unwrap().changes);
        rig.pass(10);
    };
    let crash = |rig: &mut Rig| {
        let task = rig.world.wanted_in(rig.service("db").id, 1).id;
        rig.world.report(task, TaskState::Failed);
        rig.pass(10);
    };
    let up = |rig: &mut Rig| verdict(&rig.plan(&files, DeployOptions::default()));
    let start = |rig: &Rig| match swarm_planner::start_stack(&rig.world.view(), "s", rig.world.now)
    {
        Ok(plan) if plan.warnings.is_empty() => "silent",
        Ok(_) => "warned",
        Err(_) => "refused",
    };
    for (arguments, expected) in [(&["repair"][..], "warned"), (&[], "refused")] {
        for has_crashed in [false, true] {
            let mut rig = Rig::new(1);
            rig.deploy(&files);
            let end: &dyn Fn(&mut Rig) = if has_crashed { &crash } else { &stop };
            end(&mut rig);
            let job = run_like_db(&mut rig, arguments);
            rig.pass(10);

            assert_eq!(up(&mut rig), expected, "{has_crashed}");
            let newer = rig.plan(&stack([writer("db", "db:2", "pg")]), DeployOptions::default());
            assert_eq!(verdict(&newer), expected, "{has_crashed}");
            stop(&mut rig);
            assert_eq!(start(&rig), expected, "{has_crashed}");

            let task = rig.world.wanted(job).pop().unwrap().id;
            rig.world.report(task, TaskState::Complete);
            rig.pass(1);
            assert_eq!([up(&mut rig), start(&rig)], ["silent"; 2], "{has_crashed}");
        }
    }
}

#[test]
fn rotation_is_refused_while_it_would_start_a_server_beside_its_repair() {
    let mut db = writer("db", "db:1", "pg");
    db.spec.task.restart.condition = RestartCondition::None;
    let mut rig = Rig::new(1);
    rig.deploy(&with_secret(stack([db]), "old"));
    let db = rig.service("db").id;
    let task = rig.world.wanted_in(db, 1).id;
    rig.world.report(task, TaskState::Failed);
    rig.pass(10);
    let view = rig.world.view();
    let old = view.secret_by_name("key").unwrap();
    let labels = [(swarm_types::spec::VERSION_OF_LABEL.to_owned(), "key".to_owned())].into();
    let new = testkit::objects::secret(rig.ids.draw(), old.spec.clone());
    let version = swarm_types::ObjectId::Secret(new.id);
    let rotation = [
        Change::RenameSecret(old.id, Annotations::of(Kind::Payload, "key.v1".to_owned(), labels)),
        Change::CreateSecret(Box::new(new)),
        Change::UseVersion(db, version),
    ];
    let check = |rig: &Rig| swarm_planner::check_rotation_writers(&rig.world.view(), &rotation);
    assert_eq!(check(&rig), Ok(()));

    let job = run_like_db(&mut rig, &["repair"]);
    rig.pass(10);
    let refusal = check(&rig).unwrap_err().to_string();
    assert!(refusal.contains("the rotation would start service db again"), "{refusal}");

    let task = rig.world.wanted(job).pop().unwrap().id;
    rig.world.report(task, TaskState::Complete);
    rig.pass(1);
    assert_eq!(check(&rig), Ok(()));
}

/// A warning would also prevent an automatic rollback.
#[test]
fn command_that_began_beside_the_server_is_no_repair() {
    let mut db = writer("db", "db:1", "pg");
    db.spec.task.restart.condition = RestartCondition::None;
    let files = stack([db]);
    let mut rig = Rig::new(1);
    rig.deploy(&files);
    run_like_db(&mut rig, &["shell"]);
    rig.pass(10);
    let task = rig.world.wanted_in(rig.service("db").id, 1).id;
    rig.world.report(task, TaskState::Failed);
    rig.pass(10);

    assert_eq!(verdict(&rig.plan(&files, DeployOptions::default())), "silent");
}

#[test]
fn exited_replicas_do_not_block_a_label_of_their_volume() {
    let mut db = writer("db", "db:1", "pg");
    db.spec.task.restart.condition = RestartCondition::None;
    let mut rig = Rig::new(1);
    rig.deploy(&stack([db]));
    let id = rig.service("db").id;
    rig.world.update(id, |it| it.mode = ServiceMode::Replicated { replicas: 2 });
    rig.pass(10);
    for task in rig.world.wanted(id) {
        rig.world.report(task.id, TaskState::Failed);
    }
    rig.pass(10);
    let view = rig.world.view();
    let volume = view.volume_by_name("pg").unwrap();
    let mut annotations = volume.annotations.clone();
    annotations.labels.insert("team".to_owned(), "shop".to_owned());
    let change = Change::SetVolumeLabels(volume.id, annotations);

    assert_eq!(swarm_planner::check_volume_writers(&view, "pg", &change), Ok(()));
}

#[test]
fn finished_writer_is_checked_when_it_runs_again() {
    let mut import = writer("import", "db:ends", "pg");
    import.spec.task.restart.condition = RestartCondition::None;
    let mut rig = Rig::new(1);
    rig.deploy(&stack([import.clone()]));
    assert_eq!(rig.deploy(&stack([writer("db", "db:1", "pg")])), DeploymentState::Completed);
    container(&mut import.spec).image = "db:2-ends".to_owned();

    assert_eq!(verdict(&rig.plan_update("import", |it| it.task.force_update += 1)), "warned");
    assert_eq!(verdict(&rig.plan(&stack([import]), DeployOptions::default())), "refused");
}

#[test]
fn added_replicas_do_not_bridge_a_wait_on_the_volume_of_the_old_spec() {
    let mut before = with_migration(MIGRATION_MODES[1], "m:1-ends", "app:1");
    let dependencies = before.services[0].spec.depends_on.clone();
    before.services[0] = writer("app", "app:1", "sqlite");
    before.services[0].spec.depends_on = dependencies;
    let mut rig = Rig::new(1);
    assert_eq!(rig.deploy(&before), DeploymentState::Completed);

    rig.submit(&with_migration(MIGRATION_MODES[1], "m:2", "app:2"), DeployOptions::default());
    rig.pass(20);

    assert_eq!(rig.started("app"), ["app:1"]);
    let migration = rig.world.wanted(rig.service("migrate").id).pop().unwrap().id;
    rig.world.report(migration, TaskState::Complete);
    assert_eq!(rig.finish(), DeploymentState::Completed);
    assert_eq!(rig.running(), ["app:2", "app:2"]);
}

#[test]
fn rollback_brings_no_pruned_writer_back_beside_a_retained_one() {
    let db = || writer("db", "db:1", "pg");
    for before in [stack([db()]), stack([db(), writer("new", "db:1", "other")])] {
        let mut rig = Rig::with_disk();
        rig.deploy(&before);

        let prune = DeployOptions { prune: true, ..DeployOptions::default() };
        rig.submit(&stack([writer("new", "db:crash", "pg")]), prune);

        assert_eq!(rig.finish(), DeploymentState::Failed);
        assert!(rig.newest().failures.iter().any(|it| it.to_string().contains("may have changed")));
        assert!(rig.world.view().service_by_name("db").is_none());
    }
}

#[test]
fn services_that_wait_for_each_other_hand_their_volumes_over() {
    let exchange = stack([writer("app", "app:1", "two"), writer("db", "db:1", "one")]);
    let mut import = with_migration(MIGRATION_MODES[1], "import:ends", "app:2");
    import.services[0].spec.mode = ServiceMode::Replicated { replicas: 1 };
    import.services[1].spec.task.runtime =
        writer("migrate", "import:ends", "one").spec.task.runtime;
    for after in [exchange, import] {
        let mut rig = Rig::with_disk();
        rig.deploy(&stack([writer("app", "app:1", "one"), writer("db", "db:1", "two")]));

        assert_eq!(rig.deploy(&after), DeploymentState::Completed, "{:#?}", rig.newest());
        assert_eq!(rig.started("app").len(), 2);
    }
}

#[test]
fn new_writer_waits_while_a_slow_update_keeps_the_former_one() {
    let mut rig = Rig::with_disk();
    rig.deploy(&stack([writer("app", "app:1", "other"), writer("db", "db:1", "pg")]));

    let handover = stack([writer("app", "app:2", "pg"), writer("db", "db:missing", "new")]);
    rig.submit(&handover, DeployOptions::default());
    rig.pass(20);

    assert!(rig.started("app:2").is_empty());
    assert!(
        rig.newest()
            .services
            .iter()
            .flat_map(|it| &it.waits_for)
            .any(|it| it.text.contains("service db")),
        "{:#?}",
        rig.newest()
    );
}

/// Deploys the pairs of volumes of `app` and `db`, and then a release that gives `pg` to `app`. Its update of
/// `db` doesn't get past the preparation. Without a volume, `app` doesn't exist.
fn slow_handover(earlier: &[[&str; 2]]) -> Rig {
    let mut rig = Rig::with_disk();
    for [of_app, of_db] in earlier {
        let mut db = writer("db", "db:1", of_db);
        db.spec.task.restart.max_attempts = 3;
        let mut files = stack([db, writer("app", "app:1", of_app)]);
        files.services.truncate(if of_app.is_empty() { 1 } else { 2 });
        assert_eq!(rig.deploy(&files), DeploymentState::Completed);
    }
    let handover = stack([writer("app", "app:2", "pg"), writer("db", "db:missing", "new")]);
    let options =
        DeployOptions { failure_action: FailureAction::Pause, ..DeployOptions::default() };
    rig.submit(&handover, options);
    rig.pass(10);
    rig
}

impl Rig {
    fn db_task(&self, image: &str) -> TaskId {
        let mut tasks = self.world.wanted(self.service("db").id).into_iter();
        tasks.find(|it| it.spec().container().is_some_and(|it| it.image == image)).expect(image).id
    }

    fn pause_db(&mut self) {
        self.world.report(self.db_task("db:missing"), TaskState::Rejected);
        self.pass(10);
        assert!(self.service("db").is_paused());
    }

    fn restart_db(&mut self, image: &str) {
        let task = self.db_task(image);
        let reason = Reason::Restarted;
        self.world.change(Change::SetDesired { task, desired: TaskState::Shutdown, reason });
        self.pass(30);
    }
}

#[test]
fn paused_update_does_not_return_to_a_volume_that_its_successor_has_taken() {
    for earlier in [&[["other", "pg"]][..], &[["pg", "other"], ["other", "pg"]]] {
        let mut rig = slow_handover(earlier);
        rig.world.report(rig.db_task("db:1"), TaskState::Failed);
        rig.pass(10);
        rig.pause_db();

        rig.restart_db("db:missing");

        assert_eq!(rig.running(), ["app:2"], "{earlier:?}");
    }
}

#[test]
fn paused_update_keeps_its_volume_through_the_end_of_a_task() {
    let crash = |rig: &mut Rig| {
        rig.world.report(rig.db_task("db:1"), TaskState::Failed);
        rig.pass(30);
    };
    let restart = |rig: &mut Rig| rig.restart_db("db:1");
    for (of_app, expected) in
        [("", &["db:1"][..]), ("other", &["app:1", "db:1"]), ("pg", &["app:2", "db:1"])]
    {
        for end in [crash, restart] {
            let mut rig = slow_handover(&[[of_app, "pg"]]);
            rig.pause_db();

            end(&mut rig);

            assert_eq!(rig.running(), expected, "app wrote to {of_app}");
        }
    }
}

#[test]
fn successor_starts_when_the_paused_writer_is_scaled_to_zero() {
    let mut rig = slow_handover(&[["", "pg"]]);
    rig.pause_db();

    let plan = rig.plan_update("db", |it| it.mode = ServiceMode::Replicated { replicas: 0 });
    rig.propose(&plan.unwrap());
    rig.pass(30);

    assert_eq!(rig.running(), ["app:2"]);
}

#[test]
fn host_folder_is_guarded_between_services_of_one_program() {
    for (images, source, is_refused) in [
        (["pg:1", "pg:2"], "/srv/data", true),
        (["pg:1", "mirror.example/team/pg:1"], "/srv/data", true),
        (["shop-db:1", "shop-new:1"], "/srv/data", true),
        (["pg:1", "backup:1"], "/srv/data", false),
        (["pg:1", "pg:1"], "/etc/localtime", false),
        (["pg:1", "pg:1"], "/var/run", false),
    ] {
        let [before, after] =
            [("db", images[0], ""), ("new", images[1], "/")].map(|(name, image, slash)| {
                let mut it = writer(name, image, &format!("{source}{slash}"));
                container(&mut it.spec).mounts[0].kind = MountKind::Bind;
                stack([it])
            });
        let mut rig = Rig::new(1);
        rig.deploy(&before);

        let plan = rig.plan(&after, DeployOptions::default());

        assert_eq!(plan.is_err(), is_refused, "{images:?} on {source}");
        let id = rig.ids.draw();
        let plan = rig.admit(Submission::CreateService(id, after.services[0].spec.clone()));
        rig.propose(&plan.unwrap());
        assert_eq!(
            has_problem(&rig, ProblemKind::SecondWriter),
            is_refused,
            "{images:?} on {source}"
        );
    }
}

pub(super) fn has_problem(rig: &Rig, kind: ProblemKind) -> bool {
    rig.world.problems().iter().any(|it| it.kind == kind)
}

pub(super) fn verdict(plan: &Result<DeployPlan, Rejection>) -> &'static str {
    match plan {
        Err(error) if error.to_string().contains("two writers") => "refused",
        Err(error) => panic!("{error}"),
        Ok(plan) if plan.warnings.iter().any(|it| it.contains("second writer")) => "warned",
        Ok(_) => "silent",
    }
}

#[test]
fn new_service_is_refused_as_a_second_server() {
    for (source, attached, args, expected) in [
        ("pg", false, None, "refused"),
        ("pg", true, None, "refused"),
        ("pg", true, Some("psql"), "warned"),
        ("/nfs/pg", true, None, "refused"),
        ("/nfs/pg", true, Some("psql"), "silent"),
    ] {
        let mut rig = Rig::new(2);
        let mut db = writer("db", "db:1", source);
        if source.starts_with('/') {
            container(&mut db.spec).mounts[0].kind = MountKind::Bind;
        }
        let mode = MIGRATION_MODES[1];
        let task = db.spec.task.clone();
        // A service of `service create` belongs to no stack.
        let name = Annotations { name: "job".to_owned(), ..Annotations::default() };
        let annotations = if attached { annotations("job") } else { name };
        let mut job = ServiceSpec { annotations, mode, task, ..ServiceSpec::default() };
        job.task.restart.condition = RestartCondition::None;
        container(&mut job).attached = attached;
        container(&mut job).args.extend(args.map(str::to_owned));
        rig.deploy(&stack([db]));

        let id = rig.ids.draw();
        let plan = rig.admit(Submission::CreateService(id, job));

        assert_eq!(verdict(&plan), expected, "{source} {attached} {args:?}");
    }
}

#[test]
fn tracked_volume_with_data_gets_no_options() {
    let with_device = |name: &str, source: &str, device: Option<&str>| {
        let mut it = writer(name, "db:1", source);
        let options = device.map(|it| [("device".to_owned(), it.to_owned())].into());
        let driver = options.map(|options| Driver { options, ..Driver::default() });
        container(&mut it.spec).mounts[0].volume =
            Some(VolumeOptions { driver, ..VolumeOptions::default() });
        stack([it])
    };
    for (name, source, from, to, expected) in [
        ("db", "pg", None, Some("/a"), "cannot get a driver or options"),
        ("new", "pg", None, Some("/a"), "cannot get a driver or options"),
        ("db", "pg{{.Task.Slot}}", None, Some("/a"), "cannot get a driver or options"),
        ("db", "pg", Some("/a"), Some("/b"), "keeps its former options"),
        ("db", "pg", Some("/a"), None, "keeps its former options"),
    ] {
        let mut rig = Rig::with_disk();
        rig.deploy(&with_device("db", source, from));

        let plan = rig.plan(&with_device(name, source, to), DeployOptions::default());

        assert_eq!(plan.is_err(), from.is_none(), "{name} {source} {from:?} {to:?}");
        let text = plan.map_or_else(|it| it.to_string(), |it| it.warnings.concat());
        assert!(text.contains(expected) && !text.contains("stays behind"), "{text}");
    }
}

#[test]
fn deploy_names_the_data_that_it_leaves_behind() {
    type Edit = fn(&mut Vec<Mount>);
    let cases: [(&str, Edit, bool); 7] = [
        ("db", |it| it[0].source.push('2'), true),
        ("db", |it| it[0].target.push('2'), true),
        ("db", Vec::clear, true),
        ("db", |it| it[0].target.push('/'), false),
        ("db", |it| it[0].read_only = true, false),
        ("new", |it| it[0].source.push('2'), true),
        ("new", |_| {}, false),
    ];
    for (kind, source) in [(MountKind::Volume, "pg"), (MountKind::Bind, "/srv/pg")] {
        for (case, (name, edit, is_left)) in cases.into_iter().enumerate() {
            let mut rig = Rig::new(1);
            let mut db = writer("db", "db:1", source);
            container(&mut db.spec).mounts[0].kind = kind;
            rig.deploy(&stack([db.clone()]));
            db.spec.annotations = annotations(name);
            edit(&mut container(&mut db.spec).mounts);

            let prune = DeployOptions { prune: true, ..DeployOptions::default() };
            let warnings = rig.plan(&stack([db]), prune).unwrap().warnings;

            let is_named = warnings.iter().any(|it| it.contains(&format!("{source} stays behind")));
            assert_eq!(is_named, is_left, "case {case}: {warnings:?}");
        }
    }
}

#[test]
fn data_that_another_service_takes_over_does_not_stay_behind() {
    for (kind, source) in [(MountKind::Volume, "pg15"), (MountKind::Bind, "/srv/pg15")] {
        for had_it_before in [false, true] {
            let mounting = |name: &str, image: &str, source: &str| {
                let mut it = writer(name, image, source);
                container(&mut it.spec).mounts[0].kind = kind;
                it
            };
            let other = mounting("old", "tool:1", source);
            let mut rig = Rig::new(1);
            let db = mounting("db", "db:1", source);
            rig.deploy(&if had_it_before { stack([db, other.clone()]) } else { stack([db]) });

            let next = stack([mounting("db", "db:1", &source.replace("15", "16")), other]);
            let warnings = rig.plan(&next, DeployOptions::default()).unwrap().warnings;

            let is_named = warnings.iter().any(|it| it.contains(&format!("{source} stays behind")));
            assert_eq!(is_named, had_it_before, "{source}: {warnings:?}");
        }
    }
}

#[test]
fn automatic_rollback_names_the_data_that_it_leaves_behind() {
    let mut rig = Rig::with_disk();
    rig.deploy(&stack([writer("db", "db:1", "one")]));

    rig.deploy(&stack([writer("db", "db:crash", "two")]));

    let is_named =
        rig.newest().failures.iter().any(|it| it.to_string().contains("two stays behind"));
    assert!(is_named, "{:#?}", rig.newest());
}

#[test]
fn advice_for_a_new_subpath_is_to_remove_it() {
    let mut rig = Rig::new(1);
    let mut db = writer("db", "db:1", "pg");
    rig.deploy(&stack([db.clone()]));
    container(&mut db.spec).mounts[0].volume =
        Some(VolumeOptions { subpath: "new".to_owned(), ..VolumeOptions::default() });

    let warnings = rig.plan(&stack([db]), DeployOptions::default()).unwrap().warnings;

    assert!(warnings.iter().any(|it| it.ends_with("without a subpath")), "{warnings:?}");
}

#[test]
fn per_node_volume_gets_a_second_writer_in_silence() {
    for (source, expected) in [("pg:single", "warned"), ("pg:per-node", "silent")] {
        let [db, new] = ["db", "new"].map(|name| {
            let mut it = writer(name, "db:1", "pg");
            container(&mut it.spec).mounts = vec![crate::volumes::mount(source)];
            it
        });
        let mut rig = Rig::new(1);
        rig.deploy(&stack([db]));
        let id = rig.ids.draw();

        let plan = rig.admit(Submission::CreateService(id, new.spec));

        assert_eq!(verdict(&plan), expected, "{source}");
    }
}

#[test]
fn deployment_declares_a_writer_only_for_the_data_in_its_files() {
    for (declared, expected) in [("pg", "silent"), ("pg:ro", "warned"), ("other", "warned")] {
        let mut rig = Rig::new(1);
        rig.deploy(&stack([writer("db", "db:1", "pg"), writer("app", "app:1", declared)]));
        rig.update("app", |spec| container(spec).mounts.clear());
        let stored = rig.service("app");
        let spec = writer("app", "app:2", "pg").spec;

        let plan = rig.admit(Submission::UpdateService(stored.id, stored.meta.spec_version, spec));

        assert_eq!(verdict(&plan), expected, "{declared}");
        rig.propose(&plan.unwrap());
        assert_eq!(has_problem(&rig, ProblemKind::SecondWriter), expected == "warned");
    }
}

#[test]
fn refusal_says_how_to_share_the_data() {
    for (kind, source, expected) in [
        (MountKind::Volume, "pg", "`swarm volume update --label-add swarm.volume.shared=true pg`"),
        (MountKind::Bind, "/srv/pg", "the label swarm.shared-folders=/data"),
    ] {
        let [before, after] = ["db", "new"].map(|name| {
            let mut it = writer(name, "db:1", source);
            container(&mut it.spec).mounts[0].kind = kind;
            stack([it])
        });
        let mut rig = Rig::new(1);
        rig.deploy(&before);

        let error = rig.plan(&after, DeployOptions::default()).unwrap_err().to_string();

        assert!(error.contains(expected), "{error}");
    }
}
