//! Warns that a restore frees no space on a node that is short of it.

use swarm_types::object::space::HolderKind;
use swarm_types::text::binary_size;
use swarm_types::{Node, NodeId};

/// The warnings for a restore that replaces the data of `volumes` on that node, and sets it aside as `id`.
/// There are none while the node has enough space.
#[must_use]
pub fn space_warnings(nodes: &[Node], node: NodeId, volumes: &[&str], id: &str) -> Vec<String> {
    let Some(node) = nodes.iter().find(|it| it.id == node) else { return Vec::new() };
    let Some(pool) = &node.pool else { return Vec::new() };
    let host = &node.description.hostname;
    let is_pooled = |name: &&str| node.volume(name).is_some_and(|it| it.is_pooled);
    let shortage = if pool.is_full && volumes.iter().any(is_pooled) {
        format!("the pool on {host} is full, so writes will still fail after the restore")
    } else {
        format!("{host} is short of space, and the restore frees none")
    };
    let mut warnings = Vec::new();
    let is_replaced = |name: &str| volumes.contains(&name);
    for holder in pool.holders.iter().filter(|it| it.kind == HolderKind::Volume) {
        if is_replaced(&holder.volume) {
            let volume = &holder.volume;
            warnings.push(format!(
                "{shortage}: the state that it sets aside from volume {volume} holds up to {}. If you \
                 don't need that state, run `swarm volume expire {volume} {id}` afterwards",
                binary_size(holder.bytes)
            ));
        }
    }
    let earlier = pool.holders.iter().find_map(|it| it.expiry_advice());
    warnings.extend(earlier.map(|advice| format!("{host} is short of space, and {advice}")));
    warnings
}
