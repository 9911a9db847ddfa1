//! Docker's API for a swarm and its tasks, compatible with the stock clients.
//!
//! A [`Server`] answers connections, each in the name of one principal. Its handlers act through a
//! client of the node with that principal, so the node decides what they may do and see.
//!
//! The table of all endpoints is in [`routes`], and `api` has a file for each kind of object. The crate
//! `swarm-docker-json` reads requests and shows objects.

mod api;
#[cfg(test)]
mod documentation;
mod host;
mod http;
mod routes;
mod server;

use swarm_docker_json::{read, schema, view};

pub use http::ApiError;
pub use routes::{Endpoint, Support, endpoints};
pub use server::{Installation, Node, Server};
