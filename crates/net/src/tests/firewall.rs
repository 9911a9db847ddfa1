//! Published ports under rules that the real `iptables` and `nft` have written.

use std::process::Command;

use swarm_types::spec::service::Protocol::Tcp;

use super::mesh::{ONE, Site, TWO};
use super::world::{
    HOST, WAIT, ask, ask_briefly, eventually, flush_ruleset, gateway, host, port, serve, within,
};
use crate::Net;

#[track_caller]
fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn jumps() -> usize {
    sh("iptables-save; ip6tables-save").matches("-j DOCKER-USER").count()
}

#[test]
#[ignore = "needs root"]
fn user_chain_is_called_once_and_purge_keeps_its_rules() {
    host(|world| async move {
        let net = world.net().await;
        assert_eq!(jumps(), 2);
        for change in
            ["iptables -F; ip6tables -F", "iptables -I FORWARD -j DOCKER-USER", "nft flush ruleset"]
        {
            sh(change);
            eventually(jumps, |count| *count == 2).await;
        }
        sh("iptables -A DOCKER-USER -j DROP");

        world.stop(net).await;
        Net::purge(world.options()).await.unwrap();

        assert_eq!((jumps(), sh("nft list tables").trim()), (0, "table ip filter"));
        sh("iptables -C DOCKER-USER -j DROP");
    });
}

#[test]
#[ignore = "needs root"]
fn rules_for_docker_close_the_mesh_for_local_and_remote_tasks() {
    let mut site = Site::new();
    site.add(ONE, "one", &[8080]);
    site.add(TWO, "two", &[9090]);
    site.apply(&[]);
    serve(Some(&site.a.attach("one", &[(&site.mesh, ONE)]).netns), Tcp, 80);
    serve(Some(&site.b.attach("two", &[(&site.mesh, TWO)]).netns), Tcp, 80);
    site.start_serving(&[]);
    for published in [8080, 9090] {
        let is_open =
            || ask_briefly(Some(&site.client), (site.a.address, published).into()).is_ok();
        for rule in [
            format!("-p tcp --dport {published}"),
            format!("-p tcp -m conntrack --ctorigdstport {published}"),
            "-d 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16".to_owned(),
        ] {
            within(Some(&site.a.netns), || sh(&format!("iptables -A DOCKER-USER {rule} -j DROP")));
            WAIT.until(&rule, || !is_open());
            within(Some(&site.a.netns), || {
                sh(&format!("iptables -I DOCKER-USER {rule} -j RETURN"))
            });
            WAIT.until("the port is open", is_open);
            within(Some(&site.a.netns), || sh("iptables -F DOCKER-USER"));
        }
    }
}

/// The kernel is the judge: each ruleset meets a process of the host, then a container, on port 8080.
#[test]
#[ignore = "needs root"]
fn port_is_reported_if_it_is_closed_for_the_host_and_open_for_a_container() {
    let iptables = [
        "INPUT -p tcp --dport 22 -j ACCEPT",
        "INPUT -p tcp --dport 8000:8100 --syn -j ACCEPT",
        "INPUT -p udp --dport 8080 -j ACCEPT",
        "INPUT -p tcp -s 10.0.0.5 --dport 8080 -j ACCEPT",
        "INPUT -p tcp -m multiport --dports 80,8000:8100 -j ACCEPT",
        "INPUT -m addrtype --dst-type LOCAL -m state --state NEW -j ACCEPT",
        "DOCKER-USER -i up+ ! -s 10.0.0.0/8 -j REJECT",
        "DOCKER-USER -p tcp --dport 8080 -j DROP",
        "DOCKER-USER -p tcp -m conntrack --ctstate DNAT --ctorigdstport 8080 --ctdir ORIGINAL -j DROP",
        "DOCKER-USER -p tcp -m conntrack --ctorigdstport 80 -j DROP",
    ];
    let closed = "iptables -P INPUT DROP; iptables -A INPUT -m state --state ESTABLISHED -j ACCEPT";
    let iptables = iptables.map(|rule| format!("{closed}; iptables -A {rule}"));
    let nft = [
        "tcp dport { 22, 8080 } accept",
        "tcp dport { 22, 8000-8100 } accept",
        "tcp dport { 22, 7000-8000, 9000 } accept",
        "iifname vmap { up0 : goto open, lo : drop }",
    ];
    let nft = nft.map(|rule| {
        format!(
            "nft 'table inet fw {{ chain open {{ accept; }}; chain in {{ type filter hook input \
             priority 0; ct state established accept; {rule}; reject; }}; }}'"
        )
    });
    host(|world| async move {
        let net = world.net().await;
        let outside = world.outside();
        let web = net.attach("web", &gateway(&[port(Tcp, 80, 8080)])).await.unwrap();
        serve(Some(&web.netns), Tcp, 80);
        serve(None, Tcp, 8080);
        let at = (HOST, 8080).into();
        let is_open = || (0..2).any(|_| ask_briefly(Some(&outside), at).is_ok());
        for rules in iptables.into_iter().chain(nft) {
            flush_ruleset(None);
            eventually(|| sh("nft list tables"), |tables| tables.contains("inet swarm")).await;
            ask(Some(&outside), Tcp, at).unwrap();
            sh(&rules);

            let reported = net.current_facts().await.exposed_ports;

            let reaches_container = is_open();
            sh(
                "nft 'table ip host { chain c { type nat hook prerouting priority -110; redirect; }; }'",
            );
            assert_eq!(reported.len(), usize::from(reaches_container && !is_open()), "{rules}");
        }
    });
}
