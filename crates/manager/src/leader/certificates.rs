//! Gets a certificate for each host name of a route, and for that of the web page.
//!
//! [`schedule`] decides from the replicated state what is due, and this loop carries it out.
//! [`acme`] orders certificates, after [`dns_check`] has shown that the name leads to the proxy.
//! [`local`] makes the cluster's keys, signs internal names and reads users' certificates.
//!
//! Challenges are not stored: a proxy node computes each answer from the account's thumbprint.
//! `docs/decisions/0024-traefik.md` has the reasons.

mod acme;
mod dns_check;
mod local;
mod schedule;
#[cfg(test)]
mod tests;
mod transport;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use swarm_raft::{Lane, Leadership, ProposeError, Watch, WatchError};
use swarm_state::{Event, Snapshot};
use swarm_types::object::certificate::{CertificateSource, Issued};
use swarm_types::route::HostName;
use swarm_types::spec::Annotations;
use swarm_types::{
    Certificate, Change, Cluster, Expect, Expected, Group, IdSource, Meta, Object, ObjectId,
    Timestamp,
};
use tokio::time::sleep;

use self::schedule::{Failure, Step, Wanted};
use super::while_leading;
use crate::Core;

/// The first level of the cluster that has certificates.
const FIRST_LEVEL: u32 = 2;
/// The port on which ACME servers validate a name (RFC 8555, 8.3).
const HTTP_PORT: u16 = 80;
/// How long a commit may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// Pause after a failed commit.
const PAUSE: Duration = Duration::from_secs(1);
/// Longest wait. A step of the wall clock is noticed only after it.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Maximum number of concurrent orders, and also of other steps. Slow orders delay no other step.
const MAX_IN_FLIGHT: usize = 16;

/// Keeps the certificates current whenever this manager leads, until it stops.
pub(crate) async fn run(core: Arc<Core>) {
    while_leading(&core, |led| lead(Leader { core: &core, led, http_port: HTTP_PORT })).await;
}

async fn lead(leader: Leader<'_>) {
    let mut running = FuturesUnordered::new();
    // For each host name with a running step, whether that step is an order, and its stack.
    let mut in_flight = BTreeMap::<String, (bool, String)>::new();
    loop {
        let (snapshot, watch) = leader.core.raft.watch();
        let now = Timestamp::now();
        let mut wake_at = now.after(MAX_WAIT);
        if let Some(cluster) = snapshot.cluster().filter(|it| it.level >= FIRST_LEVEL) {
            if let Some(with_keys) = local::with_missing_keys(cluster, now) {
                leader.store_cluster(with_keys).await;
                continue;
            }
            for (host, step) in schedule::steps(&snapshot, now) {
                if let Step::Wait(at) = step {
                    wake_at = at.map_or(wake_at, |at| at.min(wake_at));
                    continue;
                }
                let stack = host
                    .parse::<HostName>()
                    .ok()
                    .and_then(|host| local::stack_of(&snapshot, &host));
                let kind = (step.is_order(), stack.unwrap_or_default().to_owned());
                if has_capacity(&in_flight, &host, &kind) {
                    in_flight.insert(host.clone(), kind);
                    let work = leader.start(&snapshot, cluster, &host, step);
                    running.push(work.map(move |()| host));
                }
            }
        }
        // A snapshot that is held keeps old versions of objects in memory.
        drop(snapshot);
        tokio::select! {
            Some(host) = running.next() => {
                in_flight.remove(&host);
            }
            () = sleep(wake_at.since(now)) => {}
            changed = next_change(watch) => if let Err(WatchError::Stopped(_)) = changed { return },
        }
    }
}

/// One stack gets half of the capacity, because its host names can make orders slow.
fn has_capacity(
    in_flight: &BTreeMap<String, (bool, String)>,
    host: &str,
    kind: &(bool, String),
) -> bool {
    !in_flight.contains_key(host)
        && in_flight.values().filter(|it| it.0 == kind.0).count() < MAX_IN_FLIGHT
        && in_flight.values().filter(|it| *it == kind).count() < MAX_IN_FLIGHT / 2
}

async fn next_change(mut watch: Watch) -> Result<(), WatchError> {
    while !watch.next().await?.events.iter().any(is_relevant) {}
    Ok(())
}

fn is_relevant(event: &Event) -> bool {
    event.before().into_iter().chain(event.after()).any(|object| match object {
        Object::Cluster(_) | Object::Secret(_) | Object::Certificate(_) => true,
        Object::Service(service) => service.spec.is_routed(),
        Object::Task(task) => task.template.is_proxy(),
        _ => false,
    })
}

/// This manager during one term as the leader.
#[derive(Clone, Copy)]
struct Leader<'a> {
    core: &'a Core,
    led: Leadership,
    /// The port on which [`dns_check`] expects the proxy.
    http_port: u16,
}

impl<'a> Leader<'a> {
    /// Returns the work of a step. It holds no snapshot.
    fn start(
        self,
        snapshot: &Snapshot,
        cluster: &Arc<Cluster>,
        host: &str,
        step: Step,
    ) -> BoxFuture<'a, ()> {
        let stored = snapshot.certificate_by_name(host);
        let certificate = stored.map_or_else(|| new_certificate(host), |it| Certificate::clone(it));
        match step {
            Step::Wait(_) => std::future::ready(()).boxed(),
            Step::Remove => {
                let change = Change::RemoveCertificate(certificate.id);
                self.commit(expectation(&certificate), change).map(drop).boxed()
            }
            Step::ForgetAttempts => {
                self.store(Certificate { attempts: None, ..certificate }).map(drop).boxed()
            }
            Step::Withdraw => {
                let withdrawn = Certificate { issued: None, attempts: None, ..certificate };
                self.store(withdrawn).map(drop).boxed()
            }
            Step::SetUnused(unused_since) => {
                self.store(Certificate { unused_since, ..certificate }).map(drop).boxed()
            }
            Step::Obtain(wanted) if wanted.source == CertificateSource::Acme => {
                self.order(cluster.clone(), certificate, wanted).boxed()
            }
            Step::Obtain(wanted) => {
                let result = local::obtain(snapshot, host, &wanted, Timestamp::now());
                self.record(certificate, wanted, result).boxed()
            }
        }
    }

    async fn order(self, cluster: Arc<Cluster>, certificate: Certificate, wanted: Wanted) {
        let host = certificate.host().to_owned();
        let proxies = dns_check::proxy_addresses(&self.core.raft.snapshot());
        let prepared = acme::Client::prepare(&cluster, &certificate, self.http_port, &proxies);
        let client = match prepared.await {
            Ok(client) => client,
            Err(failure) => return self.record(certificate, wanted, Err(failure)).await,
        };
        // The order counts before it is placed. So leaders that crash during their orders also stay
        // within the limits of the server.
        let counted = schedule::with_order(certificate, &wanted, Timestamp::now());
        let Some(certificate) = self.store(counted).await else { return };
        tracing::info!(%host, server = %wanted.source_id, "ordering a certificate");
        let result = client.order(&host).await;
        self.record(certificate, wanted, result).await;
    }

    async fn record(self, before: Certificate, wanted: Wanted, result: Result<Issued, Failure>) {
        let old_fault = before.fault().cloned();
        let after = schedule::with_result(before, &wanted, result, Timestamp::now());
        let host = after.host();
        let source = wanted.source.as_str();
        match after.fault() {
            None => tracing::info!(%host, %source, "got a certificate"),
            Some(error) if Some(error) == old_fault.as_ref() => {}
            Some(error) => tracing::warn!(%host, %source, %error, "got no certificate"),
        }
        self.store(after).await;
    }

    /// Returns the certificate with its new version; `None` if it was not stored.
    async fn store(self, mut certificate: Certificate) -> Option<Certificate> {
        let change = Change::SetCertificate(Box::new(certificate.clone()));
        certificate.meta.version = self.commit(expectation(&certificate), change).await?;
        Some(certificate)
    }

    async fn store_cluster(self, cluster: Result<Cluster, String>) {
        match cluster {
            Ok(cluster) => {
                let what = Expected::Version(cluster.meta.version);
                let expect = Expect { object: ObjectId::Cluster(cluster.id), what };
                self.commit(expect, Change::SetCluster(Box::new(cluster))).await;
            }
            Err(error) => {
                tracing::error!(%error, "cannot make the cluster's keys for HTTPS");
                sleep(MAX_WAIT).await;
            }
        }
    }

    /// Proposes a change until its outcome is known. Returns its version; `None` if it was refused.
    async fn commit(self, expect: Expect, change: Change) -> Option<u64> {
        let request = IdSource::system().draw();
        let raft = &self.core.raft;
        let group = Arc::new(Group { request, expect: vec![expect], changes: vec![change] });
        loop {
            let deadline = Instant::now() + DEADLINE;
            let proposed = raft.propose_as(self.led, Lane::Control, group.clone(), deadline).await;
            let error = match proposed {
                Ok(accepted) => return Some(accepted.version),
                Err(error) => error,
            };
            tracing::debug!(%error, object = %expect.object, "a change for HTTPS is not stored");
            sleep(PAUSE).await;
            if matches!(error, ProposeError::Refused(_) | ProposeError::TooLarge { .. }) {
                return None;
            }
        }
    }
}

/// A certificate that is not stored yet. Its version is 0.
fn new_certificate(host: &str) -> Certificate {
    Certificate {
        id: IdSource::system().draw(),
        meta: Meta::default(),
        annotations: Annotations { name: host.to_owned(), ..Annotations::default() },
        issued: None,
        attempts: None,
        unused_since: None,
    }
}

/// A new leader may not have applied the last writes of the old one, so each write has a condition.
fn expectation(certificate: &Certificate) -> Expect {
    let what = match certificate.meta.version {
        0 => Expected::Absent,
        version => Expected::Version(version),
    };
    Expect { object: ObjectId::Certificate(certificate.id), what }
}
