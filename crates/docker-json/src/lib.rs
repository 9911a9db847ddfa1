//! Docker's JSON, to and from the objects of a swarm. No I/O.
//!
//! The Docker API answers with it, and the command line prints it for `inspect` and `--format`.
//!
//! [`read`] turns Docker's JSON into specs, and [`view`] turns objects into Docker's JSON. [`specs`] has both
//! directions for whole documents. [`schema`] has the typed messages, which serve both directions.
#![expect(clippy::missing_errors_doc, reason = "ReadError describes the errors of all readers")]

pub mod read;
pub mod schema;
pub mod specs;
pub mod view;
