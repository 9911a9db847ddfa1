//! Conversions between `swarm-types` and the messages, one file per kind of object.
//!
//! Encoding never fails. Decoding refuses values that this version does not know, and never
//! replaces them by a default. Whether a value is allowed is checked by the validation in
//! `swarm-types`.

mod alert;
mod certificate;
mod change;
mod cluster;
mod common;
mod container;
mod convergence;
mod deployment;
mod fault;
mod history;
mod labels;
mod mount;
mod network;
mod node;
mod object_id;
mod principal;
mod problem;
mod refusal;
mod rehearsal;
mod requests;
mod route;
mod secret;
mod service;
mod spare_copy;
pub(crate) mod task;
mod task_spec;
mod timeline;
mod user;
mod volume;
mod volume_operation;
