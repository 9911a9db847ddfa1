//! A node's spec.

use swarm_types::labels::Kind;
use swarm_types::spec::Annotations;
use swarm_types::spec::node::{Availability, NodeRole, NodeSpec};

use super::ReadError;
use crate::schema::node::Spec;

/// `NodeSpec`, on top of the present one: Docker has no word for some of its fields.
pub fn node(spec: Spec, present: &NodeSpec) -> Result<NodeSpec, ReadError> {
    Ok(NodeSpec {
        role: one_of("Role", &spec.role, &[NodeRole::Worker, NodeRole::Manager], NodeRole::as_str)?,
        availability: availability(&spec.availability)?,
        annotations: Annotations::of(Kind::Node, spec.name, spec.labels),
        membership: present.membership,
        public_addr: present.public_addr,
    })
}

/// The value of `Availability`.
pub fn availability(text: &str) -> Result<Availability, ReadError> {
    let all = [Availability::Active, Availability::Pause, Availability::Drain];
    one_of("Availability", text, &all, Availability::as_str)
}

fn one_of<T: Copy>(
    field: &str,
    text: &str,
    all: &[T],
    name: fn(T) -> &'static str,
) -> Result<T, ReadError> {
    all.iter().copied().find(|it| name(*it) == text).ok_or_else(|| {
        let words: Vec<&str> = all.iter().copied().map(name).collect();
        let expected = format!("one of {}, not {text:?}", words.join(", "));
        ReadError::Invalid { field: field.to_owned(), expected }
    })
}
