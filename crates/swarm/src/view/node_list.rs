//! The table that `swarm node ls` prints.

use std::collections::BTreeMap;

use swarm_client::{Managers, Standing};
use swarm_types::object::node::{NodeState, TlsInfo};
use swarm_types::text::natural_cmp;
use swarm_types::{Node, NodeId};

use super::capitalized;
use crate::output::{List, ListKind, Row};

static KIND: ListKind = ListKind {
    table: "{{.ID}} {{if .Self}}*{{else}} {{end}}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}",
    headers: &[
        ("ID", "ID"),
        ("Hostname", "HOSTNAME"),
        ("Status", "STATUS"),
        ("Availability", "AVAILABILITY"),
        ("ManagerStatus", "MANAGER STATUS"),
        ("EngineVersion", "ENGINE VERSION"),
        ("TLSStatus", "TLS STATUS"),
    ],
    raw: &[
        ("node_id", "{{.ID}}"),
        ("hostname", "{{.Hostname}}"),
        ("status", "{{.Status}}"),
        ("availability", "{{.Availability}}"),
        ("manager_status", "{{.ManagerStatus}}"),
    ],
    quiet: "{{.ID}}",
    config_key: "nodesFormat",
};

/// Maximum number of warnings below the table.
const MAX_HOST_WARNINGS: usize = 10;
/// Maximum number of warnings per node, so that a compromised node cannot hide those of others.
const MAX_WARNINGS_PER_NODE: usize = 3;

/// Returns the rows, sorted by host name. `own` is the node that was asked. `tls` has the
/// certificates that all nodes should use.
pub(crate) fn list(
    mut nodes: Vec<Node>,
    own: Option<NodeId>,
    managers: &Managers,
    tls: &TlsInfo,
) -> List {
    nodes.sort_by(|a, b| {
        natural_cmp(&a.description.hostname, &b.description.hostname).then(a.id.cmp(&b.id))
    });
    let row = |node: &Node| {
        let row = Row::new([
            ("ID", node.id.to_string()),
            ("Hostname", node.description.hostname.clone()),
            ("Status", capitalized(node.status.state.as_str())),
            ("Availability", capitalized(node.spec.availability.as_str())),
            ("ManagerStatus", capitalized(manager_status(managers.standing(node)))),
            ("EngineVersion", node.description.engine_version.clone()),
            ("TLSStatus", tls_status(node, tls).to_owned()),
        ]);
        row.with("Self", own == Some(node.id))
    };
    List::new(&KIND, nodes.iter().map(row).collect())
}

/// Returns a warning if several nodes have the same host name.
pub(crate) fn same_hostnames(nodes: &[Node]) -> Option<String> {
    let is_second =
        |node: &&Node| node.status.hostname_taken && node.status.state == NodeState::Ready;
    let mut second = nodes.iter().filter(is_second);
    let first = second.next()?;
    let more = match second.count() {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    Some(format!("node {}{more}: {}", first.id, first.message()))
}

/// Returns a warning that names the nodes which do not apply network changes.
pub(crate) fn behind(nodes: &[Node], managers: &Managers) -> Option<String> {
    let behind = nodes.iter().filter(|node| managers.behind.contains(&node.id));
    let names: Vec<_> =
        behind.map(|node| format!("{} ({})", node.description.hostname, node.id)).collect();
    (!names.is_empty()).then(|| {
        format!(
            "behind with network changes for more than 10 s: {}. Tasks that stop do not wait for \
             these nodes, so requests through them can fail: see the log of their daemons",
            names.join(", ")
        )
    })
}

/// Returns the problems that nodes report, each with the first node that has it.
pub(crate) fn host_check_warnings(nodes: &[Node]) -> Vec<String> {
    let mut found: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut more = 0;
    for node in nodes.iter().filter(|node| node.status.state == NodeState::Ready) {
        let warnings = &node.description.warnings;
        for warning in warnings.iter().take(MAX_WARNINGS_PER_NODE) {
            found.entry(warning.with_advice()).or_default().push(&node.description.hostname);
        }
        more += warnings.len().saturating_sub(MAX_WARNINGS_PER_NODE);
    }
    more += found.len().saturating_sub(MAX_HOST_WARNINGS);
    let lines = found.into_iter().take(MAX_HOST_WARNINGS).map(|(warning, mut nodes)| {
        nodes.sort_by(|a, b| natural_cmp(a, b));
        match nodes.len() {
            1 => format!("node {}: {warning}", nodes[0]),
            all => format!("node {} and {} more: {warning}", nodes[0], all - 1),
        }
    });
    let rest = (more > 0).then(|| format!("{more} more: `swarm node inspect --pretty NODE`"));
    lines.chain(rest).collect()
}

/// Returns the manager's status in Docker's words. Empty for workers.
pub(crate) const fn manager_status(standing: Option<Standing>) -> &'static str {
    match standing {
        None => "",
        Some(Standing::Leader) => "leader",
        Some(Standing::Reachable) => "reachable",
        Some(Standing::Unreachable) => "unreachable",
    }
}

/// Returns the certificate status in Docker's words. A node that never connected or is locked has
/// not reported its certificates.
fn tls_status(node: &Node, wanted: &TlsInfo) -> &'static str {
    match &node.description.tls {
        own if own.trust_root.is_empty() => "Unknown",
        own if own == wanted => "Ready",
        _ => "Needs Rotation",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::render_list;
    use crate::view::fixture;

    #[test]
    fn local_node_is_marked_in_tables_only() {
        let m1 = fixture::node("m1", 1);
        let w2 = fixture::node("w2", 2);
        let id = m1.id;
        let w3 = fixture::node("w3", 3);
        let reachable = [id, w2.id].into();
        let managers = Managers { leader: Some(id), reachable, ..Managers::default() };
        let list = list(vec![w2, m1, w3], Some(id), &managers, &TlsInfo::default());

        let table = render_list(&list, "table");
        let rows: Vec<&str> = table.lines().collect();
        let rest = |row: &str| row.split_once(' ').map(|(_, rest)| rest.to_owned()).unwrap();
        assert_eq!(
            rows[0],
            format!(
                "{:<30}HOSTNAME   STATUS    AVAILABILITY   MANAGER STATUS   ENGINE VERSION",
                "ID"
            )
        );
        assert_eq!(rest(rows[1]), "*   m1         Ready     Active         Leader           0.1.0");
        assert_eq!(rest(rows[2]), "    w2         Ready     Active         Reachable        0.1.0");
        assert_eq!(rest(rows[3]), "    w3         Ready     Active         Unreachable      0.1.0");
        assert_eq!(render_list(&list, "{{.ID}}").lines().next(), Some(id.as_str()));
    }

    #[test]
    fn nodes_that_are_behind_are_named() {
        let nodes = [fixture::node("m1", 1), fixture::node("w2", 2)];
        let managers = Managers { behind: [nodes[1].id].into(), ..Managers::default() };

        let message = behind(&nodes, &managers).unwrap();

        assert!(
            message.contains(&format!("w2 ({})", nodes[1].id)) && !message.contains("m1"),
            "{message}"
        );
        assert_eq!(behind(&nodes[..1], &managers), None);
    }

    #[test]
    fn duplicate_hostnames_are_reported() {
        let mut nodes = [1, 2, 3].map(|seed| fixture::node("debian", seed));
        assert_eq!(same_hostnames(&nodes), None);

        nodes[1].status.hostname_taken = true;
        nodes[2].status.hostname_taken = true;

        let message = same_hostnames(&nodes).unwrap();
        let begins =
            format!("node {} (and 1 more): another node has the host name debian", nodes[1].id);
        assert!(message.starts_with(&begins), "{message}");
    }

    #[test]
    fn host_check_warnings_are_grouped_across_nodes() {
        let warning = |text: &str| {
            swarm_types::fault::Fault { text: text.into(), ..Default::default() }.into()
        };
        let mut nodes = ["w10", "w2", "w3"].map(|name| fixture::node(name, 1));
        for node in &mut nodes {
            node.description.warnings = vec![warning("a firewall drops")];
        }
        nodes[0].description.warnings.push(warning("port 22/tcp is published"));
        nodes[2].status.state = NodeState::Down;

        let message = host_check_warnings(&nodes);

        assert_eq!(
            message,
            ["node w2 and 1 more: a firewall drops", "node w10: port 22/tcp is published"]
        );
        nodes[0].description.warnings = (0..9).map(|number| warning(&number.to_string())).collect();
        assert!(host_check_warnings(&nodes).last().unwrap().starts_with("6 more: "));
    }
}
