//! Serves HTTP/1 connections, for the Docker API, the web page, `/metrics` and ACME challenges.
//!
//! [`connections`] limits and serves the connections of a listener. [`stream`] has answers that are written
//! while the client reads them, and [`takeover`] gives a handler the raw connection. [`hangup`] notices that a
//! client has left.
#![warn(missing_docs)]

pub mod connections;
pub mod hangup;
pub mod stream;
pub mod takeover;
