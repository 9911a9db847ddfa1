//! Authorization: what each role may call, see and write. Does no I/O.

mod caller;
mod calls;
mod host_powers;

pub use caller::Caller;
pub use calls::{Call, call};
pub use host_powers::{HostPower, host_powers, service_host_powers};
