//! A restore of the stack returns to the specs that belong to its data.

use swarm_planner::{
    AdmissionContext, ChoiceRequest, ConflictPolicy, OperationRequest, Rejection, RollbackTarget,
    StackRestorePlan, StackRestoreRequest, admit_restore, choose_states, start_operation,
    start_stack, stop_stack,
};
use swarm_types::fault::OperationFault;
use swarm_types::history::{SnapshotReason, StackRevision};
use swarm_types::object::deployment::DeploymentState::{
    self, Completed, NotRolledBack, RolledBack,
};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::object::volume_restore::StackRestore;
use swarm_types::spec::mount::{Mount, MountKind, VolumeOptions};
use swarm_types::spec::service::{PortConfig, PublishMode, ServiceMode};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::timeline::{SavedState, StateKind, Subject, Target, VolumeSnapshot};
use swarm_types::volume_policy::{BACKUP_BEFORE_LABEL, HISTORY_LABEL};
use swarm_types::{Change, Origin, Volume};
use testkit::objects::{history_source, stack_restore};

use super::failures::database;
use super::writers::writer;
use super::{MIGRATION_MODES, Rig, SECOND, container, service, with_migration, with_secret};

const MODE: ServiceMode = MIGRATION_MODES[0];

/// The images are those of the migration, the application and the database.
fn files(mode: ServiceMode, images: [&str; 3]) -> StackSpec {
    let mut stack = with_migration(mode, images[0], images[1]);
    let mut db = service("db", images[2]);
    database(&mut db);
    stack.services.push(db);
    with_history(stack, "1h")
}

fn with_history(mut stack: StackSpec, period: &str) -> StackSpec {
    let labels = [(HISTORY_LABEL.to_owned(), period.to_owned())].into();
    container(&mut stack.services[2].spec).mounts[0].volume =
        Some(VolumeOptions { labels, ..VolumeOptions::default() });
    stack
}

fn first(mode: ServiceMode) -> StackSpec {
    files(mode, ["m:1-ends", "app:1", "db:1"])
}

fn second(mode: ServiceMode) -> StackSpec {
    files(mode, ["m:2-ends", "app:2", "db:2"])
}

fn work(rig: &mut Rig, seconds: u32) {
    for _ in 0..seconds {
        rig.pass(1);
        rig.disk.as_mut().expect("a disk").work(&mut rig.world);
    }
}

fn release(rig: &mut Rig, stack: &StackSpec) -> DeploymentState {
    rig.submit(stack, DeployOptions::default());
    work(rig, 10);
    rig.finish()
}

/// A running stack, and the restore that returns to this moment.
fn deployed(stack: &StackSpec) -> (Rig, StackRestore) {
    let mut rig = Rig::with_disk();
    assert_eq!(release(&mut rig, stack), Completed);
    let saved = moment(&mut rig);
    (rig, saved)
}

fn moment(rig: &mut Rig) -> StackRestore {
    let newest = rig.newest();
    let revision = Some(StackRevision { deployment: newest.id, number: newest.revision });
    rig.world.pass(SECOND);
    let taken_at = Some(rig.world.clock().wall());
    rig.world.pass(SECOND);
    StackRestore { revision, taken_at, ..stack_restore("s") }
}

fn start(rig: &mut Rig, saved: &StackRestore, force: bool) -> Result<StackRestorePlan, Rejection> {
    let sources = vec![history_source("pg")];
    let request = StackRestoreRequest { id: rig.ids.draw(), stack: saved.clone(), sources, force };
    let view = &rig.world.view();
    let policy = &ConflictPolicy::default();
    let cx = AdmissionContext {
        view,
        caller: &rig.caller,
        policy,
        images: &rig.registry,
        binds: &rig.binds,
        now: rig.world.now,
    };
    let plan = admit_restore(cx, request, &mut rig.ids)?;
    rig.world.change_all(plan.start.changes.clone());
    Ok(plan)
}

#[track_caller]
fn restore(rig: &mut Rig, saved: &StackRestore) -> StackRestorePlan {
    let plan = start(rig, saved, false).expect("it is admitted");
    work(rig, 60);
    assert_eq!(fault(rig), None);
    plan
}

fn pg(rig: &Rig) -> Volume {
    Volume::clone(rig.world.view().volume_by_name("pg").expect("it is tracked"))
}

fn fault(rig: &Rig) -> Option<OperationFault> {
    pg(rig).activity.outcome(OperationKind::Restore).expect("it has ended").fault.clone()
}

#[test]
fn code_and_data_return_in_one_write_and_next_deploy_repeats_the_migration() {
    for mode in MIGRATION_MODES {
        let (mut rig, saved) = deployed(&with_secret(first(mode), "one"));
        let next = with_secret(second(mode), "two");
        release(&mut rig, &next);
        rig.starts.clear();

        let plan = restore(&mut rig, &saved);

        assert_eq!((plan.revision, plan.kept_for), (Some(1), Some(3600 * SECOND)));
        assert_eq!(rig.running(), ["app:1", "app:1", "db:1"], "{mode:?}");
        assert_eq!((rig.starts.len(), rig.secrets()), (3, vec!["one".to_owned()]), "{mode:?}");
        let newest = rig.newest();
        assert_eq!((newest.state, newest.index), (Completed, pg(&rig).meta.spec_version));
        assert_eq!(release(&mut rig, &next), Completed);
        assert_eq!(rig.started("m:"), ["m:2-ends"], "{mode:?}");
    }
}

/// Deploys these files after the first release, or rolls back for `None`. Returns the revision whose data
/// `stack rollback --data` then restores.
fn undone_to(releases: &[Option<&StackSpec>]) -> Result<u64, String> {
    let (mut rig, _) = deployed(&with_secret(first(MODE), "one"));
    let mut states = Vec::new();
    for files in releases {
        let Some(files) = files else {
            assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);
            continue;
        };
        let StackRestore { revision, taken_at, .. } = moment(&mut rig);
        let id = format!("point-{:02}", states.len());
        let saved = VolumeSnapshot {
            id,
            revision,
            stack: "s".into(),
            time: taken_at.expect("it is known"),
            ..VolumeSnapshot::default()
        };
        let kind = StateKind::History(SnapshotReason::Release);
        states.push(SavedState { kind, backup: None, ..SavedState::of_backup("pg", saved) });
        rig.submit(files, DeployOptions { run_ended: true, ..DeployOptions::default() });
        work(&mut rig, 10);
        rig.finish();
        assert_eq!(revision.map(|it| it.number + 1), Some(rig.newest().revision));
    }
    let subject = Subject::Stack("s".to_owned());
    let target = Target::BeforeRelease(None);
    let request = ChoiceRequest { subject, target, node: None, states, gaps: Vec::new() };
    let choice = choose_states(&rig.world.view(), &request, &|_| true);
    Ok(choice.map_err(|it| it.to_string())?.states[0].revision.expect("it has one").number)
}

#[test]
fn data_rollback_skips_the_deploys_that_only_repeat_the_migration() {
    let release = with_secret(second(MODE), "one");
    for count in [1, 2, 13] {
        assert_eq!(undone_to(&vec![Some(&release); count]), Ok(1), "{count}");
    }

    let other = with_secret(files(MODE, ["m:3-ends", "app:2", "db:2"]), "one");
    let rotated = with_secret(second(MODE), "two");
    assert_eq!(undone_to(&[Some(&release), Some(&other)]), Ok(2));
    assert_eq!(undone_to(&[Some(&release), Some(&rotated)]), Ok(2));

    let same_database = with_secret(files(MODE, ["m:2-ends", "app:2", "db:1"]), "one");
    let earlier = with_secret(first(MODE), "one");
    assert_eq!(undone_to(&[Some(&same_database), None, Some(&earlier)]), Ok(3));
}

#[test]
fn data_rollback_asks_for_a_revision_after_a_rerun_from_a_host_folder() {
    let mut release = with_secret(second(MODE), "one");
    let folder = Mount {
        kind: MountKind::Bind,
        source: "/srv/sql".into(),
        target: "/sql".into(),
        read_only: true,
        ..Mount::default()
    };
    container(&mut release.services[1].spec).mounts.push(folder);

    let refusal = undone_to(&[Some(&release); 2]).unwrap_err();

    assert!(refusal.contains("--revision 2"), "{refusal}");
}

#[test]
fn database_returns_to_its_older_image_only_together_with_its_data() {
    for is_restored in [true, false] {
        let mut rig = Rig::with_disk();
        let [old, new] = ["db:1", "db:2"].map(|tag| {
            let mut stack = files(MODE, ["m:1-ends", "app:1", &rig.push(tag, &["/data"], &[5432])]);
            let mounts = &mut container(&mut stack.services[2].spec).mounts;
            mounts.push(Mount {
                source: "other".into(),
                target: "/other".into(),
                ..Mount::default()
            });
            // The restore has only the volume `pg`.
            if !is_restored {
                mounts[0].target = "/other".to_owned();
                mounts[1].target = "/data".to_owned();
            }
            stack
        });
        assert_eq!(release(&mut rig, &old), Completed);
        let saved = moment(&mut rig);
        assert_eq!(release(&mut rig, &new), Completed);

        let plan = restore(&mut rig, &saved);

        let is_held_back = plan.rollback.objects.iter().any(|it| !it.held_back.is_empty());
        assert_eq!(is_held_back, !is_restored);
        let expected = if is_restored { &old } else { &new };
        assert_eq!(rig.running()[2], expected.services[2].spec.image());
        assert_eq!(rig.plan_rollback(RollbackTarget::Previous).unwrap().changes, []);
        assert_eq!(release(&mut rig, &new), Completed);
        assert_eq!(rig.running()[2], new.services[2].spec.image());
    }
}

#[test]
fn older_database_starts_on_a_restored_volume_until_the_newer_one_has_run_on_it() {
    for is_stopped in [true, false] {
        let mut rig = Rig::with_disk();
        let [old, new] = ["db:1", "db:2"]
            .map(|tag| files(MODE, ["m:1-ends", "app:1", &rig.push(tag, &["/data"], &[5432])]));
        assert_eq!(release(&mut rig, &old), Completed);
        assert_eq!(release(&mut rig, &new), Completed);
        if is_stopped {
            rig.world.change_all(stop_stack(&rig.world.view(), "s").unwrap().changes);
            work(&mut rig, 10);
        }
        let mut request = OperationRequest::new(rig.ids.draw(), OperationKind::Restore, "pg");
        request.source = Some(history_source("pg"));
        let started = start_operation(&rig.world.view(), &request, &mut rig.ids, rig.world.now);
        rig.world.change_all(started.unwrap().changes);
        work(&mut rig, 60);
        assert_eq!(fault(&rig), None);

        release(&mut rig, &old);

        let expected = if is_stopped { &old } else { &new };
        assert_eq!(rig.running()[2], expected.services[2].spec.image());
    }
}

#[test]
fn restore_keeps_the_narrower_address_of_a_port() {
    let published = |mut stack: StackSpec, host_ip| {
        let mode = PublishMode::Host;
        let port = PortConfig { target: 80, published: 80, mode, host_ip, ..PortConfig::default() };
        stack.services[2].spec.endpoint.ports = vec![port];
        stack
    };
    let loopback = Some([127, 0, 0, 1].into());
    let (mut rig, saved) = deployed(&published(first(MODE), None));
    assert_eq!(release(&mut rig, &published(second(MODE), loopback)), Completed);

    let plan = restore(&mut rig, &saved);

    assert_eq!(rig.running(), ["app:1", "app:1", "db:1"]);
    assert_eq!(rig.service("db").spec.endpoint.ports[0].host_ip, loopback);
    assert!(plan.start.warnings.concat().contains("keeps port 80/tcp on 127.0.0.1"));
}

#[test]
fn restore_warns_that_a_removed_migration_stays_removed() {
    let (mut rig, saved) = deployed(&first(MIGRATION_MODES[1]));
    let mut next = first(MIGRATION_MODES[1]);
    next.services.remove(1);
    next.services[0].spec.depends_on.clear();
    rig.submit(&next, DeployOptions { prune: true, ..DeployOptions::default() });
    work(&mut rig, 10);
    assert_eq!(rig.finish(), Completed);

    let plan = start(&mut rig, &saved, false).expect("it is admitted");

    let warnings = plan.start.warnings.concat();
    assert!(warnings.contains("job migrate stays removed"), "{warnings}");
}

#[test]
fn restore_and_rollback_warn_of_a_secret_that_returns() {
    let warns = |warnings: &[String]| warnings.concat().contains("secret key is used again");
    for (data, returns) in [(Some("new"), true), (None, true), (Some("stolen"), false)] {
        let (mut rig, saved) = deployed(&with_secret(first(MODE), "stolen"));
        let next = match data {
            Some(data) => with_secret(second(MODE), data),
            None => second(MODE),
        };
        assert_eq!(release(&mut rig, &next), Completed);

        let rollback = rig.plan_rollback(RollbackTarget::Previous).unwrap();
        let restore = start(&mut rig, &saved, false).unwrap();

        assert_eq!(warns(&rollback.warnings), returns, "{data:?}");
        assert_eq!(warns(&restore.start.warnings), returns, "{data:?}");
    }
}

#[test]
fn data_from_before_the_migration_of_its_revision_gets_the_earlier_code() {
    for mode in MIGRATION_MODES {
        let (mut rig, _) = deployed(&first(mode));
        let next = files(mode, ["m:2-ends", "app:2", "db:1"]);
        rig.submit(&next, DeployOptions::default());
        let saved = moment(&mut rig);
        work(&mut rig, 10);
        assert_eq!(rig.finish(), Completed);

        let warnings = restore(&mut rig, &saved).start.warnings.join("\n");

        assert!(warnings.contains("service app returns to its state before"), "{warnings}");
        assert_eq!(rig.running(), ["app:1", "app:1", "db:1"], "{mode:?}");
        assert_eq!(release(&mut rig, &next), Completed);
        assert_eq!(rig.running(), ["app:2", "app:2", "db:1"], "{mode:?}");
        assert_eq!(rig.started("m:2").len(), 2, "{mode:?}");
    }
}

#[test]
fn restored_data_gets_no_restore_point_of_the_undone_revision() {
    let (mut rig, saved) = deployed(&first(MODE));
    release(&mut rig, &second(MODE));
    let point = pg(&rig).activity.outcome(OperationKind::Snapshot).expect("it was taken").id;

    restore(&mut rig, &saved);

    let volume = pg(&rig);
    assert_eq!(volume.activity.outcome(OperationKind::Snapshot).map(|it| it.id), Some(point));
    assert_eq!(volume.activity.release_point.map(|it| it.last), Some(rig.newest().index));
}

#[test]
fn migration_runs_again_only_while_the_data_lacks_its_work() {
    for mode in MIGRATION_MODES {
        for (is_undone, runs) in [(false, 2), (true, 1)] {
            let (mut rig, saved) = deployed(&first(mode));
            let next = files(mode, ["m:2-ends", "app:1", "db:1"]);
            release(&mut rig, &next);
            let replaced = moment(&mut rig);
            restore(&mut rig, &saved);
            if is_undone {
                restore(&mut rig, &replaced);
            }

            release(&mut rig, &next);
            release(&mut rig, &next);

            assert_eq!(rig.started("m:2").len(), runs, "{mode:?}");
        }
    }
}

#[test]
fn failed_release_offers_the_rollback_and_its_state_can_return() {
    for (images, state, db) in [
        (["m:crash", "app:2", "db:1"], RolledBack, "db:1"),
        (["m:2-ends", "app:crash", "db:2"], NotRolledBack, "db:2"),
    ] {
        let (mut rig, saved) = deployed(&first(MODE));
        assert_eq!(release(&mut rig, &files(MODE, images)), state);
        assert!(rig.newest().offers_data_rollback, "{images:?}");
        let replaced = moment(&mut rig);

        restore(&mut rig, &saved);
        assert_eq!(rig.running(), ["app:1", "app:1", "db:1"], "{images:?}");
        assert!(!rig.newest().offers_data_rollback);

        restore(&mut rig, &replaced);
        assert_eq!(rig.running(), ["app:1", "app:1", db]);
        assert_eq!(rig.started("m:").len(), 2, "{images:?}");
    }
}

#[test]
fn crash_beside_a_healthy_writer_gets_the_plain_rollback() {
    for (worker, state) in [("db:1", RolledBack), ("db:2", NotRolledBack)] {
        let without_migration = |app, worker| {
            let mut stack = files(MODE, ["m:1-ends", app, worker]);
            stack.services.retain(|service| service.spec.annotations.name != "migrate");
            stack.services[0].spec.depends_on.clear();
            stack
        };
        let (mut rig, _) = deployed(&without_migration("app:1", "db:1"));

        assert_eq!(release(&mut rig, &without_migration("app:crash", worker)), state);

        let advice = format!("{:?}", rig.world.problems());
        assert!(!rig.newest().offers_data_rollback && !advice.contains("--data"), "{advice}");

        release(&mut rig, &files(MODE, ["m:crash", "app:2", worker]));

        assert_eq!(rig.newest().data_undo_revision, Some(2), "{worker}");
    }
}

#[test]
fn undone_migration_is_not_a_problem_and_no_advice_repeats_it() {
    let (mut rig, saved) = deployed(&first(MODE));
    release(&mut rig, &files(MODE, ["m:crash", "app:2", "db:1"]));
    let advice = format!("{:?}", rig.world.problems());
    assert!(!advice.contains("service rollback migrate"), "{advice}");

    restore(&mut rig, &saved);

    let problems = rig.stack_problems();
    assert!(problems.iter().all(|it| !it.contains("migrate")), "{problems:?}");
    assert!(rig.newest().services.iter().all(|it| it.waits_for.is_none()));
}

#[test]
fn failed_release_without_history_offers_no_rollback_of_data() {
    let mut rig = Rig::with_disk();
    rig.deploy(&with_migration(MODE, "m:ends", "app:1"));

    assert_eq!(rig.deploy(&with_migration(MODE, "m:crash", "app:2")), RolledBack);

    assert!(!rig.newest().offers_data_rollback);
}

#[test]
fn update_of_one_service_is_undone_only_if_it_ran_after_the_data() {
    for (chosen, image) in [(0, "db:1"), (1, "db:1"), (2, "db:2")] {
        let (mut rig, before) = deployed(&first(MODE));
        let mut plan = rig.plan_update("db", |it| container(it).image = "db:2".into()).unwrap();
        let origin = Origin { caller: "ann".into(), ..Origin::default() };
        plan.changes.insert(0, Change::Origin(Box::new(origin)));
        rig.world.change_all(plan.changes);
        let point = StackRestore { is_before_release: true, ..moment(&mut rig) };
        work(&mut rig, 30);
        let after = moment(&mut rig);
        release(&mut rig, &files(MODE, ["m:1-ends", "app:1", "db:3"]));

        restore(&mut rig, [&before, &point, &after][chosen]);

        assert_eq!(rig.running(), ["app:1", "app:1", image], "{chosen}");
    }
}

#[test]
fn restore_within_a_revision_restarts_all_servers_and_records_no_deployment() {
    let (mut rig, saved) = deployed(&first(MODE));
    rig.update("app", |it| it.mode = ServiceMode::Replicated { replicas: 3 });
    work(&mut rig, 10);
    rig.starts.clear();

    let plan = restore(&mut rig, &saved);

    assert_eq!(plan.start.warnings, [""; 0]);
    assert_eq!((rig.newest().revision, rig.starts.len(), rig.running().len()), (1, 4, 4));
}

#[test]
fn other_changes_are_refused_during_a_restore() {
    let (mut rig, saved) = deployed(&first(MODE));
    release(&mut rig, &second(MODE));
    start(&mut rig, &saved, false).unwrap();
    let view = rig.world.view();
    let mut update = rig.plan_update("app", |it| it.task.force_update += 1).unwrap().changes;
    update.insert(0, Change::Origin(Box::default()));

    for refusal in [
        rig.plan(&first(MODE), DeployOptions::default()).unwrap_err().to_string(),
        rig.plan_rollback(RollbackTarget::Previous).unwrap_err().to_string(),
        start(&mut rig, &saved, true).unwrap_err().to_string(),
        view.after(&update).map(drop).unwrap_err().to_string(),
        stop_stack(&view, "s").unwrap_err().to_string(),
        start_stack(&view, "s", rig.world.now).unwrap_err().to_string(),
    ] {
        assert!(refusal.contains("stack s is being restored"), "{refusal}");
    }
}

#[test]
fn unchanged_deploy_starts_no_stopped_service_during_a_restore() {
    let (mut rig, saved) = deployed(&first(MODE));
    rig.world.change_all(stop_stack(&rig.world.view(), "s").unwrap().changes);
    work(&mut rig, 10);
    start(&mut rig, &saved, false).unwrap();
    let mut app = first(MODE);
    app.services.retain(|it| it.spec.annotations.name == "app");

    for (files, is_partial) in [(first(MODE), false), (app, true)] {
        let options = DeployOptions { is_partial, ..DeployOptions::default() };
        let refusal = rig.plan(&files, options).map(drop).unwrap_err().to_string();

        assert!(refusal.contains("stack s is being restored"), "{refusal}");
    }
}

#[test]
fn revision_that_vanishes_fails_the_restore_and_a_new_plan_warns() {
    let (mut rig, saved) = deployed(&first(MODE));
    release(&mut rig, &second(MODE));
    start(&mut rig, &saved, false).unwrap();

    rig.world.change(Change::RemoveDeployment(saved.revision.unwrap().deployment));
    work(&mut rig, 30);

    assert!(matches!(fault(&rig), Some(OperationFault::SpecsRefused { .. })));
    assert_eq!(pg(&rig).generation, 1);
    assert_eq!(rig.running(), ["app:2", "app:2", "db:2"]);
    let plan = restore(&mut rig, &saved);
    assert_eq!(plan.revision, Some(2));
    assert!(plan.start.warnings[0].contains("no longer recorded"), "{:?}", plan.start.warnings);
    assert_eq!(rig.running(), ["app:2", "app:2", "db:2"]);
}

#[test]
fn running_migration_needs_force_and_does_not_start_again() {
    for mode in MIGRATION_MODES {
        let (mut rig, saved) = deployed(&first(mode));
        rig.submit(&files(mode, ["m:endless", "app:2", "db:1"]), DeployOptions::default());
        work(&mut rig, 15);

        let refusal = start(&mut rig, &saved, false).unwrap_err().to_string();
        assert!(refusal.contains("migration migrate runs"), "{refusal}");

        start(&mut rig, &saved, true).unwrap();
        work(&mut rig, 60);
        assert_eq!(rig.running(), ["app:1", "app:1", "db:1"], "{mode:?}");
        assert_eq!((fault(&rig), rig.newest().state), (None, Completed));
    }
}

#[test]
fn stopped_stack_stays_stopped_and_keeps_its_longer_history() {
    let (mut rig, saved) = deployed(&first(MODE));
    release(&mut rig, &with_history(second(MODE), "2h"));
    rig.world.change_all(stop_stack(&rig.world.view(), "s").unwrap().changes);

    restore(&mut rig, &saved);

    assert_eq!((rig.running().len(), pg(&rig).history()), (0, Some(7200 * SECOND)));
    rig.world.change_all(start_stack(&rig.world.view(), "s", rig.world.now).unwrap().changes);
    work(&mut rig, 30);
    assert_eq!(rig.running(), ["app:1", "app:1", "db:1"]);
}

#[test]
fn restore_keeps_the_pre_backup_command_and_says_so() {
    let (mut rig, saved) = deployed(&first(MODE));
    let mut next = second(MODE);
    let volume = container(&mut next.services[2].spec).mounts[0].volume.as_mut().unwrap();
    volume.labels.insert(BACKUP_BEFORE_LABEL.to_owned(), "dump".to_owned());
    release(&mut rig, &next);

    let plan = restore(&mut rig, &saved);

    assert_eq!(pg(&rig).policy().before.as_deref(), Some("dump"));
    let warnings = plan.start.warnings.concat();
    assert!(warnings.contains("volume pg keeps its labels"), "{warnings}");
}

#[test]
fn plan_warns_of_forgotten_updates_and_of_data_that_stays() {
    let with_cache = |mut stack: StackSpec, image: &str| {
        let mut cache = service("cache", image);
        database(&mut cache);
        container(&mut cache.spec).mounts[0].source = "kept".into();
        stack.services.push(cache);
        stack
    };
    let (mut rig, saved) = deployed(&with_cache(first(MODE), "cache:1"));
    for number in 10..20 {
        rig.update("app", |it| container(it).image = format!("app:{number}"));
        work(&mut rig, 30);
    }
    release(&mut rig, &with_cache(second(MODE), "cache:2"));

    let warnings = start(&mut rig, &saved, false).unwrap().start.warnings.join("\n");

    for part in [
        "updates of service app around that time",
        "service cache returns to an earlier image, but volume kept",
        "volume kept is not restored, and keeps any work",
    ] {
        assert!(warnings.contains(part), "{warnings}");
    }
    assert!(!warnings.contains("service db"), "{warnings}");
}

#[test]
fn plan_names_a_host_folder_that_stays() {
    let mut uploads = writer("uploads", "uploads:1", "/srv/uploads");
    container(&mut uploads.spec).mounts[0].kind = MountKind::Bind;
    let mut stack = first(MODE);
    stack.services.push(uploads);
    let (mut rig, saved) = deployed(&stack);

    let warnings = start(&mut rig, &saved, false).unwrap().start.warnings.join("\n");

    assert!(warnings.contains("/srv/uploads is not restored"), "{warnings}");
}
