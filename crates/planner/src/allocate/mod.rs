//! Allocates from cluster-wide pools: subnets, VXLAN identifiers, addresses and published ports,
//! for networks, nodes, services and tasks.
//!
//! An address returns to its pool when the agent has confirmed the end of its task. The state
//! rejects an address, identifier or port that belongs to another object, so an outdated plan does
//! no harm. [`crate::plan::allocations`] has those of the current plan.

mod address;
mod network;
mod node;
mod service;
mod task;

pub use network::default_mtu;
pub(crate) use network::network;
pub(crate) use network::should_encrypt;
pub(crate) use node::node;
pub(crate) use service::{Allocated, service};
pub(crate) use task::{awaits_address, pending, task, tasks, yields_address};
