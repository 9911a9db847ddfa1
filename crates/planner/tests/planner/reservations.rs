//! The resources that a task and its replacement reserve on one node.

use std::time::Duration;

use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_types::{ServiceId, TaskState};

use crate::update::SECOND;
use crate::world::{World, host_port};

#[test]
fn successor_gets_resources_that_predecessor_will_free() {
    for global in [false, true] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let mut world = World::new(2);
            let db = world.service_of(2, |spec| {
                if global {
                    spec.mode = ServiceMode::Global;
                }
                spec.task.resources.reservations.memory_bytes = 6 << 30;
                spec.endpoint = host_port(5432);
                spec.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
            });
            world.run();

            world.roll(db, "web:2");

            assert_eq!(world.finish(db), Some(UpdateState::Completed), "{global} {order:?}");
            assert_eq!(world.of(db, "web:2").len(), 2);
            let other = world.service_of(1, |spec| {
                spec.task.resources.reservations.memory_bytes = 3 << 30;
            });
            world.run();
            assert_eq!(world.wanted_in(other, 1).node, None, "nothing is given twice");
        }
    }
}

#[test]
fn task_stopped_before_its_start_is_reported_keeps_its_reservation() {
    let reserves: [fn(&mut ServiceSpec); 2] = [
        |spec| spec.task.resources.reservations.memory_bytes = 3 << 30,
        |spec| spec.task.resources.reservations.nano_cpus = 1_500_000_000,
    ];
    for (case, reserve) in reserves.into_iter().enumerate() {
        for global in [false, true] {
            let mut world = World::new(1);
            let web = world.service_of(1, |spec| {
                if global {
                    spec.mode = ServiceMode::Global;
                }
                spec.task.restart.delay = Duration::ZERO;
                spec.update = Some(UpdateConfig::default());
                reserve(spec);
            });
            world.run();
            world.report(world.wanted(web)[0].id, TaskState::Failed);
            world.settle();
            let unreported = world.wanted(web)[0].id;
            assert_eq!(world.task(unreported).desired, TaskState::Running);
            world.roll(web, "web:2");
            world.settle();
            world.report(world.wanted(web)[0].id, TaskState::Ready);
            world.pass(61 * SECOND);
            world.settle();
            assert_eq!(world.wanted(web)[0].desired, TaskState::Running, "{case} {global}");

            let other = world.service_of(1, reserve);
            world.settle();

            assert_eq!(world.wanted_in(other, 1).node, None, "{case} {global}: only two fit");
            world.report(unreported, TaskState::Shutdown);
            world.settle();
            assert!(world.wanted_in(other, 1).node.is_some(), "{case} {global}");
        }
    }
}

/// Reserves 30 % of the memory or of the CPUs of a node, so that three tasks fit.
const THREE_FIT: [fn(&mut ServiceSpec); 2] = [
    |spec| spec.task.resources.reservations.memory_bytes = (8 << 30) * 3 / 10,
    |spec| spec.task.resources.reservations.nano_cpus = 1_200_000_000,
];

const ONE_REPLICA: ServiceMode = ServiceMode::Replicated { replicas: 1 };
const TWO_REPLICAS: ServiceMode = ServiceMode::Replicated { replicas: 2 };

/// A running service whose update starts all new tasks first.
fn starting_first(
    world: &mut World,
    mode: ServiceMode,
    reserve: fn(&mut ServiceSpec),
) -> ServiceId {
    let order = UpdateOrder::StartFirst;
    let service = world.service_of(1, |spec| {
        spec.mode = mode;
        spec.update = Some(UpdateConfig { order, parallelism: 0, ..UpdateConfig::default() });
        reserve(spec);
    });
    world.run();
    service
}

/// The largest number of tasks that may have a process now.
fn max_processes(world: &World) -> usize {
    world.view().tasks().filter(|it| it.may_have_process()).count()
}

#[test]
fn only_one_of_two_successors_starts_first_in_the_last_free_capacity() {
    for (case, reserve) in THREE_FIT.into_iter().enumerate() {
        for modes in [
            &[TWO_REPLICAS][..],
            &[ONE_REPLICA; 2],
            &[ServiceMode::Global; 2],
            &[ONE_REPLICA, ServiceMode::Global],
        ] {
            let mut world = World::new(1);
            let services: Vec<ServiceId> =
                modes.iter().map(|it| starting_first(&mut world, *it, reserve)).collect();

            services.iter().for_each(|it| world.roll(*it, "web:2"));
            world.settle();

            assert_eq!(max_processes(&world), 3, "{case} {modes:?}");
            for service in services {
                let end = world.finish(service);
                assert_eq!(end, Some(UpdateState::Completed), "{case} {modes:?}");
            }
        }
    }
}

#[test]
fn pending_task_does_not_get_the_capacity_in_which_a_successor_starts_first() {
    for (case, reserve) in THREE_FIT.into_iter().enumerate() {
        for mode in [ONE_REPLICA, ServiceMode::Global] {
            let mut world = World::new(1);
            let web = starting_first(&mut world, mode, reserve);
            let other = starting_first(&mut world, TWO_REPLICAS, reserve);
            let pending = world.service_of(1, reserve);
            world.roll(web, "web:2");
            world.scale(other, 1);
            world.settle();
            let leaving = world.tasks(other).into_iter().find(|it| !it.wanted()).unwrap();

            world.report(leaving.id, TaskState::Shutdown);
            world.report(world.of(web, "web:2")[0].id, TaskState::Ready);
            world.settle();

            assert_eq!(max_processes(&world), 3, "{case} {mode:?}");
            assert_eq!(world.finish(web), Some(UpdateState::Completed), "{case} {mode:?}");
            world.run();
            assert!(world.wanted_in(pending, 1).node.is_some(), "{case} {mode:?}");
        }
    }
}
