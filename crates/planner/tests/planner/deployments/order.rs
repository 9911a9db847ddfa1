//! Services that restart together do so in the order of `depends_on`.

use swarm_planner::Scope;
use swarm_types::object::deployment::DeploymentState::{Completed, Failed, RolledBack};
use swarm_types::spec::service::DependencyCondition::{Healthy, Started};
use swarm_types::spec::service::{FailureAction, PortConfig, PublishMode};

use super::failures::database;
use super::*;

fn after(name: &str, image: &str, needs: &[&str]) -> StackServiceSpec {
    let mut it = service(name, image);
    let on = |name: &&str| Dependency {
        service: (*name).to_owned(),
        condition: Healthy,
        restart: false,
    };
    it.spec.depends_on = needs.iter().map(on).collect();
    it
}

fn pair(db: &str, app: &str) -> StackSpec {
    stack([service("db", db), after("app", app, &["db"])])
}

fn on_failure(failure_action: FailureAction) -> DeployOptions {
    DeployOptions { failure_action, progress_deadline: 30 * SECOND, ..DeployOptions::default() }
}

impl Rig {
    fn after_deploy(files: &StackSpec) -> Self {
        let mut rig = Self::new(2);
        assert_eq!(rig.deploy(files), Completed);
        rig.starts.clear();
        rig
    }

    /// The images of the tasks that have started since the last call, without repetitions.
    fn take_order(&mut self) -> Vec<String> {
        let mut order = Vec::from_iter(self.starts.drain(..).map(|(_, image)| image));
        order.dedup();
        order
    }

    fn blamed(&self) -> Vec<String> {
        self.newest().failures.into_iter().map(|it| it.service).collect()
    }
}

#[test]
fn release_and_rollback_start_dependencies_first() {
    for condition in [Started, Healthy] {
        for mode in [ServiceMode::Replicated { replicas: 2 }, ServiceMode::Global] {
            let files = |db, app| {
                let mut files = pair(db, app);
                files.services.iter_mut().for_each(|it| it.spec.mode = mode);
                files.services[1].spec.depends_on[0].condition = condition;
                files
            };
            let mut rig = Rig::after_deploy(&files("db:1", "app:1"));

            assert_eq!(rig.deploy(&files("db:2", "app:2")), Completed);
            assert_eq!(rig.take_order(), ["db:2", "app:2"], "{condition:?} {mode:?}");
            assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);
            assert_eq!(rig.take_order(), ["db:1", "app:1"], "{condition:?} {mode:?}");
        }
    }
}

#[test]
fn automatic_rollback_restores_the_dependency_first() {
    let mut rig = Rig::after_deploy(&pair("db:1", "app:1"));

    assert_eq!(rig.deploy(&pair("db:2", "app:crash")), RolledBack);

    let mut order = rig.take_order();
    order.retain(|it| it != "app:crash");
    order.dedup();
    assert_eq!(order, ["db:2", "db:1", "app:1"]);
}

#[test]
fn order_passes_through_diamonds_and_unchanged_services() {
    let files = |tag: u32| {
        stack([
            service("db", &format!("db:{tag}")),
            after("same", "same:1", &["db"]),
            after("api", &format!("api:{tag}"), &["same"]),
            after("web", &format!("web:{tag}"), &["db", "api"]),
        ])
    };
    let mut rig = Rig::after_deploy(&files(1));

    assert_eq!(rig.deploy(&files(2)), Completed);

    assert_eq!(rig.take_order(), ["db:2", "api:2", "web:2"]);
}

#[test]
fn migration_waits_for_its_database() {
    for mode in MIGRATION_MODES {
        let files = |tag: u32| {
            let mut files = with_migration(mode, &format!("m:{tag}-ends"), &format!("app:{tag}"));
            files.services[1].spec.depends_on = after("", "", &["db"]).spec.depends_on;
            files.services.push(service("db", &format!("db:{tag}")));
            files
        };
        let mut rig = Rig::after_deploy(&files(1));

        assert_eq!(rig.deploy(&files(2)), Completed);

        assert_eq!(rig.take_order(), ["db:2", "m:2-ends", "app:2"], "{mode:?}");
    }
}

fn sidecar_of(primary: &str, mut it: StackServiceSpec) -> StackServiceSpec {
    container(&mut it.spec).network_mode = format!("service:{primary}");
    it
}

fn single(name: &str, image: &str) -> StackServiceSpec {
    let mut it = service(name, image);
    it.spec.mode = ServiceMode::Replicated { replicas: 1 };
    it
}

/// Pairs of files, of which the second gives `vpn` the image `new` and the sidecar `app`.
fn added_sidecars(new: &str) -> [(&'static str, StackSpec, StackSpec); 3] {
    let vpn = |image| single("vpn", image);
    let app = |primary| sidecar_of(primary, single("app", "app:1"));
    let relay = || sidecar_of("vpn", single("relay", "relay:1"));
    [
        ("created", stack([vpn("slow:1")]), stack([app("vpn"), vpn(new)])),
        ("joins", stack([single("app", "app:1"), vpn("slow:1")]), stack([app("vpn"), vpn(new)])),
        ("chain", stack([relay(), vpn("slow:1")]), stack([app("relay"), relay(), vpn(new)])),
    ]
}

#[test]
fn new_sidecar_waits_quietly_and_starts_once_in_the_new_task_of_its_primary() {
    for (case, mut before, after) in added_sidecars("vpn:2") {
        let vpn = before.services.last_mut().unwrap();
        container(&mut vpn.spec).stop_grace_period = 600 * SECOND;
        let mut rig = Rig::after_deploy(&before);

        rig.submit(&after, DeployOptions::default());
        rig.pass_quietly(5);
        rig.end_drains();

        assert_eq!(rig.finish(), Completed, "{case}");
        assert_eq!(rig.started("app").len(), 1, "{case}: {:?}", rig.starts);
        assert_eq!(rig.take_order()[0], "vpn:2", "{case}");
    }
}

#[test]
fn primary_that_cannot_start_is_blamed_and_its_new_sidecar_never_runs() {
    for (case, before, after) in added_sidecars("vpn:missing") {
        let mut rig = Rig::after_deploy(&before);

        rig.submit(
            &after,
            DeployOptions { failure_action: FailureAction::Pause, ..Default::default() },
        );

        assert_eq!(rig.finish(), Failed, "{case}");
        rig.pass(30);
        let is_blamed = |name: &str| rig.blamed().iter().any(|it| it == name);
        assert!(is_blamed("vpn") && !is_blamed("app"), "{case}: {:?}", rig.blamed());
        assert_eq!(rig.starts, [], "{case}");
    }
}

#[test]
fn migration_runs_in_a_new_task_of_its_primary() {
    for mode in MIGRATION_MODES {
        let files = |tag: u32| {
            let mut files = with_migration(mode, &format!("m:{tag}-ends"), &format!("app:{tag}"));
            files.services[1] = sidecar_of("vpn", files.services[1].clone());
            let mut vpn = service("vpn", &format!("vpn:{tag}"));
            if mode.is_global() {
                vpn.spec.mode = ServiceMode::Global;
            }
            files.services.push(vpn);
            files
        };
        let mut rig = Rig::after_deploy(&files(1));

        assert_eq!(rig.deploy(&files(2)), Completed);

        let view = rig.world.view();
        let runs = rig.starts.iter().filter(|(_, it)| it == "m:2-ends");
        let primaries = runs.map(|(run, _)| view.task(run).and_then(|it| view.task(&it.primary?)));
        let mut images = Vec::from_iter(primaries.map(|it| it.map(|it| image(it))));
        images.dedup();
        assert_eq!(images, [Some("vpn:2".to_owned())], "{mode:?}");
    }
}

fn with_host_port(mut it: StackServiceSpec) -> StackServiceSpec {
    let mode = PublishMode::Host;
    let port = PortConfig { target: 80, published: 8080, mode, ..PortConfig::default() };
    it.spec.endpoint.ports.push(port);
    it
}

#[test]
fn new_sidecar_does_not_wait_for_a_primary_that_needs_its_port() {
    let before = stack([with_host_port(service("app", "app:1")), service("vpn", "vpn:1")]);
    let app = sidecar_of("vpn", service("app", "app:1"));
    let mut rig = Rig::after_deploy(&before);

    assert_eq!(rig.deploy(&stack([app, with_host_port(service("vpn", "vpn:2"))])), Completed);
}

#[test]
fn migration_does_not_wait_for_a_service_that_needs_the_port_of_its_dependent() {
    for is_sidecar in [false, true] {
        let files = |tag: u32, port_owner: usize| {
            let mode = MIGRATION_MODES[1];
            let mut files = with_migration(mode, &format!("m:{tag}-ends"), &format!("app:{tag}"));
            if is_sidecar {
                files.services[1] = sidecar_of("db", files.services[1].clone());
            } else {
                files.services[1].spec.depends_on = after("", "", &["db"]).spec.depends_on;
            }
            files.services.push(service("db", &format!("db:{tag}")));
            files.services[port_owner] = with_host_port(files.services[port_owner].clone());
            files
        };
        let mut rig = Rig::after_deploy(&files(1, 0));

        assert_eq!(rig.deploy(&files(2, 2)), Completed, "{is_sidecar}");
    }
}

#[test]
fn renamed_sidecar_serves_the_old_task_of_its_primary() {
    let files = |name, app| stack([single("app", app), sidecar_of("app", single(name, "proxy:1"))]);
    let mut rig = Rig::after_deploy(&files("proxy", "app:1"));

    let options = DeployOptions { prune: true, ..DeployOptions::default() };
    rig.submit(&files("pgproxy", "app:missing"), options);
    rig.pass(10);

    assert_eq!(rig.running(), ["app:1", "proxy:1"]);
}

#[test]
fn new_sidecar_hands_its_volume_over_to_its_primary() {
    let with_data = |mut it: StackServiceSpec| {
        database(&mut it);
        it
    };
    let before = stack([with_data(single("app", "x:1")), single("vpn", "vpn:1")]);
    let app = sidecar_of("vpn", single("app", "app:1"));
    let mut rig = Rig::after_deploy(&before);

    assert_eq!(rig.deploy(&stack([app, with_data(single("vpn", "x:1"))])), Completed);
}

#[test]
fn crashed_sidecar_returns_while_the_release_holds_its_primary_back() {
    let files = |migration, app| {
        let mut files = with_migration(MIGRATION_MODES[0], migration, app);
        files.services.push(sidecar_of("app", service("proxy", "proxy:1")));
        files
    };
    let mut rig = Rig::after_deploy(&files("m:1-ends", "app:1"));
    rig.submit(&files("m:2", "app:2"), DeployOptions::default());
    rig.pass(5);

    let proxy = rig.world.wanted_in(rig.service("proxy").id, 1).id;
    rig.world.report(proxy, TaskState::Failed);
    rig.pass(15);

    assert_eq!(rig.take_order(), ["m:2", "proxy:1"]);
}

#[test]
fn new_secret_restarts_in_order_by_a_deploy_and_by_a_rotation() {
    let files = |data| with_secret(pair("db:1", "app:1"), data);
    let mut rig = Rig::after_deploy(&files("one"));

    assert_eq!(rig.deploy(&files("two")), Completed);
    assert_eq!(rig.take_order(), ["db:1", "app:1"]);
    rig.rotate("three");
    rig.pass(60);
    assert_eq!(rig.take_order(), ["db:1", "app:1"]);
}

#[test]
fn failed_dependency_is_blamed_and_its_dependent_keeps_its_tasks() {
    for (failure_action, outcome) in [
        (FailureAction::Rollback, RolledBack),
        (FailureAction::Pause, Failed),
        (FailureAction::Continue, Failed),
    ] {
        for db in ["db:crash", "db:missing"] {
            let mut rig = Rig::after_deploy(&pair("db:1", "app:1"));

            rig.submit(&pair(db, "app:2"), on_failure(failure_action));

            assert_eq!(rig.finish(), outcome, "{db} {failure_action:?}");
            rig.pass(30);
            assert_eq!(rig.blamed(), ["db"], "{db} {failure_action:?}");
            assert!(rig.started("app").is_empty(), "{db} {failure_action:?}");
            assert_eq!(rig.deploy(&pair("db:3", "app:2")), Completed);
            assert!(rig.take_order().ends_with(&["db:3".to_owned(), "app:2".to_owned()]));
        }
    }
}

#[test]
fn wait_is_shown_and_survives_a_new_leader_and_delays_no_crashed_task() {
    // After a change of the labels, the previous spec has another version than the tasks.
    for has_new_label in [false, true] {
        let mut rig = Rig::after_deploy(&pair("db:1", "app:1"));
        let app = rig.service("app").id;
        if has_new_label {
            rig.update("app", |it| _ = it.annotations.labels.insert("a".into(), "b".into()));
        }

        rig.submit(&pair("db:missing", "app:2"), DeployOptions::default());
        rig.pass(10);
        let shown = rig.newest().services.remove(0).waits_for.unwrap();
        assert_eq!(shown.to_string(), "waiting for service db to be healthy");
        assert!(rig.world.plan(Scope::All).groups.is_empty());

        rig.world.report(rig.world.wanted_in(app, 1).id, TaskState::Failed);
        rig.pass(10);
        assert_eq!(rig.started("app"), ["app:1"], "{has_new_label}");
    }
}

#[test]
fn dependency_that_does_not_restart_delays_nothing() {
    let mut rig = Rig::after_deploy(&pair("db:1", "app:1"));
    rig.update("db", |it| "db:missing".clone_into(&mut container(it).image));
    rig.pass(5);

    rig.update("app", |it| "app:2".clone_into(&mut container(it).image));
    rig.pass(30);

    assert_eq!(rig.take_order(), ["app:2"]);
}

#[test]
fn rollback_revives_a_task_that_exited_while_its_update_waited() {
    let files = |db, app| {
        let mut files = pair(db, app);
        files.services[1].spec.task.restart.condition = RestartCondition::None;
        files
    };
    for failure_action in [FailureAction::Rollback, FailureAction::Pause] {
        let mut rig = Rig::after_deploy(&files("db:1", "app:1"));
        rig.submit(&files("db:missing", "app:2"), on_failure(failure_action));
        rig.pass(5);

        rig.world.report(rig.world.wanted_in(rig.service("app").id, 1).id, TaskState::Failed);
        if rig.finish() == Failed {
            assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);
        }

        assert_eq!(rig.running(), ["app:1", "app:1", "db:1", "db:1"], "{failure_action:?}");
    }
}

#[test]
fn dependency_gets_the_host_port_that_its_dependent_gives_up() {
    let files = |holder: usize| {
        let mut files = pair("db:1", "app:1");
        files.services[holder].spec.endpoint = crate::world::host_port(9000);
        files
    };
    let mut rig = Rig::after_deploy(&files(1));

    assert_eq!(rig.deploy(&files(0)), Completed);
}

#[test]
fn restart_true_restarts_the_direct_dependents() {
    let files = |db| {
        let mut files = stack([
            service("db", db),
            after("api", "api:1", &["db"]),
            after("web", "web:1", &["api"]),
        ]);
        let dependencies = files.services.iter_mut().flat_map(|it| &mut it.spec.depends_on);
        dependencies.for_each(|it| it.restart = true);
        files
    };
    let mut rig = Rig::after_deploy(&files("db:1"));

    assert_eq!(rig.deploy(&files("db:2")), Completed);
    assert_eq!(rig.take_order(), ["db:2", "api:1"]);
    assert_eq!(rig.plan(&files("db:2"), DeployOptions::default()).unwrap().changes, []);
    assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);
    assert_eq!(rig.take_order(), ["db:1", "api:1"]);
}

#[test]
fn restart_true_restarts_a_sidecar_that_followed_its_primary_too_early() {
    let files = |tag: &str, needs: &str| {
        let mut proxy = sidecar_of("web", after("proxy", "proxy:1", &[needs]));
        proxy.spec.mode = ServiceMode::Replicated { replicas: 1 };
        proxy.spec.depends_on[0].restart = true;
        let api = after("api", &format!("api:{tag}"), &["web"]);
        stack([single("web", &format!("web:{tag}")), api, proxy])
    };
    for (needs, last, starts) in [("api", "proxy:1", 2), ("web", "api:2", 1)] {
        let mut rig = Rig::after_deploy(&files("1", needs));

        assert_eq!(rig.deploy(&files("2", needs)), Completed, "{needs}");

        assert_eq!(rig.started("proxy").len(), starts, "{needs}");
        assert_eq!(rig.take_order().last().unwrap(), last, "{needs}");
        let running = rig.running();
        for tag in ["3-crash", "3-hostile"] {
            assert_eq!(rig.deploy(&files(tag, needs)), RolledBack, "{needs} {tag}");
            assert_eq!(rig.running(), running, "{needs} {tag}");
        }
    }
}

#[test]
fn dependency_restarts_its_dependents_only_if_it_has_replicas() {
    let files = |image| {
        let mut db = service("db", image);
        db.spec.mode = ServiceMode::Replicated { replicas: 0 };
        let mut api = after("api", "api:1", &["db"]);
        api.spec.depends_on[0].restart = true;
        stack([db, api])
    };
    let mut rig = Rig::after_deploy(&files("db:1"));

    assert_eq!(rig.deploy(&files("db:2")), Completed);
    assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);

    assert_eq!(rig.take_order(), [""; 0]);

    rig.world.scale(rig.service("db").id, 1);
    let mut scaled = files("db:2");
    scaled.services[0].keeps_scale = true;
    assert_eq!(rig.deploy(&scaled), Completed);
    rig.take_order();
    assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);
    assert_eq!(rig.take_order(), ["db:1", "api:1"]);
}
