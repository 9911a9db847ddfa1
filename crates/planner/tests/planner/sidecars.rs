//! Tests services whose tasks join the namespaces of another service.

use std::time::Duration;

use swarm_planner::review_sidecars;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{
    Dependency, DependencyCondition, ServiceMode, ServiceSpec, UpdateOrder,
};
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::{Change, NodeId, ServiceId, TaskState};

use crate::deployments::container;
use crate::world::World;

type Event = fn(&mut Pair);

type Edit = fn(&mut ServiceSpec);

const JOB: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

pub(crate) fn join(spec: &mut ServiceSpec, primary: &str) {
    spec.task.networks.clear();
    if let TaskRuntime::Container(it) = &mut spec.task.runtime {
        it.network_mode = format!("service:{primary}");
    }
}

fn constrain(spec: &mut ServiceSpec, constraint: &str) {
    spec.task.placement.constraints.push(constraint.to_owned());
}

/// The service `vpn` and its sidecar `app`.
struct Pair {
    world: World,
    vpn: ServiceId,
    app: ServiceId,
}

impl Pair {
    fn new(mut world: World, replicas: u64, primary: Edit, sidecar: Edit) -> Self {
        world.set_history_limit(5);
        let vpn = world.service_of(replicas, |spec| {
            "vpn".clone_into(&mut spec.annotations.name);
            primary(spec);
        });
        let app = world.service_of(replicas, |spec| {
            "app".clone_into(&mut spec.annotations.name);
            join(spec, "vpn");
            sidecar(spec);
        });
        Self { world, vpn, app }
    }

    /// Lets a minute pass.
    fn run(&mut self) {
        for _ in 0..30 {
            self.world.run();
            self.world.pass(Duration::from_secs(2));
        }
    }

    fn node(&self) -> NodeId {
        self.world.wanted_in(self.vpn, 1).node.expect("it has a node")
    }

    /// The number of running tasks of `app` in a running task of the same slot and node.
    fn joined(&self) -> usize {
        let primaries = self.world.wanted(self.vpn);
        let sidecars = self.world.wanted(self.app);
        let joined = sidecars.iter().filter(|it| {
            primaries.iter().any(|primary| {
                (Some(primary.id), primary.slot, primary.node) == (it.primary, it.slot, it.node)
                    && [primary.status.state, it.status.state] == [TaskState::Running; 2]
            })
        });
        joined.count()
    }
}

#[test]
fn sidecar_without_restarts_follows_each_replacement_of_its_primary() {
    let cases: [(&str, Event); 6] = [
        ("update", |it| it.world.update(it.vpn, |spec| spec.task.force_update += 1)),
        ("start-first", |it| {
            it.world.update(it.vpn, |spec| {
                spec.update.get_or_insert_default().order = UpdateOrder::StartFirst;
                spec.task.force_update += 1;
            });
        }),
        ("both updated", |it| {
            it.world.update(it.vpn, |spec| spec.task.force_update += 1);
            it.world.update(it.app, |spec| spec.task.force_update += 1);
        }),
        ("crash", |it| {
            let task = it.world.wanted_in(it.vpn, 1).id;
            it.world.report(task, TaskState::Failed);
        }),
        ("drain", |it| {
            let node = it.node();
            it.world.set_availability(node, Availability::Drain);
        }),
        ("node down", |it| {
            let node = it.node();
            it.world.down(node);
        }),
    ];
    for (name, disturb) in cases {
        let never: Edit = |spec| spec.task.restart.condition = RestartCondition::None;
        let mut pair = Pair::new(World::new(3), 2, |_| {}, never);
        pair.run();
        assert_eq!(pair.joined(), 2, "{name}: before");
        let old = pair.world.wanted_in(pair.app, 1).id;

        disturb(&mut pair);
        pair.run();

        assert_eq!(pair.joined(), 2, "{name}: {:#?}", pair.world.tasks(pair.app));
        assert!(!pair.world.task(old).wanted(), "{name}");
    }
}

#[test]
fn sidecar_outlives_its_primary_unless_it_needs_it() {
    let needs_health: Edit = |spec| {
        let condition = DependencyCondition::Healthy;
        spec.depends_on = vec![Dependency { service: "vpn".to_owned(), condition, restart: false }];
    };
    let cases: [(&str, Edit, Edit, bool); 5] = [
        ("proxy", |_| {}, |_| {}, true),
        ("VPN", |it| container(it).capability_add = vec!["CAP_NET_ADMIN".into()], |_| {}, false),
        ("privileged", |it| container(it).privileged = true, |_| {}, false),
        ("processes", |_| {}, |it| container(it).pid = "service:vpn".into(), false),
        ("service_healthy", |_| {}, needs_health, false),
    ];
    for (name, primary, sidecar, outlives) in cases {
        let mut pair = Pair::new(World::new(1), 1, primary, sidecar);

        pair.run();

        assert_eq!(pair.joined(), 1, "{name}");
        assert_eq!(pair.world.wanted_in(pair.app, 1).outlives_primary, outlives, "{name}");
    }
}

#[test]
fn sidecar_stops_first_if_its_dependency_stops_before_the_primary() {
    fn depend(spec: &mut ServiceSpec, name: &str, condition: DependencyCondition) {
        spec.depends_on.push(Dependency { service: name.to_owned(), condition, restart: false });
    }
    let strict_sibling: Edit = |it| {
        join(it, "vpn");
        depend(it, "vpn", DependencyCondition::Healthy);
    };
    let cases: [(&str, Edit, bool); 4] = [
        ("unrelated", |_| {}, true),
        ("dependent of the primary", |it| depend(it, "vpn", DependencyCondition::Started), false),
        ("sibling that outlives it", |it| join(it, "vpn"), true),
        ("sibling that stops first", strict_sibling, false),
    ];
    for (name, edit, outlives) in cases {
        let needs_api: Edit = |it| depend(it, "api", DependencyCondition::Started);
        let mut pair = Pair::new(World::new(1), 1, |_| {}, needs_api);
        pair.world.service_of(1, |spec| {
            "api".clone_into(&mut spec.annotations.name);
            edit(spec);
        });
        let nested = pair.world.service_of(1, |spec| {
            "nested".clone_into(&mut spec.annotations.name);
            join(spec, "app");
            needs_api(spec);
        });

        pair.run();

        assert_eq!(pair.joined(), 1, "{name}");
        for sidecar in [pair.app, nested] {
            assert_eq!(pair.world.wanted_in(sidecar, 1).outlives_primary, outlives, "{name}");
        }
    }
}

#[test]
fn sidecar_that_changes_with_its_primary_stays_until_that_task_stops() {
    let mut pair = Pair::new(World::new(1), 2, |_| {}, |_| {});
    pair.run();
    let old = pair.world.wanted(pair.app);

    for service in [pair.app, pair.vpn] {
        pair.world.update(service, |spec| spec.task.force_update += 1);
    }
    for _ in 0..60 {
        pair.world.settle();
        for task in old.iter().filter_map(|it| pair.world.view().task(&it.id).cloned()) {
            assert_eq!(task.wanted(), pair.world.task(task.primary.unwrap()).wanted());
        }
        pair.world.run_agents();
        pair.world.pass(Duration::from_secs(1));
    }

    assert_eq!(pair.joined(), 2);
    assert_eq!(pair.world.tasks(pair.app).len(), 4);
}

#[test]
fn successor_waits_while_the_primary_waits_for_the_grace_period_of_its_sidecar() {
    let slow: Edit = |it| container(it).stop_grace_period = Duration::from_secs(300);
    let mut pair = Pair::new(World::new(1), 1, |it| container(it).privileged = true, slow);
    pair.run();
    pair.world.update(pair.vpn, |spec| spec.task.force_update += 1);
    pair.world.settle();
    let new = pair.world.wanted(pair.vpn).into_iter().find(|it| it.replaces.is_some()).unwrap().id;
    pair.world.report(new, TaskState::Ready);

    for (seconds, desired) in [(300, TaskState::Ready), (30, TaskState::Running)] {
        pair.world.settle();
        pair.world.pass(Duration::from_secs(seconds));
        pair.world.settle();
        assert_eq!(pair.world.task(new).desired, desired);
    }
}

#[test]
fn update_of_the_sidecar_keeps_the_primary() {
    let mut pair = Pair::new(World::new(3), 1, |_| {}, |_| {});
    pair.run();
    let primary = pair.world.wanted_in(pair.vpn, 1).id;

    pair.world.update(pair.app, |spec| spec.task.force_update += 1);
    pair.run();

    let task = pair.world.wanted_in(pair.app, 1);
    assert_eq!((task.spec().force_update, task.primary, pair.joined()), (1, Some(primary), 1));
}

#[test]
fn update_of_the_primary_waits_for_the_sidecar_of_each_slot() {
    let mut pair = Pair::new(World::new(3), 3, |_| {}, |_| {});
    pair.run();
    pair.world.update(pair.vpn, |spec| {
        spec.update.get_or_insert_default().monitor = Duration::ZERO;
        spec.task.force_update += 1;
    });
    for _ in 0..100 {
        pair.world.settle();
        pair.world.run_agents();
        pair.world.pass(Duration::from_secs(1));
        assert!(pair.joined() >= 2, "{:#?}", pair.world.tasks(pair.app));
    }
    assert!(pair.world.wanted(pair.vpn).iter().all(|it| it.spec().force_update == 1));
}

#[test]
fn node_suits_both_services() {
    let cases: [(&str, Edit, Edit); 3] = [
        ("constraint", |_| {}, |spec| constrain(spec, "node.labels.big==yes")),
        (
            "reservations",
            |spec| spec.task.resources.reservations.nano_cpus = 3_000_000_000,
            |spec| spec.task.resources.reservations.nano_cpus = 3_000_000_000,
        ),
        (
            "global",
            |spec| {
                spec.mode = ServiceMode::Global;
                constrain(spec, "node.labels.big==yes");
            },
            |spec| spec.mode = ServiceMode::Global,
        ),
    ];
    for (name, primary, sidecar) in cases {
        let mut world = World::new(5);
        let big = world.node_of(&[("big", "yes")], |it| it.nano_cpus = 8_000_000_000);
        let mut pair = Pair::new(world, 1, primary, sidecar);
        pair.run();

        let nodes: Vec<_> = pair.world.wanted(pair.app).iter().map(|it| it.node).collect();
        assert_eq!((nodes, pair.joined()), (vec![Some(big)], 1), "{name}");
    }
}

#[test]
fn sidecar_takes_the_slots_that_its_primary_has_kept() {
    let mut pair = Pair::new(World::new(2), 3, |_| {}, |_| {});
    pair.run();
    pair.world.scale(pair.app, 1);
    pair.run();
    let failed = pair.world.wanted_in(pair.vpn, pair.world.slots(pair.app)[0]);
    pair.world.report(failed.id, TaskState::Failed);
    pair.world.settle();

    pair.world.scale(pair.vpn, 1);
    pair.run();

    assert_eq!((pair.world.slots(pair.app), pair.joined()), (pair.world.slots(pair.vpn), 1));
}

#[test]
fn sidecar_says_why_it_waits() {
    let cases: [(Event, &str); 3] = [
        (|it| it.world.scale(it.vpn, 0), "waiting for service vpn to run"),
        (
            |it| it.world.change(Change::RemoveService(it.vpn)),
            "waiting for service vpn, which does not exist",
        ),
        (
            |it| {
                it.world.scale(it.app, 0);
                it.run();
                it.world.update(it.app, |spec| constrain(spec, "node.labels.none==x"));
                it.world.scale(it.app, 1);
            },
            "must run beside service vpn on ",
        ),
    ];
    for (disturb, expected) in cases {
        let mut pair = Pair::new(World::new(2), 1, |_| {}, |_| {});
        pair.run();
        disturb(&mut pair);
        pair.run();

        let status = pair.world.wanted_in(pair.app, 1).status.clone();
        assert!(status.error().starts_with(expected), "{expected}: {status:?}");
        assert!(pair.world.tasks(pair.app).iter().all(|it| !it.may_run()), "{expected}");
    }
}

#[test]
fn sidecar_that_depends_on_health_waits_for_each_new_primary() {
    let mut pair = Pair::new(
        World::new(1),
        1,
        |_| {},
        |spec| {
            let condition = DependencyCondition::Healthy;
            spec.depends_on =
                vec![Dependency { service: "vpn".to_owned(), condition, restart: false }];
        },
    );
    pair.run();
    let old = pair.world.wanted_in(pair.vpn, 1).id;

    pair.world.report(old, TaskState::Failed);
    pair.world.settle();

    let error = pair.world.wanted_in(pair.app, 1).status.error();
    assert_eq!(error, "waiting for service vpn to be healthy in slot 1");
    pair.run();
    assert_eq!(pair.joined(), 1);
}

#[test]
fn chain_and_job_run_on_the_node_of_the_first_primary() {
    let mut pair = Pair::new(World::new(4), 1, |_| {}, |_| {});
    let third = pair.world.service_of(1, |spec| join(spec, "app"));
    let job = pair.world.service_of(1, |spec| {
        join(spec, "vpn");
        spec.mode = JOB;
        spec.update = None;
        spec.rollback = None;
        spec.task.restart.condition = RestartCondition::OnFailure;
    });
    pair.run();
    let node = pair.node();
    pair.world.set_availability(node, Availability::Drain);
    pair.run();

    for (sidecar, primary) in [(third, pair.app), (job, pair.vpn)] {
        let [task, primary] = [sidecar, primary].map(|it| pair.world.wanted_in(it, 1));
        assert_eq!((task.primary, task.node), (Some(primary.id), Some(pair.node())));
        assert_eq!(task.status.state, TaskState::Running);
    }
}

#[test]
fn review_refuses_sidecars_that_could_never_run() {
    let cases: [(&str, Edit, &str); 7] = [
        ("app", |spec| join(spec, "gone"), "there is no such service"),
        ("vpn", |spec| join(spec, "app"), "would join each other"),
        ("app", |spec| spec.mode = ServiceMode::Global, "only one of them is global"),
        ("vpn", |spec| spec.mode = JOB, "vpn is a job"),
        ("app", |spec| spec.mode = ServiceMode::Replicated { replicas: 2 }, "scale vpn to 2 first"),
        (
            "vpn",
            |spec| spec.mode = ServiceMode::Replicated { replicas: 2 },
            "warning: service vpn has 2",
        ),
        (
            "app",
            |spec| {
                if let TaskRuntime::Container(it) = &mut spec.task.runtime {
                    "service:vpn".clone_into(&mut it.ipc);
                }
            },
            "--ipc shareable",
        ),
    ];
    let view = Pair::new(World::new(1), 1, |_| {}, |_| {}).world.view();
    for (name, edit, expected) in cases {
        let old = &view.service_by_name(name).expect("it is there").spec;
        let mut new = old.clone();
        edit(&mut new);

        let review = review_sidecars(&view, Some(old), &new);

        let text = review
            .map_or_else(|error| error.to_string(), |it| format!("warning: {}", it.join("; ")));
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn job_with_a_target_joins_only_that_task() {
    for slot in 1..=3 {
        let mut world = World::new(1);
        let vpn = world.service_of(3, |spec| "vpn".clone_into(&mut spec.annotations.name));
        world.run();
        let target = world.wanted_in(vpn, slot).id;
        let debug = |world: &mut World, name: &str| {
            let job = world.service_of(1, |spec| {
                spec.mode = JOB;
                spec.annotations.name = name.to_owned();
                join(spec, "vpn");
                crate::deployments::container(spec).target_task = Some(target);
            });
            world.settle();
            world.tasks(job)[0].primary
        };

        assert_eq!(debug(&mut world, "first"), Some(target));
        world.report(target, TaskState::Failed);
        assert_eq!(debug(&mut world, "second"), None);
    }
}
