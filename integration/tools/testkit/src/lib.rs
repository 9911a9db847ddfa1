//! What the tests of all crates share: [`Wait`] polls with a deadline, [`clock`] keeps timeouts
//! independent of the machine's speed, and [`objects`] builds the objects of a cluster.

pub mod clock;
pub mod objects;
mod wait;

pub use wait::{Observation, Wait, eventually, wanted};
