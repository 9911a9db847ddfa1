//! Authorization of calls, reads and writes by role. This crate does no I/O.
//!
//! [`authorize`] decides every [`Action`], and denies by default. It has two callers:
//!
//! - The node's gate finds each gRPC call with [`call`]. It then checks the request (`requests`), and
//!   filters the objects of the answers (`answers`) and their fields (`visible`). The same table says
//!   what the gate writes to the audit log (`audit`).
//! - Admission checks each write by its effect on the state (`write`). So all calls have the same rules.
//!
//! `ownership` decides which objects belong to a deployer. `service` has the rules for service specs.
//! [`exposure_refusal`] keeps an admin's container from giving host access to a deployer.
//! `docs/decisions/0009-gate.md` has the reasons.

#![warn(missing_docs)]

mod answers;
mod audit;
mod caller;
mod calls;
mod denied;
mod exposure;
mod ownership;
mod registry;
mod requests;
mod service;
mod visible;
mod write;

use swarm_state::{Event, Snapshot};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Object, Role, Template};

pub use audit::{Audit, Describe, Names, Subject};
pub use caller::Caller;
pub use calls::{CALLS, Call, Context, Filter, call};
pub use denied::Denied;
use denied::Grant;
pub use exposure::exposure_refusal;
use ownership::Ownership;
pub use visible::{HIDDEN, is_variable_name, object_for_viewer, service_for_viewer};

/// Something that a caller wants to do, with its object.
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    /// To call a gRPC method. Other actions check the objects of the request.
    Call(&'a Call),
    /// To see the objects of a stack. The empty name stands for objects without a stack.
    Read(&'a str),
    /// To deploy a stack or roll it back. The write is checked too.
    Change(&'a str),
    /// To name this secret or config in a deploy, which compares its data.
    Define(&'a Object),
    /// To give a secret or config other data or labels.
    ChangePayload(&'a Object, &'a Snapshot),
    /// To run commands in a task, send it signals, or copy its files.
    Enter(&'a Template, &'a Snapshot),
    /// To export, replace or remove the data of the volume with this name.
    UseVolume(&'a str, &'a Snapshot),
    /// To let nodes connect to the registry of this image.
    UseImage(&'a str),
    /// To run a Dockerfile on a node.
    Build,
    /// To have managers restore earlier specs of services.
    Restore {
        /// The state before.
        before: &'a Snapshot,
        /// The state after.
        after: &'a Snapshot,
        /// For each service its present spec, unless it was removed, and its earlier spec.
        specs: &'a [(Option<&'a ServiceSpec>, &'a ServiceSpec)],
    },
    /// To write the state. `events` lead from `before` to `after`.
    Write {
        /// The state before.
        before: &'a Snapshot,
        /// The state after.
        after: &'a Snapshot,
        /// The changed objects, in order.
        events: &'a [Event],
    },
}

/// Decides whether the caller may do the action.
///
/// # Errors
///
/// The refusal, which names the role, the missing right, and the command that grants it.
pub fn authorize(caller: &Caller, action: Action<'_>) -> Result<(), Denied> {
    if caller.is_admin() {
        return Ok(());
    }
    match action {
        Action::Call(call) if caller.rights.role >= call.role => Ok(()),
        Action::Call(call) => {
            let instead = call.alternative.map(|it| format!("; {it}")).unwrap_or_default();
            Err(caller.deny(format!("call {}{instead}", call.name), Grant::Role(call.role)))
        }
        Action::Read(stack) if caller.rights.stacks.contains(stack) => Ok(()),
        Action::Read("") => Err(caller.deny("read objects without a stack", Grant::AllStacks)),
        Action::Read(stack) => Err(caller.deny(format!("read stack {stack}"), Grant::Stack(stack))),
        _ if caller.rights.role < Role::Deployer => {
            Err(caller.deny("change or enter anything", Grant::Role(Role::Deployer)))
        }
        Action::Change(stack) => ownership::check_stack(caller, "objects", stack),
        Action::Define(payload) => {
            let kind = payload.id().kind();
            let name = &payload.annotations().name;
            ownership::check_owner(caller, kind, name, payload.stack())?;
            ownership::check_source(caller, payload.fork_source())
        }
        Action::ChangePayload(payload, state) => {
            Ownership::new(caller, state).check_payload(payload)
        }
        Action::Enter(task, state) => service::check_enter(&Ownership::new(caller, state), task),
        Action::UseVolume(name, state) => Ownership::new(caller, state).check_volume_data(name),
        Action::UseImage(image) => registry::check(caller, image),
        Action::Build if caller.rights.may_build => Ok(()),
        Action::Build => Err(caller.deny("build on a node", Grant::Builds)),
        Action::Restore { before, after, specs } => {
            let own = Ownership::new(caller, before);
            specs.iter().try_for_each(|(present, target)| {
                service::check_restore(&own, after, *present, target)
            })
        }
        Action::Write { before, after, events } => {
            write::check(&Ownership::new(caller, before), after, events)
        }
    }
}
