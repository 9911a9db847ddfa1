//! Findings about the images that no registry has.

use swarm_proto::v1::ImageCopies;
use swarm_types::defaults::PEER_PORT;

use super::Finding;
use crate::view::short_name;

/// A fault for an image without a copy, and a warning for a single copy in a cluster of several `nodes`.
pub(super) fn finding(copies: &ImageCopies, nodes: usize) -> Option<Finding> {
    let image = short_name(&copies.image);
    let services = copies.services.join(", ");
    match copies.nodes.len() {
        0 => Some(Finding {
            is_fault: true,
            nodes: vec!["cluster".to_owned()],
            problem: format!(
                "no reachable node or registry has image {image} (services: {services})"
            ),
            fix: "start a node that had it, or load it again: `swarm image load -i FILE`"
                .to_owned(),
        }),
        1 if nodes > 1 => Some(Finding {
            is_fault: false,
            nodes: copies.nodes.clone(),
            problem: format!(
                "no other node and no registry has image {image} (services: {services})"
            ),
            fix: format!(
                "a second node copies it within a minute, if it has the same platform, has free disk space \
                 and reaches {PEER_PORT}/tcp of this node"
            ),
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_than_two_copies_are_reported() {
        for (copies, nodes, is_fault) in
            [(0, 1, Some(true)), (1, 1, None), (1, 2, Some(false)), (2, 3, None)]
        {
            let image =
                ImageCopies { nodes: vec!["n".to_owned(); copies], ..ImageCopies::default() };
            assert_eq!(
                finding(&image, nodes).map(|it| it.is_fault),
                is_fault,
                "{copies} of {nodes}"
            );
        }
    }
}
