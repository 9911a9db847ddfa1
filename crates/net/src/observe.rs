//! Reads the state of the kernel for [`crate::diff`]. Makes no changes and no decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use ipnetwork::Ipv4Network;

use crate::error::NetError;
use crate::names::{TABLE, link as link_of};
use crate::netlink::Socket;
use crate::netlink::neighbour::{self, Forwarding, Neighbour};
use crate::netlink::nft::{self, Element, Family, FoundChain, FoundRule};
use crate::netlink::route::{self, Link, RouteSocket};
use crate::{firewall, netns, ruleset, sysctl};

/// Sockets for the host's namespace, and for the task's namespace once the thread has entered it.
#[derive(Debug)]
pub(crate) struct Kernel {
    pub(crate) route: RouteSocket,
    pub(crate) nft: Socket,
    pub(crate) inside: Option<Inside>,
}

/// One task's namespace, with a socket opened in it.
#[derive(Debug)]
pub(crate) struct Inside {
    pub(crate) netns: File,
    pub(crate) route: RouteSocket,
}

impl Kernel {
    /// Opens the host's sockets in the namespace of the calling thread.
    pub(crate) fn open() -> Result<Self, NetError> {
        let failed = |source| NetError::kernel("open netlink", source);
        let route = RouteSocket::open().map_err(failed)?;
        Ok(Self { route, nft: Socket::open().map_err(failed)?, inside: None })
    }

    /// Opens a socket in the namespace that the calling thread has just entered.
    pub(crate) fn entered(&mut self, netns: File) -> io::Result<()> {
        self.inside = Some(Inside { netns, route: self.route.again()? });
        Ok(())
    }
}

/// Observed state of the objects that all tasks share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObservedHost {
    /// The gateway bridge.
    pub(crate) bridge: Option<Link>,
    pub(crate) ports: Vec<Link>,
    /// Whether the host has bridges of other programs.
    pub(crate) other_bridges: bool,
    /// Addresses of the bridge.
    pub(crate) addresses: Vec<Ipv4Network>,
    /// Static neighbours and forwarding entries, including those of other programs.
    pub(crate) neighbours: BTreeSet<Neighbour>,
    pub(crate) forwardings: BTreeSet<Forwarding>,
    /// The requested settings; `None` if the kernel does not have the setting.
    pub(crate) settings: BTreeMap<String, Option<String>>,
    /// Chains of Swarm's table with the comments of their rules. Empty without the table.
    pub(crate) chains: Vec<(FoundChain, Vec<String>)>,
    /// Elements of Swarm's maps; `None` if a map is missing.
    pub(crate) elements: Option<Vec<Element>>,
    /// The chain `FORWARD` of `iptables`. Packets of tasks pass it.
    pub(crate) iptables: Option<(FoundChain, Vec<FoundRule>)>,
}

/// Reads the state of the shared objects. `settings` are names below `/proc/sys`.
pub(crate) fn host(
    kernel: &mut Kernel,
    bridge: &str,
    settings: impl Iterator<Item = String>,
) -> Result<ObservedHost, NetError> {
    let failed = |what: &'static str| move |source| NetError::kernel(what, source);
    let links = route::links(&mut kernel.route).map_err(failed("list links"))?;
    let found = links.iter().find(|link| link.name == bridge).cloned();
    let index = found.as_ref().map_or(0, |link| link.index);
    let addresses = route::addresses(&mut kernel.route).map_err(failed("list addresses"))?;
    let neighbours = neighbour::neighbours(&mut kernel.route).map_err(failed("list neighbours"))?;
    let forwardings =
        neighbour::forwardings(&mut kernel.route).map_err(failed("list forwarding entries"))?;
    Ok(ObservedHost {
        other_bridges: links.iter().any(|link| link.is_bridge && link.name != bridge),
        ports: links.into_iter().filter(|link| crate::names::is_link(&link.name)).collect(),
        addresses: addresses
            .into_iter()
            .filter(|address| address.link == index)
            .map(|address| address.network)
            .collect(),
        bridge: found,
        neighbours: neighbours.into_iter().collect(),
        forwardings: forwardings.into_iter().collect(),
        settings: settings.map(|name| (name.clone(), sysctl::read(&name))).collect(),
        chains: own_chains(&mut kernel.nft).map_err(failed("list nft chains"))?,
        elements: elements(&mut kernel.nft).map_err(failed("list nft elements"))?,
        iptables: iptables(&mut kernel.nft, Family::Ip)
            .map_err(failed("list the rules of iptables"))?,
    })
}

/// The elements of all maps; `None` if a map is missing.
fn elements(socket: &mut Socket) -> io::Result<Option<Vec<Element>>> {
    let mut all = Vec::new();
    for map in ruleset::MAPS {
        let Some(found) = nft::elements(socket, TABLE, map.name)? else { return Ok(None) };
        all.extend(found);
    }
    Ok(Some(all))
}

fn own_chains(socket: &mut Socket) -> io::Result<Vec<(FoundChain, Vec<String>)>> {
    let chains = nft::chains(socket, Family::Inet)?;
    let mut own = Vec::new();
    for chain in chains.into_iter().filter(|chain| chain.table == TABLE) {
        let rules = nft::rules(socket, Family::Inet, TABLE, &chain.name)?;
        own.push((chain, rules.into_iter().map(|rule| rule.comment).collect()));
    }
    Ok(own)
}

pub(crate) fn iptables(
    socket: &mut Socket,
    family: Family,
) -> io::Result<Option<(FoundChain, Vec<FoundRule>)>> {
    let mut chains = nft::chains(socket, family)?.into_iter();
    let Some(chain) = chains.find(|chain| firewall::is_iptables(family, chain)) else {
        return Ok(None);
    };
    let rules = nft::rules(socket, family, &chain.table, &chain.name)?;
    Ok(Some((chain, rules)))
}

/// Observed state of one task's network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Task {
    /// Whether its namespace exists. Without one, all fields about its inside are empty.
    pub(crate) netns: bool,
    pub(crate) loopback_up: bool,
    pub(crate) link: Option<Link>,
    pub(crate) addresses: Vec<Ipv4Network>,
    pub(crate) gateway: Option<Ipv4Addr>,
    /// The host's end of its link to the gateway bridge.
    pub(crate) port: Option<Link>,
    /// Index of the gateway bridge; 0 if it does not exist.
    pub(crate) bridge: u32,
    /// Value of each requested key in the map.
    pub(crate) elements: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Reads the state of a task's network. Moves the calling thread into the task's namespace if it
/// exists. `inside` is the name of the link to the gateway bridge there.
pub(crate) fn task(
    kernel: &mut Kernel,
    id: &str,
    file: &Path,
    inside: &str,
    bridge: &str,
    keys: impl Iterator<Item = Vec<u8>>,
) -> Result<Task, NetError> {
    let failed = |source| NetError::kernel(format!("read the namespace of {id}"), source);
    let mut task = outside(kernel, id, bridge, keys)?;
    if let Some(file) = netns::find(file).map_err(failed)? {
        netns::enter(&file).map_err(failed)?;
        kernel.entered(file).map_err(failed)?;
    }
    if let Some(found) = &mut kernel.inside {
        task.netns = true;
        within(&mut found.route, inside, &mut task).map_err(failed)?;
    }
    Ok(task)
}

/// Reads the task's objects outside of its namespace. Does not check whether the namespace exists.
pub(crate) fn outside(
    kernel: &mut Kernel,
    id: &str,
    bridge: &str,
    keys: impl Iterator<Item = Vec<u8>>,
) -> Result<Task, NetError> {
    let failed = |source| NetError::kernel(format!("read the network of {id}"), source);
    let mut task = Task {
        port: route::link(&mut kernel.route, &link_of(id)).map_err(failed)?,
        bridge: route::link(&mut kernel.route, bridge).map_err(failed)?.map_or(0, |b| b.index),
        ..Task::default()
    };
    for key in keys {
        let data =
            nft::element(&mut kernel.nft, TABLE, ruleset::map_of(&key), &key).map_err(failed)?;
        task.elements.extend(data.map(|data| (key, data)));
    }
    Ok(task)
}

fn within(route: &mut RouteSocket, inside: &str, task: &mut Task) -> io::Result<()> {
    task.loopback_up = route::link(route, "lo")?.is_some_and(|link| link.up);
    task.link = route::link(route, inside)?;
    let Some(index) = task.link.as_ref().map(|link| link.index) else { return Ok(()) };
    let addresses = route::addresses(route)?.into_iter();
    task.addresses =
        addresses.filter(|one| one.link == index).map(|address| address.network).collect();
    let routes = route::routes(route)?.into_iter();
    let default = |route: &route::Route| {
        route.to.prefix() == 0 && route.link == index && route.table == route::MAIN
    };
    task.gateway = routes.filter(default).find_map(|route| route.gateway);
    Ok(())
}
