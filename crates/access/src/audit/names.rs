//! Finds the names for the ids in a request. An id says little once its object is gone.

use std::str::FromStr;

use swarm_proto::field;
use swarm_state::Snapshot;
use swarm_types::TaskId;

use super::Subject;

/// What a node knows when a call begins.
#[derive(Clone, Copy)]
pub struct Names<'a> {
    /// The state of the cluster; `None` on a node without a running manager.
    pub state: Option<&'a Snapshot>,
    /// Finds the name of a task or a plain container on the node.
    pub local_container: &'a dyn Fn(TaskId) -> Option<String>,
}

impl Names<'_> {
    fn find<I: FromStr>(
        &self,
        id: &[u8],
        name: impl FnOnce(&Snapshot, I) -> Option<String>,
    ) -> Subject {
        let found = self.state.and_then(|state| name(state, field::id(id, "id").ok()?));
        let found = found.filter(|it| !it.is_empty());
        Subject::new(found.unwrap_or_else(|| String::from_utf8_lossy(id).into_owned()))
    }

    pub(crate) fn service(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(state.service(&id)?.spec.annotations.name.clone()))
    }

    pub(crate) fn secret(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(state.secret(&id)?.spec.annotations.name.clone()))
    }

    pub(crate) fn config(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(state.config(&id)?.spec.annotations.name.clone()))
    }

    pub(crate) fn network(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(state.network(&id)?.spec.annotations.name.clone()))
    }

    pub(crate) fn volume(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(state.volume(&id)?.name().to_owned()))
    }

    pub(crate) fn user(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(state.user(&id)?.name().to_owned()))
    }

    pub(crate) fn node(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(state.node(&id)?.description.hostname.clone()))
    }

    /// The copy of a volume on a node. An empty id stands for the node of the call.
    pub(crate) fn node_volume(&self, name: String, node: &[u8]) -> Subject {
        if node.is_empty() {
            return Subject::new(name);
        }
        Subject::new(name).with(format!("on {}", self.node(node).object))
    }

    /// A task, whose name begins with that of its service, or a plain container.
    pub(crate) fn container(&self, id: &[u8]) -> Subject {
        let local = field::id(id, "id").ok().and_then(self.local_container);
        local.map_or_else(|| self.find(id, |state, id| Some(state.task(&id)?.name())), Subject::new)
    }
}
