//! Authorization: what each role may call, see and write. Does no I/O.
//!
//! [`authorize`] decides every [`Action`]. What it does not allow is refused. It has two callers:
//!
//! - The gate of a node looks each gRPC call up with [`call`]. That checks the request (`requests`),
//!   and removes from the answers what the caller may not see (`answers`, `redact`).
//! - A manager checks each write as a whole, by its effect on the state (`write`). So no call can
//!   reach further than another one.
//!
//! `ownership` says which objects are a deployer's, and `service` which specs it may write.
//! `docs/decisions/0030-access.md` has the reasons.

#![warn(missing_docs)]

mod answers;
mod caller;
mod calls;
mod denied;
mod host_powers;
mod ownership;
mod redact;
mod registry;
mod requests;
mod service;
mod write;

use swarm_state::{Event, Snapshot};
use swarm_types::{Object, Role, Template};

pub use caller::Caller;
pub use calls::{CALLS, Call, Context, Filter, call};
pub use denied::Denied;
use denied::Grant;
pub use host_powers::{HostPower, host_powers, service_host_powers};
use ownership::Ownership;

/// Something that a caller wants to do, with its object.
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    /// To make a call, whatever its objects are.
    Call(&'a Call),
    /// To see the objects of a stack. The empty name stands for objects without a stack.
    Read(&'a str),
    /// To deploy a stack or roll it back. The write is checked too.
    Change(&'a str),
    /// To give a secret or config other data or labels, or to remove it.
    ChangePayload(&'a Object, &'a Snapshot),
    /// To run commands in a task, send it signals, or copy its files.
    Enter(&'a Template, &'a Snapshot),
    /// To export, replace or remove the data of the volume with this name.
    UseVolume(&'a str, &'a Snapshot),
    /// To let nodes connect to the registry of this image.
    UseImage(&'a str),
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
        Action::ChangePayload(payload, state) => {
            Ownership::new(caller, state).check_payload(payload)
        }
        Action::Enter(task, state) => service::check_enter(&Ownership::new(caller, state), task),
        Action::UseVolume(name, state) => Ownership::new(caller, state).check_volume_data(name),
        Action::UseImage(image) => registry::check(caller, image),
        Action::Write { before, after, events } => {
            write::check(&Ownership::new(caller, before), after, events)
        }
    }
}
