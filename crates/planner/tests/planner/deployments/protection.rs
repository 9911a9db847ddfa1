//! What rollbacks do to the labels that protect a volume.

use std::collections::BTreeMap;

use swarm_planner::as_proposed;
use swarm_types::object::deployment::DataEffectKind::{Interrupted, Unprotected};
use swarm_types::object::volume_operation::BackupRecord;
use swarm_types::spec::mount::VolumeOptions;
use swarm_types::{Timestamp, Volume};

use super::writers::writer;
use super::*;

/// Reads labels such as `backup.keep=all volume.history=1h`, and adds the scope.
fn volume_labels(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split_whitespace().chain(["volume.scope=single"]);
    let pairs = pairs.map(|it| it.split_once('=').expect("it has a value"));
    pairs.map(|(key, value)| (format!("swarm.{key}"), value.to_owned())).collect()
}

fn labeled_db(image: &str, text: &str) -> StackServiceSpec {
    let mut db = writer("db", image, "pg");
    container(&mut db.spec).mounts[0].volume =
        Some(VolumeOptions { labels: volume_labels(text), ..VolumeOptions::default() });
    db
}

fn pg(rig: &Rig) -> Volume {
    Volume::clone(rig.world.view().volume_by_name("pg").expect("it is tracked"))
}

#[track_caller]
fn assert_labels(rig: &Rig, text: &str) {
    let expected = Annotations::of(Kind::Volume, String::new(), volume_labels(text));
    assert_eq!(pg(rig).policy(), &expected.fields.policy, "{text}");
}

#[test]
fn manual_rollback_keeps_each_protection_and_returns_other_labels() {
    let dump = "backup.schedule=@daily backup.before=dump backup.path=dumps";
    let failover = "volume.standby=5m volume.auto-failover=15m";
    for (earlier, current, expected, kept) in [
        ("", dump, dump, "backup schedule"),
        ("backup.schedule=@daily", dump, dump, "pre-backup command"),
        ("", "backup.keep=all", "backup.keep=all", "backup retention"),
        (
            "backup.keep=monthly=12",
            "backup.keep=last=1",
            "backup.keep=last=1,monthly=12",
            "backup retention",
        ),
        (
            "backup.keep=all",
            "backup.schedule=@daily",
            "backup.schedule=@daily backup.keep=all",
            "backup schedule",
        ),
        (
            "backup.keep=monthly=12",
            "backup.schedule=@daily backup.keep=last=1",
            "backup.schedule=@daily backup.keep=last=1,monthly=12",
            "backup schedule",
        ),
        (
            "",
            "backup.schedule=@daily backup.keep=last=1",
            "backup.schedule=@daily backup.keep=last=1",
            "backup schedule",
        ),
        ("", "volume.history=1h volume.max-pause=9s", "volume.history=1h", "history"),
        ("volume.history=1h", "volume.history=2h", "volume.history=2h", "older history"),
        ("", failover, failover, "standby copy"),
        ("volume.standby=1h", failover, failover, "automatic failover"),
        (
            "backup.schedule=@daily",
            "volume.history=1h",
            "backup.schedule=@daily volume.history=1h",
            "history",
        ),
    ] {
        for is_of_stack in [true, false] {
            let mut rig = Rig::with_disk();
            rig.deploy(&stack([labeled_db("db:1", earlier)]));
            rig.deploy(&stack([labeled_db("db:2", current)]));
            let db = rig.service("db");

            let plan = if is_of_stack {
                rig.plan_rollback(RollbackTarget::Revision(1))
            } else {
                rig.admit(Submission::RollBackService(db.id, db.meta.spec_version))
            };
            let plan = plan.expect(kept);
            rig.propose(&plan);

            assert_labels(&rig, expected);
            let notice = format!("volume pg keeps its {kept}:");
            assert!(plan.warnings.iter().any(|it| it.starts_with(&notice)), "{:?}", plan.warnings);
            assert!(plan.data_effects.iter().all(|it| it.kind != Unprotected), "{kept}");
        }
    }
}

#[test]
fn first_retention_label_drops_nothing_unless_the_volume_has_a_backup() {
    for has_backup in [false, true] {
        let mut rig = Rig::with_disk();
        rig.deploy(&stack([labeled_db("db:1", "")]));
        if has_backup {
            let Volume { id, mut activity, .. } = pg(&rig);
            let snapshot = "a".repeat(64);
            activity.last_backup =
                Some(BackupRecord { snapshot, taken_at: Timestamp(1), is_partial: false });
            rig.world.change(Change::SetVolumeActivity(id, Box::new(activity)));
        }

        let files = stack([labeled_db("db:1", "backup.schedule=@daily backup.keep=daily=14")]);
        let plan = rig.plan(&files, DeployOptions::default()).unwrap();

        assert_eq!(plan.data_effects.iter().any(|it| it.kind == Unprotected), has_backup);
    }
}

#[test]
fn automatic_rollback_undoes_the_labels_of_its_release_but_expires_no_history() {
    let files = |text: &str, web: &str| stack([labeled_db("db:1", text), service("web", web)]);
    let mut rig = Rig::with_disk();
    rig.deploy(&files("backup.schedule=@daily", "web:1"));

    let state = rig.deploy(&files("backup.before=dump volume.history=1h", "web:crash"));

    assert_eq!(state, DeploymentState::RolledBack);
    assert_labels(&rig, "backup.schedule=@daily");
    assert_eq!(pg(&rig).history(), Some(3600 * SECOND));
}

#[test]
fn plan_of_an_admin_announces_the_way_out_of_the_pool_which_no_rollback_takes() {
    for label in ["volume.history=1h", "volume.standby=1h"] {
        let files = |text: &str, web: &str| stack([labeled_db("db:1", text), service("web", web)]);
        let mut rig = Rig::with_disk();
        rig.deploy(&files(label, "web:1"));

        let plan = rig.plan(&files("", "web:1"), DeployOptions::default()).unwrap();

        let kinds = Vec::from_iter(plan.data_effects.iter().map(|it| it.kind));
        assert_eq!(kinds, [Interrupted, Unprotected], "{label}");
        assert!(plan.warnings.iter().any(|it| it.starts_with("volume pg leaves its node's pool")));

        let mut rig = Rig::with_disk();
        rig.deploy(&stack([service("web", "web:1"), labeled_db("db:1", "")]));
        assert_eq!(rig.deploy(&files(label, "web:crash")), DeploymentState::RolledBack);
        assert!(!pg(&rig).activity.leaves_pool, "{label}");
    }
}

#[test]
fn service_update_drops_the_label_but_leaves_the_volume_in_the_pool() {
    let mut rig = Rig::with_disk();
    rig.deploy(&stack([labeled_db("db:1", "volume.standby=1h")]));
    let db = rig.service("db");
    let mut spec = db.spec.clone();
    container(&mut spec).mounts = container(&mut labeled_db("db:1", "").spec).mounts.clone();

    let plan = rig.admit(Submission::UpdateService(db.id, db.meta.spec_version, spec));
    let changes = as_proposed(&Caller::local_admin(), &plan.expect("it is valid").changes);
    rig.world.change_all(changes);

    assert_labels(&rig, "");
    assert!(!pg(&rig).activity.leaves_pool);
}

#[test]
fn scheduled_backup_waits_for_the_end_of_a_release() {
    let files =
        |web: &str| stack([labeled_db("db:1", "backup.schedule=@hourly"), service("web", web)]);
    let has_begun = |rig: &Rig| {
        let activity = pg(rig).activity;
        activity.operation.is_some() || !activity.outcomes.is_empty()
    };
    let mut rig = Rig::with_disk();
    rig.deploy(&files("web:1"));
    // The clock begins at 01:46:40, and the release waits for its image until after 02:00.
    rig.world.pass(600 * SECOND);

    rig.submit(&files("web:missing"), DeployOptions::default());
    rig.pass(300);

    assert!(rig.newest().state.is_active() && !has_begun(&rig));
    rig.finish();
    rig.pass(10);
    assert!(has_begun(&rig));
}
