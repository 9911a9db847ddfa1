//! Routed tasks without a health check, whose nodes wait for their port.

use swarm_planner::service_progress;
use swarm_types::convergence::ConvergenceState;
use swarm_types::object::service::UpdateState;
use swarm_types::route::{LABEL, PORT_LABEL};
use swarm_types::spec::service::{
    Dependency, DependencyCondition, ServiceSpec, UpdateConfig, UpdateOrder,
};
use swarm_types::{ServiceId, TaskId, TaskState, defaults};

use crate::deployments::container;
use crate::update::{SECOND, image};
use crate::world::World;

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.annotations.labels.insert(key.to_owned(), value.to_owned());
}

/// The routed service `web`, whose task has yet to start.
fn routed() -> (World, ServiceId) {
    let mut world = World::new(1);
    world.set_history_limit(5);
    let web = world.service_of(1, |spec| {
        "web".clone_into(&mut spec.annotations.name);
        label(spec, LABEL, "shop.internal");
        label(spec, PORT_LABEL, "80");
        spec.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..Default::default() });
    });
    world.settle();
    (world, web)
}

/// Reports that the newest task of the service has a process, and a closed port.
fn start_closed(world: &mut World, service: ServiceId) -> TaskId {
    let task = world.wanted(service).pop().expect("a task").id;
    world.report_health(task, TaskState::Starting, false);
    world.settle();
    task
}

#[test]
fn closed_port_keeps_the_old_task_and_fails_the_update_at_the_progress_deadline() {
    let edits: [fn(&mut ServiceSpec); 2] =
        [|it| image(it, "web:2"), |it| label(it, PORT_LABEL, "81")];
    for edit in edits {
        let (mut world, web) = routed();
        world.run();
        let old = world.wanted_in(web, 1).id;
        world.update(web, edit);
        world.settle();
        assert_ne!(start_closed(&mut world, web), old);

        world.pass(defaults::PROGRESS_DEADLINE.saturating_sub(SECOND));
        world.settle();
        assert_eq!(world.update_state(web), Some(UpdateState::Updating));
        world.pass(SECOND);
        world.settle();

        assert_eq!(world.update_state(web), Some(UpdateState::Paused));
        assert_eq!(world.wanted_in(web, 1).id, old);
    }
}

#[test]
fn other_host_name_replaces_no_task() {
    let (mut world, web) = routed();
    world.run();
    let old = world.wanted_in(web, 1).id;

    world.update(web, |spec| label(spec, LABEL, "other.internal"));
    world.run();

    assert_eq!(world.wanted_in(web, 1).id, old);
}

#[test]
fn closed_port_of_a_new_service_fails_the_wait_at_the_progress_deadline() {
    let (mut world, web) = routed();
    let service = world.view().service(&web).cloned().expect("a service");
    let revision = service.current_revision().unwrap().number;
    start_closed(&mut world, web);
    let mut after = |time| {
        world.pass(time);
        world.settle();
        service_progress(&world.view(), &service, revision, true, world.now)
    };

    assert_eq!(after(std::time::Duration::ZERO).state, ConvergenceState::Pending);
    let progress = after(defaults::PROGRESS_DEADLINE);

    assert_eq!(progress.state, ConvergenceState::Failed);
    assert!(
        progress.failure_message().starts_with("a task has been starting for 10m"),
        "{progress:?}"
    );
}

#[test]
fn closed_port_holds_back_a_dependent_service_but_no_sidecar() {
    for is_sidecar in [true, false] {
        let (mut world, web) = routed();
        let dependent = world.service_of(1, |spec| {
            let condition = DependencyCondition::Healthy;
            spec.depends_on =
                vec![Dependency { service: "web".to_owned(), condition, restart: false }];
            if is_sidecar {
                "service:web".clone_into(&mut container(spec).network_mode);
            }
        });
        world.settle();
        assert_eq!(world.wanted_in(dependent, 1).node, None);

        start_closed(&mut world, web);

        assert_eq!(world.wanted_in(dependent, 1).node.is_some(), is_sidecar);
    }
}
