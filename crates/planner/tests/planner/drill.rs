//! A drill starts the services of the former nodes, except those that could get around its isolation.

use std::time::Duration;

use swarm_planner::{Dirty, Scope};
use swarm_state::State;
use swarm_types::object::volume::ReportedVolume;
use swarm_types::problem::ProblemKind::{Drill, SkippedInDrill};
use swarm_types::schedule::SCHEDULE_LABEL;
use swarm_types::spec::Driver;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::{
    NetworkAttachmentConfig, NetworkTarget, RestartCondition, TaskRuntime,
};
use swarm_types::{Change, Cluster, ClusterId, ServiceId, TaskState};

use crate::world::{World, host_port};

type Edit = fn(&mut ServiceSpec);

const ONCE: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

/// A cluster whose node has the volume `nfs`, which a user has created with options.
fn original() -> World {
    let mut world = World::new(0);
    world.found_as(ClusterSpec::default());
    let node = world.node();
    let session = world.view().node(&node).and_then(|it| it.session.clone()).expect("it is up").id;
    let nfs = ReportedVolume { name: "nfs".into(), is_unmanaged: true, ..Default::default() };
    world.change(Change::ReportVolumes { node, session, volumes: vec![nfs], pool: None });
    world
}

fn begin_drill(world: &mut World) {
    world.run();
    let original = Cluster::clone(world.view().cluster().expect("there is a cluster"));
    let drill = Cluster { id: ClusterId::MIN, ..original };
    world.state.begin_drill(drill).expect("there is a cluster");
    swarm_state::State::restore(world.view().records()).expect("a manager can load the state");
    world.dirty = Dirty::default();
    world.dirty.mark(Scope::All);
    world.node();
    world.run();
}

fn runs(world: &World, service: ServiceId) -> bool {
    world.tasks(service).iter().any(|task| task.status.state == TaskState::Running)
}

fn mount(spec: &mut ServiceSpec, kind: MountKind, source: &str) {
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!("no container") };
    let source = source.to_owned();
    let target = "/data".to_owned();
    container.mounts.push(Mount { kind, source, target, ..Mount::default() });
}

fn attach(spec: &mut ServiceSpec, target: NetworkTarget) {
    spec.task.networks.push(NetworkAttachmentConfig { target, ..Default::default() });
}

#[test]
fn drill_replaces_the_tasks_of_former_nodes() {
    let cases: [(&str, Edit); 4] = [
        ("global", |it| it.mode = ServiceMode::Global),
        ("no restarts", |it| it.task.restart.condition = RestartCondition::None),
        ("host port", |it| it.endpoint = host_port(5432)),
        ("log server", |it| {
            it.task.log_driver = Some(Driver { name: "syslog".into(), ..Driver::default() });
        }),
    ];
    for (case, edit) in cases {
        let mut world = original();
        let service = world.service_of(1, edit);

        begin_drill(&mut world);

        assert!(runs(&world, service), "{case}");
    }
}

#[test]
fn drill_skips_and_names_restored_and_new_services_with_a_breach() {
    let cases: [(&str, Edit); 3] = [
        ("(network host)", |it| attach(it, NetworkTarget::Host)),
        ("(volumes /srv)", |it| mount(it, MountKind::Bind, "/srv")),
        ("(nfs)", |it| mount(it, MountKind::Volume, "nfs")),
    ];
    for (words, edit) in cases {
        for mode in [ServiceMode::Replicated { replicas: 1 }, ServiceMode::Global, ONCE] {
            let create = |world: &mut World| {
                world.service_of(1, |spec| {
                    spec.mode = mode;
                    edit(spec);
                })
            };
            let mut world = original();
            let restored = create(&mut world);

            begin_drill(&mut world);
            let new = create(&mut world);
            world.run();

            assert!(!runs(&world, restored) && !runs(&world, new), "{words} {mode:?}");
            let problems = world.problems();
            let skipped = problems.iter().filter(|it| it.kind == SkippedInDrill);
            assert_eq!(skipped.filter(|it| it.text.ends_with(words)).count(), 2, "{problems:?}");
        }
    }
}

#[test]
fn drill_names_a_service_on_a_macvlan_network() {
    let mut world = original();
    begin_drill(&mut world);
    let lan = world.network(|it| "macvlan".clone_into(&mut it.driver.name));

    world.service_of(1, |it| attach(it, NetworkTarget::Network(lan)));

    let problems = world.problems();
    assert_eq!(Vec::from_iter(problems.iter().map(|it| it.kind)), [Drill, SkippedInDrill]);
    assert!(problems[1].text.contains("no macvlan network"), "{problems:?}");
}

#[test]
fn drill_neither_continues_nor_starts_a_scheduled_run() {
    for mode in [ONCE, ServiceMode::GlobalJob] {
        let mut world = original();
        let job = world.service_of(0, |spec| {
            spec.mode = mode;
            spec.annotations.labels.insert(SCHEDULE_LABEL.to_owned(), "0 * * * *".to_owned());
        });
        let runs_after_an_hour = |world: &mut World| {
            world.pass(Duration::from_secs(3600));
            world.dirty.mark(Scope::All);
            world.run();
            runs(world, job)
        };
        assert!(runs_after_an_hour(&mut world), "{mode:?}");

        begin_drill(&mut world);

        assert!(!runs(&world, job) && !runs_after_an_hour(&mut world), "{mode:?}");
    }
}

#[test]
fn drill_has_no_record_of_former_nodes_and_stays_a_drill() {
    let mut world = original();
    world.service(1);

    begin_drill(&mut world);

    let view = State::restore(world.view().records()).expect("it is consistent").snapshot();
    let cluster = Cluster::clone(view.cluster().expect("it is founded"));
    assert_eq!((view.nodes().count(), cluster.removed_nodes.len()), (1, 0));
    let normal = Change::SetCluster(Box::new(Cluster { is_drill: false, ..cluster }));
    assert!(world.try_change(normal).is_err());
}
