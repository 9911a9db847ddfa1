//! Foresees which database servers a node would keep apart, by the same [`Server`] that the node asks.

use std::cell::OnceCell;

use swarm_state::Snapshot;
use swarm_types::database::Server;
use swarm_types::object::storage::Storage;
use swarm_types::{Service, ServiceKind};

use super::{Data, Write, written};
use crate::facts::known_image::known_server;
use crate::facts::mounts::Mounter;

/// The servers of one state. It has no index of them, so all services are read once, and only for a server.
pub(crate) struct Servers<'v> {
    view: &'v Snapshot,
    all: OnceCell<Vec<ServerData<'v>>>,
}

/// Some files that may hold the data of a server.
struct ServerData<'v> {
    service: &'v Service,
    server: Server,
    storage: Storage,
}

impl<'v> Servers<'v> {
    pub(crate) const fn new(view: &'v Snapshot) -> Self {
        Self { view, all: OnceCell::new() }
    }

    /// The other servers that would open the same data as this write of `service`, each with its files.
    pub(crate) fn rivals(
        &self,
        service: &'v Service,
        data: &Data,
        write: &Write,
    ) -> Vec<(&'v Service, Storage)> {
        let Some(server) = lasting_server(self.view, service) else { return Vec::new() };
        let mut rivals = Vec::new();
        for own in ServerData::of(service, &server, data, write) {
            let others = self.all().iter().filter(|it| it.service.id != service.id);
            let found = others.filter(|other| own.is_contested_by(other));
            rivals.extend(found.map(|other| (other.service, other.storage.clone())));
        }
        rivals
    }

    fn all(&self) -> &[ServerData<'v>] {
        self.all.get_or_init(|| {
            let mut all = Vec::new();
            for service in self.view.services() {
                let Some(server) = lasting_server(self.view, service) else { continue };
                for (data, write) in written(self.view, service.id, &service.spec) {
                    all.extend(ServerData::of(service, &server, &data, &write));
                }
            }
            all
        })
    }
}

impl<'v> ServerData<'v> {
    fn of(service: &'v Service, server: &Server, data: &Data, write: &Write) -> Vec<Self> {
        let mounter = Mounter::of_service(service);
        let targets = write.targets.iter().filter(|target| server.keeps_data_at(target));
        let storage = targets.map(|target| mounter.storage(data, target, write.slot));
        storage.map(|storage| Self { service, server: server.clone(), storage }).collect()
    }

    fn is_contested_by(&self, other: &Self) -> bool {
        let is_same_data = if self.server.shares_subfolders_with(&other.server) {
            self.storage.overlaps(&other.storage)
        } else {
            self.storage.contains(&other.storage) && other.storage.contains(&self.storage)
        };
        is_same_data && self.server.is_rival_of(&other.server)
    }
}

/// A job may run while the other server is down, as an upgrade of its files does. Only its node can tell.
fn lasting_server(view: &Snapshot, service: &Service) -> Option<Server> {
    if service.spec.mode.is_job() || service.kind == ServiceKind::OneShot {
        return None;
    }
    known_server(view, service.id, &service.spec.task)
}
