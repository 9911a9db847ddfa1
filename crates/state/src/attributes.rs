//! A secondary index: finds objects by attributes that several of them can have.
//!
//! Its queries are asked for each request, node, volume or slot, so none of them may read a whole table.
//! They return objects in the order of their ids.

use std::collections::BTreeMap;
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_types::object::folder::{FolderUse, HostFolder};
use swarm_types::spec::mount::MountKind;
use swarm_types::{CertificateId, ClusterId, Node, NodeId, ObjectId, Service, Task, Volume};

use crate::Snapshot;
use crate::index::Tables;

/// What an object is found by.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Attribute {
    /// A node has this name or host name, in lower case.
    NodeName(String),
    /// A node reports a volume of this name.
    Reports(String),
    /// A node has not reported its volumes since a restore.
    Unreported,
    /// A service is a sidecar of the service with this name in lower case, or depends on it.
    Follows(String),
    /// A service is a sidecar of the service with this name in lower case, or a deployer can make it one.
    MayJoin(String),
    /// The spec of a service mounts a volume of this name.
    Source(String),
    /// The spec of a service mounts a volume whose name has placeholders after this text.
    SourcePrefix(String),
    /// A service belongs to this stack, or to none if the name is empty.
    InStack(String),
    /// A service of this stack mounts host folders that can keep it on one node.
    FoldersIn(String),
    /// A service mounts this host folder, or a part of it.
    Binds(PathBuf),
    /// A volume has its files in this host folder.
    Folder(PathBuf),
    /// A service of this stack waits for its removal.
    PendingRemoval(String),
    /// The routes of a service require a login.
    RequiresLogin,
    /// A task that may run mounts a volume of this name.
    Mounts(String),
    /// A volume is on this node, has moved from it, or has an operation there.
    Concerns(NodeId),
}

pub(crate) fn of_node(node: &Node) -> Vec<Attribute> {
    let names = [&node.spec.annotations.name, &node.description.hostname].into_iter();
    let names = names.filter(|name| !name.is_empty()).map(|name| name.to_ascii_lowercase());
    let volumes = node.volumes.iter().map(|volume| Attribute::Reports(volume.name.clone()));
    let unreported = (node.unreported_since != 0).then_some(Attribute::Unreported);
    names.map(Attribute::NodeName).chain(volumes).chain(unreported).collect()
}

pub(crate) fn of_service(service: &Service) -> Vec<Attribute> {
    let spec = &service.spec;
    let names = spec.depends_on.iter().map(|it| it.service.as_str()).chain(spec.task.primary());
    let mounts = spec.task.container().into_iter().flat_map(|container| &container.mounts);
    let sources = mounts.filter(|it| it.kind == MountKind::Volume).map(|it| &it.source);
    let follows = names.map(|name| Attribute::Follows(name.to_ascii_lowercase()));
    let joins = possible_primaries(service).map(|it| Attribute::MayJoin(it.to_ascii_lowercase()));
    let folders = FolderUse::of_spec(spec).map(|it| Attribute::FoldersIn(it.stack.to_owned()));
    let stack = spec.annotations.stack();
    let removal = service.removal.as_ref().map(|_| Attribute::PendingRemoval(stack.to_owned()));
    let requires_login = spec.annotations.fields.route_options.login_count() > 0;
    let login = requires_login.then_some(Attribute::RequiresLogin);
    let sources = sources.map(|name| of_source(name));
    let own = iter::once(Attribute::InStack(stack.to_owned())).chain(folders).chain(removal);
    let mut all: Vec<_> = own.chain(follows).chain(joins).chain(login).chain(sources).collect();
    for folder in HostFolder::all(&spec.task) {
        all.extend(Path::new(&folder.path).ancestors().map(|it| Attribute::Binds(it.to_owned())));
    }
    all
}

fn of_source(name: &str) -> Attribute {
    match name.split_once("{{") {
        None => Attribute::Source(name.to_owned()),
        // `{{-` removes the blanks before it.
        Some((prefix, _)) => Attribute::SourcePrefix(prefix.trim_end().to_owned()),
    }
}

/// A deployer can make an update fail, whose rollback attaches the sidecar again.
pub(crate) fn possible_primaries(sidecar: &Service) -> impl Iterator<Item = &str> {
    let previous = if sidecar.deployer.is_empty() { None } else { sidecar.previous_spec() };
    sidecar.spec.task.primary().into_iter().chain(previous.and_then(|it| it.task.primary()))
}

pub(crate) fn of_task(task: &Task) -> Vec<Attribute> {
    if !task.may_run() {
        return Vec::new();
    }
    task.volumes.iter().map(|volume| Attribute::Mounts(volume.mount.name.clone())).collect()
}

pub(crate) fn of_volume(volume: &Volume) -> Vec<Attribute> {
    let moved = volume.activity.spare.moved().map(|(node, ..)| node);
    let nodes = moved.chain(volume.node).chain(volume.operations().map(|it| it.node));
    let folder = volume.folder.as_ref().map(|it| Attribute::Folder(it.path.as_str().into()));
    nodes.map(Attribute::Concerns).chain(folder).collect()
}

impl Tables {
    pub(crate) fn reindex_attributes(
        &mut self,
        object: ObjectId,
        old: Vec<Attribute>,
        new: Vec<Attribute>,
    ) {
        if old == new {
            return;
        }
        for attribute in old {
            self.attributes.remove(&(attribute, object));
        }
        for attribute in new {
            self.attributes.insert((attribute, object), ());
        }
    }

    fn having(&self, attribute: Attribute) -> impl Iterator<Item = &ObjectId> {
        let first = (attribute.clone(), ObjectId::Cluster(ClusterId::MIN));
        let last = (attribute, ObjectId::Certificate(CertificateId::MAX));
        self.attributes.range(first, last).map(|((_, object), ())| object)
    }

    fn nodes_having(&self, attribute: Attribute) -> impl Iterator<Item = &Node> {
        self.having(attribute).filter_map(|object| match object {
            ObjectId::Node(id) => self.nodes.get(id).map(Arc::as_ref),
            _ => None,
        })
    }

    pub(crate) fn services_having(&self, attribute: Attribute) -> impl Iterator<Item = &Service> {
        self.having(attribute).filter_map(|object| match object {
            ObjectId::Service(id) => self.services.get(id).map(Arc::as_ref),
            _ => None,
        })
    }

    /// See [`Snapshot::followers`].
    pub(crate) fn followers<'t>(
        &'t self,
        name: &str,
    ) -> impl Iterator<Item = &'t Service> + use<'t> {
        self.services_having(Attribute::Follows(name.to_ascii_lowercase()))
    }

    /// The services that have this name among their [`possible_primaries`].
    pub(crate) fn possible_sidecars<'t>(
        &'t self,
        name: &str,
    ) -> impl Iterator<Item = &'t Service> + use<'t> {
        self.services_having(Attribute::MayJoin(name.to_ascii_lowercase()))
    }

    /// The services with a volume mount whose source equals this one up to its first placeholder.
    pub(crate) fn services_mounting<'t>(
        &'t self,
        source: &str,
    ) -> impl Iterator<Item = &'t Service> + use<'t> {
        self.services_having(of_source(source))
    }

    /// See [`Snapshot::tasks_mounting`].
    pub(crate) fn tasks_mounting<'t>(
        &'t self,
        name: &str,
    ) -> impl Iterator<Item = &'t Arc<Task>> + use<'t> {
        self.having(Attribute::Mounts(name.to_owned())).filter_map(|object| match object {
            ObjectId::Task(id) => self.tasks.get(id),
            _ => None,
        })
    }

    /// See [`Snapshot::volumes_concerning`].
    pub(crate) fn volumes_concerning(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        self.volumes_having(Attribute::Concerns(node))
    }

    /// See [`Snapshot::folder_volumes`].
    pub(crate) fn folder_volumes(&self, path: &str, stack: &str) -> Vec<&Volume> {
        let above = Path::new(path).ancestors().map(|it| Attribute::Folder(it.to_owned()));
        let volumes = above.flat_map(|it| self.volumes_having(it)).map(Arc::as_ref);
        volumes.filter(|it| it.holds(path, stack)).collect()
    }

    fn volumes_having(&self, attribute: Attribute) -> impl Iterator<Item = &Arc<Volume>> {
        self.having(attribute).filter_map(|object| match object {
            ObjectId::Volume(id) => self.volumes.get(id),
            _ => None,
        })
    }
}

impl Snapshot {
    /// The nodes whose name or host name is the host name of `node`, in any ASCII case.
    pub fn namesakes<'s>(&'s self, node: &Node) -> impl Iterator<Item = &'s Node> + use<'s> {
        let name = node.description.hostname.to_ascii_lowercase();
        self.tables().nodes_having(Attribute::NodeName(name))
    }

    /// The nodes that report a volume of that name.
    pub fn nodes_reporting<'s>(&'s self, name: &str) -> impl Iterator<Item = &'s Node> + use<'s> {
        self.tables().nodes_having(Attribute::Reports(name.to_owned()))
    }

    /// The nodes that have not reported their volumes since a restore of the cluster.
    pub fn unreported_nodes(&self) -> impl Iterator<Item = &Node> {
        self.tables().nodes_having(Attribute::Unreported)
    }

    /// The sidecars of the service with that name, and the services that depend on it.
    pub fn followers<'s>(&'s self, name: &str) -> impl Iterator<Item = &'s Service> + use<'s> {
        self.tables().followers(name)
    }

    /// The services of a stack. The empty name selects those outside of any stack.
    pub fn services_in<'s>(&'s self, stack: &str) -> impl Iterator<Item = &'s Service> + use<'s> {
        self.tables().services_having(Attribute::InStack(stack.to_owned()))
    }

    /// The services of a stack that wait for their removal.
    pub fn pending_removals<'s>(
        &'s self,
        stack: &str,
    ) -> impl Iterator<Item = &'s Service> + use<'s> {
        self.tables().services_having(Attribute::PendingRemoval(stack.to_owned()))
    }

    /// The services whose routes require a login.
    pub fn services_with_login(&self) -> impl Iterator<Item = &Service> {
        self.tables().services_having(Attribute::RequiresLogin)
    }

    /// The services that may mount a volume of that name in some slot: by that name, by a name with
    /// placeholders, by the path of its host folder, or as an anonymous volume, whose name begins with that of its
    /// service and a dot.
    #[must_use]
    pub fn possible_users(&self, volume: &str) -> Vec<&Service> {
        let starts = (0..=volume.len()).filter_map(|end| volume.get(..end));
        let sources = starts.map(|start| Attribute::SourcePrefix(start.to_owned()));
        let folder = self.volume_by_name(volume).and_then(|it| it.folder.as_ref());
        let folder = folder.map(|it| Attribute::Binds(it.path.as_str().into()));
        let sources = sources.chain([Attribute::Source(volume.to_owned())]).chain(folder);
        let named = sources.flat_map(|source| self.tables().services_having(source));
        let prefixes = volume.match_indices('.').map(|(at, _)| &volume[..at]);
        let owners = prefixes.filter_map(|name| self.service_by_name(name)).map(Arc::as_ref);
        BTreeMap::from_iter(named.chain(owners).map(|it| (it.id, it))).into_values().collect()
    }

    /// Tasks on all nodes that mount a volume of that name, and may run.
    pub fn tasks_mounting<'s>(
        &'s self,
        name: &str,
    ) -> impl Iterator<Item = &'s Arc<Task>> + use<'s> {
        self.tables().tasks_mounting(name)
    }

    /// The volumes, on any node, that [hold](Volume::holds) a host folder of a service in `stack`. The innermost
    /// come first.
    #[must_use]
    pub fn folder_volumes(&self, path: &str, stack: &str) -> Vec<&Volume> {
        self.tables().folder_volumes(path, stack)
    }

    /// The volumes that are on the node, have moved from it, or have an operation there.
    pub fn volumes_concerning(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        self.tables().volumes_concerning(node)
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::mount::Mount;
    use swarm_types::spec::service::{Dependency, ServiceSpec};
    use swarm_types::spec::task::TaskRuntime;
    use swarm_types::{Change, ServiceId};

    use super::*;
    use crate::State;

    fn id(name: &str) -> ServiceId {
        format!("{name:0>25}").parse().unwrap()
    }

    fn spec(name: &str, volume: &str, awaited: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        name.clone_into(&mut spec.annotations.name);
        spec.depends_on = vec![Dependency { service: awaited.to_owned(), ..Dependency::default() }];
        if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            let kind = MountKind::Volume;
            let source = volume.to_owned();
            container.mounts = vec![Mount { kind, source, ..Mount::default() }];
        }
        spec
    }

    fn names<'s>(services: impl IntoIterator<Item = &'s Service>) -> Vec<&'s str> {
        services.into_iter().map(|it| it.spec.annotations.name.as_str()).collect()
    }

    #[test]
    fn queries_visit_only_the_services_concerned() {
        let create = |(name, volume, awaited): (&str, &str, &str)| {
            Change::CreateService(Box::new(Service::new(id(name), spec(name, volume, awaited))))
        };
        let all = [("a", "pg", "DB"), ("b", "logs", "db"), ("c", "v{{.Task.Slot}}", "web")];
        let view = State::new().snapshot().after(&all.map(create)).unwrap();

        assert_eq!(names(view.followers("Db")), ["a", "b"]);
        assert_eq!(names(view.possible_users("pg")), ["a"]);
        assert_eq!(names(view.possible_users("v7")), ["c"]);
        assert_eq!(names(view.possible_users("b.1.data")), ["b"]);

        let update = Change::UpdateService(id("a"), Box::new(spec("a", "logs", "web")));
        let view = view.after(&[update, Change::RemoveService(id("c"))]).unwrap();

        assert_eq!(names(view.followers("db")), ["b"]);
        assert_eq!(names(view.followers("web")), ["a"]);
        assert!(view.possible_users("pg").is_empty() && view.possible_users("v7").is_empty());
    }
}
