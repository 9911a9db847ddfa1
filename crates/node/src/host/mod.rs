//! What `swarm daemon` does to its host without starting a node: `--check`, `--purge` and
//! `--stop-tasks`. A lock on the host allows one daemon at a time. [`node_check`] is for `swarm doctor`, while the
//! node runs.

mod admission_check;
pub(crate) mod check;
mod encryption_probe;
pub(crate) mod instance_lock;
pub(crate) mod log_writer;
pub(crate) mod node_check;
pub(crate) mod purge;
pub(crate) mod stop_tasks;
pub(crate) mod trial;
