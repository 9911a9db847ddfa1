//! The copies of a volume.
//!
//! [`status`] says whether tasks can use the current one, and [`pool`] whether it has snapshots. [`standby`] says
//! whether a failover can use the standby copy, and [`repository`] whether backups can be written. [`recovery`]
//! advises what to do without a node, and [`removal`] decides whether a volume may go.

pub(crate) mod pool;
pub(crate) mod recovery;
pub(crate) mod removal;
pub(crate) mod repository;
pub(crate) mod standby;
pub(crate) mod status;
