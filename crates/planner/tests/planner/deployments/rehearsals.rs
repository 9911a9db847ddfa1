//! Rehearsals of the stack `s` on its fork `s-rehearsal`.

mod verifications;

use swarm_planner::{
    Dirty, JobReport, RehearsalRefusal, RehearsalRequest, Scope, check_rehearsal_turn,
    rehearse_release, remove_stack, report_job, start_rehearsal,
};
use swarm_types::fault::{JobFault, OperationFault};
use swarm_types::fork::{Fork, ForkRequest};
use swarm_types::history::{RestoreSource, SourceKind};
use swarm_types::rehearsal::{CHECK_LABEL, Outcome, Phase, Rehearsal, Trigger, Verdict};
use swarm_types::spec::mount::Mount;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::stack::StackNetwork;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::{NetworkId, OperationId, Origin};

use super::admission::as_deployer;
use super::instances::project;
use super::*;

const FORK: &str = "s-rehearsal";

fn job(name: &str, image: &str) -> StackServiceSpec {
    let mut job = service(name, image);
    job.spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    job.spec.task.restart.condition = RestartCondition::None;
    job.spec.update = None;
    job.spec.rollback = None;
    job
}

fn dependency(service: &str, condition: DependencyCondition) -> Vec<Dependency> {
    vec![Dependency { service: service.to_owned(), condition, restart: false }]
}

/// A database, a migration and an application, with a network and a secret.
fn shop(migration: &str, app: &str) -> StackSpec {
    let mut files = project("s", "db:idle", "s_data");
    let mut migrate = job("s_migrate", migration);
    migrate.spec.depends_on = dependency("s_db", DependencyCondition::Started);
    let mut app = service("s_app", app);
    app.spec.depends_on = dependency("s_migrate", DependencyCondition::Completed);
    files.services.extend([migrate, app]);
    let spec = NetworkSpec { annotations: annotations("s_default"), ..NetworkSpec::default() };
    files.networks = vec![StackNetwork { id: NetworkId::MAX, spec, is_external: false }];
    for service in &mut files.services {
        service.spec.task.networks.push(NetworkAttachmentConfig {
            target: NetworkTarget::Network(NetworkId::MAX),
            aliases: Vec::new(),
            addresses: Vec::new(),
            driver_options: Default::default(),
        });
    }
    with_secret(files, "password")
}

fn first() -> StackSpec {
    shop("migrate:1-ends", "app:1")
}

fn with_check(mut files: StackSpec, image: &str) -> StackSpec {
    let mut check = job("s_check", image);
    check.spec.task.restart.condition = RestartCondition::OnFailure;
    check.spec.annotations.labels.insert(CHECK_LABEL.to_owned(), "true".to_owned());
    files.services.push(check);
    files
}

pub(super) fn running(files: &StackSpec) -> Rig {
    let mut rig = Rig::with_disk();
    rig.world.found_as(Default::default());
    assert_eq!(rig.deploy(files), DeploymentState::Completed);
    rig
}

impl Rig {
    fn with_context<T>(
        &mut self,
        plan: impl FnOnce(AdmissionContext<'_>, &mut IdSource) -> T,
    ) -> T {
        let cx = AdmissionContext {
            view: &self.world.view(),
            caller: &self.caller,
            policy: &ConflictPolicy::default(),
            images: &ImageReadings::new(),
            binds: &ReplacedBinds::new(),
            now: self.world.now,
        };
        plan(cx, &mut self.ids)
    }

    pub(super) fn rehearsal_request(&mut self, trigger: Trigger) -> RehearsalRequest {
        let state = RestoreSource {
            volume: "s_data".to_owned(),
            kind: SourceKind::Local,
            id: OperationId::MIN.to_string(),
            node: self.world.view().volume_by_name("s_data").and_then(|volume| volume.node),
            taken_at: None,
        };
        RehearsalRequest {
            id: self.ids.draw(),
            stack: "s".to_owned(),
            trigger,
            data: ForkRequest {
                fork: Fork { source: "s".to_owned(), allows_outbound: true },
                states: vec![state],
                taken_at: self.world.now.wall(Duration::ZERO),
                revision: None,
            },
            keeps_fork: false,
            progress_deadline: 600 * SECOND,
            origin: self.origin(),
        }
    }

    pub(super) fn start_rehearsal(&mut self, request: &RehearsalRequest) {
        let plan = self.with_context(|cx, ids| start_rehearsal(cx, request, ids));
        self.propose(&plan.expect("no other rehearsal runs"));
    }

    pub(super) fn begin_rehearsal(&mut self, trigger: Trigger) {
        let request = self.rehearsal_request(trigger);
        self.start_rehearsal(&request);
    }

    /// The release's record, or else the backup's.
    pub(super) fn rehearsal(&self) -> Rehearsal {
        self.world.view().rehearsals()[0].clone()
    }

    /// Lets the node work until the rehearsal has reached or passed the phase. No phase may take 100 s.
    pub(super) fn rehearse_until(&mut self, phase: Phase) {
        for _ in 0..100 {
            if self.rehearsal().phase >= phase {
                return;
            }
            let disk = self.disk.as_mut().expect("a disk");
            disk.work(&mut self.world);
            disk.remove_obsolete(&mut self.world);
            self.pass(1);
        }
        panic!("the rehearsal does not reach {phase:?}: {:#?}", self.rehearsal());
    }

    fn send_release(&mut self, files: &StackSpec) {
        self.rehearse_until(Phase::Ready);
        let release = self.plan(files, DeployOptions::default()).expect("the release is allowed");
        let id = self.rehearsal().id;
        let origin = self.origin();
        let plan =
            self.with_context(|cx, ids| rehearse_release(cx, id, "s", &release, origin, ids));
        self.propose(&plan.unwrap_or_else(|error| panic!("{error}: {:#?}", self.rehearsal())));
    }

    pub(super) fn verdict(&mut self) -> Outcome {
        self.rehearse_until(Phase::Cleaning);
        self.rehearsal().outcome.expect("it has a verdict")
    }

    fn rehearse(&mut self, files: &StackSpec) -> Outcome {
        self.begin_rehearsal(Trigger::Release);
        self.send_release(files);
        self.verdict()
    }

    /// The names of all objects and copies that belong to the fork.
    pub(super) fn leftovers(&self) -> Vec<String> {
        let view = self.world.view();
        let mut names = Vec::from_iter(view.services().map(|it| it.spec.annotations.name.clone()));
        names.extend(view.networks().map(|it| it.spec.annotations.name.clone()));
        names.extend(view.secrets().map(|it| it.spec.annotations.name.clone()));
        names.extend(view.volumes().map(|it| it.name().to_owned()));
        names.extend(view.deployments().map(|it| it.stack().to_owned()));
        names.extend(view.nodes().flat_map(|node| &node.volumes).map(|it| it.name.clone()));
        names.retain(|name| name.starts_with(FORK));
        names
    }

    #[track_caller]
    pub(super) fn assert_cleans_up(&mut self) {
        self.rehearse_until(Phase::Ended);
        assert_eq!(self.leftovers(), [""; 0]);
        assert!(self.world.view().nodes().any(|node| node.volume("s_data").is_some()));
    }

    fn remove(&mut self, stack: &str) {
        let changes = remove_stack(&self.world.view(), stack, &Origin::default(), self.world.now);
        self.world.change_all(changes);
    }
}

#[track_caller]
pub(super) fn assert_outcome(outcome: &Outcome, verdict: Verdict, cause: &str) {
    assert!(outcome.verdict == verdict && outcome.cause.contains(cause), "{outcome:?}");
}

#[test]
fn good_release_starts_and_leaves_production_unchanged() {
    let mut rig = running(&first());
    let before = ["s_db", "s_migrate", "s_app"].map(|name| rig.service(name));

    let outcome = rig.rehearse(&shop("migrate:2-ends", "app:2"));

    assert_outcome(&outcome, Verdict::Started, "");
    let rehearsal = rig.rehearsal();
    let runs = rehearsal.migrations.iter().map(|run| (run.name.as_str(), run.has_succeeded));
    assert_eq!(Vec::from_iter(runs), [("migrate", true)]);
    assert_eq!(rehearsal.last_success.map(|it| it.verdict), Some(Verdict::Started));
    // The data already has the work of the first migration.
    assert_eq!(rig.started("migrate"), ["migrate:1-ends", "migrate:2-ends"]);
    rig.assert_cleans_up();
    assert_eq!(["s_db", "s_migrate", "s_app"].map(|name| rig.service(name)), before);
}

#[test]
fn fork_is_isolated_and_answers_to_the_names_of_the_stack() {
    let mut rig = running(&first());

    rig.begin_rehearsal(Trigger::Release);

    let view = rig.world.view();
    assert_eq!(view.fork_of(FORK).map(|fork| fork.allows_outbound), Some(false));
    assert_eq!(rig.service("s-rehearsal_db").spec.task.networks[0].aliases, ["s_db"]);
    let inherited = dependency("s-rehearsal_db", DependencyCondition::Started);
    assert_eq!(rig.service("s-rehearsal_app").spec.depends_on, inherited);
    assert_eq!(view.secret_by_name("s-rehearsal_key").unwrap().spec.data.expose(), b"password");
}

#[test]
fn current_data_is_copied_with_an_announced_freeze_and_is_no_backup() {
    let fork = Fork { source: "s".to_owned(), allows_outbound: false };
    let data = ForkRequest::of_current_data(fork);
    let mut rig = running(&first());
    let backup = RehearsalRequest { data: data.clone(), ..rig.rehearsal_request(Trigger::Backup) };
    rig.start_rehearsal(&backup);
    assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "no volume of stack s has a backup");

    let release = RehearsalRequest { data, ..rig.rehearsal_request(Trigger::Release) };
    let plan = rig.with_context(|cx, ids| start_rehearsal(cx, &release, ids)).unwrap();
    rig.propose(&plan);

    assert_eq!(plan.warnings.len(), 1, "{:?}", plan.warnings);
    assert_eq!(rig.rehearsal().empty_volumes, [""; 0]);
    assert!(rig.world.view().volume_by_name("s-rehearsal_data").unwrap().operation().is_some());
}

#[test]
fn stack_without_volumes_is_rehearsed_and_removed() {
    let files = |image| with_secret(stack([service("s_app", image)]), "password");
    let mut rig = running(&files("app:1"));
    let mut request = rig.rehearsal_request(Trigger::Release);
    request.data.states.clear();
    rig.start_rehearsal(&request);

    rig.send_release(&files("app:2"));

    assert_outcome(&rig.verdict(), Verdict::Started, "");
    rig.rehearse_until(Phase::Ended);
    assert_eq!(rig.leftovers(), [""; 0]);
}

#[test]
fn unchanged_migration_does_not_run_in_the_fork() {
    let mut rig = running(&first());

    let outcome = rig.rehearse(&shop("migrate:1-ends", "app:2"));

    assert_outcome(&outcome, Verdict::Started, "");
    assert_eq!(rig.started("migrate"), ["migrate:1-ends"]);
}

#[test]
fn broken_release_fails_with_its_task() {
    for (release, service) in [
        (shop("migrate:2-crash", "app:2"), "migrate"),
        (shop("migrate:1-ends", "app:2-crash"), "app"),
        (with_check(first(), "check:crash"), "check"),
    ] {
        let mut rig = running(&first());

        let outcome = rig.rehearse(&release);

        assert_outcome(&outcome, Verdict::Failed, service);
        assert_eq!(outcome.service, format!("{FORK}_{service}"));
        assert!(outcome.task.is_some() && rig.rehearsal().last_success.is_none());
        assert!(rig.world.problems().iter().all(|problem| problem.stack != FORK));
        rig.assert_cleans_up();
    }
}

#[test]
fn check_verifies_a_release_and_a_backup_and_runs_nowhere_else() {
    let files = with_check(first(), "check:ends");
    let mut rig = running(&files);
    rig.submit(&files, DeployOptions { run_ended: true, ..DeployOptions::default() });
    rig.pass(30);
    assert_eq!(rig.started("check"), [""; 0]);

    assert_outcome(&rig.rehearse(&files), Verdict::Verified, "");
    assert_eq!(rig.started("check").len(), 1);

    let mut rig = running(&files);
    rig.begin_rehearsal(Trigger::Backup);
    assert_outcome(&rig.verdict(), Verdict::Verified, "");
    assert_eq!(rig.rehearsal().checks.len(), 1);
}

#[test]
fn nothing_orders_or_awaits_a_check() {
    let mut rig = running(&with_check(first(), "check:ends"));

    let run = rig.plan_update("s_check", |spec| spec.task.force_update += 1);
    let wait = rig.plan_update("s_app", |spec| {
        spec.depends_on = dependency("s_check", DependencyCondition::Completed);
    });

    assert!(run.unwrap_err().to_string().contains("only in a rehearsal"));
    assert!(wait.unwrap_err().to_string().contains("remove that dependency"));
}

#[test]
fn volume_without_a_copy_is_named() {
    let mut files = first();
    let uploads =
        Mount { source: "s_uploads".to_owned(), target: "/uploads".to_owned(), ..Mount::default() };
    container(&mut files.services[0].spec).mounts.push(uploads);
    let mut rig = running(&files);

    rig.begin_rehearsal(Trigger::Backup);

    assert_outcome(&rig.verdict(), Verdict::Started, "");
    assert_eq!(rig.rehearsal().empty_volumes, ["s_uploads"]);
    rig.assert_cleans_up();
}

/// Fails each running task of the fork's service `key`, until the verdict.
fn keep_crashing(rig: &mut Rig, key: &str) {
    for _ in 0..300 {
        if has_verdict(rig) {
            return;
        }
        rig.disk.as_mut().expect("a disk").work(&mut rig.world);
        rig.pass(1);
        let view = rig.world.view();
        let crashing = view.service_by_name(&format!("{FORK}_{key}")).map(|service| service.id);
        for task in view.tasks().filter(|task| task.service() == crashing) {
            if task.status.state == TaskState::Running {
                rig.world.report(task.id, TaskState::Failed);
            }
        }
    }
    panic!("the crashes have no effect: {:#?}", rig.rehearsal());
}

fn has_verdict(rig: &Rig) -> bool {
    rig.rehearsal().outcome.is_some()
}

#[test]
fn application_that_fails_first_does_not_hide_a_database_that_fails_on_its_backup() {
    let mut files = first();
    files.services[2].spec.depends_on.clear();
    let mut rig = running(&files);
    rig.begin_rehearsal(Trigger::Backup);
    // The restore doesn't advance, so the application has no database.
    for _ in 0..100 {
        rig.pass(1);
        let view = rig.world.view();
        let app = view.service_by_name("s-rehearsal_app").map(|service| service.id);
        for task in view.tasks().filter(|task| task.service() == app) {
            if task.status.state == TaskState::Running {
                rig.world.report(task.id, TaskState::Failed);
            }
        }
    }
    assert!(!has_verdict(&rig), "{:#?}", rig.rehearsal());

    keep_crashing(&mut rig, "db");

    assert_outcome(&rig.verdict(), Verdict::Failed, "service db");
}

#[test]
fn failure_before_the_release_blames_only_a_backup_and_only_for_its_data() {
    let fail_task = |rig: &mut Rig| keep_crashing(rig, "app");
    let fail_database = |rig: &mut Rig| keep_crashing(rig, "db");
    let fail_copy = |rig: &mut Rig| {
        let view = rig.world.view();
        let copy = view.volume_by_name("s-rehearsal_data").unwrap().operation().unwrap();
        let failed = JobReport::Failed(OperationFault::NotAllSaved);
        let clock = rig.world.clock();
        let decision = report_job(&view, copy.node, copy.id, &failed, &mut rig.ids, clock);
        rig.world.change_all(decision.changes);
    };
    let cases: [(fn(&mut Rig), _, _, _); 6] = [
        (fail_task, Trigger::Release, Verdict::CannotRehearse, "fails in the fork too"),
        (fail_task, Trigger::Backup, Verdict::CannotRehearse, "the fork has no internet"),
        (fail_database, Trigger::Release, Verdict::CannotRehearse, "fails in the fork too"),
        (fail_database, Trigger::Backup, Verdict::Failed, "service db"),
        (fail_copy, Trigger::Release, Verdict::CannotRehearse, "could not be copied"),
        (fail_copy, Trigger::Backup, Verdict::Failed, "could not be restored"),
    ];
    for (fail, trigger, verdict, cause) in cases {
        let mut rig = running(&first());
        rig.begin_rehearsal(trigger);

        fail(&mut rig);

        assert_outcome(&rig.verdict(), verdict, cause);
        rig.assert_cleans_up();
    }
}

#[test]
fn failed_copy_of_a_bound_file_says_how_to_mount_it() {
    let mut rig = running(&first());
    rig.begin_rehearsal(Trigger::Release);
    let view = rig.world.view();
    let copy = view.volume_by_name("s-rehearsal_data").unwrap().operation().unwrap();
    let fault = JobFault::NotFolder { path: "/srv/settings.php".to_owned() };
    let failed = JobReport::Failed(OperationFault::Job(fault));
    let clock = rig.world.clock();

    let decision = report_job(&view, copy.node, copy.id, &failed, &mut rig.ids, clock);
    rig.world.change_all(decision.changes);

    assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "not a folder; mount a file read-only");
}

#[test]
fn slow_restore_does_not_miss_the_progress_deadline() {
    let mut rig = running(&first());
    let request = rig.rehearsal_request(Trigger::Backup);
    rig.start_rehearsal(&RehearsalRequest { progress_deadline: 20 * SECOND, ..request });

    rig.pass(90);

    assert_outcome(&rig.verdict(), Verdict::Started, "");
}

#[test]
fn fork_is_removed_without_its_client_and_under_a_new_leader() {
    let mut rig = running(&first());
    rig.begin_rehearsal(Trigger::Release);
    rig.rehearse_until(Phase::Ready);

    rig.world.dirty = Dirty::default();
    rig.world.dirty.mark(Scope::All);

    assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "did not send the release");
    rig.assert_cleans_up();
}

#[test]
fn removal_of_either_stack_ends_the_rehearsal_in_any_phase() {
    for stack in ["s", FORK] {
        for phase in [Phase::Starting, Phase::Ready] {
            let mut rig = running(&first());
            let request = rig.rehearsal_request(Trigger::Release);
            rig.start_rehearsal(&RehearsalRequest { keeps_fork: true, ..request });
            rig.rehearse_until(phase);

            rig.remove(stack);

            assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "was removed");
            rig.assert_cleans_up();
        }
    }
}

#[test]
fn cleanup_waits_for_a_node_that_is_down_and_gives_up_its_turn() {
    let mut rig = running(&first());
    rig.submit(&project("t", "other:1", "t_data"), DeployOptions::default());
    rig.begin_rehearsal(Trigger::Release);
    rig.rehearse_until(Phase::Ready);
    let turn = |rig: &Rig, stack| check_rehearsal_turn(&rig.world.view(), stack, rig.world.now);
    assert_eq!(turn(&rig, "t"), Err(RehearsalRefusal::Busy { stack: "s".to_owned() }));
    let node = rig.world.view().nodes().next().unwrap().id;

    rig.world.down(node);
    rig.pass(150);

    assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "went down");
    assert_eq!(turn(&rig, "t"), Ok(()));
    assert_eq!(turn(&rig, "s"), Err(RehearsalRefusal::Leftovers { fork: FORK.to_owned() }));
    rig.world.up(node);
    rig.assert_cleans_up();
}

#[test]
fn kept_fork_stays_and_the_next_rehearsal_names_it() {
    let mut rig = running(&first());
    let request = rig.rehearsal_request(Trigger::Release);
    rig.start_rehearsal(&RehearsalRequest { keeps_fork: true, ..request });
    rig.send_release(&shop("migrate:2-crash", "app:2"));
    assert_outcome(&rig.verdict(), Verdict::Failed, "migrate");

    rig.begin_rehearsal(Trigger::Release);
    rig.pass(200);

    assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "swarm down --volumes");
    assert!(rig.leftovers().contains(&"s-rehearsal_db".to_owned()));
}

#[test]
fn stack_with_the_name_of_the_fork_is_not_touched() {
    let mut rig = running(&first());
    rig.submit(&project(FORK, "own:1", "STACK_data"), DeployOptions::default());
    rig.pass(10);
    let before = rig.leftovers();

    rig.begin_rehearsal(Trigger::Release);
    rig.pass(10);

    assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "another stack has it");
    assert_eq!(rig.leftovers(), before);
    let rig = as_deployer(rig);
    assert!(!rig.caller.with_rehearsals(&rig.world.view()).rights.stacks.contains(FORK));
}

#[test]
fn deployer_has_no_right_to_the_fork_of_an_admin() {
    let mut rig = running(&project("s", "db:idle", "s_data"));
    rig.begin_rehearsal(Trigger::Release);
    rig.rehearse_until(Phase::Ready);
    let mut rig = as_deployer(rig);
    let id = rig.rehearsal().id;
    let origin = rig.origin();

    let release = swarm_planner::DeployPlan::default();
    let sent = rig.with_context(|cx, ids| rehearse_release(cx, id, "s", &release, origin, ids));

    assert!(sent.is_err());
    assert!(!rig.caller.with_rehearsals(&rig.world.view()).rights.stacks.contains(FORK));
}

#[test]
fn release_with_host_access_cannot_be_rehearsed() {
    let mut rig = running(&first());
    let mut release = first();
    container(&mut release.services[2].spec).privileged = true;

    let outcome = rig.rehearse(&release);

    assert_outcome(&outcome, Verdict::CannotRehearse, "no host access");
    assert!(!outcome.cause.contains(":ro"), "{outcome:?}");
    rig.assert_cleans_up();
}

#[test]
fn verification_with_a_writable_bind_advises_read_only_and_no_override_file() {
    let mut files = first();
    let mut wiki = project("s", "wiki:1", "/srv/settings.php").services.remove(0);
    wiki.spec.annotations.name = "s_wiki".to_owned();
    files.services.push(wiki);
    let mut rig = running(&files);

    rig.begin_rehearsal(Trigger::Backup);

    let outcome = rig.rehearsal().outcome.unwrap();
    assert_outcome(&outcome, Verdict::CannotRehearse, "deploy the stack without that setting");
    assert!(outcome.cause.contains(":ro") && !outcome.cause.contains("override"), "{outcome:?}");
}

#[test]
fn deployer_rehearses_without_a_grant_for_the_fork() {
    let mut rig = as_deployer(running(&project("s", "db:idle", "s_data")));
    let has_fork =
        |rig: &Rig| rig.caller.with_rehearsals(&rig.world.view()).rights.stacks.contains(FORK);

    rig.begin_rehearsal(Trigger::Release);
    assert!(has_fork(&rig));
    rig.send_release(&project("s", "db:2-idle", "s_data"));

    assert_outcome(&rig.verdict(), Verdict::Started, "");
    rig.assert_cleans_up();
    assert!(!has_fork(&rig));
}

/// A rig whose stack is one service without volumes, and a request to rehearse it.
fn without_volumes(app: StackServiceSpec) -> (Rig, RehearsalRequest) {
    let mut rig = running(&stack([app]));
    let mut request = rig.rehearsal_request(Trigger::Release);
    request.data.states.clear();
    (rig, request)
}

#[test]
fn health_check_replaces_the_monitor_period_only_before_the_release() {
    for has_check in [true, false] {
        let mut app = service("s_app", "app:1");
        if has_check {
            let check = container(&mut app.spec).healthcheck.get_or_insert_default();
            check.test = vec!["CMD".to_owned(), "true".to_owned()];
        }
        let (mut rig, request) = without_volumes(app);
        let is_watched = |rig: &Rig| {
            !rig.world.view().verdict_rule(&rig.service("s-rehearsal_app")).monitor.is_zero()
        };

        rig.start_rehearsal(&request);

        assert_eq!(is_watched(&rig), !has_check);
        rig.rehearse_until(Phase::Ready);
        assert!(is_watched(&rig));
    }
}

#[test]
fn crash_loop_ends_the_first_start_early() {
    let (mut rig, request) = without_volumes(service("s_app", "app:1"));
    rig.start_rehearsal(&request);

    let mut crashes = 0;
    for _ in 0..100 {
        rig.pass(1);
        let view = rig.world.view();
        let of_fork = view.tasks().filter(|task| task.template.service_annotations.stack() == FORK);
        for task in of_fork.filter(|task| task.wanted() && task.status.state == TaskState::Running)
        {
            rig.world.report(task.id, TaskState::Failed);
            crashes += 1;
        }
    }

    assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "fails in the fork too");
    // Both replicas crash together, so the third crash comes with a fourth.
    assert_eq!(crashes, 4);
}

#[test]
fn no_fork_takes_the_name_during_a_cleanup() {
    let (mut rig, request) = without_volumes(service("s_app", "slow:1"));
    rig.start_rehearsal(&request);
    rig.rehearse_until(Phase::Ready);
    rig.verdict();
    rig.pass(1);
    assert_eq!(rig.rehearsal().phase, Phase::Cleaning);
    let fork = Fork { source: "s".to_owned(), allows_outbound: false };
    let mut own = project(FORK, "own:1", "STACK_data");
    own.data_from = Some(ForkRequest::of_current_data(fork));

    let refusal = rig.plan(&own, DeployOptions::default()).unwrap_err().to_string();

    assert!(refusal.contains("a rehearsal that is being removed"), "{refusal}");
}
