//! Removes the kernel objects of a task, of networks, or of the whole node.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use tracing::warn;

use super::{namespaces, state};
use crate::apply::{Scope, apply};
use crate::attach::Options;
use crate::data_port::rules;
use crate::diff::Ending;
use crate::error::NetError;
use crate::lease::Lease;
use crate::local::guard::keep_only;
use crate::netlink::{Socket, route};
use crate::observe::{self, Kernel};
use crate::{
    diff, dns, encryption, firewall, hairpin, host_settings, ipv6, isolation, mesh, names, netns,
    overlay, peers, ruleset, virtual_ip,
};

/// Removes everything that nodes with these options have created. Leaves all other objects alone.
pub(crate) fn purge(options: &Options) -> Result<(), NetError> {
    let namespaces = namespaces(options);
    let state = state(options);
    netns::await_unused(&namespaces)?;
    let mut kernel = Kernel::open()?;
    for id in strays(&mut kernel, &namespaces)? {
        let netns = namespaces.join(names::netns(&id));
        leave_external(&netns)?;
        clear(&mut kernel, &options.bridge, &id, &netns, None, Ending::Delete)?;
    }
    let seen = observe::host(&mut kernel, &options.bridge, std::iter::empty())?;
    keep_only(&mut kernel, &options.bridge, &[])?;
    remove_networks(&mut kernel, &namespaces, |_| true)?;
    crate::macvlan::remove_vlans(&mut kernel, &[])?;
    ipv6::remove(&mut kernel)?;
    isolation::remove(&mut kernel)?;
    hairpin::remove(&mut kernel)?;
    let scope = Scope { bridge: &options.bridge, id: "", netns: &namespaces, inside: "" };
    apply(&mut kernel, scope, &diff::purge(&options.bridge, &seen))?;
    firewall::user_chain::remove()?;
    host_settings::restore(&state, seen.other_bridges)?;
    netns::unprepare(&namespaces)?;
    match fs::remove_dir_all(&state) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(NetError::file("remove", state, error))
        }
        _ => Ok(()),
    }
}

/// Removes the routing mesh, and the overlays with the selected identifiers.
pub(super) fn remove_networks(
    kernel: &mut Kernel,
    namespaces: &Path,
    is_meant: impl Fn(u32) -> bool,
) -> Result<(), NetError> {
    mesh::remove(kernel, &namespaces.join(names::ingress()))?;
    let files = netns::list(namespaces)?;
    let is_meant = |file: &&String| names::vni_of_overlay(file).is_some_and(&is_meant);
    for file in files.iter().filter(is_meant) {
        overlay::remove(&kernel.route, &namespaces.join(file))?;
    }
    encryption::remove(kernel)?;
    let guard = rules::none().sync(&mut kernel.nft);
    guard.map(drop).map_err(|source| NetError::kernel("open the data path port", source))
}

/// Removes all kernel objects of one id.
pub(super) fn clear(
    kernel: &mut Kernel,
    bridge: &str,
    id: &str,
    netns: &Path,
    lease: Option<&Lease>,
    ending: Ending,
) -> Result<(), NetError> {
    let keys = lease.map(ruleset::elements).unwrap_or_default();
    let seen = observe::outside(kernel, id, bridge, keys.into_iter().map(|(key, _)| key))?;
    apply(kernel, Scope { bridge, id, netns, inside: "" }, &diff::gone(id, lease, &seen, ending))
}

/// Ids of namespace files and of links.
pub(super) fn strays(kernel: &mut Kernel, namespaces: &Path) -> Result<BTreeSet<String>, NetError> {
    let files = netns::list(namespaces)?;
    let mut ids: BTreeSet<String> =
        files.iter().filter_map(|file| names::id_of_netns(file)).map(str::to_owned).collect();
    let links =
        route::links(&mut kernel.route).map_err(|source| NetError::kernel("list links", source))?;
    let ours = links.into_iter().filter(|link| names::link(&link.alias) == link.name);
    ids.extend(ours.map(|link| link.alias));
    for id in ids.iter().filter(|id| names::checked(id).is_err()) {
        warn!(id, "leave alone what carries a name that is not ours");
    }
    ids.retain(|id| names::checked(id).is_ok());
    Ok(ids)
}

/// Removes Swarm's tables from another program's namespace at `path`, if it exists.
pub(super) fn leave_external(path: &Path) -> Result<(), NetError> {
    let failed = |source| NetError::file("leave the namespace", path, source);
    let Some(found) = netns::find(path).map_err(failed)? else { return Ok(()) };
    let remove = || -> io::Result<()> {
        let mut nft = Socket::open()?;
        dns::no_redirect().sync(&mut nft)?;
        virtual_ip::none().sync(&mut nft)?;
        peers::none().sync(&mut nft)?;
        Ok(())
    };
    netns::visit(&found, remove).map_err(failed)
}
