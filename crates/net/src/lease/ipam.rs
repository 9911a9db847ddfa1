//! All leases of the node, in memory and on disk.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use ipnetwork::Ipv4Network;
use swarm_types::spec::service::Protocol;
use tracing::warn;

use super::{External, Lease, file};
use crate::attach::{AttachRequest, Mode};
use crate::error::NetError;
use crate::host_port::HostPort;
use crate::mac::MacAddress;
use crate::{ports, private};

/// Number of new addresses after which the position is written to disk.
const STRIDE: u32 = 256;

/// Allocator of addresses and ports on this node.
#[derive(Debug)]
pub(crate) struct Ipam {
    dir: PathBuf,
    subnet: Ipv4Network,
    held: BTreeMap<String, Lease>,
    addresses: HashSet<Ipv4Addr>,
    /// The next offset in the subnet to try. It only grows until the end of the subnet, so that an
    /// address is unused for as long as possible.
    next: u32,
    /// Offset at which the position must be written to disk again.
    written: u32,
}

impl Ipam {
    /// Reads the leases in `dir`. Removes unreadable ones and those outside `subnet`. Their kernel
    /// objects are found and removed later.
    pub(crate) fn open(dir: &Path, subnet: Ipv4Network) -> Result<Self, NetError> {
        let failed = |source| NetError::file("read", dir, source);
        fs::create_dir_all(dir.join("leases"))
            .map_err(|source| NetError::file("make", dir, source))?;
        let mut leases = Self {
            dir: dir.to_owned(),
            subnet,
            held: BTreeMap::new(),
            addresses: HashSet::new(),
            next: 0,
            written: 0,
        };
        for entry in fs::read_dir(dir.join("leases")).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            leases.take_in(&path)?;
        }
        let next = file::read(&dir.join("next"))?.and_then(|text| text.trim().parse().ok());
        leases.next = next.unwrap_or_default();
        leases.written = leases.next;
        Ok(leases)
    }

    fn take_in(&mut self, path: &Path) -> Result<(), NetError> {
        let id = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(text) = file::read(path)? else { return Ok(()) };
        let lease = if id.ends_with('~') { None } else { file::parse(&text) };
        let lease = lease.filter(|lease| {
            lease.address.is_none_or(|address| {
                self.subnet.contains(address) && self.addresses.insert(address)
            })
        });
        let Some(lease) = lease else {
            warn!(path = %path.display(), "drop a lease that means nothing");
            return file::remove(path);
        };
        self.held.insert(id.to_owned(), lease);
        Ok(())
    }

    /// Releases the ports of every lease whose task is gone, for example after a reboot. Processes
    /// of the host may use these ports now. The task requests them again when it is attached.
    pub(crate) fn free_ports(&mut self, there: impl Fn(&str) -> bool) {
        for (_, lease) in self.held.iter_mut().filter(|(id, _)| !there(id)) {
            lease.ports.clear();
        }
    }

    pub(crate) fn subnet(&self) -> Ipv4Network {
        self.subnet
    }

    /// The bridge's own address: the first of the subnet.
    pub(crate) fn gateway(&self) -> Ipv4Addr {
        self.address_at(1)
    }

    pub(crate) fn all(&self) -> &BTreeMap<String, Lease> {
        &self.held
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Lease> {
        self.held.get(id)
    }

    /// Creates or changes the lease of `id` for `request`. Addresses and ports that still fit are
    /// kept.
    ///
    /// `free` returns whether a port is free outside of these leases, at an address of the host or at
    /// all of them.
    pub(crate) fn lease(
        &mut self,
        id: &str,
        request: &AttachRequest,
        free: impl Fn(Protocol, SocketAddr) -> bool,
    ) -> Result<Lease, NetError> {
        let old = self.held.get(id).cloned();
        let had = old.clone().unwrap_or_default();
        let networks = request.networks.clone();
        let external = had.external.clone();
        let lease = match request.mode {
            Mode::None => Lease { networks, external, ..Lease::default() },
            Mode::Gateway | Mode::Outbound | Mode::Bridge { .. } => {
                let mac = if let Mode::Bridge { mac } = request.mode { mac } else { None };
                mac.map_or(Ok(()), |mac| self.check_mac(id, mac))?;
                let ports = self.choose_ports(id, &had.ports, &request.ports, free)?;
                let address = match had.address {
                    Some(address) => address,
                    None => self.choose_address()?,
                };
                let is_peer = request.mode.is_bridge();
                let is_outbound_only = request.mode == Mode::Outbound;
                Lease {
                    address: Some(address),
                    is_peer,
                    is_outbound_only,
                    mac,
                    ports,
                    networks,
                    external,
                }
            }
        };
        if old.as_ref() == Some(&lease) {
            return Ok(lease);
        }
        private::write(&self.path(id), file::render(&lease).as_bytes())?;
        if let Some(address) = had.address.filter(|address| lease.address != Some(*address)) {
            self.addresses.remove(&address);
        }
        self.addresses.extend(lease.address);
        self.held.insert(id.to_owned(), lease.clone());
        Ok(lease)
    }

    /// Creates the lease for a container of another program. It has no address yet.
    pub(crate) fn adopt(&mut self, id: &str, external: External) -> Result<(), NetError> {
        let lease = Lease { external: Some(external), ..Lease::default() };
        private::write(&self.path(id), file::render(&lease).as_bytes())?;
        self.held.insert(id.to_owned(), lease);
        Ok(())
    }

    /// Ends a lease. Its address is reused only after all other addresses of the subnet.
    pub(crate) fn release(&mut self, id: &str) -> Result<(), NetError> {
        file::remove(&self.path(id))?;
        if let Some(address) = self.held.remove(id).and_then(|lease| lease.address) {
            self.addresses.remove(&address);
        }
        Ok(())
    }

    fn path(&self, id: &str) -> PathBuf {
        self.dir.join("leases").join(id)
    }

    /// Refuses the hardware address of another link on the bridge, which would lose its frames.
    fn check_mac(&self, id: &str, mac: MacAddress) -> Result<(), NetError> {
        let others = self.held.iter().filter(|(other, _)| *other != id).map(|(_, lease)| lease);
        let mut used = others.flat_map(|lease| [lease.mac, lease.address.map(MacAddress::of)]);
        let is_used = mac == MacAddress::of(self.gateway()) || used.any(|used| used == Some(mac));
        if is_used { Err(NetError::MacTaken(mac)) } else { Ok(()) }
    }

    fn choose_ports(
        &self,
        id: &str,
        had: &[HostPort],
        requested: &[HostPort],
        free: impl Fn(Protocol, SocketAddr) -> bool,
    ) -> Result<Vec<HostPort>, NetError> {
        let mut taken: Taken<'_> = BTreeMap::new();
        for (other, lease) in self.held.iter().filter(|(other, _)| *other != id) {
            for port in &lease.ports {
                let users = taken.entry((port.protocol, port.published)).or_default();
                users.push((port.address, other));
            }
        }
        let mut chosen: Vec<HostPort> = Vec::with_capacity(requested.len());
        for request in requested {
            let port = match had.iter().find(|port| fits(port, request) && !chosen.contains(port)) {
                Some(existing) => *existing,
                None => HostPort {
                    published: choose_port(request, &chosen, requested, &taken, &free)?,
                    last: 0,
                    ..*request
                },
            };
            chosen.push(port);
        }
        Ok(chosen)
    }

    fn choose_address(&mut self) -> Result<Ipv4Addr, NetError> {
        // Skip the addresses of the subnet, of the bridge and for broadcasts.
        let last = self.subnet.size().saturating_sub(2);
        for _ in 2..=last {
            if !(2..=last).contains(&self.next) {
                self.next = 2;
                self.written = 0;
            }
            let address = self.address_at(self.next);
            self.next += 1;
            if self.next > self.written {
                self.written = self.next + STRIDE;
                private::write(&self.dir.join("next"), self.written.to_string().as_bytes())?;
            }
            let has_mac = |lease: &Lease| lease.mac == Some(MacAddress::of(address));
            if !self.addresses.contains(&address) && !self.held.values().any(has_mac) {
                return Ok(address);
            }
        }
        Err(NetError::NoAddressLeft(self.subnet))
    }

    fn address_at(&self, offset: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.subnet.network().to_bits().wrapping_add(offset))
    }
}

/// Published ports of other tasks, with the address that each uses and its owner.
type Taken<'a> = BTreeMap<(Protocol, u16), Vec<(Option<IpAddr>, &'a str)>>;

/// Whether a port already held satisfies a request.
fn fits(held: &HostPort, request: &HostPort) -> bool {
    held.protocol == request.protocol
        && held.target == request.target
        && held.address == request.address
        && (request.published == 0 || range(request).contains(&held.published))
}

/// The ports that satisfy a request with a fixed port or a range.
fn range(request: &HostPort) -> RangeInclusive<u16> {
    request.published..=request.last.max(request.published)
}

/// Whether two ports with the same number exclude each other.
fn overlap(a: Option<IpAddr>, b: Option<IpAddr>) -> bool {
    let Some((a, b)) = a.zip(b) else { return true };
    a.is_ipv6() == b.is_ipv6() && (a == b || a.is_unspecified() || b.is_unspecified())
}

fn choose_port(
    request: &HostPort,
    chosen: &[HostPort],
    requested: &[HostPort],
    taken: &Taken<'_>,
    free: impl Fn(Protocol, SocketAddr) -> bool,
) -> Result<u16, NetError> {
    let protocol = request.protocol;
    let address = request.address;
    let everywhere: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let addresses = address.map_or(everywhere.to_vec(), |address| vec![address]);
    let is_free = |port| addresses.iter().all(|ip| free(protocol, SocketAddr::new(*ip, port)));
    let owner = |port| {
        let mut users = taken.get(&(protocol, port)).into_iter().flatten();
        users.find(|(used, _)| overlap(*used, address)).map(|(_, owner)| format!("task {owner}"))
    };
    if request.published != 0 {
        let check = |port| {
            let is_same = |one: &HostPort| {
                // `-p 80:80 -p [::]:80:80` opens one port for both IP versions.
                let is_pair =
                    one.target == request.target && one.takes_ipv4() != request.takes_ipv4();
                (one.protocol, one.published) == (protocol, port)
                    && overlap(one.address, address)
                    && !is_pair
            };
            let user = match owner(port) {
                Some(owner) => owner,
                None if chosen.iter().any(is_same) => "the same task".to_owned(),
                None if is_free(port) => return Ok(port),
                None => "a process of this host".to_owned(),
            };
            Err(NetError::taken(protocol, port, user))
        };
        let first = check(request.published);
        return first
            .or_else(|error| range(request).find_map(|port| check(port).ok()).ok_or(error));
    }
    let own: BTreeSet<u16> = chosen
        .iter()
        .chain(requested)
        .filter(|one| one.protocol == protocol)
        .map(|one| one.published)
        .collect();
    let unused = |port: &u16| !own.contains(port) && owner(*port).is_none();
    ports::candidates().filter(unused).find(|port| is_free(*port)).ok_or(NetError::NoPortLeft {
        protocol: protocol.as_str(),
        first: ports::DYNAMIC_PORT_START,
        last: ports::DYNAMIC_PORT_END,
    })
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
