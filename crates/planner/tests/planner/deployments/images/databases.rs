//! No request starts an older database on newer files, unless it allows a downgrade.

use swarm_planner::RollbackTarget::{Previous, Revision};
use swarm_planner::{
    AdmissionContext, ConflictPolicy, DeployPlan, Rejection, Submission, admit, remove_stack,
};
use swarm_types::Origin;
use swarm_types::object::deployment::DeploymentState::{Completed, NotRolledBack};
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::FailureAction;
use swarm_types::spec::stack::{DeployOptions, StackSpec};

use super::super::{Rig, SECOND, container};
use super::files;

const OVERRIDE: &str = "--allow-downgrade";

/// A stack whose database has had two images, in revisions 1 and 2.
struct Upgraded {
    rig: Rig,
    old: StackSpec,
    new: StackSpec,
}

/// `storage` is a volume, a host folder, or a host folder whose image declares no `VOLUME`.
fn upgraded(storage: &str, tags: [&str; 2], port: u16) -> Upgraded {
    let mut rig = Rig::with_disk();
    let declared: &[&str] = if storage == "undeclared" { &[] } else { &["/data"] };
    let [old, new] = [("app:1", tags[0]), ("app:2", tags[1])].map(|(app, tag)| {
        let mut files = files(app, "db", &rig.push(tag, declared, &[port]));
        if storage != "volume" {
            let mount = &mut container(&mut files.services[1].spec).mounts[0];
            mount.kind = MountKind::Bind;
            mount.source = "/srv/pg".to_owned();
        }
        files
    });
    assert_eq!(rig.deploy(&old), Completed);
    rig.deploy(&new);
    Upgraded { rig, old, new }
}

fn request(it: &mut Upgraded, path: &str) -> Submission {
    let origin = it.rig.origin();
    let db = it.rig.service("db");
    match path {
        "stack rollback" => Submission::RollBackStack("s".into(), Previous, 600 * SECOND, origin),
        "revision" => Submission::RollBackStack("s".into(), Revision(1), 600 * SECOND, origin),
        "deploy" => Submission::Deploy(it.old.clone(), DeployOptions::default(), origin),
        "service rollback" => Submission::RollBackService(db.id, db.meta.spec_version),
        _ => {
            Submission::UpdateService(db.id, db.meta.spec_version, it.old.services[1].spec.clone())
        }
    }
}

const PATHS: [&str; 5] = ["stack rollback", "revision", "deploy", "service rollback", "update"];

fn allowed(rig: &mut Rig, submission: Submission) -> DeployPlan {
    let cx = AdmissionContext {
        view: &rig.world.view(),
        caller: &rig.caller,
        policy: &ConflictPolicy { allow_downgrade: true, ..ConflictPolicy::default() },
        images: &rig.registry,
        binds: &rig.binds,
        now: rig.world.now,
    };
    admit(cx, submission, &mut rig.ids).expect("it is admitted")
}

/// Carries the plan out. Returns why a database was held back, or the request was refused.
fn carry_out(rig: &mut Rig, plan: Result<DeployPlan, Rejection>) -> String {
    let plan = match plan {
        Ok(plan) => plan,
        Err(refusal) => return refusal.to_string(),
    };
    rig.propose(&plan);
    rig.pass(60);
    plan.objects.iter().map(|it| it.held_back.as_str()).collect()
}

fn attempt(it: &mut Upgraded, path: &str) -> String {
    let submission = request(it, path);
    let plan = it.rig.admit(submission);
    carry_out(&mut it.rig, plan)
}

/// The running images, without their digests.
fn running(rig: &Rig) -> String {
    let images = rig.running();
    Vec::from_iter(images.iter().filter_map(|it| it.split('@').next())).join(" ")
}

#[test]
fn database_keeps_its_newer_image_on_every_path_until_a_downgrade_is_allowed() {
    for storage in ["volume", "folder", "undeclared"] {
        for [old, new] in [["db:16", "db:17"], ["db:stable", "db:edge"]] {
            for path in PATHS {
                let case = format!("{storage}, {new}, {path}");
                let mut it = upgraded(storage, [old, new], 5432);
                let app = if matches!(path, "service rollback" | "update") { 2 } else { 1 };

                for _ in 0..2 {
                    let why = attempt(&mut it, path);

                    assert!(why.contains("--data") && why.contains(OVERRIDE), "{case}: {why}");
                    assert_eq!(running(&it.rig), format!("app:{app} app:{app} {new}"), "{case}");
                    assert_eq!(it.rig.started("db:").len(), 2, "{case}");
                }

                let submission = request(&mut it, path);
                let plan = allowed(&mut it.rig, submission);
                assert_eq!(carry_out(&mut it.rig, Ok(plan)), "", "{case}");
                assert_eq!(running(&it.rig), format!("app:{app} app:{app} {old}"), "{case}");

                assert_eq!(it.rig.deploy(&it.new), Completed, "{case}");
                assert_eq!(running(&it.rig), format!("app:2 app:2 {new}"), "{case}");
            }
        }
    }
}

#[test]
fn other_programs_return_to_their_older_images() {
    // Applications use the port of Prometheus for their metrics.
    for (storage, port) in [("volume", 8080), ("undeclared", 9090)] {
        for path in PATHS {
            let mut it = upgraded(storage, ["db:16", "db:17"], port);

            assert_eq!(attempt(&mut it, path), "", "{port} {path}");

            assert!(running(&it.rig).ends_with("db:16"), "{port} {path}");
        }
    }
}

#[test]
fn prometheus_keeps_its_newer_image() {
    let mut it = upgraded("volume", ["db:16", "db:17"], 9090);

    assert!(attempt(&mut it, "stack rollback").contains(OVERRIDE));

    assert!(running(&it.rig).ends_with("db:17"));
}

#[test]
fn failed_upgrade_stays_reported_when_a_rollback_holds_the_database_back() {
    for storage in ["volume", "folder", "undeclared"] {
        let mut it = upgraded(storage, ["db:16", "db:17-crash"], 5432);

        assert!(attempt(&mut it, "stack rollback").contains(OVERRIDE), "{storage}");

        assert_eq!(it.rig.started("db:16").len(), 1, "{storage}");
        assert_eq!((it.rig.newest().revision, it.rig.newest().state), (2, NotRolledBack));
    }
}

#[test]
fn database_returns_if_the_newer_image_never_started_or_wrote_nothing() {
    for tag in ["db:18-missing", "db:18-idle-crash"] {
        let mut it = upgraded("volume", ["db:16", "db:17"], 5432);
        let image = it.rig.push(tag, &["/data"], &[5432]);
        it.rig.update("db", |spec| {
            container(spec).image = image;
            spec.task.restart.delay = 3600 * SECOND;
            spec.update.get_or_insert_default().failure_action = FailureAction::Pause;
        });
        it.rig.pass(30);

        assert_eq!(attempt(&mut it, "service rollback"), "", "{tag}");

        assert_eq!(running(&it.rig), "app:2 app:2 db:17", "{tag}");
    }
}

#[test]
fn lower_version_is_held_back_although_it_was_never_deployed() {
    let mut it = upgraded("volume", ["db:16", "db:17"], 5432);
    it.old = files("app:2", "db", &it.rig.push("db:15", &["/data"], &[5432]));

    assert!(attempt(&mut it, "deploy").contains(OVERRIDE));

    assert_eq!(running(&it.rig), "app:2 app:2 db:17");
}

#[test]
fn removed_database_is_not_created_again_with_an_older_image() {
    let Upgraded { mut rig, old, new } = upgraded("volume", ["db:16", "db:17"], 5432);
    let removal = remove_stack(&rig.world.view(), "s", &Origin::default(), rig.world.now);
    rig.world.change_all(removal);
    rig.pass(60);
    let id = rig.ids.draw();

    let deploy = rig.plan(&old, DeployOptions::default());
    let create = rig.admit(Submission::CreateService(id, old.services[1].spec.clone()));

    for refusal in [deploy.unwrap_err(), create.unwrap_err()] {
        assert!(refusal.to_string().contains(OVERRIDE), "{refusal}");
    }
    assert_eq!(rig.deploy(&new), Completed);
}

#[test]
fn rollback_of_a_rename_keeps_the_service_with_the_newer_image() {
    for storage in ["volume", "folder"] {
        let Upgraded { mut rig, mut new, .. } = upgraded(storage, ["db:15", "db:16"], 5432);
        let renamed = &mut new.services[1].spec;
        renamed.annotations.name = "pg".to_owned();
        container(renamed).image = rig.push("db:17", &["/data"], &[5432]);
        container(&mut new.services[0].spec).image = "app:3".to_owned();
        rig.submit(&new, DeployOptions { prune: true, ..DeployOptions::default() });
        assert_eq!(rig.finish(), Completed);

        let plan = rig.plan_rollback(Previous);

        assert!(carry_out(&mut rig, plan).contains(OVERRIDE), "{storage}");
        assert_eq!(running(&rig), "app:2 app:2 db:17", "{storage}");
    }
}
