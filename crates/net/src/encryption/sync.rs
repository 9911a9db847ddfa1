//! Brings the encryption of this host in line with its networks.

use std::collections::BTreeSet;

use super::desired::{Desired, Keys, Pair};
use super::{Guard, bring, failed, lock, remove, table};
use crate::error::NetError;
use crate::host::HostNetwork;
use crate::observe::Kernel;
use crate::scope::Named;
use crate::underlay::ipv4_source_to;

impl HostNetwork {
    /// Makes the kernel encrypt the packets of encrypted networks and drop unencrypted ones. Call
    /// it before creating an overlay.
    pub(crate) fn sync_encryption(&self, named: &Named) -> Result<(), NetError> {
        let Some(port) = named.values().find(|it| it.encrypted).map(|it| it.data_path.port) else {
            // A task may still use a network that the managers no longer name.
            let is_off = *lock(&self.encryption.guard) == Guard::Off;
            if is_off || !self.unnamed_overlays(named)?.is_empty() {
                return Ok(());
            }
            self.with(remove)?;
            self.encryption.set_removed();
            return Ok(());
        };
        let keys = lock(&self.encryption.keys).clone();
        self.with(|kernel| {
            let guarded = bring(Some(&Desired { port, keys: None }))
                .and_then(|()| table(port).sync(&mut kernel.nft));
            let guard = if guarded.is_ok() { Guard::On } else { Guard::Unknown };
            *lock(&self.encryption.guard) = guard;
            guarded.map_err(|source| failed("keep packets from leaving in clear", source))?;
            let Some(keys) = keys else { return Ok(()) };
            let keys = Some(Keys::derive(&keys, &self.peers(kernel, named)?));
            let encrypted = bring(Some(&Desired { port, keys }));
            encrypted.map_err(|source| {
                if self.encryption.is_supported() {
                    failed("encrypt packets to other nodes", source)
                } else {
                    NetError::NoEncryption
                }
            })
        })?;
        self.encryption.listen()
    }

    /// The nodes that share an encrypted network with this node.
    fn peers(&self, kernel: &mut Kernel, named: &Named) -> Result<BTreeSet<Pair>, NetError> {
        let mut peers = BTreeSet::new();
        for network in named.values().filter(|network| network.encrypted) {
            let source = self.data_path_source(&mut kernel.route, network)?;
            // Behind a NAT, the address that the peers know is on no interface.
            let source = Some(source).filter(|it| !it.is_unspecified());
            let Some(known) = source.or_else(|| self.networks.known_address()) else { continue };
            let nodes: BTreeSet<_> = network.endpoints.values().map(|it| it.node_addr).collect();
            for peer in nodes.into_iter().filter(|node| *node != known) {
                let local = source.or_else(|| ipv4_source_to(peer));
                peers.extend(local.map(|local| Pair { known, local, peer }));
            }
        }
        Ok(peers)
    }
}
