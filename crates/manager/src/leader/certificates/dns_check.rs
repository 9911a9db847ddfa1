//! Checks that a host name leads to this cluster, before an ACME server counts a failed validation.
//!
//! The check is a challenge with a random token. Only this cluster's proxy knows the answer, so the
//! addresses need not be those of nodes: a load balancer or NAT in front passes too.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use reqwest::header::HOST;
use rustls::RootCertStore;
use swarm_state::Snapshot;
use swarm_types::fault::{CertificateFault, Output};
use swarm_types::proxy::CHALLENGE_PATH;
use swarm_types::text::causes;
use swarm_types::{IdSource, RequestId};
use tokio::time::timeout;

use crate::http_client;

/// How long the resolver may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one address may take to answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of addresses that are probed.
const MAX_ADDRESSES: usize = 16;
/// Longest answer that is read, in bytes.
const MAX_ANSWER: usize = 1024;

/// What an address answers. Bodies are never shown: they may be from a private server.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Probe {
    Proxy,
    /// Another server answers with this status.
    Other(u16),
    /// The cause of a failed request.
    Silent(String),
}

/// At how many addresses of a name the proxy must answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Required {
    /// At all IPv4 addresses, and at least one address. The leader may have no route for IPv6.
    All,
    /// At one address: a node may be down.
    One,
}

/// The public addresses of the nodes that run the proxy, as far as they are known.
pub(super) fn proxy_addresses(snapshot: &Snapshot) -> Vec<String> {
    let tasks = snapshot.proxy().into_iter().flat_map(|it| snapshot.tasks_of_service(&it.id));
    let nodes = tasks.filter(|it| it.may_run()).filter_map(|it| snapshot.node(it.node.as_ref()?));
    let addresses: BTreeSet<_> = nodes.filter_map(|node| node.internet_addr()).collect();
    addresses.iter().take(MAX_ADDRESSES).map(ToString::to_string).collect()
}

/// Succeeds if the proxy answers at the required addresses of `host`, and no other server at any. A
/// fault names `proxies` in its advice.
pub(super) async fn leads_here(
    host: &str,
    port: u16,
    thumbprint: &str,
    required: Required,
    proxies: &[String],
) -> Result<(), CertificateFault> {
    let addresses: BTreeSet<SocketAddr> =
        match timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, port))).await {
            Ok(Ok(found)) => found.take(MAX_ADDRESSES).collect(),
            Ok(Err(_)) | Err(_) => BTreeSet::new(),
        };
    let unprepared = |error| CertificateFault::Preparation { output: Output(error) };
    let client = http_client::builder(RootCertStore::empty(), PROBE_TIMEOUT).map_err(unprepared)?;
    let client = client.no_proxy().build().map_err(|error| unprepared(error.to_string()))?;
    let mut probes = Vec::new();
    for address in &addresses {
        probes.push(probe(&client, host, *address, thumbprint));
    }
    let probes = join_all(probes).await;
    verdict(host, &addresses.into_iter().zip(probes).collect::<Vec<_>>(), required, proxies)
}

async fn probe(client: &reqwest::Client, host: &str, to: SocketAddr, thumbprint: &str) -> Probe {
    let token: RequestId = IdSource::system().draw();
    let request = client.get(format!("http://{to}{CHALLENGE_PATH}{token}")).header(HOST, host);
    let response = match request.send().await {
        Ok(response) => response,
        // The outer error contains the random token, which would make the stored error differ on every
        // attempt.
        Err(error) => {
            let cause = causes(&error).last().map(ToString::to_string);
            return Probe::Silent(cause.unwrap_or_else(|| "no answer".to_owned()));
        }
    };
    let status = response.status().as_u16();
    match http_client::body(response, MAX_ANSWER).await {
        Ok(body) if body == format!("{token}.{thumbprint}").as_bytes() => Probe::Proxy,
        _ => Probe::Other(status),
    }
}

/// `probes` are sorted, with IPv4 first.
fn verdict(
    host: &str,
    probes: &[(SocketAddr, Probe)],
    required: Required,
    proxies: &[String],
) -> Result<(), CertificateFault> {
    let host = host.to_owned();
    let proxies = proxies.to_vec();
    let mut silent = None;
    for (address, probe) in probes {
        match probe {
            Probe::Proxy => {}
            Probe::Silent(cause) => silent = silent.or(Some((address, cause))),
            Probe::Other(status) => {
                return Err(CertificateFault::OtherServer {
                    host,
                    address: address.to_string(),
                    status: *status,
                    proxies,
                });
            }
        }
    }
    let is_enough =
        required == Required::One || silent.is_none_or(|(address, _)| address.is_ipv6());
    match silent {
        _ if is_enough && probes.iter().any(|(_, probe)| *probe == Probe::Proxy) => Ok(()),
        Some((address, cause)) => Err(CertificateFault::NoAnswer {
            host,
            address: address.to_string(),
            error: cause.clone(),
            proxies,
        }),
        None => Err(CertificateFault::Unresolved { host, proxies }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_passes_if_the_proxy_answers_and_no_other_server_does() {
        let silent = || Probe::Silent("refused".to_owned());
        for (probes, required, error) in [
            (vec![Probe::Proxy], Required::All, None),
            (vec![silent(), Probe::Proxy], Required::One, None),
            (vec![Probe::Proxy, silent()], Required::All, Some("192.0.2.2:80 does not answer")),
            (vec![], Required::One, Some("a.example does not resolve")),
            (vec![silent(), silent()], Required::One, Some("2.1:80 does not answer (refused)")),
            (vec![Probe::Proxy, Probe::Other(404)], Required::One, Some("with HTTP status 404")),
        ] {
            let addresses = (1..=2).map(|last| SocketAddr::from(([192, 0, 2, last], 80)));
            let probes: Vec<_> = addresses.zip(probes).collect();

            let found = verdict("a.example", &probes, required, &["203.0.113.1".to_owned()]);
            let found = found.err().map(|it| it.with_advice());

            assert_eq!(found.is_some(), error.is_some(), "{probes:?}");
            assert!(found.iter().all(|it| it.contains(" (203.0.113.1)")), "{found:?}");
            assert!(found.unwrap_or_default().contains(error.unwrap_or_default()), "{probes:?}");
        }
    }
}
