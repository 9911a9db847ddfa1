//! Carries out the steps that [`crate::diff`] has decided, one by one.
//!
//! Removing an object that is already gone counts as success. Any other error stops the work, and
//! the next comparison continues from the state that is reached then.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use tracing::warn;

use crate::diff::{Change, Op};
use crate::error::NetError;
use crate::names::{RETIRED, TABLE, link as link_of};
use crate::netlink::neighbour::{
    Forwarding, Neighbour, add_forwarding, add_neighbour, delete_forwarding, delete_neighbour,
};
use crate::netlink::nft::{self, Family};
use crate::netlink::route::{self, Pair, RouteSocket};
use crate::netlink::{Message, conntrack};
use crate::observe::{Inside, Kernel};
use crate::{mac, netns, retired, ruleset, sysctl};

const PORT_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_micros(500);

/// The object that the steps belong to, for errors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope<'a> {
    pub(crate) bridge: &'a str,
    /// Id of the task; empty for objects that all tasks share.
    pub(crate) id: &'a str,
    /// File of the task's namespace.
    pub(crate) netns: &'a Path,
    /// The task's link to the gateway bridge, in its namespace.
    pub(crate) inside: &'a str,
}

/// Carries out `ops` in order. Stops at the first error.
pub(crate) fn apply(kernel: &mut Kernel, scope: Scope<'_>, ops: &[Op]) -> Result<(), NetError> {
    for op in ops {
        step(kernel, scope, op).map_err(|source| {
            let whose = if scope.id.is_empty() { scope.bridge } else { scope.id };
            // Limit the length, because a step may consist of thousands of changes.
            NetError::kernel(format!("{:.200} of {whose}", format!("{op:?}")), source)
        })?;
    }
    Ok(())
}

fn step(kernel: &mut Kernel, scope: Scope<'_>, op: &Op) -> io::Result<()> {
    match op {
        Op::MakeNetns => {
            let netns = netns::make(scope.netns)?;
            sysctl::write(retired::TIME_WAIT.0, retired::TIME_WAIT.1)?;
            kernel.entered(netns)
        }
        Op::RemoveNetns => netns::remove(scope.netns),
        Op::Set(name, value) => sysctl::write(name, value),
        Op::Tables(changes) => nft::batch(&mut kernel.nft, changes.iter().map(message).collect()),
        Op::AwaitPort(link) => await_port(&mut kernel.route, link),
        Op::Forget(address) => {
            conntrack::forget(&mut kernel.nft, conntrack::Filter::AnsweredBy(*address), |_| true)
        }
        Op::LoopbackUp
        | Op::AddAddress(_)
        | Op::DeleteAddress(_)
        | Op::LinkUp
        | Op::RouteMtu(..)
        | Op::DefaultRoute(_) => within(inside(kernel)?, scope.inside, op),
        _ => on_host(kernel, scope, op),
    }
}

fn on_host(kernel: &mut Kernel, scope: Scope<'_>, op: &Op) -> io::Result<()> {
    let message = match op {
        Op::CreateBridge(mac) => route::create_bridge(scope.bridge, *mac),
        Op::BridgeUp => route::set_up(scope.bridge),
        Op::AddBridgeAddress(network) => route::add_address(bridge(kernel, scope)?, *network),
        Op::DeleteBridgeAddress(network) => route::delete_address(bridge(kernel, scope)?, *network),
        Op::Enslave(link) => route::enslave(link, bridge(kernel, scope)?),
        Op::Isolate(link) => {
            if Path::new("/proc/sys/net/ipv6").exists() {
                match kernel.route.send([route::without_ipv6(link)]) {
                    // A link with an MTU below 1280 has no IPv6.
                    Err(error) if Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {}
                    other => other?,
                }
            }
            route::isolate(link)
        }
        Op::Pin(link, address, mac) => {
            let bridge = bridge(kernel, scope)?;
            let mac = *mac;
            let link = index(&mut kernel.route, link)?;
            let entry = Forwarding { mac, link, remote: None };
            let neighbour = Neighbour { address: *address, link: bridge, mac };
            let messages = [add_forwarding(&entry), add_neighbour(&neighbour)];
            return kernel.route.send(messages);
        }
        Op::Unpin(address) => {
            let link = bridge(kernel, scope)?;
            let mac = mac::of(*address);
            let neighbour = Neighbour { address: *address, link, mac };
            return absent(kernel.route.send([delete_neighbour(&neighbour)]));
        }
        Op::DeleteLink(link) => return absent(kernel.route.send([route::delete_link(link)])),
        Op::Retire(name, mac) => {
            let link = index(&mut kernel.route, name)?;
            let entry = Forwarding { mac: *mac, link, remote: None };
            absent(kernel.route.send([delete_forwarding(&entry)]))?;
            route::set_alias(name, RETIRED)
        }
        Op::CreatePair(mac, mtu) => {
            let master = bridge(kernel, scope)?;
            let inside = inside(kernel)?;
            let netns = inside.netns.as_fd();
            let name = link_of(scope.id);
            let alias = scope.id;
            let inside = scope.inside;
            let pair = Pair { name: &name, alias, master, netns, inside, mac: *mac, mtu: *mtu };
            let messages = route::create_pair(&pair);
            return kernel.route.send(messages);
        }
        _ => return Ok(()),
    };
    kernel.route.send([message])
}

fn within(inside: &mut Inside, link: &str, op: &Op) -> io::Result<()> {
    let route = &mut inside.route;
    let message = match op {
        Op::LoopbackUp => route::set_up("lo"),
        Op::AddAddress(network) => route::add_address(index(route, link)?, *network),
        Op::DeleteAddress(network) => route::delete_address(index(route, link)?, *network),
        Op::DefaultRoute(gateway) => route::default_route(index(route, link)?, *gateway),
        Op::RouteMtu(gateway, mtu) => {
            let messages = route::routes_with_mtu(index(route, link)?, *gateway, *mtu);
            return route.send(messages);
        }
        _ => route::set_up(link),
    };
    route.send([message])
}

/// Waits until the bridge forwards frames of a new port. The kernel notifies the bridge from a work
/// queue, mostly within a millisecond. After [`PORT_TIMEOUT`] this returns anyway, and the task's first
/// packet may be lost and sent again.
pub(crate) fn await_port(route: &mut RouteSocket, name: &str) -> io::Result<()> {
    let start = Instant::now();
    while !is_ready(route, name)? {
        if start.elapsed() > PORT_TIMEOUT {
            warn!(link = name, "the bridge does not pass frames of this port yet");
            break;
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// With its first forwarding port a bridge gets its carrier. The kernel then starts the bridge's own
/// queue in a second step of the work queue, and drops routed packets until that step.
fn is_ready(route: &mut RouteSocket, port: &str) -> io::Result<bool> {
    match route::link(route, port)? {
        Some(port) if port.forwarding => route::is_running(route, port.master),
        _ => Ok(false),
    }
}

fn inside(kernel: &mut Kernel) -> io::Result<&mut Inside> {
    kernel.inside.as_mut().ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn bridge(kernel: &mut Kernel, scope: Scope<'_>) -> io::Result<u32> {
    index(&mut kernel.route, scope.bridge)
}

fn index(route: &mut RouteSocket, name: &str) -> io::Result<u32> {
    Ok(route::link(route, name)?.ok_or(io::ErrorKind::NotFound)?.index)
}

pub(crate) fn message(change: &Change) -> Message {
    match change {
        Change::AddTable => nft::add_table(TABLE),
        Change::DeleteTable => nft::delete_table(TABLE),
        Change::AddMap(map) => nft::add_map(TABLE, map),
        Change::AddChain(chain) => nft::add_chain(TABLE, chain),
        Change::ClearChain(chain) => nft::delete_rules(Family::Inet, TABLE, chain, None),
        Change::AddRule(chain, rule) => nft::append_rule(TABLE, chain, rule),
        Change::AddElements(elements) => {
            let map = elements.first().map_or(ruleset::PORTS, |(key, _)| ruleset::map_of(key));
            nft::add_elements(TABLE, map, elements)
        }
        Change::DeleteElement(key) => nft::delete_element(TABLE, ruleset::map_of(key), key),
        Change::Admit(family, rule, before) => {
            nft::insert_rule(*family, "filter", "FORWARD", rule, *before)
        }
        Change::Withdraw(family, handle) => {
            nft::delete_rules(*family, "filter", "FORWARD", Some(*handle))
        }
    }
}

pub(crate) fn absent(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NODEV | Errno::NOENT)) => {
            Ok(())
        }
        other => other,
    }
}
