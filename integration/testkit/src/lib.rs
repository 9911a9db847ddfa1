//! What the tests of all crates share: [`Wait`] polls with a deadline, and [`objects`] builds the
//! objects of a cluster.

pub mod objects;
mod wait;

pub use wait::{Observation, Wait, eventually, wanted};

/// Whether the list of known failures has a line for `name`. The test of a listed case runs it, and
/// asserts that it still fails.
#[must_use]
pub fn is_known_failure(name: &str) -> bool {
    // Read at run time: an edit of the list must not rebuild all tests.
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../guarantees/known-failures.txt");
    let list = std::fs::read_to_string(path).unwrap_or_else(|why| panic!("read {path}: {why}"));
    list.lines().filter_map(|line| line.split_once(':')).any(|(listed, _)| listed == name)
}
