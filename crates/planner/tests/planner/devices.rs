//! Tests which CDI devices tasks get, and which of them they share.

use swarm_types::cdi::{self, CdiDevice};
use swarm_types::spec::service::{ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_types::spec::task::{GenericResource, TaskRuntime};
use swarm_types::text::grammar;
use swarm_types::{ServiceId, TaskState};

use crate::world::World;

/// A cluster with a node without GPUs, and one with these.
fn world(units: &[&str]) -> World {
    let device = |name: &str, units: &[&str]| CdiDevice {
        kind: "nvidia.com/gpu".to_owned(),
        name: name.to_owned(),
        units: units.iter().map(|it| (*it).to_owned()).collect(),
    };
    let mut world = World::new(1);
    world.node_of(&[], |it| {
        it.devices = units.iter().map(|name| device(name, &[*name])).collect();
        it.devices.extend([device("GPU-a", &["0"]), device("all", units)]);
        it.generic = cdi::resources(&it.devices);
    });
    world
}

/// `reserve KIND=NUMBER`, or a value of `--gpus`.
fn ask(spec: &mut ServiceSpec, request: &str) {
    if let Some(generic) = request.strip_prefix("reserve ") {
        spec.task.resources.reservations.generic.extend(grammar::generic(generic));
    } else if let TaskRuntime::Container(container) = &mut spec.task.runtime {
        container.device_requests.extend(grammar::gpus(request));
    }
}

/// The units of the service's task; `-` while it has no node.
fn units(world: &World, service: ServiceId) -> String {
    let task = world.wanted_in(service, 1);
    let names = task.generic.iter().map(|unit| match unit {
        GenericResource::Named { value, .. } => value.as_str(),
        GenericResource::Discrete { .. } => "?",
    });
    if task.node.is_some() { names.collect() } else { "-".to_owned() }
}

#[test]
fn requests_share_a_gpu_and_reservations_do_not() {
    for (requests, expected) in [
        (["1", "1", "all"], ["0", "0", "01"]),
        (["reserve gpu=1", "reserve nvidia.com/gpu=1", "reserve NVIDIA-GPU=1"], ["0", "1", "-"]),
        (["reserve gpu=1", "all", "device=GPU-a"], ["0", "1", "-"]),
        (["device=GPU-a", "reserve gpu=1", "reserve gpu=1"], ["0", "1", "-"]),
        (["3", "device=7", "reserve gpu=3"], ["-", "-", "-"]),
    ] {
        let mut world = world(&["0", "1"]);
        let found = requests.map(|request| {
            let service = world.service_of(1, |spec| ask(spec, request));
            world.settle();
            units(&world, service)
        });
        assert_eq!(found, expected, "{requests:?}");
    }
}

#[test]
fn update_stops_first_if_the_only_gpu_is_reserved() {
    for (request, most) in [("reserve gpu=1", 1), ("1", 2)] {
        let mut world = world(&["0"]);
        let service = world.service_of(1, |spec| {
            ask(spec, request);
            spec.update =
                Some(UpdateConfig { order: UpdateOrder::StartFirst, ..Default::default() });
        });
        world.run();
        let old = world.wanted_in(service, 1).id;
        let mut together = 0;

        world.update(service, |spec| spec.task.force_update += 1);
        for _ in 0..40 {
            world.settle();
            world.run_some_agents(1);
            world.pass(std::time::Duration::from_secs(1));
            let tasks = world.tasks(service);
            let running = tasks.iter().filter(|it| it.status.state == TaskState::Running);
            together = running.count().max(together);
        }

        let new = world.wanted_in(service, 1);
        assert!(new.id != old && new.status.state == TaskState::Running, "{request}: {new:?}");
        assert_eq!((together, units(&world, service).as_str()), (most, "0"), "{request}");
    }
}
