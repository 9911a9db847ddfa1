//! Volumes, with simulated disks and agents that check their copies as the real ones do.

mod agents;
mod auto_failover;
mod automatic;
mod backups;
mod busy_rounds;
mod causes;
mod conversions;
mod copies;
mod default_backups;
mod expected;
mod failovers;
mod folders;
mod forecast;
mod history_problems;
mod labels;
mod laws;
mod leaving_pool;
mod lineage;
mod logs;
mod members;
mod moves;
mod obsolete;
mod operations;
mod pauses;
mod placement;
mod pools;
mod problems;
mod remedies;
mod removal;
mod repository;
mod restores;
mod review;
mod rounds;
mod sidecars;
mod single_host;
mod slots;
mod stack_restores;
mod stacks;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_planner::{VolumeStatus, volume_statuses};
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume::{COMPOSE_RULES, RULES_LABEL, ReportedVolume, SCOPE_LABEL};
use swarm_types::spec::mount::{Mount, VolumeOptions};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, IdSource, NodeId, ServiceId, TaskState, VolumeId};

use crate::world::World;
use agents::Files;

/// A cluster whose nodes are called `n0`, `n1` and so on.
struct Rig {
    world: World,
    nodes: Vec<NodeId>,
    disks: BTreeMap<NodeId, BTreeMap<String, ReportedVolume>>,
    pools: BTreeMap<NodeId, PoolReport>,
    ids: IdSource,
    /// The nodes on which tasks have started with each volume.
    starts: BTreeMap<String, BTreeSet<NodeId>>,
    files: Files,
}

impl Rig {
    fn new(count: usize) -> Self {
        let mut world = World::new(0);
        let nodes = (0..count).map(|_| world.node()).collect();
        let disks = BTreeMap::new();
        let ids = IdSource::seeded(3);
        let starts = BTreeMap::new();
        let mut rig = Self {
            world,
            nodes,
            disks,
            pools: BTreeMap::new(),
            ids,
            starts,
            files: Files::default(),
        };
        (0..count).for_each(|number| rig.up(number));
        rig
    }

    fn up(&mut self, number: usize) {
        self.world.up_as(self.nodes[number], |it| {
            it.hostname = format!("n{number}");
            it.peer_port = 2377;
        });
        self.report(self.nodes[number]);
    }

    fn number(&self, node: NodeId) -> usize {
        self.nodes.iter().position(|it| *it == node).expect("it is a node of the rig")
    }

    fn report(&mut self, node: NodeId) {
        let view = self.world.view();
        let session = view.node(&node).and_then(|it| it.session.as_ref()).expect("a session").id;
        let volumes = self.disks.entry(node).or_default().values().cloned().collect();
        let pool = self.pools.get(&node).cloned().map(Box::new);
        self.world.change(Change::ReportVolumes { node, session, volumes, pool });
    }

    /// Changes the disk of a node, which reports that.
    fn edit_disk(
        &mut self,
        number: usize,
        edit: impl FnOnce(&mut BTreeMap<String, ReportedVolume>),
    ) {
        edit(self.disks.entry(self.nodes[number]).or_default());
        self.report(self.nodes[number]);
    }

    /// Creates a volume on a node, as `docker run` does.
    fn create_on(&mut self, number: usize, name: &str) {
        self.edit_disk(number, |disk| _ = disk.insert(name.to_owned(), plain(name)));
    }

    /// Creates a volume on a node, with the label of the stack `shop`.
    fn create_in_shop(&mut self, number: usize, name: &str) {
        let copy = ReportedVolume { stack: "shop".to_owned(), ..plain(name) };
        self.edit_disk(number, |disk| _ = disk.insert(name.to_owned(), copy));
    }

    /// A service called `name` that has not been planned.
    fn service(
        &mut self,
        name: &str,
        replicas: u64,
        mounts: &[&str],
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> ServiceId {
        self.world.service_of(replicas, |spec| {
            name.clone_into(&mut spec.annotations.name);
            spec.task.restart.delay = Duration::ZERO;
            *mounts_of(spec) = mounts.iter().map(|text| mount(text)).collect();
            edit(spec);
        })
    }

    /// A running service `db` with the volume `pg`, and the number of its node. That node has more
    /// tasks than the others, so the scheduler would not choose it again.
    fn database(&mut self) -> (ServiceId, usize) {
        let db = self.service("db", 1, &["pg"], |_| {});
        self.run();
        let home = self.nodes_of(db)[0];
        self.service("load", 3, &[], |spec| constrain(spec, home));
        self.run();
        (db, home)
    }

    /// Runs planner and agents until the state no longer changes.
    fn run(&mut self) {
        for _ in 0..200 {
            let rounds = self.world.settle();
            let tasks: Vec<_> = self.world.view().tasks().map(|task| task.id).collect();
            let steps = tasks.into_iter().filter(|id| self.step(&self.world.task(*id))).count();
            if rounds + steps == 0 {
                return;
            }
        }
        panic!("not at rest");
    }

    /// The numbers of the nodes with the running tasks of a service, by slot.
    fn nodes_of(&self, service: ServiceId) -> Vec<usize> {
        let view = self.world.view();
        let tasks = self.world.wanted(service).into_iter();
        let running = tasks.filter(|it| it.status.state == TaskState::Running && !view.is_lost(it));
        running.filter_map(|task| Some(self.number(task.node?))).collect()
    }

    /// Why the newest task of a service waits.
    #[track_caller]
    fn reason(&self, service: ServiceId) -> String {
        let task = self.world.wanted(service).pop().expect("a task is wanted");
        assert_eq!(task.status.state, TaskState::Pending, "{task:?}");
        task.status.error()
    }

    #[track_caller]
    fn status(&self, name: &str) -> VolumeStatus {
        let mut all = volume_statuses(&self.world.view()).into_iter();
        all.find(|it| it.volume.name() == name).expect("the managers track it")
    }

    #[track_caller]
    fn id(&self, name: &str) -> VolumeId {
        self.status(name).volume.id
    }

    /// Fails the first running task of a service.
    fn crash(&mut self, service: ServiceId) {
        self.world.report(self.world.wanted(service)[0].id, TaskState::Failed);
        self.run();
    }
}

pub(crate) fn plain(name: &str) -> ReportedVolume {
    ReportedVolume { name: name.to_owned(), ..ReportedVolume::default() }
}

/// A mount from `SOURCE`, `SOURCE:ro` or `SOURCE:SCOPE`. Its target is `/SOURCE`, or `/data` for
/// the empty source of an anonymous volume.
pub(crate) fn mount(text: &str) -> Mount {
    let (source, option) = text.split_once(':').unwrap_or((text, ""));
    let labels = [(SCOPE_LABEL.to_owned(), option.to_owned())].into();
    Mount {
        source: source.to_owned(),
        target: format!("/{}", if source.is_empty() { "data" } else { source }),
        read_only: option == "ro",
        volume: (option.len() > 2).then(|| VolumeOptions { labels, ..VolumeOptions::default() }),
        ..Mount::default()
    }
}

fn mounts_of(spec: &mut ServiceSpec) -> &mut Vec<Mount> {
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!("no container") };
    &mut container.mounts
}

fn constrain(spec: &mut ServiceSpec, node: usize) {
    spec.task.placement.constraints = vec![format!("node.hostname==n{node}")];
}

fn compose_rules(spec: &mut ServiceSpec) {
    spec.annotations.labels.insert(RULES_LABEL.to_owned(), COMPOSE_RULES.to_owned());
}
