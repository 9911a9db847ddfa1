//! Keys and certificates that need no other server.

use std::collections::BTreeSet;

use swarm_crypto::https;
use swarm_state::Snapshot;
use swarm_types::fault::{CertificateFault, Output};
use swarm_types::object::certificate::{AcmeAccount, Issued};
use swarm_types::route::{HostName, OwnCertificate};
use swarm_types::text::with_causes;
use swarm_types::{Cluster, Timestamp};

use super::schedule::{Failure, Stage, Wanted};

/// The cluster with an internal root, and with an ACME key if it needs one; `None` if it has them.
///
/// A former manager knows the ACME key, and proxy nodes would answer its challenges. So the key is
/// replaced together with the root of the nodes.
pub(super) fn with_missing_keys(
    cluster: &Cluster,
    now: Timestamp,
) -> Option<Result<Cluster, String>> {
    if cluster.internal_root.is_none() {
        let root = https::generate_internal_root(cluster.id, now).map_err(|it| with_causes(&it));
        return Some(root.map(|root| Cluster { internal_root: Some(root), ..cluster.clone() }));
    }
    let needs_key = match &cluster.acme_account {
        Some(account) => account.root_digest != cluster.root_ca.digest,
        None => !cluster.spec.https.acme_email.is_empty(),
    };
    needs_key.then(|| {
        let (key, thumbprint) = https::generate_account_key().map_err(|it| with_causes(&it))?;
        let account = AcmeAccount { key, thumbprint, root_digest: cluster.root_ca.digest.clone() };
        Ok(Cluster { acme_account: Some(account), ..cluster.clone() })
    })
}

/// The certificate from a user's secrets, or else a new one of the internal root.
pub(super) fn obtain(
    snapshot: &Snapshot,
    host: &str,
    wanted: &Wanted,
    now: Timestamp,
) -> Result<Issued, Failure> {
    if let Some(own) = &wanted.own {
        return from_secrets(snapshot, host, own, wanted, now);
    }
    let root = snapshot.cluster().and_then(|it| it.internal_root.clone()).unwrap_or_default();
    https::issue_internal(&root, &[host.to_owned()], now).map_err(|error| {
        let output = Output(with_causes(&error));
        Stage::Check.failure(CertificateFault::InternalRoot { output })
    })
}

fn from_secrets(
    snapshot: &Snapshot,
    host: &str,
    own: &OwnCertificate,
    wanted: &Wanted,
    now: Timestamp,
) -> Result<Issued, Failure> {
    let data = |name: &str| {
        let secret = snapshot.secret_by_name(name).ok_or_else(|| {
            Stage::Setup.failure(CertificateFault::SecretMissing { secret: name.to_owned() })
        });
        secret.map(|secret| &secret.spec.data)
    };
    let mut secrets = vec![own.chain.clone(), own.key.clone()];
    secrets.dedup();
    let chain = data(&own.chain)?;
    let key = data(&own.key)?;
    let issued = https::check(host, chain.expose(), key, wanted.source, wanted.source_id.clone())
        .map_err(|error| {
        let secrets = secrets.clone();
        Stage::Setup.failure(CertificateFault::OwnInvalid { secrets, reason: error.to_string() })
    })?;
    if issued.not_after < now {
        return Err(Stage::Setup.failure(CertificateFault::OwnExpired { secrets }));
    }
    if now < issued.not_before {
        return Err(Stage::Check.failure(CertificateFault::OwnNotYetValid { secrets }));
    }
    if let Some(other) = foreign_name(snapshot, host, &issued)
        .or_else(|| name_of_foreign_wildcard(snapshot, host, &issued))
    {
        return Err(Stage::Check.failure(CertificateFault::ForeignName { name: other.to_string() }));
    }
    Ok(issued)
}

pub(super) fn stack_of<'s>(snapshot: &'s Snapshot, host: &HostName) -> Option<&'s str> {
    snapshot.routes_of(host).next().map(|(service, _)| service.spec.annotations.stack())
}

/// Traefik splits the names of a certificate at commas, and ignores dots at their end.
fn selecting_names(issued: &Issued) -> impl Iterator<Item = &str> + Clone {
    let names = issued.names.iter().flat_map(|name| name.split(','));
    names.map(|name| name.trim().trim_end_matches('.'))
}

/// A name in a deployer's certificate for `host` that the wildcard route of another stack serves.
///
/// Only a new certificate is checked, so a new wildcard withdraws no certificate.
fn name_of_foreign_wildcard(snapshot: &Snapshot, host: &str, issued: &Issued) -> Option<HostName> {
    let (service, _) =
        snapshot.routes_of(&host.parse().ok()?).find(|(it, _)| !it.deployer.is_empty())?;
    let is_foreign = |wildcard: HostName| {
        let served =
            snapshot.certificate_by_name(wildcard.as_str()).and_then(|it| it.issued.as_ref());
        stack_of(snapshot, &wildcard).is_some_and(|it| it != service.spec.annotations.stack())
            && served.is_some_and(|it| it.pair != issued.pair)
    };
    let mut names = selecting_names(issued).filter_map(|name| name.parse::<HostName>().ok());
    names.find(|name| stack_of(snapshot, name).is_none() && name.wildcard().is_some_and(is_foreign))
}

/// A host name of another stack that the user's certificate for `host` would take over.
///
/// Traefik selects certificates by their names, not by routes. An exact name wins, so a wildcard takes over only
/// a host that is served by a wildcard too. Two stacks may use the same certificate, also while
/// they replace it one after the other.
pub(super) fn foreign_name(snapshot: &Snapshot, host: &str, issued: &Issued) -> Option<HostName> {
    let host: HostName = host.parse().ok()?;
    let stack = stack_of(snapshot, &host)?;
    let names = selecting_names(issued);
    let domains = BTreeSet::from_iter(names.clone().filter_map(|name| name.strip_prefix("*.")));
    let exact = names.filter(|name| !name.starts_with('*'));
    let exact = exact.filter_map(|name| name.parse::<HostName>().ok());
    // An admin's wildcard wins over a deployer's, which then has a foreign name itself.
    let is_admins =
        |host: &HostName| snapshot.routes_of(host).all(|(service, _)| service.deployer.is_empty());
    let covered = covered_hosts(snapshot, &domains, issued).into_iter();
    let covered = covered.filter(|other| !is_admins(&host) || is_admins(other));
    exact.chain(covered).find(|other| {
        let is_foreign = stack_of(snapshot, other).is_some_and(|owner| owner != stack);
        is_foreign && !shares_certificate(snapshot, &host, other, issued)
    })
}

/// The hosts that `issued` would take over with its wildcards for these domains.
fn covered_hosts(snapshot: &Snapshot, domains: &BTreeSet<&str>, issued: &Issued) -> Vec<HostName> {
    if domains.is_empty() {
        return Vec::new();
    }
    let covered = snapshot.certificates().filter_map(|other| {
        let host = other.host();
        let served = other.issued.as_ref()?;
        if !domains.contains(host.split_once('.')?.1) || served.pair == issued.pair {
            return None;
        }
        // An exact name wins over any wildcard.
        if !host.starts_with('*') && served.names.iter().any(|name| name == host) {
            return None;
        }
        host.parse::<HostName>().ok()
    });
    covered.collect()
}

/// Whether the `other` host uses the certificate that is `issued` for `host`.
fn shares_certificate(
    snapshot: &Snapshot,
    host: &HostName,
    other: &HostName,
    issued: &Issued,
) -> bool {
    let served = snapshot.certificate_by_name(other.as_str()).and_then(|it| it.issued.as_ref());
    if served.is_some_and(|served| served.pair == issued.pair) {
        return true;
    }
    // It is not served yet, but its secrets have the same content.
    let secrets_of = |host: &HostName| {
        let own = snapshot.own_certificate(host)?;
        let [chain, key] = [own.chain, own.key].map(|name| snapshot.secret_by_name(&name));
        Some((&chain?.spec.data, &key?.spec.data))
    };
    secrets_of(other).is_some_and(|theirs| Some(theirs) == secrets_of(host))
}
