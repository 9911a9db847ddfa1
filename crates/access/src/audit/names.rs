//! Finds the names for the ids in a request. An id says little once its object is gone.

use std::str::FromStr;

use swarm_proto::field;
use swarm_state::Snapshot;
use swarm_types::TaskId;
use swarm_types::spec::Annotations;

use super::Subject;
use crate::ownership::{fork_source_of_stack, tracked_volume};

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
        subject: impl FnOnce(&Snapshot, I) -> Option<Subject>,
    ) -> Subject {
        let found = self.state.and_then(|state| subject(state, field::id(id, "id").ok()?));
        let found = found.filter(|it| !it.object.is_empty());
        found.unwrap_or_else(|| Subject::new(String::from_utf8_lossy(id).into_owned()))
    }

    pub(crate) fn stack(&self, name: String) -> Subject {
        let source = self.state.map_or("", |state| fork_source_of_stack(state, &name));
        Subject::new(name).in_fork_of(source)
    }

    pub(crate) fn service(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(named(&state.service(&id)?.spec.annotations)))
    }

    pub(crate) fn secret(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(named(&state.secret(&id)?.spec.annotations)))
    }

    pub(crate) fn config(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(named(&state.config(&id)?.spec.annotations)))
    }

    pub(crate) fn network(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(named(&state.network(&id)?.spec.annotations)))
    }

    pub(crate) fn volume(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(named(&state.volume(&id)?.annotations)))
    }

    /// A volume, or a copy of one.
    pub(crate) fn named_volume(&self, name: String) -> Subject {
        let volume = self.state.and_then(|state| tracked_volume(state, &name));
        Subject::new(name).in_fork_of(volume.map_or("", |it| it.annotations.fork_source()))
    }

    pub(crate) fn user(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(Subject::new(state.user(&id)?.name().to_owned())))
    }

    pub(crate) fn node(&self, id: &[u8]) -> Subject {
        self.find(id, |state, id| Some(Subject::new(state.node(&id)?.description.hostname.clone())))
    }

    /// The copy of a volume on a node. An empty id stands for the node of the call.
    pub(crate) fn node_volume(&self, name: String, node: &[u8]) -> Subject {
        if node.is_empty() {
            return self.named_volume(name);
        }
        self.named_volume(name).with(format!("on {}", self.node(node).object))
    }

    /// A task, whose name begins with that of its service, or a plain container.
    pub(crate) fn container(&self, id: &[u8]) -> Subject {
        let known = self.find(id, |state, id| {
            let task = state.task(&id)?;
            let source = task.template.service_annotations.fork_source();
            Some(Subject::new(task.name()).in_fork_of(source))
        });
        match field::id(id, "id").ok().and_then(self.local_container) {
            Some(object) => Subject { object, ..known },
            None => known,
        }
    }
}

fn named(object: &Annotations) -> Subject {
    Subject::new(object.name.clone()).in_fork_of(object.fork_source())
}
