//! Reviews a changed spec for conflicts with the state and with hosts.
//!
//! Admission reviews what users submit. Updates and deployments review their automatic rollbacks, and get
//! warnings in place of refusals. All checks see only the [`effect`] of the changes. Start in [`conflicts`].

mod checks;
pub(crate) mod conflicts;
mod data_paths;
pub(crate) mod effect;
mod fixed_addresses;
mod hosts;
mod left_behind;
pub(crate) mod refusal;
pub(crate) mod rollback_rights;
pub(crate) mod route_auth;
pub(crate) mod scheduled_jobs;
pub(crate) mod second_writer;
