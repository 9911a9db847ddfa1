//! Docker's conventions for HTTP: versions in paths, error bodies, and streams.

pub(crate) mod body;
pub(crate) mod error;
pub(crate) mod hijack;
pub(crate) mod path;
pub(crate) mod query;
pub(crate) mod reply;
pub(crate) mod stream;
pub(crate) mod websocket;

pub use error::ApiError;
