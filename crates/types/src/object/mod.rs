//! Objects of the cluster: the user's spec, values that the system derives from it, and observed
//! state.

pub mod cluster;
pub mod deployment;
pub mod host_facts;
pub mod job;
pub mod network;
pub mod node;
pub mod secret;
pub mod service;
pub mod task;
pub mod user;
pub mod volume;
pub mod volume_job;
pub mod volume_operation;

use crate::Timestamp;

/// Versions and times of an object. A version is the index of the log entry that wrote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Meta {
    /// Last write of any kind; what users see.
    pub version: u64,
    /// Last write of the spec; what a user's update is checked against.
    pub spec_version: u64,
    /// Last write by a decision of a manager; what a plan is checked against.
    pub decided_version: u64,
    /// When the object was created.
    pub created_at: Timestamp,
    /// When it was last written.
    pub updated_at: Timestamp,
}
