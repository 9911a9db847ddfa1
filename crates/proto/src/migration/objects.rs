//! Fills in the facts that today's state records when an object is written, and that an old snapshot lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_types::object::folder::{FolderTie, FolderUse};
use swarm_types::object::volume::declared_labels;
use swarm_types::volume_names::SLOT;
use swarm_types::{Node, Object, Record, Service, ServiceKind, Task, Volume};

/// The objects as they were stored.
#[derive(Default)]
struct Stored {
    nodes: Vec<Arc<Node>>,
    services: Vec<Arc<Service>>,
    tasks: Vec<Arc<Task>>,
    /// The services that have a tie.
    tied: BTreeSet<String>,
}

pub(super) fn complete(records: &mut Vec<Record>) {
    let mut stored = Stored::default();
    for record in records.iter() {
        match record {
            Record::Object(Object::Node(it)) => stored.nodes.push(it.clone()),
            Record::Object(Object::Service(it)) => stored.services.push(it.clone()),
            Record::Object(Object::Task(it)) => stored.tasks.push(it.clone()),
            Record::FolderTie(it) => drop(stored.tied.insert(it.service.clone())),
            _ => {}
        }
    }
    for record in records.iter_mut() {
        match record {
            Record::Object(Object::Node(it)) => stored.activate(Arc::make_mut(it)),
            Record::Object(Object::Service(it)) => stored.decide_kind(Arc::make_mut(it)),
            Record::Object(Object::Task(it)) => stored.mark_deployer(Arc::make_mut(it)),
            Record::Object(Object::Volume(it)) => stored.declare(Arc::make_mut(it)),
            _ => {}
        }
    }
    if stored.tied.is_empty() {
        let mut ties = Vec::from_iter(stored.services.iter().filter_map(|it| stored.tie(it)));
        ties.sort_by(|a, b| (&a.stack, &a.service).cmp(&(&b.stack, &b.service)));
        records.extend(ties.into_iter().map(|tie| Record::FolderTie(tie.into())));
    }
}

impl Stored {
    /// Otherwise the cluster would count as one host, and each node as a new one.
    fn activate(&self, node: &mut Node) {
        if node.takes_tasks() || self.tasks.iter().any(|task| task.node == Some(node.id)) {
            node.status.activated_at.get_or_insert(node.meta.created_at);
        }
    }

    fn decide_kind(&self, service: &mut Service) {
        let name = &service.spec.annotations.name;
        service.is_awaited = self.services.iter().any(|it| it.spec.awaits_completion_of(name));
        if service.is_awaited {
            service.kind = ServiceKind::OneShot;
        } else if service.kind == ServiceKind::Undecided {
            service.kind = ServiceKind::declared_by(&service.spec);
        }
    }

    fn mark_deployer(&self, task: &mut Task) {
        let service = self.services.iter().find(|it| task.service() == Some(it.id));
        task.has_deployer |= service.is_some_and(|it| !it.deployer.is_empty());
    }

    /// Otherwise the next deploy would take the files' labels for new, and overwrite those of `volume update`.
    fn declare(&self, volume: &mut Volume) {
        let containers = self.services.iter().filter_map(|it| it.spec.task.container());
        let mut mounts = containers.flat_map(|container| &container.mounts);
        let slot = volume.slot.to_string();
        if volume.declared.is_empty()
            && let Some(mount) = mounts.find(|it| it.source.replace(SLOT, &slot) == volume.name())
            && let Some(options) = &mount.volume
        {
            volume.declared = declared_labels(&options.labels);
        }
    }

    /// Ties a service with host folders to the node of its tasks, if they all have the same one.
    fn tie(&self, service: &Service) -> Option<FolderTie> {
        let user = FolderUse::of_spec(&service.spec).filter(|it| it.needs_tie)?;
        let tasks = self.tasks.iter().filter(|it| it.service() == Some(service.id) && it.wanted());
        let mut nodes = BTreeSet::from_iter(tasks.filter_map(|task| task.node));
        let only = nodes.pop_first().filter(|_| nodes.is_empty())?;
        let node = self.nodes.iter().find(|node| node.id == only)?;
        Some(user.tie(only, &node.description.hostname))
    }
}
