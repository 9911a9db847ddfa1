//! Evaluates placement constraints.
//!
//! A node must satisfy all of them. Complete values are compared, ignoring ASCII case. A missing
//! label counts as empty, so `==` fails and `!=` succeeds. An invalid or unknown constraint fails
//! on every node. A node satisfies each constraint that its label waives.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnetwork::IpNetwork;
use swarm_state::Snapshot;
use swarm_types::Node;
use swarm_types::constraint::{Constraint, Key, Op};
use swarm_types::spec::task::TaskSpec;

/// Parsed constraints, for checking many nodes.
#[derive(Debug, Default)]
pub(crate) struct Constraints(Vec<Read>);

/// A constraint in the user's words and in its parsed form.
#[derive(Debug)]
struct Read {
    text: String,
    constraint: Option<Constraint>,
}

impl Constraints {
    /// Parses the constraints. An invalid one is kept, and no node satisfies it.
    pub(crate) fn read(texts: &[String]) -> Self {
        let read = |text: &String| Read { text: text.clone(), constraint: text.parse().ok() };
        Self(texts.iter().map(read).collect())
    }

    /// True if the node satisfies every constraint.
    pub(crate) fn met_by(&self, node: &Node) -> bool {
        self.broken_by(node).is_none()
    }

    /// The first constraint that the node does not satisfy, in the user's words.
    pub(crate) fn broken_by(&self, node: &Node) -> Option<&str> {
        for Read { text, constraint } in &self.0 {
            let is_met = constraint.as_ref().is_some_and(|constraint| holds(constraint, node));
            if !is_met {
                return Some(text.as_str());
            }
        }
        None
    }
}

/// True if the node satisfies every constraint. For a single check: it parses them each time.
pub(crate) fn met(constraints: &[String], node: &Node) -> bool {
    Constraints::read(constraints).met_by(node)
}

/// Whether the node satisfies the constraint, or waives it with its label.
fn holds(constraint: &Constraint, node: &Node) -> bool {
    let waived = &node.spec.annotations.fields.waived_constraints;
    if !waived.is_empty() && waived.contains(&constraint.to_string()) {
        return true;
    }
    let found = match &constraint.key {
        Key::NodeId => node.id.as_str(),
        Key::NodeHostname => return hostname_holds(constraint, node),
        Key::NodeIp => return address_holds(constraint, &node.status.addr),
        Key::NodeRole => node.role.as_str(),
        Key::PlatformOs => &node.description.platform.os,
        Key::PlatformArch => &node.description.platform.architecture,
        Key::NodeLabel(name) => label(&node.spec.annotations.labels, name),
        Key::EngineLabel(name) => label(&node.description.engine_labels, name),
        Key::Unknown(_) => return false,
    };
    let is_same = found.eq_ignore_ascii_case(&constraint.value);
    match constraint.op {
        Op::Eq => is_same,
        Op::Ne => !is_same,
    }
}

/// Evaluates `node.hostname`. If several nodes report the same host name, `==` only selects the
/// rightful owner, but `!=` excludes all of them.
fn hostname_holds(constraint: &Constraint, node: &Node) -> bool {
    let is_same = node.description.hostname.eq_ignore_ascii_case(&constraint.value);
    match constraint.op {
        Op::Eq => is_same && !node.status.hostname_taken,
        Op::Ne => !is_same,
    }
}

/// Evaluates `node.ip`, whose value is an address or a subnet. A node with an unknown address is in no subnet.
fn address_holds(constraint: &Constraint, node_address: &str) -> bool {
    let Ok(subnet) = constraint.value.parse::<IpNetwork>() else { return false };
    let is_inside =
        node_address.parse::<IpAddr>().is_ok_and(|address| subnet.contains(address.to_canonical()));
    match constraint.op {
        Op::Eq => is_inside,
        Op::Ne => !is_inside,
    }
}

/// The value of a label; empty when it is missing.
pub(crate) fn label<'n>(labels: &'n BTreeMap<String, String>, name: &str) -> &'n str {
    labels.get(name).map_or("", String::as_str)
}

/// Whether a node that takes tasks satisfies the constraints.
pub(crate) fn has_node(view: &Snapshot, spec: &TaskSpec) -> bool {
    let constraints = Constraints::read(&spec.placement.constraints);
    view.nodes().any(|node| node.is_up() && node.takes_tasks() && constraints.met_by(node))
}

/// Names the constraints that exclude all nodes; `None` if a node satisfies them.
pub(crate) fn unmet_constraints(view: &Snapshot, spec: &TaskSpec) -> Option<String> {
    let has_matching_node = |texts: &[String]| {
        let constraints = Constraints::read(texts);
        view.nodes().any(|node| constraints.met_by(node))
    };
    let all = &spec.placement.constraints;
    for text in all {
        if !has_matching_node(std::slice::from_ref(text)) {
            return Some(format!("no node satisfies the constraint {text}"));
        }
    }
    if has_matching_node(all) {
        return None;
    }
    // Each constraint has a node, but no node has them all.
    Some(format!("no node satisfies all constraints: {}", all.join(", ")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::facts::testing::node;
    use swarm_types::spec::node::NodeRole;

    fn rack() -> Node {
        let mut node = node();
        node.role = NodeRole::Manager;
        "Host-1".clone_into(&mut node.description.hostname);
        "10.1.2.3".clone_into(&mut node.status.addr);
        node.spec.annotations.labels.insert("Rack".to_owned(), "R1".to_owned());
        node.description.engine_labels.insert("disk".to_owned(), "ssd".to_owned());
        node
    }

    fn holds(text: &str) -> bool {
        met(&[text.to_owned()], &rack())
    }

    #[test]
    fn every_key_is_compared_whole_and_without_case() {
        let id = format!("node.id=={}", rack().id);
        for text in [
            id.as_str(),
            "node.hostname==host-1",
            "NODE.Role == MANAGER",
            "node.platform.os==LINUX",
            "node.platform.arch==x86_64",
            "node.labels.Rack==r1",
            "engine.labels.disk==SSD",
        ] {
            assert!(holds(text), "{text}");
            assert!(!holds(&text.replace("==", "!=")), "{text} turned round");
            assert!(!holds(&format!("{text}x")), "{text}x");
        }
    }

    #[test]
    fn reported_node_values_are_not_normalized() {
        assert!(!holds("node.platform.arch==amd64"));
        assert!(!holds("node.hostname==host*"));
    }

    #[test]
    fn a_node_with_the_host_name_of_another_is_not_selected_by_it() {
        let mut second = rack();
        second.status.hostname_taken = true;

        for (text, is_met) in [
            ("node.hostname==host-1", false),
            ("node.hostname!=host-1", false),
            ("node.hostname!=host-2", true),
            ("node.labels.Rack==r1", true),
        ] {
            assert_eq!(met(&[text.to_owned()], &second), is_met, "{text}");
        }
    }

    #[test]
    fn a_label_that_is_missing_differs_from_everything() {
        for text in ["node.labels.rack", "node.labels.zone", "engine.labels.Disk"] {
            assert!(!holds(&format!("{text}==r1")), "{text}");
            assert!(holds(&format!("{text}!=r1")), "{text}");
        }
    }

    #[test]
    fn addresses_are_compared_with_addresses_and_subnets() {
        for text in ["node.ip==10.1.2.3", "node.ip==10.1.0.0/16", "node.ip!=10.2.0.0/16"] {
            assert!(holds(text), "{text}");
        }
        for text in ["node.ip==10.1.2.4", "node.ip!=10.1.0.0/16", "node.ip==2001:db8::/32"] {
            assert!(!holds(text), "{text}");
        }
        for text in ["node.ip==10.1", "node.ip!=10.1", "node.ip!=10.1.2.3/33", "node.ip!=here"] {
            assert!(!holds(text), "a malformed address holds nowhere: {text}");
        }
        let mut unknown = rack();
        unknown.status.addr.clear();
        assert!(!met(&["node.ip==10.1.2.3".to_owned()], &unknown));
        assert!(met(&["node.ip!=10.1.2.3".to_owned()], &unknown));
    }

    #[test]
    fn invalid_constraint_matches_no_node() {
        for text in ["node.color==red", "node.color!=red", "node.id", "a", "node.id==a@b", ""] {
            assert!(!holds(text), "{text}");
        }
    }

    #[test]
    fn all_must_hold_and_the_first_that_does_not_is_named() {
        let texts = ["node.role==manager", "node.labels.Rack==r2", "node.id==x"];
        let constraints = Constraints::read(&texts.map(str::to_owned));

        assert_eq!(constraints.broken_by(&rack()), Some("node.labels.Rack==r2"));
        assert!(met(&[], &rack()));
    }

    proptest! {
        /// For any node, exactly one of `==` and `!=` with the same value is true.
        #[test]
        fn the_operators_are_opposites(
            key in "(node\\.(id|role|hostname|labels\\.a)|engine\\.labels\\.a)",
            (has, value) in ("[a-c]{0,2}", "[a-cA-C]{1,2}"),
        ) {
            let mut node = node();
            node.spec.annotations.labels.insert("a".to_owned(), has.clone());
            node.description.hostname = has;

            let holds = |op| met(&[format!("{key}{op}{value}")], &node);

            prop_assert_ne!(holds("=="), holds("!="));
        }
    }
}
