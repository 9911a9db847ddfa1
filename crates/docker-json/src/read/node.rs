//! A node's spec.

use swarm_types::spec::node::{Availability, NodeRole, NodeSpec};

use super::{Object, ReadError, annotations};

/// `NodeSpec`, on top of the present one: Docker has no word for some of its fields.
pub fn node(spec: &Object<'_>, present: &NodeSpec) -> Result<NodeSpec, ReadError> {
    let roles = [NodeRole::Worker, NodeRole::Manager];
    let role = spec.word("Role", &roles, NodeRole::as_str)?;
    Ok(NodeSpec {
        annotations: annotations(spec)?,
        role: role.ok_or_else(|| spec.invalid("Role", "worker or manager"))?,
        availability: availability(spec)?
            .ok_or_else(|| spec.invalid("Availability", "active, pause or drain"))?,
        ..present.clone()
    })
}

/// `Availability`; `None` when it is not given.
pub fn availability(spec: &Object<'_>) -> Result<Option<Availability>, ReadError> {
    let all = [Availability::Active, Availability::Pause, Availability::Drain];
    spec.word("Availability", &all, Availability::as_str)
}
