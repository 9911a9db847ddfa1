//! Keeps a registry from sending this node to services that trust the node's address.
//!
//! A token realm, a redirect or the location of an upload may be public, or in the class of the registry's own
//! address. The HTTP client gets its addresses from here, so a name cannot change between check and connection.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::net::lookup_host;
use tokio::time::timeout;

/// A node behind a proxy may have no DNS server that answers.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Class {
    Loopback,
    LinkLocal,
    Private,
    Public,
}

fn class(address: IpAddr) -> Class {
    match address.to_canonical() {
        IpAddr::V4(it) => match it.octets() {
            [0 | 127, ..] => Class::Loopback,
            _ if it.is_link_local() => Class::LinkLocal,
            // Shared address space, which VPNs and clouds use.
            [100, 64..128, ..] => Class::Private,
            _ if it.is_private() => Class::Private,
            _ => Class::Public,
        },
        IpAddr::V6(it) => match it.segments() {
            [0, 0, 0, 0, 0, 0, ..] => Class::Loopback,
            // NAT64.
            [0x64, 0xff9b, .., high, low] => {
                class(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into())
            }
            _ if it.is_unicast_link_local() => Class::LinkLocal,
            [0xfc00..=0xfeff, ..] => Class::Private,
            _ => Class::Public,
        },
    }
}

/// Where the requests for one registry may go. Clones share their state.
#[derive(Clone)]
pub(super) struct Destinations {
    registry: Url,
    /// The first answer for the registry's name. Unset behind a proxy, and the registry then counts as public.
    addresses: Arc<OnceLock<Vec<IpAddr>>>,
    /// Host names that the registry has sent. Any further name that the client resolves is that of a proxy.
    named: Arc<Mutex<HashSet<String>>>,
}

impl Destinations {
    pub(super) fn of(registry: Url) -> Self {
        let addresses = literal(&registry).map(|it| OnceLock::from(vec![it])).unwrap_or_default();
        Self { registry, addresses: Arc::new(addresses), named: Arc::default() }
    }

    /// Checks the address of a request. The client resolves neither an IP address, nor a name that it passes
    /// to a proxy.
    pub(super) async fn check(&self, url: &Url) -> io::Result<()> {
        let host = url.host_str().unwrap_or_default();
        if url.origin() == self.registry.origin() || self.named().contains(host) {
            return Ok(());
        }
        if let Some(address) = literal(url) {
            return self.allow(host, &[address]);
        }
        if let Some(own) = self.addresses.get()
            && self.is_registry(host)
        {
            // A private registry may also have a public IPv6 address. TLS checks the name at each of them.
            let is_remote = |it: &IpAddr| matches!(class(*it), Class::Private | Class::Public);
            let is_verified = url.scheme() == "https" && own.iter().all(is_remote);
            return if is_verified { Ok(()) } else { self.allow(host, own) };
        }
        if let Ok(Ok(addresses)) = timeout(LOOKUP_TIMEOUT, lookup(host)).await {
            self.allow(host, &addresses)?;
        }
        self.named().insert(host.to_owned());
        Ok(())
    }

    /// All addresses of the registry must have the class, because its owner can add any address to its name.
    fn allow(&self, host: &str, addresses: &[IpAddr]) -> io::Result<()> {
        let is_allowed = |wanted: Class| {
            wanted == Class::Public
                || self.addresses.get().is_some_and(|own| own.iter().all(|it| class(*it) == wanted))
        };
        if addresses.iter().all(|it| is_allowed(class(*it))) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "a token realm or redirect to {host}, which has a loopback, link-local or private address: \
             only a registry with the same kind of address may lead there"
        )))
    }

    async fn addresses_of(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let addresses = lookup(host).await?;
        if self.named().contains(host) {
            self.allow(host, &addresses)?;
        } else if self.is_registry(host) {
            return Ok(self.addresses.get_or_init(|| addresses).clone());
        }
        Ok(addresses)
    }

    fn is_registry(&self, host: &str) -> bool {
        self.registry.host_str() == Some(host)
    }

    fn named(&self) -> MutexGuard<'_, HashSet<String>> {
        self.named.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Resolve for Destinations {
    fn resolve(&self, name: Name) -> Resolving {
        let this = self.clone();
        Box::pin(async move {
            let addresses = this.addresses_of(name.as_str()).await?;
            Ok(Box::new(addresses.into_iter().map(|it| SocketAddr::new(it, 0))) as Addrs)
        })
    }
}

fn literal(url: &Url) -> Option<IpAddr> {
    url.host_str()?.trim_matches(['[', ']']).parse().ok()
}

async fn lookup(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok(lookup_host((host, 0)).await?.map(|it| it.ip()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(host: &str) -> Url {
        format!("https://{host}").parse().unwrap()
    }

    #[tokio::test]
    async fn registry_leads_only_to_public_addresses_and_to_its_own_class() {
        for (registry, allowed, refused) in [
            (
                "192.0.2.1",
                "192.0.2.2 [2001:db8::1]",
                "127.1 0.0.0.0 [::] [::ffff:127.0.0.1] 10.0.0.1",
            ),
            ("proxied.example", "proxied.example", "[fd00::1] 100.100.100.200 [64:ff9b::a00:1]"),
            ("10.0.0.1", "192.168.0.1 192.0.2.2", "2130706433 169.254.169.254 [fe80::1]"),
            ("127.0.0.1", "localhost:1 [::1]", "10.0.0.1 169.254.169.254"),
        ] {
            let destinations = Destinations::of(url(registry));
            for (hosts, expected) in [(allowed, true), (refused, false)] {
                for host in hosts.split(' ') {
                    let checked = destinations.check(&url(host)).await;
                    assert_eq!(checked.is_ok(), expected, "{registry} to {host}");
                }
            }
        }
    }

    #[tokio::test]
    async fn name_that_becomes_local_after_its_check_gets_no_local_connection() {
        let public = vec![IpAddr::from([192, 0, 2, 1])];
        let [other, own] = ["192.0.2.1", "localhost"].map(|it| Destinations::of(url(it)));
        assert!(other.addresses_of("localhost").await.is_ok(), "a proxy may be local");

        other.named().insert("localhost".to_owned());
        own.addresses.set(public.clone()).unwrap();

        assert!(other.addresses_of("localhost").await.is_err());
        assert_eq!(own.addresses_of("localhost").await.unwrap(), public);
    }
}
