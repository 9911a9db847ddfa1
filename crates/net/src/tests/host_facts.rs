//! Tests of the facts that a host reports to its managers.

use std::net::{TcpListener, UdpSocket};

use super::world::host;

#[test]
#[ignore = "needs root"]
fn a_host_reports_the_ports_and_subnets_that_it_uses() {
    host(|world| async move {
        let _outside = world.outside();
        let listen = |address: &str| TcpListener::bind(address).unwrap();
        let _tcp = ["0.0.0.0:2222", "127.0.0.1:2223", "[::]:2224", "0.0.0.0:40000"].map(listen);
        let _udp = ["0.0.0.0:2225", "0.0.0.0:4789"].map(|it| UdpSocket::bind(it).unwrap());

        let facts = world.net().await.current_facts().await;

        assert_eq!((facts.tcp_ports, facts.udp_ports), (vec![2222, 2224], vec![2225]));
        // The first subnet is that of the gateway bridge.
        let expected = ["172.29.0.0/16", "198.51.100.0/24"].map(|it| it.parse().unwrap());
        assert_eq!(facts.subnets, expected);
    });
}
