//! Deploys declare the labels and the stack of a volume, and rollbacks change neither.

use std::collections::BTreeMap;

use swarm_planner::{as_proposed, update_labels};
use swarm_types::history::StackRevision;
use swarm_types::object::deployment::DataEffectKind::{Adopted, Interrupted, Taken, Unprotected};
use swarm_types::object::volume_operation::BackupRecord;
use swarm_types::spec::mount::VolumeOptions;
use swarm_types::{Meta, Rights, Role, Stacks, Timestamp, User, Volume};

use super::admission::as_deployer;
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

/// Files that declare the volume `pg` as their own, as a compose file does unless it is external.
fn owning(text: &str) -> StackSpec {
    let mut db = labeled_db("db:1", text);
    let options = container(&mut db.spec).mounts[0].volume.as_mut().expect("it has labels");
    options.labels.insert(NAMESPACE_LABEL.to_owned(), "s".to_owned());
    stack([db])
}

/// Stack `s` runs on the volume `pg`, which belongs to `owner`. User dora deploys `s`.
fn on_volume_of(owner: &str) -> Rig {
    let mut rig = Rig::with_disk();
    rig.deploy(&owning(""));
    let Volume { id, declared, .. } = pg(&rig);
    rig.world.change(Change::DeclareVolume {
        volume: id,
        stack: owner.to_owned(),
        labels: declared,
    });
    let user = User {
        id: rig.ids.draw(),
        meta: Meta::default(),
        annotations: Annotations { name: "dora".to_owned(), ..Annotations::default() },
        rights: Rights::new(Role::Deployer, Stacks::Only(["s".to_owned()].into())),
        expires_at: None,
        oidc: None,
        token: None,
        keys: Vec::new(),
    };
    rig.world.change(Change::CreateUser(Box::new(user)));
    rig
}

#[test]
fn manual_rollback_changes_no_label_and_a_deploy_of_the_earlier_files_does() {
    let dump = "backup.schedule=@daily backup.before=dump backup.path=dumps";
    for (earlier, current) in [
        ("", dump),
        ("backup.keep=monthly=12", "backup.keep=last=1"),
        ("volume.max-pause=5s", "volume.max-pause=9s"),
        ("volume.history=1h", "volume.history=2h"),
        ("backup.schedule=@daily", ""),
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
            let plan = plan.expect(current);
            rig.propose(&plan);

            assert_labels(&rig, current);
            let notice = "volume pg keeps its labels:";
            assert!(plan.warnings.iter().any(|it| it.starts_with(notice)), "{:?}", plan.warnings);
            // The restored spec has the earlier labels, but an update that leaves them declares nothing.
            let db = rig.service("db");
            let update = Submission::UpdateService(db.id, db.meta.spec_version, db.spec.clone());
            let warnings = rig.admit(update).expect(current).warnings;
            let says_so = warnings.iter().any(|it| it.starts_with(notice));
            assert_eq!(says_so, !earlier.is_empty(), "{earlier}: {warnings:?}");
            rig.update("db", |spec| spec.task.force_update += 1);
            assert_labels(&rig, current);
            rig.submit(&stack([labeled_db("db:1", earlier)]), DeployOptions::default());
            assert_labels(&rig, earlier);
        }
    }
}

#[test]
fn override_lasts_until_the_files_change_that_label() {
    let mut rig = Rig::with_disk();
    rig.deploy(&owning("volume.max-pause=5s"));
    let set = [("swarm.volume.max-pause".to_owned(), "9s".to_owned())].into();
    let decision = update_labels(&rig.world.view(), &pg(&rig), &set, &[]).unwrap();
    rig.world.change_all(decision.changes);

    rig.deploy(&owning("volume.max-pause=5s volume.rate-limit=1m"));
    assert_labels(&rig, "volume.max-pause=9s volume.rate-limit=1m");

    rig.deploy(&owning("volume.max-pause=6s"));
    assert_labels(&rig, "volume.max-pause=6s");
}

#[test]
fn changed_labels_are_in_the_plan_and_replace_no_task() {
    let mut rig = Rig::with_disk();
    rig.deploy(&owning(""));
    let mut files = owning("backup.schedule=@daily");
    let options = container(&mut files.services[0].spec).mounts[0].volume.as_mut().unwrap();
    options.labels.insert("team".to_owned(), "web".to_owned());

    let plan = rig.plan(&files, DeployOptions::default()).unwrap();

    let volume = plan.objects.iter().find(|it| it.kind == "volume").expect("it is listed");
    assert_eq!(volume.changed_labels, ["swarm.backup.schedule", "team"]);
    assert!(plan.objects.iter().all(|it| it.replaced_tasks.is_empty()), "{:?}", plan.objects);
}

#[test]
fn admin_adopts_a_declared_volume_and_the_plan_names_who_gains_access() {
    for (owner, kind, data) in [
        ("", Adopted, "volume pg (gives access to user dora)"),
        ("old", Taken, "volume pg from stack old (gives access to user dora)"),
    ] {
        for labels in ["", "backup.schedule=@daily"] {
            let mut rig = on_volume_of(owner);

            let plan = rig.submit(&owning(labels), DeployOptions::default());

            let [effect] = &plan.data_effects[..] else { panic!("{:?}", plan.data_effects) };
            assert_eq!((effect.kind, effect.data.as_str()), (kind, data));
            assert_eq!(effect.is_loss(), kind == Taken);
            assert_eq!(pg(&rig).stack, "s");
            assert_eq!(pg(&rig).former_stacks, [owner]);
            assert_labels(&rig, labels);
        }
    }
}

#[test]
fn old_copy_of_a_taken_volume_names_no_revision_of_the_former_stack() {
    let mut rig = on_volume_of("old");
    let Volume { id, mut activity, .. } = pg(&rig);
    activity.leave_generation(1, "restore", swarm_types::ClusterTime::default());
    activity.old_copies[0].revision = Some(StackRevision { deployment: rig.ids.draw(), number: 1 });
    rig.world.change(Change::SetVolumeActivity(id, Box::new(activity)));

    rig.submit(&owning(""), DeployOptions::default());

    assert_eq!(pg(&rig).activity.old_copies[0].revision, None);
}

#[test]
fn external_volume_a_deployer_and_a_rollback_adopt_nothing() {
    for owner in ["", "old"] {
        let mut rig = on_volume_of(owner);
        rig.deploy(&stack([labeled_db("db:2", "")]));
        assert_eq!(pg(&rig).stack, owner);
        rig.roll_back(RollbackTarget::Revision(1));
        assert_eq!(pg(&rig).stack, owner);

        let mut rig = as_deployer(on_volume_of(owner));
        if let Ok(plan) = rig.plan(&owning(""), DeployOptions::default()) {
            rig.propose(&plan);
        }
        assert_eq!(pg(&rig).stack, owner);
    }
}

#[test]
fn former_stack_that_calls_the_volume_external_removes_no_label() {
    let mut rig = Rig::with_disk();
    rig.deploy(&owning("backup.schedule=@daily"));
    let Volume { id, declared, .. } = pg(&rig);
    let stack_name = "new".to_owned();
    rig.world.change(Change::DeclareVolume { volume: id, stack: stack_name, labels: declared });

    rig.submit(&stack([labeled_db("db:1", "")]), DeployOptions::default());

    assert_eq!(pg(&rig).stack, "new");
    assert_labels(&rig, "backup.schedule=@daily");
}

#[test]
fn first_retention_label_drops_nothing_unless_the_volume_has_a_backup() {
    for has_backup in [false, true] {
        let mut rig = Rig::with_disk();
        rig.deploy(&stack([labeled_db("db:1", "")]));
        if has_backup {
            let Volume { id, mut activity, .. } = pg(&rig);
            let snapshot = "a".repeat(64);
            activity.last_backup = Some(BackupRecord {
                position: None,
                snapshot,
                taken_at: Timestamp(1),
                is_partial: false,
                at_rest: None,
                revision: None,
            });
            rig.world.change(Change::SetVolumeActivity(id, Box::new(activity)));
        }

        let files = stack([labeled_db("db:1", "backup.schedule=@daily backup.keep=daily=14")]);
        let plan = rig.plan(&files, DeployOptions::default()).unwrap();

        assert_eq!(plan.data_effects.iter().any(|it| it.kind == Unprotected), has_backup);
    }
}

#[test]
fn removed_retention_label_is_compared_with_the_rules_of_the_group() {
    for (of_other, is_dropped) in
        [("backup.keep=last=1", true), ("backup.keep=daily=3", false), ("", false)]
    {
        let files = |of_pg: &str| {
            let mut db = labeled_db("db:1", of_pg);
            let mut other = container(&mut labeled_db("db:1", of_other).spec).mounts.remove(0);
            other.source = "wal".to_owned();
            other.target = "/wal".to_owned();
            container(&mut db.spec).mounts.push(other);
            stack([db])
        };
        let mut rig = Rig::with_disk();
        rig.deploy(&files("backup.keep=daily=3"));

        let plan = rig.plan(&files(""), DeployOptions::default()).unwrap();

        let mut effects = plan.data_effects.iter();
        let is_listed = effects.any(|effect| effect.data == "backup retention of volume pg");
        assert_eq!(is_listed, is_dropped, "{of_other}");
    }
}

#[test]
fn automatic_rollback_keeps_the_labels_that_its_release_declared() {
    let files = |text: &str, web: &str| stack([labeled_db("db:1", text), service("web", web)]);
    let mut rig = Rig::with_disk();
    rig.deploy(&files("", "web:1"));

    let state = rig.deploy(&files("backup.schedule=@daily volume.history=1h", "web:crash"));

    assert_eq!(state, DeploymentState::RolledBack);
    assert_labels(&rig, "backup.schedule=@daily volume.history=1h");
}

#[test]
fn automatic_rollback_names_each_protection_that_stays_dropped() {
    let files = |text: &str, web: &str| stack([labeled_db("db:1", text), service("web", web)]);
    for (earlier, failed, dropped) in [
        ("backup.schedule=@daily", "", Some("backup schedule")),
        ("backup.keep=daily=9", "backup.keep=daily=2", Some("backup retention")),
        ("volume.history=1h", "", Some("history")),
        ("volume.standby=1h", "", Some("standby copy")),
        ("backup.schedule=@daily", "backup.schedule=@weekly", None),
        ("", "backup.keep=last=1", None),
    ] {
        let mut rig = Rig::with_disk();
        rig.deploy(&files(earlier, "web:1"));

        assert_eq!(rig.deploy(&files(failed, "web:crash")), DeploymentState::RolledBack);

        let warnings = rig.newest().failures[0].warnings.concat();
        let notice = format!("volume pg stays without its {}", dropped.unwrap_or_default());
        assert_eq!(warnings.contains(&notice), dropped.is_some(), "{earlier}: {warnings}");
        rig.submit(&files(earlier, "web:1"), DeployOptions::default());
        assert_labels(&rig, earlier);
    }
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
