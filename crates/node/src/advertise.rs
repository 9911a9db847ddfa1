//! Chooses the advertise address, at which other nodes reach this node. The order is Docker's: the
//! requested address, then the listen address, then the host's only address.

use std::ffi::OsString;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use swarm_types::defaults::PEER_PORT;

use crate::NodeError;

/// Prefix of interfaces that the node creates. Other hosts cannot reach their addresses.
const OURS: &str = "sw";

/// An address of this host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) ip: IpAddr,
    /// Which hosts can connect to it, as far as this host knows.
    pub(crate) reach: Reach,
}

/// Which hosts can connect to an address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reach {
    /// Other hosts, perhaps.
    Others,
    /// Only this host: loopback, interfaces that the node made, bridges of containers and virtual
    /// machines, and interfaces that are down.
    Itself,
}

/// All addresses of this host.
pub(crate) fn interfaces() -> Vec<Interface> {
    // On error the list is empty, and the user is then told how to specify an address.
    let all = getifaddrs().into_iter().flatten();
    let addressed = all.filter_map(|it| {
        let address = it.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        let v6 = || {
            let ip = address.as_sockaddr_in6()?.ip();
            (!ip.is_unicast_link_local()).then_some(IpAddr::V6(ip))
        };
        let ip = v4.or_else(v6)?;
        let reachable = it.flags.contains(InterfaceFlags::IFF_UP)
            && !it.flags.contains(InterfaceFlags::IFF_LOOPBACK)
            && !it.interface_name.starts_with(OURS)
            && !is_inner_bridge(&it.interface_name);
        let reach = if reachable { Reach::Others } else { Reach::Itself };
        Some(Interface { name: it.interface_name, ip, reach })
    });
    addressed.collect()
}

/// Whether an interface is a bridge without a network card, such as Docker's `docker0`.
fn is_inner_bridge(name: &str) -> bool {
    let class = Path::new("/sys/class/net");
    let Ok(ports) = fs::read_dir(class.join(name).join("brif")) else { return false };
    // A card has a device; a VLAN and a bond have interfaces below them.
    let leads_out = |port: OsString| {
        let mut parts = fs::read_dir(class.join(port)).into_iter().flatten().flatten();
        parts.any(|part| {
            let name = part.file_name();
            name == "device" || name.as_encoded_bytes().starts_with(b"lower_")
        })
    };
    !ports.flatten().any(|port| leads_out(port.file_name()))
}

/// The address to advertise. `requested` is an IP address or an interface, with or without a port, or
/// empty. The managers' port is open at `listened`.
pub(crate) fn choose(
    requested: &str,
    listened: SocketAddr,
    interfaces: &[Interface],
) -> Result<SocketAddr, NodeError> {
    let (host, port) = split(requested, listened.port())?;
    let ip = match host {
        "" if !listened.ip().is_unspecified() => listened.ip(),
        "" => only(interfaces, "this host")?,
        host => match host.parse() {
            Ok(ip) => ours(ip, listened, interfaces)?,
            Err(_) => of_interface(host, interfaces)?,
        },
    };
    Ok(SocketAddr::new(ip, port))
}

/// The address to listen on. `requested` is an IP address or an interface, with or without a port. The
/// default port is that of Docker.
pub(crate) fn listened(requested: &str, interfaces: &[Interface]) -> Result<SocketAddr, NodeError> {
    let (host, port) = split(requested, PEER_PORT)?;
    let ip = match host.parse() {
        _ if host.is_empty() => Ipv4Addr::UNSPECIFIED.into(),
        Ok(ip) => ip,
        Err(_) => of_interface(host, interfaces)?,
    };
    Ok(SocketAddr::new(ip, port))
}

/// The only address of an interface.
fn of_interface(name: &str, interfaces: &[Interface]) -> Result<IpAddr, NodeError> {
    let named: Vec<_> = interfaces.iter().filter(|it| it.name == name).collect();
    if named.is_empty() {
        let why = format!("{name} is neither an IP address nor an interface that has one");
        return Err(none(format!("{why}; {}", has(interfaces))));
    }
    only(named, &format!("interface {name}"))
}

/// The default advertise address: the listen address, else the host's only address, else the source
/// address of the route to the managers.
pub(crate) fn usual(managers: &[String], listened: SocketAddr) -> Result<SocketAddr, NodeError> {
    choose("", listened, &interfaces()).or_else(|error| towards(managers, listened).ok_or(error))
}

/// The source address of the route to a manager, with the port of `listened`.
pub(crate) fn towards(managers: &[String], listened: SocketAddr) -> Option<SocketAddr> {
    let seen = managers.iter().find_map(|manager| {
        let any = if listened.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).ok()?;
        // Sends nothing: it looks the route up.
        socket.connect(manager).ok()?;
        socket.local_addr().ok()
    });
    seen.map(|seen| SocketAddr::new(seen.ip(), listened.port()))
}

/// New advertise address of this host, if its interfaces have lost the old one.
///
/// The new address is the one from which this host reaches the other managers. An address that only
/// this host knows, such as that of Docker's bridge, would cost the quorum. `None` keeps the old
/// address, also if the choice is not clear. The address of a NAT is never on an interface, but it
/// requires a fixed listen address ([`choose`]), and a manager with one keeps its address.
pub(crate) fn moved(
    advertise: SocketAddr,
    listened: SocketAddr,
    managers: &[String],
    interfaces: &[Interface],
) -> Option<SocketAddr> {
    let ip = advertise.ip();
    let here = ip.is_loopback() || interfaces.iter().any(|it| it.ip == ip);
    if here || !listened.ip().is_unspecified() {
        return None;
    }
    let chosen = match managers {
        [] => choose("", listened, interfaces).ok(),
        others => towards(others, listened),
    };
    chosen.map(|chosen| SocketAddr::new(chosen.ip(), advertise.port()))
}

/// The managers, `HOST:PORT` each, that do not run on this host.
pub(crate) fn without_own(
    managers: &[String],
    advertise: SocketAddr,
    listened: SocketAddr,
    interfaces: &[Interface],
) -> Vec<String> {
    let others = managers.iter().filter(|it| !is_own(it, advertise, listened, interfaces));
    others.cloned().collect()
}

/// Whether `manager` is the address of the manager on this host.
fn is_own(
    manager: &str,
    advertise: SocketAddr,
    listened: SocketAddr,
    interfaces: &[Interface],
) -> bool {
    let Ok(address) = manager.parse::<SocketAddr>() else { return false };
    let here = address.ip().is_loopback() || interfaces.iter().any(|here| here.ip == address.ip());
    let listens = if listened.ip().is_unspecified() { here } else { address.ip() == listened.ip() };
    address == advertise
        || (listens && address.port() == listened.port())
        || (address.ip().is_loopback() && address.port() == advertise.port())
}

/// Checks a requested address. As in Docker, the host may lack it only if the daemon has a fixed
/// listen address, as behind a NAT. Otherwise it is probably a typing error.
fn ours(ip: IpAddr, listened: SocketAddr, interfaces: &[Interface]) -> Result<IpAddr, NodeError> {
    if ip.is_unspecified() {
        return Err(none(format!("other nodes cannot reach the address {ip}")));
    }
    let here = ip.is_loopback() || interfaces.iter().any(|it| it.ip == ip);
    if here || !listened.ip().is_unspecified() {
        return Ok(ip);
    }
    Err(NodeError::Elsewhere { ip, has: has(interfaces) })
}

/// Describes the addresses that other hosts may reach.
pub(crate) fn has(interfaces: &[Interface]) -> String {
    let reachable: Vec<_> = interfaces.iter().filter(|it| it.reach == Reach::Others).collect();
    match reachable.as_slice() {
        [] => "this host has no address that other nodes can reach".to_owned(),
        some => format!("this host has {}", listed(some)),
    }
}

fn listed(interfaces: &[&Interface]) -> String {
    let each = interfaces.iter().map(|it| format!("{} on interface {}", it.ip, it.name));
    each.collect::<Vec<_>>().join(" and ")
}

/// Host and port; a bare IPv6 address has colons of its own.
fn split(requested: &str, default: u16) -> Result<(&str, u16), NodeError> {
    if requested.parse::<IpAddr>().is_ok() {
        return Ok((requested, default));
    }
    let Some((host, port)) = requested.rsplit_once(':') else { return Ok((requested, default)) };
    let port = port.parse().map_err(|_| none(format!("{port:?} is not a port number")))?;
    Ok((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// The only address among these. IPv4 is preferred, as in Docker.
fn only<'a>(of: impl IntoIterator<Item = &'a Interface>, whose: &str) -> Result<IpAddr, NodeError> {
    let reachable = of.into_iter().filter(|it| it.reach == Reach::Others);
    let (v4, v6): (Vec<_>, Vec<_>) = reachable.partition(|it| it.ip.is_ipv4());
    let candidates = if v4.is_empty() { v6 } else { v4 };
    match candidates.as_slice() {
        [] => Err(none(format!("{whose} has no address that other nodes can reach"))),
        [only] => Ok(only.ip),
        many => Err(none(format!("{whose} has several addresses ({})", listed(many)))),
    }
}

const fn none(why: String) -> NodeError {
    NodeError::NoAddress { why }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(addresses: &[(&str, &str)]) -> Vec<Interface> {
        let interface = |&(name, ip): &(&str, &str)| Interface {
            name: name.to_owned(),
            ip: ip.parse().unwrap(),
            reach: if name == "lo" { Reach::Itself } else { Reach::Others },
        };
        addresses.iter().map(interface).collect()
    }

    fn chosen(
        requested: &str,
        listened: &str,
        addresses: &[(&str, &str)],
    ) -> Result<String, String> {
        let address = choose(requested, listened.parse().unwrap(), &host(addresses));
        address.map(|it| it.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_only_address_is_chosen() {
        let anywhere = "0.0.0.0:2377";
        let both = [("eth0", "10.0.0.5"), ("eth0", "2001:db8::5")];

        assert_eq!(chosen("", anywhere, &both).unwrap(), "10.0.0.5:2377");
        assert_eq!(chosen("", "192.0.2.1:7", &both).unwrap(), "192.0.2.1:7");
        assert_eq!(chosen("", anywhere, &both[1..]).unwrap(), "[2001:db8::5]:2377");
    }

    #[test]
    fn explicit_address_wins() {
        let two = [
            ("eth0", "10.0.0.5"),
            ("eth1", "10.1.0.5"),
            ("eth1", "2001:db8::9"),
            ("lo", "127.0.0.1"),
        ];
        for (requested, expected) in [
            ("10.0.0.5", "10.0.0.5:2377"),
            ("10.0.0.5:99", "10.0.0.5:99"),
            ("2001:db8::9", "[2001:db8::9]:2377"),
            ("[2001:db8::9]:99", "[2001:db8::9]:99"),
            ("127.0.0.1:99", "127.0.0.1:99"),
            ("eth1", "10.1.0.5:2377"),
            ("eth1:99", "10.1.0.5:99"),
        ] {
            assert_eq!(chosen(requested, "0.0.0.0:2377", &two).unwrap(), expected, "{requested}");
        }
    }

    #[test]
    fn listen_address_accepts_several_forms() {
        let host = host(&[("eth0", "10.0.0.5"), ("eth1", "10.1.0.5")]);

        for (requested, expected) in [
            ("0.0.0.0:4500", "0.0.0.0:4500"),
            ("0.0.0.0", "0.0.0.0:2377"),
            ("10.0.0.5", "10.0.0.5:2377"),
            ("eth0:99", "10.0.0.5:99"),
            ("eth1", "10.1.0.5:2377"),
            ("[::]:99", "[::]:99"),
            (":99", "0.0.0.0:99"),
        ] {
            assert_eq!(listened(requested, &host).unwrap().to_string(), expected, "{requested}");
        }
        for requested in ["eth7", "10.0.0.5:x"] {
            assert!(listened(requested, &host).is_err(), "{requested}");
        }
    }

    #[test]
    fn non_local_address_requires_listen_address() {
        let two = [("eth0", "10.0.0.5"), ("lo", "127.0.0.1")];

        let refusal = chosen("192.0.2.9", "0.0.0.0:2377", &two).unwrap_err();

        for word in ["192.0.2.9", "10.0.0.5 on interface eth0", "--listen-addr"] {
            assert!(refusal.contains(word), "{word}: {refusal}");
        }
        assert!(refusal.contains("must specify a listening address"), "{refusal}");
        assert!(!refusal.contains("127.0.0.1"), "{refusal}");
        assert_eq!(chosen("192.0.2.9", "10.0.0.5:7", &two).unwrap(), "192.0.2.9:7");
    }

    #[test]
    fn a_lost_address_is_replaced_when_it_is_clear_by_which() {
        let one = [("eth0", "10.0.0.5"), ("lo", "127.0.0.1")];
        let two = [("eth0", "10.0.0.5"), ("eth1", "10.1.0.5")];
        let moved = |advertise: &str, listened: &str, addresses: &[(&str, &str)]| {
            let advertise = advertise.parse().unwrap();
            let listened = listened.parse().unwrap();
            moved(advertise, listened, &[], &host(addresses)).map(|it| it.to_string())
        };
        let anywhere = "0.0.0.0:2377";

        assert_eq!(moved("10.0.0.9:99", anywhere, &one).as_deref(), Some("10.0.0.5:99"));
        for still in ["10.0.0.5:99", "127.0.0.1:99"] {
            assert_eq!(moved(still, anywhere, &one), None, "{still}");
        }
        assert_eq!(moved("192.0.2.9:99", "10.0.0.5:2377", &one), None, "behind NAT");
        assert_eq!(moved("10.0.0.9:99", anywhere, &two), None, "either of two");
        assert_eq!(moved("10.0.0.9:99", anywhere, &[]), None, "no network yet");
    }

    /// The network card gets its address later.
    #[test]
    fn address_that_reaches_no_manager_is_not_advertised() {
        let docker = host(&[("docker0", "172.17.0.1"), ("lo", "127.0.0.1")]);
        let advertised = "10.0.0.9:99".parse().unwrap();
        let listened = "0.0.0.0:2377".parse().unwrap();
        let moved = |manager: &str| moved(advertised, listened, &[manager.to_owned()], &docker);

        assert_eq!(moved("255.255.255.255:2377"), None, "there is no way to it");
        assert_eq!(moved("127.0.0.1:2377"), Some("127.0.0.1:99".parse().unwrap()));
    }

    #[test]
    fn a_node_knows_its_own_addresses() {
        let host = host(&[("eth0", "10.0.0.5"), ("lo", "127.0.0.1")]);
        let is_own = |manager: &str, advertise: &str, listened: &str| {
            is_own(manager, advertise.parse().unwrap(), listened.parse().unwrap(), &host)
        };
        for own in ["10.0.0.5:2377", "127.0.0.1:2377", "192.0.2.9:99", "127.0.0.1:99"] {
            assert!(is_own(own, "192.0.2.9:99", "0.0.0.0:2377"), "{own}");
        }
        assert!(is_own("10.0.0.5:7", "192.0.2.9:99", "10.0.0.5:7"), "behind NAT");
        for other in ["10.0.0.6:2377", "10.0.0.5:2378", "192.0.2.9:2377", "host:2377"] {
            assert!(!is_own(other, "192.0.2.9:99", "0.0.0.0:2377"), "{other}");
        }
        assert!(!is_own("10.0.0.6:7", "192.0.2.9:99", "10.0.0.5:7"));
    }

    #[test]
    fn failed_choice_names_flag() {
        let two = [("eth0", "10.0.0.5"), ("eth1", "10.1.0.5"), ("lo", "127.0.0.1")];
        for (requested, addresses, word) in [
            ("lo", &two[..], "interface lo has no address that other nodes can reach"),
            ("eth7", &two, "this host has 10.0.0.5 on interface eth0 and 10.1.0.5"),
            ("", &two, "several addresses (10.0.0.5 on interface eth0 and 10.1.0.5"),
            ("", &[], "no address that other nodes can reach"),
            ("eth7", &two, "eth7 is neither an IP address nor an interface"),
            ("0.0.0.0", &two, "cannot reach the address"),
            ("10.0.0.5:x", &two, "not a port"),
        ] {
            let refusal = chosen(requested, "0.0.0.0:2377", addresses).unwrap_err();
            assert!(refusal.contains(word), "{refusal}");
            assert!(refusal.contains("--advertise-addr"), "{refusal}");
        }
    }
}
