//! How the gRPC calls of a node's API are checked. [`CALLS`] has a row for each one.

mod table;

use std::sync::Arc;

use prost::Message;
use swarm_proto::field;
use swarm_state::Snapshot;
use swarm_types::rehearsal::fork_name;
use swarm_types::{Role, TaskId, Template};

use crate::audit::{Audit, Describe};
use crate::denied::Grant;
use crate::{Action, Caller, Denied, authorize, ownership, visible};
pub use table::CALLS;

/// Checks one encoded message. Returns the message to forward, or `None` to drop it.
pub type Filter = fn(&Context<'_>, &[u8]) -> Result<Option<Vec<u8>>, Denied>;

/// The rules for one call. The checks only apply to viewers and deployers.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// `SERVICE/METHOD`.
    pub name: &'static str,
    /// The lowest role that may make it.
    pub role: Role,
    /// Checks the first message of the request.
    pub request: Option<Filter>,
    /// Filters the objects in each message of the answer. [`Self::pass_answer`] applies it.
    pub answer: Option<Filter>,
    /// Advice in the refusal: another command that needs no higher role.
    pub alternative: Option<&'static str>,
    /// Whether the call gets an entry in the audit log. This applies to admins too.
    pub audit: Audit,
}

impl Call {
    /// Whether the caller's answers must go through [`Self::pass_answer`].
    #[must_use]
    pub fn filters_answers(&self, caller: &Caller) -> bool {
        caller.rights.role == Role::Viewer || (self.answer.is_some() && !caller.is_admin())
    }

    /// One message of the answer as the caller gets it, or `None` to drop it. A viewer gets only the
    /// fields that `visible/list.txt` lists, whatever the call.
    ///
    /// # Errors
    ///
    /// The message is about an object that the caller may not read, or cannot be decoded.
    pub fn pass_answer(&self, cx: &Context<'_>, message: &[u8]) -> Result<Option<Vec<u8>>, Denied> {
        let passed = match self.answer {
            Some(filter) => filter(cx, message)?,
            None => Some(message.to_vec()),
        };
        if cx.caller.rights.role > Role::Viewer {
            return Ok(passed);
        }
        passed.map(|it| visible::answer(cx.caller, self.name, &it)).transpose()
    }

    const fn new(name: &'static str, role: Role) -> Self {
        // A call that viewers may not make is logged unless its row says otherwise.
        let audit = if matches!(role, Role::Viewer) { Audit::IfRefused } else { Audit::Always };
        Self { name, role, request: None, answer: None, alternative: None, audit }
    }

    const fn audit(self, describe: Describe) -> Self {
        Self { audit: Audit::Described(describe), ..self }
    }

    const fn always_logged(self) -> Self {
        Self { audit: Audit::Always, ..self }
    }

    /// For a call that changes nothing, and returns neither secrets nor files.
    const fn unlogged(self) -> Self {
        Self { audit: Audit::IfRefused, ..self }
    }

    const fn alternative(self, text: &'static str) -> Self {
        Self { alternative: Some(text), ..self }
    }

    const fn request(self, filter: Filter) -> Self {
        Self { request: Some(filter), ..self }
    }

    const fn answer(self, filter: Filter) -> Self {
        Self { answer: Some(filter), ..self }
    }
}

/// The call with this path, such as `/swarm.v1.Control/ListServices`. Unknown calls are for admins.
#[must_use]
pub fn call(path: &str) -> &'static Call {
    static UNKNOWN: Call = Call::new("an unknown method", Role::Admin);
    let name = path.strip_prefix("/swarm.v1.");
    CALLS.iter().find(|call| Some(call.name) == name).unwrap_or(&UNKNOWN)
}

/// The caller, and what its node knows at the time of one message.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The caller.
    pub caller: &'a Caller,
    /// The state of the cluster; `None` on a node without a running manager.
    pub state: Option<&'a Snapshot>,
    /// Finds the template of a task that the node runs.
    pub local_task: &'a dyn Fn(TaskId) -> Option<Arc<Template>>,
}

impl Context<'_> {
    pub(crate) fn authorize(&self, action: Action<'_>) -> Result<(), Denied> {
        authorize(self.caller, action)
    }

    pub(crate) fn reads(&self, stack: &str) -> bool {
        self.authorize(Action::Read(stack)).is_ok()
    }

    /// Refuses data of `stack` unless the caller reads it, and also the fork source that is recorded with the
    /// data. That is empty for an ordinary stack. The logs of a rehearsal need only the right to its source.
    pub(crate) fn read_data(&self, stack: &str, fork_source: &str) -> Result<(), Denied> {
        if !fork_source.is_empty() && stack == fork_name(fork_source) {
            return self.authorize(Action::Read(fork_source));
        }
        self.authorize(Action::Read(stack))?;
        if fork_source.is_empty() { Ok(()) } else { self.authorize(Action::Read(fork_source)) }
    }

    /// Only a manager knows which data is a deployer's.
    pub(crate) fn state(&self) -> Result<&Snapshot, Denied> {
        let advice = Grant::Advice("use the socket of a manager");
        self.state.ok_or_else(|| self.caller.deny("change anything through a worker", advice))
    }

    pub(crate) fn template(&self, task: &[u8]) -> Option<Arc<Template>> {
        let id: TaskId = field::id(task, "task").ok()?;
        let known = self.state.and_then(|state| state.task(&id));
        known.map(|task| task.template.clone()).or_else(|| (self.local_task)(id))
    }

    /// Empty for a plain container, and for an unknown id.
    pub(crate) fn stack_of_task(&self, task: &[u8]) -> String {
        let template = self.template(task).filter(|it| it.service.is_some());
        template.map(|it| it.service_annotations.stack().to_owned()).unwrap_or_default()
    }

    /// Empty outside of a fork, and for an unknown id.
    pub(crate) fn fork_source_of_task(&self, task: &[u8]) -> String {
        let template = self.template(task);
        template.map(|it| it.service_annotations.fork_source().to_owned()).unwrap_or_default()
    }

    /// Empty for a volume that managers do not track.
    pub(crate) fn stack_of_volume(&self, name: &str) -> &str {
        self.state.map_or("", |state| ownership::stack_of_volume(state, name))
    }
}

/// The result of a function that checks or edits a message.
trait Verdict {
    /// Whether the message passes.
    fn passes(self) -> Result<bool, Denied>;
}

impl Verdict for () {
    fn passes(self) -> Result<bool, Denied> {
        Ok(true)
    }
}

impl Verdict for bool {
    fn passes(self) -> Result<bool, Denied> {
        Ok(self)
    }
}

impl Verdict for Result<(), Denied> {
    fn passes(self) -> Result<bool, Denied> {
        self.map(|()| true)
    }
}

/// Encoding the message again also drops the fields that this version does not know.
fn filter<T: Message + Default, V: Verdict>(
    encoded: &[u8],
    edit: impl FnOnce(&mut T) -> V,
) -> Result<Option<Vec<u8>>, Denied> {
    let mut message = T::decode(encoded).map_err(Denied::unreadable)?;
    Ok(edit(&mut message).passes()?.then(|| message.encode_to_vec()))
}
