//! Ends or redirects the stale connections in all namespaces of this host.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::PoisonError;

use tracing::info;

use super::incremental::SOCKETS_AT_ONCE;
use crate::error::{NetError, Outcome};
use crate::host::HostNetwork;
use crate::netlink::Socket;
use crate::netlink::conntrack::Connection;
use crate::scope::Stale;
use crate::{mesh, names, netns, reset};

impl HostNetwork {
    /// Stops datagrams from published ports to tasks that stopped serving.
    pub(crate) fn move_datagrams(&self, leaving: BTreeSet<Ipv4Addr>) -> Result<(), NetError> {
        let mut stale = Stale { leaving, ..Stale::default() };
        let _ended = self.clear(&names::ingress(), &mut stale, &mut Vec::new())?;
        let Some((_, mesh)) = self.mesh() else { return Ok(()) };
        let (file, subnet) = (self.namespaces.join(names::ingress()), self.subnet());
        self.with(|kernel| mesh::move_datagrams(kernel, &file, &mesh, subnet))
    }

    /// Whether [`HostNetwork::sweep`] is necessary.
    pub(crate) fn is_stale(&self) -> bool {
        !self.networks.stale().is_empty()
    }

    /// Ends or redirects stale connections in every namespace that translates addresses. After an
    /// error, the next call repeats all of them. Networks may be applied at the same time.
    pub(crate) fn sweep(&self) -> Result<(), NetError> {
        let _turn = self.networks.sweep_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let mut stale = self.networks.stale().begin_sweep();
        if stale.is_empty() {
            return Ok(());
        }
        let swept = stale.ended.clone();
        let mut outcome = Outcome(Ok(()));
        for tasks in self.connected().chunks(SOCKETS_AT_ONCE) {
            let mut sockets = Vec::new();
            for (id, _) in tasks {
                outcome.note(self.clear(&names::netns(id), &mut stale, &mut sockets).map(drop));
            }
        }
        // `move_datagrams` has dealt with the tasks that leave.
        let ended = match self.networks.all().iter().any(|it| it.ingress && stale.has_ended_on(it))
        {
            true => self.clear(&names::ingress(), &mut stale, &mut Vec::new()),
            false => Ok(Vec::new()),
        };
        let reset = |mut ended: Vec<Connection>| {
            ended.extend_from_slice(&stale.ended_by_ipvs);
            let failed = |source| NetError::kernel("reset clients of published ports", source);
            self.with(|kernel| reset::reset_clients(&mut kernel.nft, &ended).map_err(failed))
        };
        outcome.note(ended.and_then(reset));
        let mut pending = self.networks.stale();
        pending.ended.retain(|address| !swept.contains(address));
        if outcome.0.is_err() {
            pending.extend(stale);
        }
        outcome.0
    }

    /// Returns the connections that were ended. Adds the socket of the namespace to `sockets`.
    fn clear(
        &self,
        file: &str,
        stale: &mut Stale,
        sockets: &mut Vec<Socket>,
    ) -> Result<Vec<Connection>, NetError> {
        let failed = |source| NetError::kernel(format!("clear the connections of {file}"), source);
        let netns = netns::find(&self.namespaces.join(file)).map_err(failed)?;
        let Some(netns) = netns else { return Ok(Vec::new()) };
        let named = || self.networks.named().clone().unwrap_or_default();
        let with_ipv6 = match file == names::ingress() {
            true => self.networks.serve_ipv6(),
            false => self.networks.have_ipv6(),
        };
        let clear = || {
            let mut nft = Socket::open()?;
            let ended = reset::clear(&mut nft, stale, with_ipv6, named);
            sockets.push(nft);
            ended
        };
        let ended = netns::visit(&netns, clear).map_err(failed)?;
        if !ended.is_empty() {
            let count = ended.len();
            info!(namespace = file, count, "ended connections with tasks that are gone");
        }
        Ok(ended)
    }
}
