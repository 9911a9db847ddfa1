//! Checks assignment messages before they are applied.
//!
//! An incremental message must follow the message before it. No message may be older than the
//! newest one that this node applied, in this session or an earlier one. This rejects a manager
//! whose replica lags, and a manager that missed a forced new cluster and still has the old epoch.

use swarm_proto::shared::TemplateReader;
use swarm_proto::v1::assignment_update::Update;
use swarm_proto::v1::assignments_message::Kind;
use swarm_proto::v1::task::Template;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::{ObjectId, Sensitive, Task};

use crate::assignment::{
    AppliedIndex, Assignment, Extent, NetworkChanges, Payload, PayloadChanges, Unreadable,
};

/// Why a message is rejected.
#[derive(Debug, thiserror::Error)]
pub enum RejectedAssignment {
    /// A message was lost: this one does not apply to the previous one.
    #[error("an assignment is missing: this one applies to {applies_to:?}, the last was {last:?}")]
    Gap {
        /// Version that this message applies to.
        applies_to: String,
        /// Version of the previous message; `None` before the first.
        last: Option<String>,
    },
    /// The message is older than the newest one that this node applied.
    #[error("stale assignment: {given:?} after {applied:?} was applied")]
    Stale {
        /// Epoch and log index of the message.
        given: AppliedIndex,
        /// The newest applied index.
        applied: AppliedIndex,
    },
    /// This version does not know the kind of the message.
    #[error("an assignment of an unknown kind: this node may have to be upgraded")]
    Unknown,
    /// An id, a secret or a config in the message cannot be read.
    #[error("unreadable assignment: {0}")]
    Unreadable(#[from] DecodeError),
}

/// One stream of assignments.
#[derive(Debug, Default)]
pub struct AssignmentStream {
    last: Option<String>,
}

impl AssignmentStream {
    /// Checks and reads a message, and raises `applied` to its index.
    ///
    /// # Errors
    ///
    /// [`RejectedAssignment`]; the caller must not apply any part of the message.
    pub fn read(
        &mut self,
        message: v1::AssignmentsMessage,
        applied: &mut AppliedIndex,
    ) -> Result<Assignment, RejectedAssignment> {
        let given = AppliedIndex { epoch: message.epoch, index: message.applied_index };
        if given < *applied {
            return Err(RejectedAssignment::Stale { given, applied: *applied });
        }
        let kind = message.kind();
        if kind == Kind::Incremental && self.last.as_ref() != Some(&message.applies_to) {
            let applies_to = message.applies_to;
            let last = self.last.clone();
            return Err(RejectedAssignment::Gap { applies_to, last });
        }
        let results_in = message.results_in.clone();
        let mut assignment = assignment(kind, message)?;
        // A node has epoch 0 until it applies its first assignment.
        if assignment.extent == Extent::Everything
            && applied.epoch != 0
            && given.epoch > applied.epoch
        {
            assignment.extent = Extent::Anew;
        }
        self.last = Some(results_in);
        *applied = given;
        Ok(assignment)
    }
}

fn assignment(
    kind: Kind,
    message: v1::AssignmentsMessage,
) -> Result<Assignment, RejectedAssignment> {
    let extent = match kind {
        Kind::Complete => Extent::Everything,
        Kind::Incremental => Extent::Changes,
        Kind::Unspecified => return Err(RejectedAssignment::Unknown),
    };
    let mut tasks = Vec::new();
    let mut unreadable = Vec::new();
    let mut removed = Vec::new();
    let mut networks = NetworkChanges::default();
    let mut payloads = PayloadChanges::default();
    let mut skipped = 0;
    let templates: Vec<_> = message.templates.into_iter().map(template).collect();
    for update in message.updates {
        match update.update {
            Some(Update::Removed(task)) => removed.push(field::id(&task, "removed")?),
            Some(Update::Task(task)) => {
                let id = field::id(&task.id, "task.id")?;
                match read(&templates, task) {
                    Ok(task) => tasks.push(task),
                    Err(error) => unreadable.push(Unreadable { task: id, why: error.to_string() }),
                }
            }
            Some(Update::NetworkKeys(it)) => {
                let keys = it.keys.into_iter().map(TryInto::try_into);
                networks.keys = Some(keys.collect::<Result<_, DecodeError>>()?);
            }
            Some(Update::Proxy(update)) => networks.proxy = Some(update),
            Some(Update::Network(update)) => networks.received.push(update),
            Some(Update::NetworkRemoved(id)) => {
                networks.removed.push(field::id(&id, "network_removed")?);
            }
            Some(Update::Secret(it)) => {
                let id = ObjectId::Secret(field::id(&it.id, "secret")?);
                payloads.received.push(payload(id, it)?);
            }
            Some(Update::Config(it)) => {
                let id = ObjectId::Config(field::id(&it.id, "config")?);
                payloads.received.push(payload(id, it)?);
            }
            Some(Update::SecretRemoved(id)) => {
                payloads.removed.push(ObjectId::Secret(field::id(&id, "secret_removed")?));
            }
            Some(Update::ConfigRemoved(id)) => {
                payloads.removed.push(ObjectId::Config(field::id(&id, "config_removed")?));
            }
            None => skipped += 1,
        }
    }
    if skipped > 0 {
        tracing::warn!(skipped, "skipped assignments of a newer kind: upgrade this node");
    }
    Ok(Assignment { extent, tasks, unreadable, removed, networks, payloads })
}

fn payload(id: ObjectId, it: v1::Payload) -> Result<Payload, DecodeError> {
    let data: Sensitive = field::part(it.data, "data")?;
    Ok(Payload { id, name: it.name, data, templating: it.templating })
}

/// A reader for one template, so that an unreadable template fails only its own tasks.
fn template(template: v1::Template) -> Result<TemplateReader, DecodeError> {
    TemplateReader::new(vec![template])
}

fn read(
    templates: &[Result<TemplateReader, DecodeError>],
    mut task: v1::Task,
) -> Result<Task, DecodeError> {
    let Some(Template::Shared(position)) = &mut task.template else {
        return Task::try_from(task);
    };
    let at = usize::try_from(std::mem::take(position)).ok();
    match at.and_then(|at| templates.get(at)) {
        Some(Ok(template)) => template.task(task),
        Some(Err(error)) => Err(error.clone()),
        None => TemplateReader::default().task(task),
    }
}

#[cfg(test)]
mod tests;
