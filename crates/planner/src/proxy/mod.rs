//! The proxy, which serves the routes of services.
//!
//! [`service`] keeps it running, and [`retry`] repeats an update of it that has failed. [`route_status`] says
//! which routes it serves, and [`requests`] counts what visitors send to them.

pub(crate) mod requests;
mod retry;
pub(crate) mod route_status;
mod service;

pub use service::{ProxyRefusal, check_proxy};
pub(crate) use service::{failed_update, plan};
