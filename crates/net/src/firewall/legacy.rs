//! Reads `DOCKER-USER` of legacy iptables. Netlink does not show these tables, and Swarm never changes them.

use std::fs;
use std::process::Command;
use swarm_types::fault::HostFault;

use crate::names::INGRESS_LINK;

/// Whether the table `filter` exists. `family` is `ip` or `ip6`.
pub(super) fn is_in_use(family: &str) -> bool {
    let tables = fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names"));
    tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter"))
}

/// The table `filter` as text, if its chain `DOCKER-USER` has rules of the operator.
pub(super) fn table_with_user_rules(family: &str) -> Option<String> {
    // The program would create a missing table.
    if !is_in_use(family) {
        return None;
    }
    let program = format!("{family}tables-legacy-save");
    let output = Command::new("timeout").args(["2", &program, "-t", "filter"]).output().ok()?;
    let table = String::from_utf8_lossy(&output.stdout).into_owned();
    // A Docker Engine writes the bare `RETURN` itself.
    let has_rules = table
        .lines()
        .filter_map(|it| it.strip_prefix("-A DOCKER-USER "))
        .any(|it| it != "-j RETURN");
    has_rules.then_some(table)
}

/// Warns about rules in `DOCKER-USER` that clients of published ports do not pass.
pub(crate) fn warnings(bridge: &str) -> Vec<HostFault> {
    let warning = |family: &str| {
        let table = table_with_user_rules(family)?;
        (!calls_user_chain(&table, bridge))
            .then(|| HostFault::UserChainBypassed { program: format!("{family}tables") })
    };
    ["ip", "ip6"].into_iter().filter_map(warning).collect()
}

/// Whether `FORWARD` calls the chain before it accepts packets to Swarm's links.
fn calls_user_chain(table: &str, bridge: &str) -> bool {
    let accepts = [bridge, INGRESS_LINK].map(|link| format!("-o {link} -j ACCEPT"));
    let rules = table.lines().filter_map(|line| line.strip_prefix("-A FORWARD "));
    rules
        .take_while(|rule| !accepts.iter().any(|it| it.as_str() == *rule))
        .any(|rule| rule.ends_with("-j DOCKER-USER"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_counts_only_before_the_links_are_accepted() {
        for (table, expected) in [
            (":DOCKER-USER - [0:0]\n-A INPUT -j DOCKER-USER", false),
            ("-A FORWARD -j DOCKER-USER\n-A FORWARD -o swarm0 -j ACCEPT", true),
            ("-A FORWARD -o sw-ing -j ACCEPT\n-A FORWARD -j DOCKER-USER", false),
        ] {
            assert_eq!(calls_user_chain(table, "swarm0"), expected, "{table}");
        }
    }
}
