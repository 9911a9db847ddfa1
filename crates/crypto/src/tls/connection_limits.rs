//! Connection limits for each caller. A worker is identified by its certificate, and an anonymous client by
//! its address.
//!
//! When all slots are taken, the client that has the most loses its oldest one. A host that opens many
//! connections evicts only its own, so a node on another host can still join.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use swarm_types::{NodeId, UserId};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::{
    MAX_ANONYMOUS_CONNECTIONS, MAX_CONNECTIONS_PER_USER_KEY, MAX_CONNECTIONS_PER_WORKER,
    MAX_PEER_CONNECTIONS, MAX_PEER_CONNECTIONS_PER_NODE, MAX_USER_CONNECTIONS,
};
use crate::ca::Fingerprint;

/// Bits of an IPv6 address that a host chooses freely.
const HOST_BITS: u32 = 64;

/// A node, the key of a user, or the host of an anonymous client.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum ClientKey {
    Address(IpAddr),
    Node(NodeId),
    /// By key, so that a revoked key cannot close the connections of the user's present key.
    User(UserId, Fingerprint),
}

impl ClientKey {
    /// The client without a certificate. IPv6 hosts count by their /64 network.
    pub(super) fn stranger(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            IpAddr::V6(address) => {
                IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> HOST_BITS << HOST_BITS))
            }
            address => address,
        })
    }
}

/// The limiters of one listener, by kind of connection.
#[derive(Debug)]
pub(super) struct Limiters {
    pub(super) strangers: Arc<ConnectionLimiter>,
    pub(super) workers: Arc<ConnectionLimiter>,
    /// Separate from `workers`, so that transfers cannot close the session of a worker.
    pub(super) peers: Arc<ConnectionLimiter>,
    pub(super) users: Arc<ConnectionLimiter>,
}

impl Limiters {
    /// `shutdown` closes the connections of peers and users. Their calls can run for hours, so a graceful shutdown
    /// would not end.
    pub(super) fn new(shutdown: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            strangers: ConnectionLimiter::new(MAX_ANONYMOUS_CONNECTIONS, MAX_ANONYMOUS_CONNECTIONS),
            workers: ConnectionLimiter::new(usize::MAX, MAX_CONNECTIONS_PER_WORKER),
            users: ConnectionLimiter::until(
                shutdown.clone(),
                MAX_USER_CONNECTIONS,
                MAX_CONNECTIONS_PER_USER_KEY,
            ),
            peers: ConnectionLimiter::until(
                shutdown,
                MAX_PEER_CONNECTIONS,
                MAX_PEER_CONNECTIONS_PER_NODE,
            ),
        })
    }
}

/// The slots for one kind of connection.
#[derive(Debug)]
pub(super) struct ConnectionLimiter {
    /// Limit for all clients together.
    max: usize,
    max_per_client: usize,
    taken: Mutex<OpenConnections>,
    /// Revokes all permits.
    shutdown: CancellationToken,
}

#[derive(Debug, Default)]
struct OpenConnections {
    next: u64,
    /// By number: the oldest first.
    connections: BTreeMap<u64, (ClientKey, CancellationToken)>,
}

impl OpenConnections {
    /// The oldest connection of a client, if it has that many.
    fn surplus_of(&self, client: ClientKey, max: usize) -> Option<u64> {
        let mut own = self.connections.iter().filter(|(_, (of, _))| *of == client);
        let (oldest, _) = own.next()?;
        (own.count() + 1 >= max).then_some(*oldest)
    }

    /// The oldest slot of the client that has the most. Each login of a CI job has another key, so all keys
    /// of a user are one client. Its key with the most connections loses.
    fn surplus(&self) -> Option<u64> {
        let mut by_key: HashMap<ClientKey, usize> = HashMap::new();
        let mut by_user: HashMap<UserId, usize> = HashMap::new();
        for (client, _) in self.connections.values() {
            *by_key.entry(*client).or_default() += 1;
            if let ClientKey::User(user, _) = client {
                *by_user.entry(*user).or_default() += 1;
            }
        }
        let ranks = self.connections.iter().map(|(number, (client, _))| {
            let of_user = match client {
                ClientKey::User(user, _) => by_user.get(user),
                ClientKey::Address(_) | ClientKey::Node(_) => None,
            };
            (of_user, by_key.get(client), Reverse(*number))
        });
        ranks.max().map(|(_, _, Reverse(number))| number)
    }
}

impl ConnectionLimiter {
    fn new(max: usize, max_per_client: usize) -> Arc<Self> {
        Self::until(CancellationToken::new(), max, max_per_client)
    }

    pub(super) fn until(
        shutdown: CancellationToken,
        max: usize,
        max_per_client: usize,
    ) -> Arc<Self> {
        Arc::new(Self { max, max_per_client, taken: Mutex::default(), shutdown })
    }

    fn taken(&self) -> MutexGuard<'_, OpenConnections> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a slot, and evicts another connection if none is free.
    pub(super) fn enter(self: &Arc<Self>, client: ClientKey) -> ConnectionPermit {
        let mut taken = self.taken();
        let own = taken.surplus_of(client, self.max_per_client);
        let surplus = match own {
            None if taken.connections.len() >= self.max => taken.surplus(),
            own => own,
        };
        if let Some(number) = surplus
            && let Some((_, lost)) = taken.connections.remove(&number)
        {
            lost.cancel();
        }
        let number = taken.next;
        let lost = self.shutdown.child_token();
        taken.next += 1;
        taken.connections.insert(number, (client, lost.clone()));
        drop(taken);
        ConnectionPermit {
            number,
            limiter: Arc::clone(self),
            revocation: lost.clone(),
            lost: Box::pin(lost.cancelled_owned()),
        }
    }
}

/// A connection's slot, released on drop.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    number: u64,
    limiter: Arc<ConnectionLimiter>,
    lost: Pin<Box<WaitForCancellationFutureOwned>>,
    revocation: CancellationToken,
}

impl ConnectionPermit {
    /// Cancelling this token revokes the permit. Dropping the permit cancels it too.
    pub(super) fn revocation(&self) -> CancellationToken {
        self.revocation.clone()
    }

    /// Whether the connection has to end.
    pub(super) fn is_lost(&self) -> bool {
        self.revocation.is_cancelled()
    }

    /// Ready once another connection has the slot, or the limiter is shut down.
    pub(super) fn poll_lost(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.lost.as_mut().poll(context)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.taken().connections.remove(&self.number);
        self.revocation.cancel();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn is_lost(permit: &mut ConnectionPermit) -> bool {
        std::future::poll_fn(|context| permit.poll_lost(context)).now_or_never().is_some()
    }

    #[test]
    fn the_address_with_the_most_places_loses_its_oldest() {
        let limiter = ConnectionLimiter::new(4, 4);
        let enter = |address: &str| limiter.enter(ClientKey::stranger(address.parse().unwrap()));
        // The last two are one host.
        let mut inside = ["10.0.0.1", "2001:db8::1", "10.0.0.2", "2001:db8::2"].map(enter);

        let mut newcomer = enter("10.0.0.3");

        assert_eq!(inside.each_mut().map(is_lost), [false, true, false, false]);
        assert!(!is_lost(&mut newcomer));
        let [first, ..] = inside;
        drop(first);
        let mut next = enter("10.0.0.3");
        assert!(!is_lost(&mut newcomer) && !is_lost(&mut next), "a place was free");
    }

    #[test]
    fn a_node_with_too_many_connections_loses_its_oldest() {
        let limiter = ConnectionLimiter::new(usize::MAX, 2);
        let mut ids = swarm_types::IdSource::seeded(1);
        let greedy = ClientKey::Node(ids.draw());
        let other = ClientKey::Node(ids.draw());

        let mut inside = [other, greedy, greedy, greedy, other].map(|client| limiter.enter(client));

        assert_eq!(inside.each_mut().map(is_lost), [false, true, false, false, false]);
    }

    #[test]
    fn a_user_with_many_keys_closes_only_its_own_connections() {
        let limiter = ConnectionLimiter::new(5, 5);
        let admin = UserId::MIN;
        let ci = UserId::MAX;
        let keys = [(admin, 0), (admin, 0), (ci, 1), (ci, 2), (ci, 3), (ci, 4)];

        let mut inside =
            keys.map(|(user, key)| limiter.enter(ClientKey::User(user, Fingerprint([key; 32]))));

        assert_eq!(inside.each_mut().map(is_lost), [false, false, true, false, false, false]);
    }
}
