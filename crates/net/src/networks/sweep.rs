//! Ends or redirects the stale connections in all namespaces of this host.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use tracing::info;

use super::incremental::SOCKETS_AT_ONCE;
use crate::error::{NetError, Outcome};
use crate::host::HostNetwork;
use crate::netlink::Socket;
use crate::netlink::conntrack::Connection;
use crate::scope::Stale;
use crate::{mesh, names, netns, reset};

/// The time by which a busy host postpones a search in the ingress namespace. It is random, so that the
/// nodes do not all walk at the moment at which the next task of an update starts.
const DELAY: Range<Duration> = Duration::from_secs(2)..Duration::from_secs(8);

/// The extent of a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sweep {
    Complete,
    /// A busy host postpones the ingress namespace if all tasks ended gracefully. Such tasks close their
    /// connections, so the walk rarely finds one.
    Due,
}

/// A postponed search in the ingress namespace.
#[derive(Clone, Debug)]
pub(super) struct Postponed {
    ended: BTreeSet<Ipv4Addr>,
    until: Instant,
}

impl HostNetwork {
    /// Stops datagrams from published ports to tasks that stopped serving.
    pub(crate) fn move_datagrams(&self, leaving: BTreeSet<Ipv4Addr>) -> Result<(), NetError> {
        let mut stale = Stale { leaving, ..Stale::default() };
        let _ended = self.clear(&names::ingress(), &mut stale, &mut Vec::new())?;
        let Some((_, mesh)) = self.mesh() else { return Ok(()) };
        let file = self.namespaces.join(names::ingress());
        let subnet = self.subnet();
        self.with(|kernel| mesh::move_datagrams(kernel, &file, &mesh, subnet))
    }

    /// Whether [`HostNetwork::sweep`] is necessary.
    pub(crate) fn is_stale(&self) -> bool {
        !self.networks.stale().is_empty()
    }

    /// When the postponed part of a sweep is due.
    pub(crate) fn postponed_until(&self) -> Option<Instant> {
        self.networks.postponed().as_ref().map(|it| it.until)
    }

    /// The addresses of ended tasks that may still have connections.
    pub(super) fn unswept(&self) -> BTreeSet<Ipv4Addr> {
        // A sweep moves addresses in the same order.
        let mut all = self.networks.stale().ended.clone();
        all.extend(self.networks.postponed().iter().flat_map(|it| &it.ended));
        all
    }

    /// Ends or redirects stale connections in every namespace that translates addresses. After an
    /// error, the next call repeats all of them. Networks may be applied at the same time.
    pub(crate) fn sweep(&self, extent: Sweep) -> Result<(), NetError> {
        let _turn = self.networks.sweep_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let mut stale = self.networks.stale().begin_sweep();
        let swept = stale.ended.clone();
        let mut outcome = Outcome(Ok(()));
        let tasks = if stale.is_empty() { Vec::new() } else { self.connected() };
        let named = self.networks.named().clone().unwrap_or_default();
        for tasks in tasks.chunks(SOCKETS_AT_ONCE) {
            let mut sockets = Vec::new();
            for (id, lease) in tasks {
                stale.enter(lease, &named);
                outcome.note(self.clear(&names::netns(id), &mut stale, &mut sockets).map(drop));
            }
        }
        stale.entrances.clear();
        let ended = self.clear_ingress(&mut stale, extent);
        let reset = |mut ended: Vec<Connection>| {
            ended.extend_from_slice(&stale.ended_by_ipvs);
            let failed = |source| NetError::kernel("reset clients of published ports", source);
            self.with(|kernel| reset::reset_clients(&mut kernel.nft, &ended).map_err(failed))
        };
        outcome.note(ended.and_then(reset));
        let mut pending = self.networks.stale();
        pending.ended.retain(|address| !swept.contains(address));
        if outcome.0.is_err() {
            // The next sweep searches the table, which also works if the kernel lists no sockets.
            stale.lost.extend(&stale.ended);
            pending.extend(stale);
        }
        outcome.0
    }

    /// Returns the connections that were ended. `move_datagrams` has dealt with the tasks that leave.
    fn clear_ingress(&self, stale: &mut Stale, extent: Sweep) -> Result<Vec<Connection>, NetError> {
        let ingress = self.networks.all().into_iter().find(|it| it.ingress);
        let is_on =
            |address: &Ipv4Addr| ingress.as_ref().is_some_and(|it| it.subnet.contains(*address));
        let earlier = self.networks.postponed().clone();
        let mut search = earlier.unwrap_or_else(|| Postponed {
            ended: BTreeSet::new(),
            until: Instant::now() + rand::random_range(DELAY),
        });
        search.ended.extend(stale.ended.iter().copied().filter(is_on));
        let is_urgent = !stale.unlisted.is_empty() || stale.not_ready.iter().any(is_on);
        if search.ended.is_empty() && !is_urgent {
            return Ok(Vec::new());
        }
        let is_orderly = !is_urgent && !stale.lost.iter().any(is_on);
        if extent == Sweep::Due && is_orderly && Instant::now() < search.until && self.is_busy() {
            *self.networks.postponed() = Some(search);
            return Ok(Vec::new());
        }
        stale.ended.extend(search.ended);
        let ended = self.clear(&names::ingress(), stale, &mut Vec::new())?;
        *self.networks.postponed() = None;
        Ok(ended)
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
        let with_ipv6 = if file == names::ingress() {
            self.networks.serve_ipv6()
        } else {
            self.networks.have_ipv6()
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
            info!(
                namespace = file,
                count, "ended connections with tasks that are gone or not ready"
            );
        }
        Ok(ended)
    }
}
