//! The least that connects two containers, or publishes a port of one: what an administrator would
//! do with `ip` and `nft`.

use std::net::SocketAddr;
use std::process::Command;

use netns_test::Cluster;
use node_test::Netns;

use super::{PORT, spare};

/// Two namespaces on two nodes, with a bridge and a VXLAN device each between them.
pub(super) struct Tunnel {
    pub(super) client: Netns,
    pub(super) server: Netns,
    /// Where the server is reached.
    pub(super) address: SocketAddr,
    _bridges: [Netns; 2],
}

impl Tunnel {
    pub(super) fn new(cluster: &Cluster, one: &str, other: &str) -> Self {
        let end = |node: &str, peer: &str, last: u8| {
            let bridge = Netns::new();
            let inside = Netns::new();
            let local = cluster.address(node);
            let remote = cluster.address(peer);
            cluster.netns(node).ip(&format!(
                "link add vx0 netns {} type vxlan id 77 dstport 4788 local {local} remote {remote}",
                bridge.path()
            ));
            bridge.ip("link add br0 type bridge");
            bridge.ip(&format!("link add port type veth peer name eth0 netns {}", inside.path()));
            for link in ["vx0", "port"] {
                bridge.ip(&format!("link set {link} master br0 mtu 1450 up"));
            }
            bridge.ip("link set br0 mtu 1450 up");
            inside.ip(&format!("address add {}/24 dev eth0", spare(last)));
            inside.ip("link set eth0 mtu 1450 up");
            (bridge, inside)
        };
        let (here, client) = end(one, other, 1);
        let (there, server) = end(other, one, 2);
        let address = SocketAddr::from((spare(2), PORT));
        Self { client, server, address, _bridges: [here, there] }
    }
}

/// A namespace behind a node, with one port translated to it.
pub(super) struct Published {
    pub(super) server: Netns,
    /// Where the server is reached.
    pub(super) address: SocketAddr,
}

impl Published {
    /// The port of the node.
    const PUBLIC: u16 = 8999;

    pub(super) fn new(cluster: &Cluster, node: &str) -> Self {
        let host = cluster.netns(node);
        let server = Netns::new();
        host.ip(&format!("link add byhand type veth peer name eth0 netns {}", server.path()));
        host.ip(&format!("address add {}/30 dev byhand", spare(9)));
        host.ip("link set byhand up");
        server.ip(&format!("address add {}/30 dev eth0", spare(10)));
        server.ip("link set eth0 up");
        server.ip(&format!("route add default via {}", spare(9)));
        // nft wants an end of line before a brace.
        let rules = format!(
            "table ip byhand {{ chain publish {{ type nat hook prerouting priority -100\n \
             tcp dport {} dnat to {}:{PORT}\n }}\n }}",
            Self::PUBLIC,
            spare(10)
        );
        let loaded = host.run(|| Command::new("nft").arg(rules).status());
        assert!(loaded.is_ok_and(|status| status.success()), "nft refuses the rules");
        Self { server, address: SocketAddr::from((cluster.address(node), Self::PUBLIC)) }
    }
}
