//! `swarm stack stop` and `start`, and what other commands do to a stopped stack.

use swarm_planner::{
    RunStateError, RunStatePlan, TaskCounts, service_progress, start_stack, stop_stack,
};
use swarm_types::convergence::ConvergenceState;
use swarm_types::object::deployment::DeployAction;
use swarm_types::object::deployment::DeploymentState::{Completed, RolledBack, Superseded};
use swarm_types::spec::node::Availability;

use super::*;

const ONE: ServiceMode = ServiceMode::Replicated { replicas: 1 };

/// A service with one task, whose image has its name.
fn single(name: &str, needs: &[&str]) -> StackServiceSpec {
    let mut it = service(name, name);
    it.spec.mode = ONE;
    let on = |name: &&str| Dependency { service: (*name).to_owned(), ..Dependency::default() };
    it.spec.depends_on = needs.iter().map(on).collect();
    it
}

fn job(name: &str, image: &str) -> StackServiceSpec {
    let mut it = service(name, image);
    it.spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    it.spec.task.restart.condition = RestartCondition::None;
    it.spec.update = None;
    it.spec.rollback = None;
    it
}

fn deployed(files: &StackSpec) -> Rig {
    let mut rig = Rig::new(2);
    assert_eq!(rig.deploy(files), Completed);
    rig
}

fn stopped(files: &StackSpec) -> Rig {
    let mut rig = deployed(files);
    rig.stop();
    rig.pass(10);
    rig.starts.clear();
    rig
}

impl Rig {
    fn write(&mut self, plan: RunStatePlan) -> Vec<String> {
        let RunStatePlan { expect, changes, warnings } = plan;
        self.propose(&DeployPlan { expect, changes, ..DeployPlan::default() });
        warnings
    }

    fn stop(&mut self) -> Vec<String> {
        self.write(stop_stack(&self.world.view(), "s").expect("it may stop"))
    }

    fn start(&mut self) {
        self.write(start_stack(&self.world.view(), "s", self.world.now).expect("it may start"));
    }

    fn progress(&self, name: &str) -> ConvergenceState {
        let service = self.service(name);
        let revision = service.current_revision().expect("a revision").number;
        service_progress(&self.world.view(), &service, revision, true, self.world.now).state
    }
}

#[test]
fn stop_ends_dependents_first_and_start_begins_with_dependencies() {
    let mut rig =
        deployed(&stack([single("web", &["api"]), single("api", &["db"]), single("db", &[])]));
    let specs = ["web", "api", "db"].map(|name| rig.service(name).spec.clone());

    rig.stop();
    let mut seen = Vec::new();
    for _ in 0..10 {
        rig.pass(1);
        seen.push(rig.running().join(" "));
    }
    seen.dedup();
    assert_eq!(seen, ["api db", "db", ""]);

    rig.starts.clear();
    rig.start();
    assert_eq!(rig.progress("web"), ConvergenceState::Pending);
    rig.pass(30);
    assert_eq!(rig.started(""), ["db", "api", "web"]);
    assert_eq!(rig.progress("web"), ConvergenceState::Converged);
    assert_eq!(["web", "api", "db"].map(|name| rig.service(name).spec.clone()), specs);
    assert_eq!(rig.newest().revision, 1);
}

#[test]
fn task_that_never_ends_delays_its_dependency_by_its_grace_period_only() {
    let mut rig = deployed(&stack([single("slow", &["db"]), single("db", &[])]));

    rig.stop();

    rig.pass(15);
    assert_eq!(rig.running(), ["db", "slow"]);
    rig.pass(10);
    assert_eq!(rig.running(), ["slow"]);
}

#[test]
fn every_mode_and_restart_policy_stops_quietly_and_returns() {
    let two = ServiceMode::Replicated { replicas: 2 };
    for mode in [two, ServiceMode::Global] {
        for condition in
            [RestartCondition::Any, RestartCondition::OnFailure, RestartCondition::None]
        {
            let mut web = service("web", "web");
            web.spec.mode = mode;
            web.spec.task.restart.condition = condition;
            web.spec.task.restart.max_attempts = 1;
            let mut rig = deployed(&stack([web]));
            let before = rig.world.problems();
            for night in 0..3 {
                let case = format!("{mode:?} {condition:?} {night}");
                rig.stop();
                rig.pass(3);
                rig.world.pass(3600 * SECOND);
                rig.pass(1);
                assert_eq!(rig.running(), [""; 0], "{case}");
                assert_eq!(TaskCounts::of(&rig.world.view(), &rig.service("web")).desired, 0);
                assert_eq!(rig.newest().stopped_services, ["web"]);
                assert_eq!(rig.world.problems().len(), before.len(), "{case}");

                rig.start();
                assert_eq!(rig.world.problems().len(), before.len(), "{case}");
                rig.pass(10);
                assert_eq!(rig.running(), ["web", "web"], "{case}");
            }
        }
    }
}

#[test]
fn start_repeats_no_finished_work_and_still_waits_for_what_a_migration_needs() {
    for mode in MIGRATION_MODES {
        let mut files = with_migration(mode, "ends", "app");
        files.services[1].spec.depends_on = single("migrate", &["db"]).spec.depends_on;
        files.services.extend([single("db", &[]), job("seed", "seed-ends")]);
        let mut rig = stopped(&files);

        rig.start();
        rig.pass(20);

        assert_eq!(rig.started(""), ["db", "app", "app"], "{mode:?}");
    }
}

#[test]
fn start_after_a_failed_migration_runs_the_earlier_release() {
    for mode in MIGRATION_MODES {
        let mut rig = deployed(&with_migration(mode, "ends", "app:1"));
        assert_eq!(rig.deploy(&with_migration(mode, "crash", "app:2")), RolledBack);
        rig.stop();
        rig.pass(5);
        rig.starts.clear();

        rig.start();
        rig.pass(20);

        assert_eq!(rig.started(""), ["app:1", "app:1"], "{mode:?}");
    }
}

#[test]
fn schedule_neither_runs_nor_catches_up_for_the_stopped_time() {
    let mut report = job("report", "ends");
    report.spec.annotations.labels.insert("swarm.schedule".to_owned(), "0 * * * *".to_owned());
    let mut rig = stopped(&stack([report]));
    let before = rig.service("report").job.expect("a job");

    rig.world.pass(5 * 3600 * SECOND);
    rig.pass(5);
    let run = rig.plan_update("report", |spec| spec.task.force_update += 1);
    assert!(run.unwrap_err().to_string().contains("run `swarm stack start s` first"));
    rig.start();
    rig.pass(5);

    let after = rig.service("report").job.expect("a job");
    assert_eq!((after.iteration, after.missed), (before.iteration, 0));
    rig.world.pass(3600 * SECOND);
    rig.pass(5);
    assert_eq!(rig.started(""), ["ends"]);
}

#[test]
fn stop_is_refused_while_a_migration_runs() {
    let mut rig = Rig::new(1);
    rig.submit(&with_migration(ONE, "migrate", "app"), DeployOptions::default());
    rig.pass(3);

    let refusal = stop_stack(&rig.world.view(), "s").unwrap_err();

    assert!(matches!(refusal, RunStateError::Busy(_)), "{refusal}");
    assert!(matches!(stop_stack(&rig.world.view(), ""), Err(RunStateError::NotFound(_))));
}

#[test]
fn stop_supersedes_a_release_at_any_point_and_the_next_deploy_completes_it() {
    for seconds in 0..8 {
        let mut rig = deployed(&stack([service("web", "web:1")]));
        let files = stack([service("web", "web:2")]);
        rig.submit(&files, DeployOptions::default());
        rig.pass(seconds);

        assert_eq!(rig.stop().len(), 1);
        rig.pass(5);
        assert_eq!((rig.newest().state, rig.running().len()), (Superseded, 0));

        assert_eq!(rig.deploy(&files), Completed, "{seconds}");
        assert_eq!(rig.running(), ["web:2", "web:2"]);
    }
}

#[test]
fn other_commands_leave_the_stack_stopped_and_take_effect_at_its_start() {
    type Command = fn(&mut Rig);
    let cases: [(&str, Command, &[&str]); 5] = [
        ("scale", |rig| rig.update("web", |spec| spec.mode = ONE), &["web:2"]),
        (
            "update",
            |rig| rig.update("web", |spec| container(spec).image = "web:3".to_owned()),
            &["web:3", "web:3"],
        ),
        (
            "rollback",
            |rig| assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed),
            &["old", "web:1", "web:1"],
        ),
        ("rotation", |rig| rig.rotate("new"), &["web:2", "web:2"]),
        (
            "drain",
            |rig| {
                let node = rig.world.view().nodes().next().expect("a node").id;
                rig.world.set_availability(node, Availability::Drain);
            },
            &["web:2", "web:2"],
        ),
    ];
    for (name, command, expected) in cases {
        let mut rig =
            deployed(&with_secret(stack([service("web", "web:1"), single("old", &[])]), "a"));
        let prune = DeployOptions { prune: true, ..DeployOptions::default() };
        rig.submit(&with_secret(stack([service("web", "web:2")]), "a"), prune);
        assert_eq!(rig.finish(), Completed);
        rig.stop();
        rig.pass(5);

        command(&mut rig);
        rig.pass(20);
        assert_eq!(rig.running(), [""; 0], "{name}");
        assert_eq!(rig.progress("web"), ConvergenceState::Converged, "{name}");

        rig.start();
        rig.pass(30);
        assert_eq!(rig.running(), expected, "{name}");
        assert_eq!(rig.progress("web"), ConvergenceState::Converged, "{name}");
        assert_eq!(rig.secrets().len(), 1, "{name}");
    }
}

#[test]
fn new_service_waits_for_the_start_only_if_its_whole_stack_is_stopped() {
    for (started, expected) in [(&[][..], &[][..]), (&["db"][..], &["db", "new"][..])] {
        let mut rig = stopped(&stack([single("web", &[]), single("db", &[])]));
        for name in started {
            let options = DeployOptions { is_partial: true, ..DeployOptions::default() };
            rig.submit(&stack([single(name, &[])]), options);
        }

        let id = rig.ids.draw();
        let plan = rig.admit(Submission::CreateService(id, single("new", &[]).spec)).unwrap();
        rig.propose(&plan);
        rig.pass(10);
        assert_eq!(rig.running(), expected);

        rig.start();
        rig.pass(10);
        assert_eq!(rig.running(), ["db", "new", "web"]);
    }
}

#[test]
fn deploy_starts_a_stopped_stack_and_is_a_revision_only_if_something_changes() {
    for (image, revision) in [("web", 1), ("web:2", 2)] {
        let mut files = stack([single("web", &["db"]), single("db", &[])]);
        let mut rig = stopped(&files);
        container(&mut files.services[0].spec).image = image.to_owned();

        let plan =
            rig.submit(&files, DeployOptions { run_ended: true, ..DeployOptions::default() });
        rig.pass(30);

        assert!(plan.objects.iter().all(|it| it.starts));
        assert_eq!(plan.warnings, [""; 0]);
        assert_eq!(rig.started(""), ["db", image]);
        assert_eq!((rig.newest().revision, rig.newest().state), (revision, Completed));
    }
}

#[test]
fn deploy_of_one_service_starts_only_that_one_and_says_so() {
    // The service is unchanged, changed or new.
    for (existed, image) in [(true, "web"), (true, "web:2"), (false, "web")] {
        for condition in [DependencyCondition::Started, DependencyCondition::Healthy] {
            let case = format!("existed: {existed}, {image}, {condition:?}");
            let mut web = single("web", &["db"]);
            web.spec.depends_on[0].condition = condition;
            let mut files = stack([single("db", &[])]);
            files.services.extend(existed.then(|| web.clone()));
            let mut rig = stopped(&files);
            container(&mut web.spec).image = image.to_owned();
            let options = DeployOptions { is_partial: true, ..DeployOptions::default() };

            let plan = rig.submit(&stack([web]), options);
            rig.pass(30);

            assert_eq!(rig.running(), [image], "{case}");
            assert_eq!(rig.newest().state, Completed, "{case}");
            let warning = "service db stays stopped; `swarm stack start s` starts it";
            assert_eq!(plan.warnings, [warning], "{case}");
        }
    }
}

#[test]
fn deploy_of_one_service_needs_a_stopped_migration_named_only_if_that_has_work_left() {
    for mode in MIGRATION_MODES {
        let mut rig = stopped(&with_migration(mode, "migrate:ends", "app:1"));
        let mut app = with_migration(mode, "migrate:ends", "app:2");
        app.services.retain(|it| it.spec.annotations.name == "app");
        let options = DeployOptions { is_partial: true, ..DeployOptions::default() };

        rig.plan(&app, options).expect("the migration has completed");
        rig.update("migrate", |it| container(it).image = "migrate:2-ends".to_owned());
        let refusal = rig.plan(&app, options).map(drop).unwrap_err().to_string();

        assert!(refusal.contains("this migration has not completed"), "{mode:?}: {refusal}");
    }
}

#[test]
fn deploy_of_a_sidecar_needs_its_stopped_primary_named() {
    for existed in [true, false] {
        let mut proxy = single("proxy", &[]);
        container(&mut proxy.spec).network_mode = "service:api".to_owned();
        let mut files = stack([single("api", &[])]);
        files.services.extend(existed.then(|| proxy.clone()));
        let mut rig = stopped(&files);
        let options = DeployOptions { is_partial: true, ..DeployOptions::default() };

        let alone = rig.plan(&stack([proxy.clone()]), options).map(drop).unwrap_err().to_string();
        let mut idle = proxy.clone();
        idle.spec.mode = ServiceMode::Replicated { replicas: 0 };
        rig.plan(&stack([idle]), options).expect("it starts no task");
        rig.submit(&stack([single("api", &[]), proxy]), options);
        rig.pass(30);

        assert!(alone.contains("service api: it is stopped, and its sidecar proxy"), "{alone}");
        assert_eq!(rig.running(), ["api", "proxy"]);
    }
}

#[test]
fn deploy_starts_a_stopped_service_after_the_update_of_its_running_dependency() {
    for (is_sidecar, web_image) in [(true, "web"), (true, "web:2"), (false, "web")] {
        let case = format!("sidecar: {is_sidecar}, {web_image}");
        let files = |api_image: &str, web_image: &str| {
            let mut api = single("api", &[]);
            container(&mut api.spec).image = api_image.to_owned();
            let mut web = single("web", &["api"]);
            container(&mut web.spec).image = web_image.to_owned();
            if is_sidecar {
                container(&mut web.spec).network_mode = "service:api".to_owned();
            }
            stack([api, web])
        };
        let only_api_runs = || {
            let mut rig = stopped(&files("api", "web"));
            let options = DeployOptions { is_partial: true, ..DeployOptions::default() };
            rig.submit(&stack([single("api", &[])]), options);
            rig.pass(10);
            rig.starts.clear();
            rig
        };

        let mut rig = only_api_runs();
        assert_eq!(rig.deploy(&files("api:2", web_image)), Completed, "{case}");
        rig.pass(10);
        assert_eq!(rig.started(""), ["api:2", web_image], "{case}");

        let mut rig = only_api_runs();
        let options = DeployOptions { progress_deadline: 30 * SECOND, ..DeployOptions::default() };
        rig.submit(&files("api:missing", web_image), options);
        rig.pass(10);
        assert_eq!(rig.running(), ["api"], "{case}");
        assert_eq!(rig.finish(), RolledBack, "{case}");
        rig.pass(20);
        assert_eq!(rig.running(), ["api", "web"], "{case}");
    }
}

#[test]
fn deploy_says_that_it_leaves_a_service_at_zero_replicas() {
    let files = stack([StackServiceSpec { keeps_scale: true, ..single("web", &[]) }]);
    let mut rig = deployed(&files);
    rig.update("web", |spec| spec.mode = ServiceMode::Replicated { replicas: 0 });

    let plan = rig.submit(&files, DeployOptions::default());

    assert_eq!(plan.objects[0].action, DeployAction::Keep);
    assert_eq!(plan.warnings, ["service web stays at 0 replicas; run `swarm service scale web=1`"]);
}

#[test]
fn dependency_with_no_replicas_is_a_problem_unless_that_is_intended() {
    const NONE: ServiceMode = ServiceMode::Replicated { replicas: 0 };
    let db = StackServiceSpec { keeps_scale: true, ..single("db", &[]) };
    let mut files = stack([db, single("web", &["db"])]);
    let mut rig = deployed(&files);
    let expected = ["service db has 0 replicas, but service web depends on it"];

    rig.update("db", |spec| spec.mode = NONE);
    rig.pass(5);
    assert_eq!(rig.stack_problems(), expected);

    container(&mut files.services[1].spec).image = "web:2".to_owned();
    assert_eq!(rig.deploy(&files), Completed);
    assert_eq!(rig.stack_problems(), expected, "a deploy that keeps the scale");

    rig.update("web", |spec| spec.mode = NONE);
    assert_eq!(rig.stack_problems(), [""; 0], "the dependent is off too");

    files.services[0].keeps_scale = false;
    files.services[0].spec.mode = NONE;
    assert_eq!(rig.deploy(&files), Completed);
    assert_eq!(rig.running(), ["web:2"]);
    assert_eq!(rig.stack_problems(), [""; 0], "the files turn it off");
}

#[test]
fn start_revives_a_server_whose_restart_policy_had_given_up() {
    let mut web = single("web", &[]);
    web.spec.task.restart.condition = RestartCondition::None;
    let mut rig = deployed(&stack([web]));
    let task = rig.world.wanted(rig.service("web").id)[0].id;
    rig.world.report(task, TaskState::Failed);
    rig.pass(3);
    rig.stop();
    rig.pass(3);

    rig.start();
    rig.pass(20);

    assert_eq!(rig.running(), ["web"]);
}

#[test]
fn start_that_overtakes_the_stop_keeps_the_tasks_that_still_run() {
    let mut rig = deployed(&stack([single("web", &["db"]), single("db", &[])]));
    rig.stop();
    rig.world.settle();
    rig.starts.clear();

    rig.start();
    rig.pass(10);

    assert_eq!(rig.started(""), ["web"]);
    assert_eq!(rig.running(), ["db", "web"]);
}
