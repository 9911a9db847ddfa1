//! Docker's API for a swarm and its tasks, compatible with the stock clients.
//!
//! A [`Server`] answers connections, each in the name of one principal. Its handlers act through a
//! client of the node with that principal, so the node decides what they may do and see.
//!
//! The table of all endpoints is in [`routes`]; `api` has a file for each kind of object, `read`
//! turns Docker's JSON into specs, [`view`] objects into Docker's JSON. [`specs`] offers both
//! conversions to other crates. `schema` has the typed messages about containers, which serve both directions.

mod api;
#[cfg(test)]
mod documentation;
mod host;
pub mod http;
mod read;
mod routes;
mod schema;
mod server;
pub mod specs;
pub mod view;

pub use http::ApiError;
pub use routes::{Endpoint, Support, endpoints};
pub use server::{Node, Server};
