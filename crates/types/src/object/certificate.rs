//! Certificates of the host names that the cluster serves with HTTPS.
//!
//! Only the leader writes them. All times are of the wall clock, because TLS clients use that.

use crate::fault::CertificateFault;
use crate::spec::Annotations;
use crate::{CertificateId, Meta, Sensitive, Timestamp};

/// The certificate of one host name, and the leader's attempts to get the next one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Certificate {
    /// Its id.
    pub id: CertificateId,
    /// Versions and times.
    pub meta: Meta,
    /// Its name, which is the host name.
    pub annotations: Annotations,
    /// The certificate to serve. It stays until the leader has a new one, even after its expiry.
    pub issued: Option<Issued>,
    /// The attempts since the last success; `None` if there were none.
    pub attempts: Option<Attempts>,
    /// Since when no route has the host name; `None` while one has it.
    pub unused_since: Option<Timestamp>,
}

impl Certificate {
    /// The host name.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.annotations.name
    }

    /// The certificate to serve, unless it has expired.
    #[must_use]
    pub fn valid(&self, now: Timestamp) -> Option<&Issued> {
        self.issued.as_ref().filter(|issued| now <= issued.not_after)
    }

    /// Why the last attempt failed. An older certificate may still be valid.
    #[must_use]
    pub fn fault(&self) -> Option<&CertificateFault> {
        self.attempts.as_ref()?.fault.as_ref()
    }
}

/// A chain of certificates with the private key of the first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyPair {
    /// The certificates in PEM.
    pub chain: String,
    /// The key in PEM.
    pub key: Sensitive,
}

/// A key pair that was checked against its host name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Issued {
    /// The chain and its key.
    pub pair: KeyPair,
    /// Its DNS names and its common name, in lower case. The proxy selects it by any of them.
    pub names: Vec<String>,
    /// Start of its validity.
    pub not_before: Timestamp,
    /// End of its validity.
    pub not_after: Timestamp,
    /// The kind of its source.
    pub source: CertificateSource,
    /// The URL of the ACME directory, or the ids of the secrets. Empty for the internal root.
    pub source_id: String,
}

impl Issued {
    /// When two thirds of the lifetime have passed. Let's Encrypt recommends a renewal then.
    #[must_use]
    pub fn renew_at(&self) -> Timestamp {
        self.not_after.before(self.not_after.since(self.not_before) / 3)
    }
}

/// Where a certificate comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CertificateSource {
    /// An ACME server, such as Let's Encrypt.
    Acme,
    /// The cluster's root for names under `.internal` and `.localhost`.
    Internal,
    /// Secrets of the route's stack.
    Secret,
}

impl CertificateSource {
    /// The word that users see.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Acme => "acme",
            Self::Internal => "internal",
            Self::Secret => "secret",
        }
    }
}

/// Attempts that have not succeeded. They are replicated, so that a new leader keeps to the back-off.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Attempts {
    /// Hash of the settings or secrets that the attempts used. Other values end the back-off.
    pub inputs_hash: u64,
    /// Number of attempts since the last order that failed without placing an order.
    pub checks: u32,
    /// Number of orders. An order counts before it is placed.
    pub orders: u32,
    /// When this record was written.
    pub last_at: Timestamp,
    /// Earliest time of the next attempt; `None` if only other inputs can help.
    pub retry_at: Option<Timestamp>,
    /// Why the last attempt failed; `None` during the first order.
    pub fault: Option<CertificateFault>,
}

/// The cluster's key at ACME servers. A server finds the account by this key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AcmeAccount {
    /// A P-256 key in PKCS#8 DER.
    pub key: Sensitive,
    /// Thumbprint of the public key (RFC 7638). Proxy nodes need only this to answer challenges.
    pub thumbprint: String,
    /// Digest of the nodes' root when the key was made. A rotation of that root replaces the key.
    pub root_digest: String,
}
