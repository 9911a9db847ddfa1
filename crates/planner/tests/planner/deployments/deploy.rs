//! What a deploy writes, and what it refuses.

use swarm_planner::{REVISION_LIMIT, upload_payload};
use swarm_types::object::deployment::DeployAction::{self, Await, Create, Keep, Update};
use swarm_types::object::deployment::DeploymentState::{Completed, Failed, RolledBack, Superseded};
use swarm_types::spec::service::{Dependency, PortConfig, ServiceMode};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::{Change, Refusal, Sensitive};

use super::{Rig, container, service, stack, with_secret};
use crate::world::World;

fn actions(rig: &mut Rig, stack: &StackSpec) -> Vec<DeployAction> {
    rig.plan(stack, DeployOptions::default())
        .expect("it is allowed")
        .objects
        .iter()
        .map(|it| it.action)
        .collect()
}

fn with_ports(ports: [u16; 2], images: [&str; 2]) -> StackSpec {
    let mut stack = stack([service("a", images[0]), service("b", images[1])]);
    for (service, published) in stack.services.iter_mut().zip(ports) {
        service.spec.endpoint.ports =
            vec![PortConfig { target: 80, published, ..Default::default() }];
    }
    stack
}

fn rig_with_mesh() -> Rig {
    let mut rig = Rig::new(2);
    rig.world.set_history_limit(5);
    rig.world.network(|spec| spec.ingress = true);
    rig
}

const PINNED: &str = "a:1@sha256:1111111111111111111111111111111111111111111111111111111111111111";

#[test]
fn service_that_gets_host_access_keeps_no_digest() {
    for (was_privileged, expected) in [(false, "a:1"), (true, PINNED)] {
        let mut rig = Rig::new(1);
        let mut files = stack([service("a", PINNED)]);
        container(&mut files.services[0].spec).privileged = was_privileged;
        rig.deploy(&files);
        let mut files = stack([service("a", "a:1")]);
        container(&mut files.services[0].spec).privileged = true;

        rig.deploy(&files);

        assert_eq!(rig.service("a").spec.image(), expected);
    }
}

#[test]
fn unchanged_stack_writes_nothing_and_keeps_digest_scale_and_forced_restart() {
    let mut rig = Rig::new(1);
    assert_eq!(actions(&mut rig, &stack([service("a", "a:1")])), [Create]);
    rig.deploy(&stack([service("a", PINNED)]));
    rig.world.update(rig.service("a").id, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 4 };
        spec.task.force_update = 3;
    });
    rig.pass(60);
    let mut same = stack([service("a", "a:1")]);
    assert_eq!(actions(&mut rig, &same), [Update], "the file names two replicas");
    same.services[0].keeps_scale = true;

    let plan = rig.plan(&same, DeployOptions::default()).unwrap();

    assert_eq!((plan.changes, plan.objects[0].action), (vec![], Keep));
    container(&mut same.services[0].spec).image = "a:2".to_owned();
    assert_eq!(rig.submit(&same, DeployOptions::default()).objects[0].replaced_tasks.len(), 4);
}

#[test]
fn renewed_credentials_are_stored_and_count_as_no_change() {
    let mut rig = Rig::new(1);
    let mut files = stack([service("a", "a:1")]);
    rig.deploy(&files);
    container(&mut files.services[0].spec).pull.registry_auth = Sensitive::new("token".into());

    let plan = rig.submit(&files, DeployOptions::default());

    assert_eq!((plan.objects[0].action, rig.newest().revision), (Keep, 1));
    assert_eq!(rig.service("a").spec, files.services[0].spec);
}

#[test]
fn one_refused_object_refuses_the_whole_stack() {
    let mut rig = rig_with_mesh();
    rig.deploy(&with_ports([1, 2], ["a:1", "b:1"]));
    rig.world.service_of(1, |spec| {
        spec.annotations.name = "other".to_owned();
        spec.endpoint.ports = vec![PortConfig { target: 80, published: 9, ..Default::default() }];
    });
    let mut external = with_secret(stack([service("a", "a:2")]), "");
    external.secrets.clear();
    let mut global = stack([service("a", "a:2")]);
    global.services[0].spec.mode = ServiceMode::Global;

    for (files, message) in [
        (with_ports([1, 9], ["a:2", "b:2"]), "port '9' is already in use by service 'other'"),
        (with_ports([3, 3], ["a:2", "b:2"]), "port '3' is already in use by service 'b'"),
        (stack([service("other", "a:2")]), "service other exists and is not part of this stack"),
        (external, "secret key is declared as external"),
        (global, "service a: Mode: "),
    ] {
        let error = rig.plan(&files, DeployOptions::default()).unwrap_err();
        assert!(error.to_string().starts_with(message), "{error}");
    }
}

#[test]
fn services_exchange_their_ports_and_get_them_back_by_a_rollback() {
    let mut rig = rig_with_mesh();
    let port = |rig: &Rig| rig.service("a").endpoint.ports[0].published;
    rig.deploy(&with_ports([1, 2], ["a:1", "b:1"]));

    assert_eq!((rig.deploy(&with_ports([2, 1], ["a:2", "b:crash"])), port(&rig)), (RolledBack, 1));
    assert_eq!((rig.deploy(&with_ports([2, 1], ["a:2", "b:2"])), port(&rig)), (Completed, 2));
}

#[test]
fn second_deploy_supersedes_the_first_and_falls_back_to_the_last_completed_state() {
    let mut rig = Rig::new(2);
    rig.deploy(&with_secret(stack([service("a", "a:1"), service("b", "b:1")]), "one"));
    let second = with_secret(stack([service("a", "a:2"), service("b", "b:missing")]), "two");
    rig.submit(&second, DeployOptions::default());
    rig.pass(60);
    let third = with_secret(stack([service("a", "a:2"), service("b", "b:crash")]), "two");
    assert_eq!(actions(&mut rig, &third), [Await, Update]);

    assert_eq!(rig.deploy(&third), RolledBack);

    let states: Vec<_> = rig.world.view().deployments_of("s").map(|it| it.status.state).collect();
    assert_eq!(states, [Completed, Superseded, RolledBack]);
    assert_eq!(rig.running(), ["a:1", "a:1", "b:1", "b:1"]);
    assert_eq!(rig.secrets(), ["one"]);
}

#[test]
fn of_two_deploys_from_the_same_state_only_one_is_written() {
    let mut rig = Rig::new(1);
    let plans =
        ["a", "b"].map(|it| rig.plan(&stack([service(it, "x")]), Default::default()).unwrap());
    rig.propose(&plans[0]);

    let refusal = rig.world.view().after(&plans[1].changes).unwrap_err();

    assert!(matches!(refusal, Refusal::Stale { .. }), "{refusal}");
}

#[test]
fn retained_deployments_hold_their_secrets_until_they_expire_or_the_stack_is_removed() {
    let mut rig = Rig::new(1);
    let release = |number: usize| with_secret(stack([service("a", "a:1")]), &number.to_string());
    rig.deploy(&release(0));
    let first = rig.world.view().secret_by_name("key").unwrap().id;
    for number in 1..REVISION_LIMIT {
        rig.deploy(&release(number));
    }
    let refusal = rig.world.try_change(Change::RemoveSecret(first)).unwrap_err();
    assert!(refusal.to_string().contains("run `swarm stack forget s`"), "{refusal}");

    (20..22).for_each(|number| _ = rig.deploy(&release(number)));

    let view = rig.world.view();
    assert_eq!((view.deployments().count(), view.secret(&first)), (REVISION_LIMIT, None));
    rig.world.change(Change::RemoveService(rig.service("a").id));
    view.secrets().for_each(|secret| rig.world.change(Change::RemoveSecret(secret.id)));
    assert_eq!(rig.world.view().deployments().count(), 0);
}

#[test]
fn uploaded_data_is_unused_until_the_deployment_renames_it() {
    let mut rig = Rig::new(1);
    for data in ["one", "two"] {
        let files = with_secret(stack([service("a", "a:1")]), data);
        let plan = rig.plan(&files, Default::default()).unwrap();
        let view = rig.world.view();
        let upload = plan.changes.iter().find_map(|it| upload_payload(&view, it)).unwrap();
        rig.world.change(upload);
        let holder = |view: &swarm_state::Snapshot| view.secret_by_name("key").map(|it| it.id);
        assert_eq!(holder(&rig.world.view()), holder(&view));

        let plan = rig.submit(&files, DeployOptions::default());

        assert!(plan.changes.iter().all(|it| upload_payload(&view, it).is_none()));
        assert_eq!((rig.finish(), rig.secrets()), (Completed, vec![data.to_owned()]));
    }
}

#[test]
fn release_of_a_primary_waits_for_its_sidecars_and_goes_back_if_one_fails() {
    let files = |image: &str| {
        let mut files = stack([service("a", image), service("b", "b:1"), service("c", "c:1")]);
        container(&mut files.services[1].spec).network_mode = "service:a".to_owned();
        container(&mut files.services[2].spec).network_mode = "service:b".to_owned();
        files
    };
    let mut rig = Rig::new(1);
    assert_eq!(rig.deploy(&files("a:1")), Completed);
    assert_eq!(actions(&mut rig, &files("a:2")), [Update, Await, Await]);
    assert_eq!(rig.deploy(&files("a:2")), Completed);

    assert_eq!(rig.deploy(&files("a:hostile")), RolledBack);

    assert_eq!(rig.running(), ["a:2", "a:2", "b:1", "b:1", "c:1", "c:1"]);
}

#[test]
fn deploy_waits_for_a_node_that_missed_the_last_release() {
    let files = |image| {
        let mut files = stack([service("a", image)]);
        files.services[0].spec.mode = ServiceMode::Global;
        files
    };
    let mut rig = Rig::new(2);
    rig.deploy(&files("a:1"));
    let node = rig.world.view().nodes().next().unwrap().id;
    rig.world.down(node);
    assert_eq!(rig.deploy(&files("a:2")), Completed);
    assert_eq!(actions(&mut rig, &files("a:2")), [Keep]);

    rig.world.up(node);

    assert_eq!(actions(&mut rig, &files("a:2")), [Await]);
    assert_eq!(rig.deploy(&files("a:2")), Completed);
    assert_eq!(rig.running(), ["a:2", "a:2"]);
}

#[test]
fn deploy_waits_for_an_unchanged_service_that_is_short_of_tasks() {
    let mut rig = Rig::new(1);
    let files = stack([service("a", "a:1"), service("b", "b:1")]);
    rig.deploy(&files);
    let task = rig.world.wanted_in(rig.service("b").id, 1).id;
    rig.world.report(task, swarm_types::TaskState::Failed);

    assert_eq!(actions(&mut rig, &files), [Keep, Await]);
    assert_eq!(rig.deploy(&files), Completed);

    assert_eq!(rig.running(), ["a:1", "a:1", "b:1", "b:1"]);
    assert_eq!(rig.started("b:").len(), 3);
}

#[test]
fn deploy_starts_a_service_again_that_has_given_up() {
    use swarm_types::spec::node::Availability::{Active, Drain};
    for (run_ended, is_drained) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut rig = Rig::new(1);
        let mut files = stack([service("a", "a:1")]);
        files.services[0].spec.task.restart.condition =
            swarm_types::spec::task::RestartCondition::None;
        rig.deploy(&files);
        let task = rig.world.wanted_in(rig.service("a").id, 1);
        if is_drained {
            for availability in [Drain, Active] {
                rig.world.set_availability(task.node.unwrap(), availability);
                rig.pass(60);
            }
        } else {
            rig.world.report(task.id, swarm_types::TaskState::Failed);
            rig.pass(60);
        }
        assert!(rig.running().len() < 2);

        rig.submit(&files, DeployOptions { run_ended, ..DeployOptions::default() });

        assert_eq!((rig.finish(), rig.running().len()), (Completed, 2), "{run_ended} {is_drained}");
    }
}

#[test]
fn service_that_was_broken_before_fails_the_deploy_but_rolls_nothing_back() {
    let mut rig = Rig::new(2);
    let node = rig.world.view().nodes().next().unwrap().id;
    let files = |a| {
        let mut b = service("b", "b:1");
        b.spec.task.placement.constraints = vec![format!("node.id=={node}")];
        stack([service("a", a), b])
    };
    assert_eq!(rig.deploy(&files("a:1")), Completed);
    rig.world.set_availability(node, swarm_types::spec::node::Availability::Drain);
    rig.pass(900);

    for _ in 0..2 {
        assert_eq!(rig.deploy(&files("a:2")), Failed);

        assert_eq!(rig.running(), ["a:2", "a:2"]);
    }
    assert_eq!(rig.deploy(&files("a:crash")), RolledBack);
}

#[test]
fn deploy_waits_for_the_removal_of_its_stack() {
    let mut app = service("s_app", "app");
    app.spec.depends_on = vec![Dependency { service: "s_db".to_owned(), ..Dependency::default() }];
    let mut rig = Rig::of(World::new(1));
    let _ = rig.submit(&stack([service("s_db", "db"), app]), DeployOptions::default());
    rig.world.run();
    let view = rig.world.view();
    let now = rig.world.now;
    rig.world.change_all(swarm_planner::remove_stack(&view, "s", &Default::default(), now));

    let plan = rig.plan(&stack([service("s_db", "db")]), DeployOptions::default()).unwrap();
    let update = rig.plan_update("s_db", |spec| spec.task.force_update += 1);

    assert!(plan.blocked_by.unwrap().starts_with("stack s is being removed"));
    assert!(update.unwrap_err().to_string().contains("stack s is being removed"));
}
