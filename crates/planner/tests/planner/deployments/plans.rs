//! What a plan says about data, and deploys of some services of a stack.

use swarm_types::object::deployment::DataEffectKind::{
    self, Interrupted, LeftBehind, StartsEmpty, Unprotected,
};
use swarm_types::spec::mount::VolumeOptions;

use super::folders::{cluster, on};
use super::instances::project;
use super::writers::writer;
use super::*;

fn partial() -> DeployOptions {
    DeployOptions { is_partial: true, prune: true, ..DeployOptions::default() }
}

/// The request of `swarm up NAME`.
fn only(name: &str, mut files: StackSpec) -> StackSpec {
    let others = files.services.extract_if(.., |it| it.spec.annotations.name != name);
    files.inactive_services = others.map(|it| it.spec.annotations.name).collect();
    files
}

fn release(web: &str, worker: &str) -> StackSpec {
    stack([service("web", web), service("worker", worker)])
}

#[test]
fn plan_names_interrupted_writers_new_volumes_and_data_that_stays_behind() {
    let files = |db, reader| stack([db, writer("reader", reader, "pg:ro")]);
    let db = |image, source| writer("db", image, source);
    let edited = |edit: fn(&mut ServiceSpec)| {
        let mut db = db("db:1", "pg");
        edit(&mut db.spec);
        files(db, "r:1")
    };
    let mut rig = Rig::with_disk();
    let first = rig.submit(&files(db("db:1", "pg"), "r:1"), DeployOptions::default());
    rig.finish();
    assert!(first.data_effects.iter().map(|it| it.kind).eq([StartsEmpty; 2]));
    let pg = |kind: DataEffectKind| (kind, "volume pg");
    let new = (StartsEmpty, "volume new");

    for (case, next, expected) in [
        ("no change", files(db("db:1", "pg"), "r:1"), vec![]),
        ("a reader restarts", files(db("db:1", "pg"), "r:2"), vec![]),
        ("a reader leaves", stack([db("db:1", "pg"), service("reader", "r:1")]), vec![]),
        (
            "in place",
            edited(|it| drop(it.annotations.labels.insert("a".into(), "b".into()))),
            vec![],
        ),
        ("new image", files(db("db:2", "pg"), "r:1"), vec![pg(Interrupted)]),
        (
            "no replica",
            edited(|it| it.mode = ServiceMode::Replicated { replicas: 0 }),
            vec![pg(Interrupted)],
        ),
        (
            "other volume",
            files(db("db:1", "new"), "r:1"),
            vec![pg(Interrupted), new, pg(LeftBehind)],
        ),
        ("pruned", stack([service("web", "web:1")]), vec![pg(Interrupted), pg(LeftBehind)]),
    ] {
        let prune = DeployOptions { prune: true, ..DeployOptions::default() };
        let plan = rig.plan(&next, prune).expect(case);

        let of_db = plan.data_effects.iter().filter(|it| it.service == "db" || case != "pruned");
        assert_eq!(Vec::from_iter(of_db.map(|it| (it.kind, it.data.as_str()))), expected, "{case}");
    }
}

fn planned_data(rig: &mut Rig, files: &StackSpec, kind: DataEffectKind) -> Vec<String> {
    let plan = rig.plan(files, DeployOptions::default()).expect("the stack is allowed");
    plan.data_effects.into_iter().filter(|it| it.kind == kind).map(|it| it.data).collect()
}

#[test]
fn plan_names_each_protection_that_a_volume_loses() {
    let all = [
        ("swarm.volume.scope", "single"),
        ("swarm.backup.schedule", "@daily"),
        ("swarm.backup.keep", "monthly=12"),
        ("swarm.backup.before", "dump"),
        ("swarm.volume.history", "24h"),
        ("swarm.volume.standby", "5m"),
        ("swarm.volume.auto-failover", "15m"),
    ];
    let without = |dropped: &[&str]| {
        let kept = all.iter().filter(|(key, _)| dropped.iter().all(|it| !key.contains(it)));
        let labels = kept.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let mut db = writer("db", "db:1", "pg");
        container(&mut db.spec).mounts[0].volume =
            Some(VolumeOptions { labels, ..VolumeOptions::default() });
        stack([db])
    };
    let mut rig = Rig::with_disk();
    rig.deploy(&without(&[]));

    for (dropped, expected) in [
        (&[][..], &[][..]),
        (&["backup"], &["backup schedule"]),
        (&["keep"], &["backup retention"]),
        (&["before"], &["pre-backup command"]),
        (&["failover"], &["automatic failover"]),
        (&["history"], &["history"]),
        (&["swarm"], &["backup schedule", "history", "standby copy"]),
    ] {
        let expected = Vec::from_iter(expected.iter().map(|it| format!("{it} of volume pg")));
        assert_eq!(planned_data(&mut rig, &without(dropped), Unprotected), expected);
    }
    for (key, value, is_loss) in [
        ("swarm.backup.keep", "last=1", true),
        ("swarm.backup.keep", "monthly=12,daily=7", false),
        ("swarm.backup.keep", "all", false),
        ("swarm.volume.history", "1h", true),
        ("swarm.volume.history", "48h", false),
    ] {
        let mut files = without(&[]);
        let volume = container(&mut files.services[0].spec).mounts[0].volume.as_mut().unwrap();
        volume.labels.insert(key.to_owned(), value.to_owned());
        assert_eq!(!planned_data(&mut rig, &files, Unprotected).is_empty(), is_loss, "{value}");
    }
}

#[test]
fn reader_of_the_parent_folder_does_not_hide_a_folder_that_stays_behind() {
    let (mut rig, nodes) = cluster();
    rig.submit(&project("s", "db:1", "/srv/pg"), on(nodes[0]));
    rig.finish();
    rig.world.change(Change::RemoveService(rig.service("s_db").id));
    let mut files = project("s", "db:1", "/srv/new");
    let mut reader = project("s", "web:1", "/srv ro").services.remove(0);
    reader.spec.annotations.name = "s_web".to_owned();
    files.services.push(reader);

    assert_eq!(planned_data(&mut rig, &files, LeftBehind), ["/srv/pg"]);
}

#[test]
fn file_that_is_now_bundled_with_the_release_does_not_stay_behind() {
    let (mut rig, nodes) = cluster();
    rig.submit(&project("s", "db:1", "/srv/app.conf"), on(nodes[0]));
    let mut files = with_secret(project("s", "db:1", "/srv/app.conf"), "text");
    container(&mut files.services[0].spec).mounts.clear();
    assert_eq!(planned_data(&mut rig, &files, LeftBehind), ["/srv/app.conf"]);

    container(&mut files.services[0].spec).secrets[0].target = file("/data");

    assert_eq!(planned_data(&mut rig, &files, LeftBehind), [""; 0]);
}

#[test]
fn service_that_is_created_again_leaves_its_former_volume_behind() {
    let db = |source| stack([writer("db", "db:1", source)]);
    let down = |rig: &mut Rig| {
        rig.world.change(Change::RemoveService(rig.service("db").id));
        rig.pass(10);
    };
    let mut rig = Rig::with_disk();
    rig.deploy(&db("pg"));
    down(&mut rig);

    assert_eq!(planned_data(&mut rig, &db("pg"), LeftBehind), [""; 0]);
    assert_eq!(planned_data(&mut rig, &db("new"), LeftBehind), ["volume pg"]);
    assert_eq!(planned_data(&mut rig, &stack([service("db", "db:1")]), LeftBehind), ["volume pg"]);

    rig.deploy(&db("new"));
    down(&mut rig);
    assert_eq!(planned_data(&mut rig, &db("new"), LeftBehind), [""; 0]);
    assert_eq!(planned_data(&mut rig, &db("pg"), LeftBehind), ["volume new"]);

    rig.deploy(&db("pg"));
    down(&mut rig);
    assert_eq!(planned_data(&mut rig, &db("pg"), LeftBehind), [""; 0]);
}

#[test]
fn files_from_before_an_upgrade_leave_the_newer_volume_behind() {
    let [old, new] = [("db:15", "pg15"), ("db:17", "pg17")]
        .map(|(image, source)| stack([writer("db", image, source)]));
    let mut rig = Rig::with_disk();
    rig.deploy(&old);
    rig.deploy(&new);
    rig.world.change(Change::RemoveService(rig.service("db").id));
    rig.pass(10);

    assert_eq!(planned_data(&mut rig, &old, LeftBehind), ["volume pg17"]);
    assert_eq!(planned_data(&mut rig, &new, LeftBehind), [""; 0]);
}

#[test]
fn plan_and_advice_name_the_former_path_of_a_mount() {
    let at = |target: &str| {
        let mut db = writer("db", "db:1", "pg");
        container(&mut db.spec).mounts[0].target = target.to_owned();
        stack([db])
    };
    let mut rig = Rig::with_disk();
    rig.deploy(&at("/pg/data"));

    for (target, is_empty) in [("/pg", true), ("/pg/data2", true), ("/pg/data/17", false)] {
        let plan = rig.plan(&at(target), DeployOptions::default()).expect(target);

        let mut expected = vec![(Interrupted, "volume pg")];
        expected.extend(is_empty.then_some((StartsEmpty, "/pg/data in db")));
        expected.push((LeftBehind, "volume pg"));
        let effects = plan.data_effects.iter().map(|it| (it.kind, it.data.as_str()));
        assert_eq!(Vec::from_iter(effects), expected, "{target}");
        let text = plan.warnings.concat();
        assert!(text.contains("mount it at /pg/data again") && !text.contains("`name:"), "{text}");
    }
}

#[test]
fn partial_deploy_and_its_rollback_change_only_the_named_service() {
    let mut rig = Rig::new(1);
    rig.deploy(&release("web:1", "worker:1"));

    rig.submit(&only("web", release("web:2", "worker:2")), partial());

    assert_eq!(rig.finish(), DeploymentState::Completed);
    assert_eq!(rig.running(), ["web:2", "web:2", "worker:1", "worker:1"]);
    assert_eq!(rig.roll_back(RollbackTarget::Previous), DeploymentState::Completed);
    assert_eq!(rig.running(), ["web:1", "web:1", "worker:1", "worker:1"]);
    assert_eq!(rig.started("worker").len(), 2);
}

#[test]
fn partial_deploy_refuses_new_data_of_a_shared_secret() {
    let mut rig = Rig::new(1);
    rig.deploy(&with_secret(release("web:1", "worker:1"), "old"));
    let next = |data| only("web", with_secret(release("web:2", "worker:1"), data));

    let refusal = rig.plan(&next("new"), partial()).expect_err("the worker has the secret too");

    let expected = "secret key: it has new data, and is also used by worker";
    assert!(refusal.to_string().starts_with(expected), "{refusal}");
    assert!(rig.plan(&next("old"), partial()).is_ok());
    let pruned = StackSpec { inactive_services: Vec::new(), ..next("new") };
    assert!(rig.plan(&pruned, partial()).is_ok());
}

#[test]
fn partial_deploy_waits_for_the_rollout_of_another_service() {
    let mut rig = Rig::new(1);
    rig.deploy(&release("web:1", "worker:1"));
    rig.submit(&release("web:1", "worker:2"), DeployOptions::default());
    let blocked_by = |rig: &mut Rig, name| {
        let next = only(name, release("web:3", "worker:3"));
        rig.plan(&next, partial()).expect("it is allowed").blocked_by
    };

    assert!(blocked_by(&mut rig, "web").is_some_and(|it| it.contains("rolls out service worker")));
    assert_eq!(blocked_by(&mut rig, "worker"), None);
    rig.finish();
    assert_eq!(blocked_by(&mut rig, "web"), None);
}

#[test]
fn partial_deploy_does_not_pass_over_a_failed_service_or_migration() {
    let refusal =
        |rig: &mut Rig, files| rig.plan(&files, partial()).map(drop).unwrap_err().to_string();
    let mut rig = Rig::new(1);
    assert_eq!(rig.deploy(&release("web:1", "worker:crash")), DeploymentState::Failed);
    let refused = refusal(&mut rig, only("web", release("web:2", "worker:1")));
    assert!(refused.starts_with("service worker: its last release has not completed"), "{refused}");

    let mut rig = Rig::new(1);
    let files = |migration, app| super::with_migration(super::MIGRATION_MODES[0], migration, app);
    rig.deploy(&files("migrate:ends", "app:1"));
    assert_eq!(rig.deploy(&files("migrate:crash", "app:2")), DeploymentState::RolledBack);
    let refused = refusal(&mut rig, only("app", files("migrate:ends", "app:3")));
    assert!(refused.starts_with("service migrate: this migration has not completed"), "{refused}");
}

#[test]
fn scale_down_interrupts_only_the_volumes_of_removed_members() {
    let files = |replicas| {
        let mut db = writer("db", "db:1", "pg{{.Task.Slot}}");
        db.spec.mode = ServiceMode::Replicated { replicas };
        stack([db])
    };
    let mut rig = Rig::with_disk();
    rig.deploy(&files(3));

    let plan = rig.plan(&files(1), DeployOptions::default()).unwrap();

    let interrupted = plan.data_effects.iter().filter(|it| it.kind == Interrupted);
    assert_eq!(
        Vec::from_iter(interrupted.map(|it| it.data.as_str())),
        ["volume pg2", "volume pg3"]
    );
}
