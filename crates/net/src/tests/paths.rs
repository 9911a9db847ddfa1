//! Tests the probes of `swarm doctor` between two nodes.

use super::mesh::Site;
use super::world::within;
use crate::mesh::beside_ipvs;
use crate::names;
use crate::netlink::Socket;

/// Whether the other node answers small and large packets.
fn probe(site: &Site) -> Vec<(bool, bool)> {
    let paths = site.a.run(|net| async move { net.paths().await }).unwrap();
    paths.iter().map(|path| (path.answers, path.takes_large)).collect()
}

/// The rules beside IPVS need no IPVS, so every kernel can test them.
#[test]
#[ignore = "needs root"]
fn probes_pass_the_rules_of_both_balancers() {
    let site = Site::new();
    site.apply(&[]);
    assert_eq!(probe(&site), [(true, true)]);

    for node in [&site.a, &site.b] {
        let ingress = node.options.run_dir.join("netns").join(names::ingress());
        let table = beside_ipvs("eth0", "eth1");
        within(Some(&ingress), || table.sync(&mut Socket::open().unwrap()).unwrap());
    }
    assert_eq!(probe(&site), [(true, true)]);

    site.lan.cut(2);
    assert_eq!(probe(&site), [(false, false)]);
}
