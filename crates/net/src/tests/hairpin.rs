//! Containers and the published ports of their own host, on a host with Docker's bridge and settings.

use std::net::IpAddr;
use std::process::Command;

use swarm_types::spec::service::Protocol::{Tcp, Udp};

use super::mesh::{ONE, Site};
use super::world::{
    HOST, WAIT, ask, ask_briefly, eventually, flush_ruleset, forward_drop, gateway, host, links,
    port, serve, within,
};
use crate::{Net, diff, hairpin, mac, sysctl};

/// Does to the calling thread's namespace what the start of a Docker Engine does.
fn start_docker() {
    let created = Command::new("ip").args(["link", "add", "docker0", "type", "bridge"]).status();
    assert!(created.unwrap().success());
    sysctl::write(diff::BRIDGE_RULES, "1").unwrap();
    forward_drop();
}

fn tables() -> String {
    String::from_utf8(Command::new("nft").arg("list tables").output().unwrap().stdout).unwrap()
}

fn hairpin_ports() -> usize {
    links(None).iter().filter(|link| link.hairpin).count()
}

/// The proxy publishes its ports like `web`, so this is also the path of a route.
#[test]
#[ignore = "needs root"]
fn containers_reach_host_ports_of_their_own_host_beside_docker() {
    host(|world| async move {
        start_docker();
        let net = world.net().await;
        let outside = world.outside();
        let ports = [port(Tcp, 80, 8080), port(Udp, 53, 5353)];
        let web = net.attach("web", &gateway(&ports)).await.unwrap();
        let other = net.attach("other", &gateway(&[])).await.unwrap();
        serve(Some(&web.netns), Tcp, 80);
        serve(Some(&web.netns), Udp, 53);

        for from in [&outside, &other.netns, &web.netns] {
            for (protocol, published) in [(Tcp, 8080), (Udp, 5353)] {
                let answer = ask(Some(from), protocol, (HOST, published).into());
                assert!(answer.is_ok(), "{protocol:?} from {from:?}: {answer:?}");
            }
        }
        assert!(hairpin::is_needed(), "Swarm has changed the setting of Docker");

        world.stop(net).await;
        Net::purge(world.options()).await.unwrap();
        assert!(!tables().contains("swarm"), "{}", tables());
    });
}

#[test]
#[ignore = "needs root"]
fn hairpin_follows_a_docker_that_comes_and_goes() {
    host(|world| async move {
        let net = world.net().await;
        world.outside();
        let web = net.attach("web", &gateway(&[port(Tcp, 80, 8080)])).await.unwrap();
        let other = net.attach("other", &gateway(&[])).await.unwrap();
        serve(Some(&web.netns), Tcp, 80);
        let is_reached = || ask_briefly(Some(&other.netns), (HOST, 8080).into()).is_ok();
        assert_eq!(hairpin_ports(), 0);

        start_docker();
        eventually(hairpin_ports, |count| *count == 1).await;
        eventually(is_reached, |it| *it).await;

        flush_ruleset(None);
        eventually(tables, |it| it.contains("swarm-hairpin")).await;

        sysctl::write(diff::BRIDGE_RULES, "0").unwrap();
        forward_drop();
        eventually(tables, |it| !it.contains("swarm-hairpin")).await;
        assert_eq!(hairpin_ports(), 0);
        eventually(is_reached, |it| *it).await;
    });
}

/// The sender addresses the neighbour's hardware address, so the host's routes play no part.
#[test]
#[ignore = "needs root"]
fn hairpin_port_exchanges_no_frames_with_its_neighbours() {
    host(|world| async move {
        start_docker();
        let net = world.net().await;
        let web = net.attach("web", &gateway(&[port(Tcp, 80, 8080)])).await.unwrap();
        let other = net.attach("other", &gateway(&[])).await.unwrap();
        world.stop(net).await;
        // Now only the hairpin table is between the two.
        sysctl::write(diff::BRIDGE_RULES, "0").unwrap();
        let pairs = [(&web, &other), (&other, &web)].map(|(from, to)| {
            let Some(IpAddr::V4(address)) = to.address else { panic!("{:?}", to.address) };
            let mac = mac::of(address).map(|byte| format!("{byte:02x}")).join(":");
            let entry = format!("neighbour replace {address} lladdr {mac} dev eth0");
            let mut ip = Command::new("ip");
            ip.args(entry.split(' '));
            assert!(within(Some(&from.netns), || ip.status().unwrap().success()));
            serve(Some(&to.netns), Tcp, 80);
            (&from.netns, address)
        });
        let reached = || pairs.map(|(from, to)| ask_briefly(Some(from), (to, 80).into()).is_ok());

        assert_eq!(reached(), [false, false]);

        flush_ruleset(None);
        WAIT.until("the table was all that kept them apart", || reached() == [true, true]);
    });
}

#[test]
#[ignore = "needs root"]
fn tasks_reach_the_mesh_of_their_own_node_beside_docker() {
    let mut site = Site::new();
    within(Some(&site.a.netns), start_docker);
    site.a.start();
    site.add(ONE, "one", &[8080]);
    site.apply(&[]);
    let one = site.a.attach("one", &[(&site.mesh, ONE)]);
    let other = site.a.attach("other", &[]);
    site.start_serving(&[]);
    serve(Some(&one.netns), Tcp, 80);
    serve(Some(&one.netns), Udp, 53);

    for from in [&other.netns, &one.netns] {
        for (protocol, published) in [(Tcp, 8080), (Udp, 8081)] {
            let answer = ask(Some(from), protocol, (site.a.address, published).into());
            assert_eq!(answer.ok(), Some(site.a.address.to_string()), "{protocol:?}, {from:?}");
        }
    }
}
