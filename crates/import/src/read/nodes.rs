//! The nodes of the Docker swarm, and the constraints that name them.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_types::Node;

use super::{Answers, Import, rows_mut, text};
use crate::listed;

/// Constraints of a spec.
const CONSTRAINTS: &str = "/TaskTemplate/Placement/Constraints";

/// A node of the other swarm.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImportedNode {
    /// Its id in the Docker swarm.
    pub id: String,
    /// The name of its host, or of the node here that takes its place.
    pub hostname: String,
    /// The address at which managers reach it.
    pub address: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
}

impl Answers {
    /// Replaces the Docker node with the host name `old` by this cluster's node `new`. Returns whether `old`
    /// exists.
    pub fn replace_node(&mut self, old: &str, new: &str) -> bool {
        let nodes = self.nodes.as_array_mut().into_iter().flatten();
        let names = nodes.filter_map(|node| node.pointer_mut("/Description/Hostname"));
        let mut is_known = false;
        for name in names.filter(|name| **name == old) {
            *name = new.into();
            is_known = true;
        }
        for service in self.services.as_array_mut().into_iter().flatten() {
            for spec in ["Spec", "PreviousSpec"] {
                for constraint in rows_mut(service, &format!("/{spec}{CONSTRAINTS}")) {
                    let words: String = text(constraint).split_whitespace().collect();
                    for operator in ["==", "!="] {
                        if words == format!("node.hostname{operator}{old}") {
                            *constraint = format!("node.hostname{operator}{new}").into();
                        }
                    }
                }
            }
        }
        is_known
    }
}

impl Import {
    /// Whether the host of a node of this cluster is in the Docker swarm too.
    #[must_use]
    pub fn shares_host(&self, node: &Node) -> bool {
        self.nodes.iter().any(|there| there.address == node.status.addr)
    }

    /// Gives a node of this cluster the labels of the node whose place it takes. Removes the labels
    /// with which an earlier import marked data that is on other nodes now.
    pub fn relabel(&self, hostname: &str, labels: &mut BTreeMap<String, String>) {
        for key in self.data_labels() {
            labels.remove(key);
        }
        let sources = self.nodes.iter().filter(|node| node.hostname == hostname);
        labels.extend(sources.flat_map(|node| node.labels.clone()));
    }
}

pub(super) fn nodes(answers: &Answers) -> Vec<ImportedNode> {
    let node = |node: listed::Node| ImportedNode {
        id: node.id,
        hostname: node.description.hostname,
        address: node.status.addr,
        labels: node.spec.labels,
    };
    listed::all::<listed::Node>(&answers.nodes).into_iter().map(node).collect()
}

/// Replaces node ids in constraints by host names, because the ids differ in this cluster.
pub(super) fn localize(spec: &mut Value, nodes: &[ImportedNode]) {
    for constraint in rows_mut(spec, CONSTRAINTS) {
        let is_meant =
            |node: &&ImportedNode| !node.id.is_empty() && text(constraint).ends_with(&node.id);
        if let Some(node) = nodes.iter().find(is_meant) {
            let text = text(constraint).replace(&node.id, &node.hostname);
            *constraint = text.replace("node.id", "node.hostname").into();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn import_maps_source_node_to_local_node() {
        let constraints = ["node.hostname == vm1", "node.hostname!=vm1", "node.hostname==vm10"];
        let template = json!({ "Placement": { "Constraints": constraints } });
        let mut answers = Answers {
            nodes: json!([{ "Description": { "Hostname": "vm1" } }]),
            services: json!([{ "Spec": { "TaskTemplate": template } }]),
            ..Answers::default()
        };

        assert!(answers.replace_node("vm1", "web"));

        assert!(!answers.replace_node("vm1", "web"));
        assert_eq!(nodes(&answers)[0].hostname, "web");
        let expected = json!(["node.hostname==web", "node.hostname!=web", "node.hostname==vm10"]);
        assert_eq!(answers.services[0].pointer(&format!("/Spec{CONSTRAINTS}")), Some(&expected));
    }
}
