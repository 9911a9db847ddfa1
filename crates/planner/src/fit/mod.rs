//! Whether a node can run a task.
//!
//! The scheduler asks this for each pending task, and volume operations ask it before they move data to a node.
//! [`requirements`] reads what a task needs, [`node_info`] counts what a node has in use, and [`filter`] compares
//! them. [`services`] asks the same for all tasks of several services.

pub(crate) mod filter;
pub(crate) mod generic;
pub(crate) mod node_info;
pub(crate) mod requirements;
pub(crate) mod services;
pub(crate) mod volume_rule;
