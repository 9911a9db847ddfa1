//! What the tests of all crates share: [`Wait`] polls with a deadline, and [`objects`] builds the
//! objects of a cluster.

pub mod objects;
mod wait;

pub use wait::{Observation, Wait, eventually, wanted};
