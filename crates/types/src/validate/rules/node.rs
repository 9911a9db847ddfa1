//! Rules about a node.

use super::Rule;
use super::form::{bad_file_name, bad_label};
use crate::address::is_routable;
use crate::spec::node::NodeSpec;

pub(super) const RULES: &[Rule<NodeSpec>] = &[
    Rule {
        id: "node-name",
        field: "Name",
        says: "invalid name: use letters, digits, - _ . with a letter or digit at both ends, at \
               most 64 characters",
        found: |spec| {
            if spec.annotations.name.is_empty() { None } else { bad_file_name(&spec.annotations) }
        },
        breaks: |spec| spec.annotations.name = "a b".to_owned(),
    },
    Rule {
        id: "node-label",
        field: "Labels",
        says: "a label needs a key without leading or trailing whitespace",
        found: |spec| bad_label(&spec.annotations.labels),
        breaks: |spec| drop(spec.annotations.labels.insert(" a".to_owned(), String::new())),
    },
    Rule {
        id: "node-public-addr",
        field: "PublicAddr",
        says: "invalid public address: use one at which other hosts can reach the node",
        found: |spec| spec.public_addr.filter(|it| !is_routable(*it)).map(|it| it.to_string()),
        breaks: |spec| spec.public_addr = Some([127, 0, 0, 1].into()),
    },
];
