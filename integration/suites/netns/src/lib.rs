//! Clusters for tests, made and driven by `swarm dev` as a user would.
//!
//! A [`Cluster`] is removed when dropped, with the logs of its nodes kept if the test failed;
//! [`Traces`] says what of one is left on this machine.

mod cluster;
mod database;
mod disk;
mod dns;
mod http;
mod load;
mod pool;
mod probe;
mod repository;
mod traces;

pub use cluster::Cluster;
pub use database::{Database, POSTGRES_IMAGE};
pub use disk::{Disk, FileSystem, Filler};
pub use dns::resolve;
pub use http::{get, http_server};
pub use load::Load;
pub use pool::{Pool, Sent};
pub use probe::Probe;
pub use repository::Repository;
pub use traces::Traces;
