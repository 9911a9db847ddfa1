//! Tests of the shape of this repository.
//!
//! [`floor`] is the one place that says which crate stands where; everything else here compares
//! the repository with it. There is nothing to use outside of the tests.

/// The floor a crate of the product stands on; an arrow may only point to a lower one.
///
/// `None` for what is not part of the product: tools and tests may use any floor.
#[must_use]
pub fn floor(package: &str) -> Option<u8> {
    Some(match package {
        "swarm-types" | "swarm-disk" | "swarm-http" | "swarm-supervisor" => 0,
        "swarm-proto" | "swarm-sled" | "swarm-storage" | "swarm-log-writer" | "swarm-buildkit" => 1,
        "swarm-state" | "swarm-crypto" | "swarm-compose" | "swarm-template" | "swarm-audit" => 2,
        "swarm-access" | "swarm-raft" | "swarm-net" | "swarm-runtime" | "swarm-client" => 3,
        "swarm-planner" => 4,
        "swarm-manager" | "swarm-agent" | "swarm-docker-json" | "swarm-cni" => 5,
        "swarm-node-services" | "swarm-dev" | "swarm-docker" | "swarm-import" | "swarm-ui" => 6,
        "swarm-node" => 7,
        "swarm" => 8,
        _ => return None,
    })
}
