//! Chooses the certificate of a handshake.
//!
//! The page's host name has the certificate that the leader keeps for it. For its addresses, each manager
//! signs a certificate with the internal root. That needs no leader.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};

use swarm_crypto::https::issue_internal;
use swarm_crypto::tls::BrowserIdentity;
use swarm_manager::ManagerHandle;
use swarm_types::Timestamp;
use swarm_types::object::certificate::KeyPair;

pub(crate) struct Certificates {
    manager: ManagerHandle,
    advertised: Option<IpAddr>,
    /// By the addresses that a certificate names. The empty list stands for the host name.
    cache: Mutex<HashMap<Vec<IpAddr>, Cached>>,
}

struct Cached {
    /// The chain of the host name, or of the root that signed.
    source: String,
    /// When to sign another one.
    renew_at: Option<Timestamp>,
    identity: BrowserIdentity,
}

impl Certificates {
    pub(crate) fn new(manager: ManagerHandle, advertised: Option<IpAddr>) -> Self {
        Self { manager, advertised, cache: Mutex::default() }
    }

    /// `None` until the leader of a new cluster has made the internal root.
    pub(crate) fn choose(&self, name: Option<&str>, local: IpAddr) -> Option<BrowserIdentity> {
        let snapshot = self.manager.raft().snapshot();
        let now = Timestamp::now();
        let cluster = snapshot.cluster()?;
        let host = cluster.spec.https.ui_host();
        let host =
            host.filter(|it| name.is_some_and(|name| name.eq_ignore_ascii_case(it.as_str())));
        let named = host.and_then(|it| snapshot.certificate_by_name(it.as_str())?.issued.as_ref());
        if let Some(issued) = named {
            return self.cached(&[], &issued.pair, now, || Some((issued.pair.clone(), None)));
        }
        // All of 127.0.0.0/8 is local, and would fill the cache.
        let local = if local.is_loopback() { IpAddr::from(Ipv4Addr::LOCALHOST) } else { local };
        let root = cluster.internal_root.as_ref()?;
        // Behind NAT, a browser dials another address than the local one.
        let addresses = [self.manager.public_addr(), self.advertised, Some(local)];
        let addresses = Vec::from_iter(addresses.into_iter().flatten());
        self.cached(&addresses, root, now, || {
            let addresses = addresses.iter().map(ToString::to_string);
            let mut names: Vec<String> = addresses.chain(["localhost".to_owned()]).collect();
            names.dedup();
            let issued = issue_internal(root, &names, now).ok()?;
            let renew_at = issued.renew_at();
            Some((issued.pair, Some(renew_at)))
        })
    }

    fn cached(
        &self,
        key: &[IpAddr],
        source: &KeyPair,
        now: Timestamp,
        make: impl FnOnce() -> Option<(KeyPair, Option<Timestamp>)>,
    ) -> Option<BrowserIdentity> {
        let mut cache = self.cache();
        if let Some(it) = cache.get(key)
            && it.source == source.chain
            && it.renew_at.is_none_or(|at| now < at)
        {
            return Some(it.identity.clone());
        }
        let (pair, renew_at) = make()?;
        let identity = BrowserIdentity::new(&pair)?;
        let source = source.chain.clone();
        cache.insert(key.to_vec(), Cached { source, renew_at, identity: identity.clone() });
        Some(identity)
    }

    fn cache(&self) -> MutexGuard<'_, HashMap<Vec<IpAddr>, Cached>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
