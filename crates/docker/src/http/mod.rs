//! Docker's conventions for HTTP: versions in paths, error bodies, and streams. The web page of
//! managers uses [`connections`] and [`stream`] too.

pub(crate) mod body;
pub mod connections;
pub(crate) mod error;
pub(crate) mod hijack;
pub(crate) mod path;
pub(crate) mod query;
pub(crate) mod reply;
pub mod stream;

pub use error::ApiError;
