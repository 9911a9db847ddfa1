//! Certificates and tokens of users.
//!
//! A user's certificate has an organizational unit that [`super::Certificate`] refuses, and is valid
//! only for clients. So no check for a node accepts it.

use std::time::Duration;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose};
use sha2::{Digest, Sha256};
use swarm_types::{Cluster, ClusterId, Sensitive, Timestamp, UserId};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::base36::DIGEST_LEN;
use super::certificate::{from_seconds, only};
use super::root::read_request;
use super::token::{SECRET_LEN, draw_secret, is_base36};
use super::{CaError, Fingerprint, NodeKey, RootCa, from_pem};

/// Organizational unit of a user.
const USER_NAME: &str = "swarm-user";
/// Common name of the certificates that the `docker` command gets from a manager.
const DOCKER_NAME: &str = "swarm-docker-api";
/// Lifetime of these certificates. Each serves one handshake.
const DOCKER_LIFE: Duration = Duration::from_secs(3600);
const PREFIX: &str = "SWMUSR-1-";

/// Facts from a user's certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UserCertificate {
    /// The user: the subject's common name.
    pub user: UserId,
    /// The cluster: the organization.
    pub cluster: ClusterId,
    /// SHA-256 of the public key.
    pub fingerprint: Fingerprint,
    /// When it was signed, by the manager's clock.
    pub signed_at: Timestamp,
    /// Until when it is valid.
    pub not_after: Timestamp,
}

impl UserCertificate {
    /// Reads a certificate; `None` if it is not a user's. Does not check the signature.
    #[must_use]
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        let subject = parsed.subject();
        let validity = parsed.validity();
        if !rest.is_empty() || only(subject.iter_organizational_unit())? != USER_NAME {
            return None;
        }
        Some(Self {
            user: only(subject.iter_common_name())?.parse().ok()?,
            cluster: only(subject.iter_organization())?.parse().ok()?,
            fingerprint: Fingerprint::of(parsed.public_key().raw),
            signed_at: from_seconds(validity.not_before.timestamp()).after(Cluster::CERT_BACKDATE),
            not_after: from_seconds(validity.not_after.timestamp()),
        })
    }

    /// Reads the first certificate of a chain in PEM, as [`Self::from_der`] does.
    #[must_use]
    pub fn from_chain(chain: &str) -> Option<Self> {
        Self::from_der(from_pem(chain)?.first()?)
    }
}

impl RootCa {
    /// Signs the key in a user's request. Returns the certificate in PEM.
    ///
    /// # Errors
    ///
    /// As [`RootCa::issue`].
    pub fn issue_user(
        &self,
        csr: &[u8],
        user: UserId,
        cluster: ClusterId,
        now: Timestamp,
        until: Timestamp,
    ) -> Result<String, CaError> {
        let request = read_request(csr)?;
        let mut params = self.leaf(now, until)?;
        let subject = &mut params.distinguished_name;
        subject.push(DnType::OrganizationName, cluster.as_str());
        subject.push(DnType::OrganizationalUnitName, USER_NAME);
        subject.push(DnType::CommonName, user.as_str());
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&params, &request.public_key)
    }

    /// Signs a server's certificate for these host names and IP addresses, which the `docker` command
    /// compares with its `--host`. The certificate names no node. Returns it in PEM.
    ///
    /// # Errors
    ///
    /// [`CaError::BadRoot`] when this root has expired; [`CaError::Sign`].
    pub fn issue_docker_server(
        &self,
        key: &NodeKey,
        names: Vec<String>,
        now: Timestamp,
    ) -> Result<String, CaError> {
        let mut params = self.leaf(now, now.after(DOCKER_LIFE))?;
        params.subject_alt_names =
            CertificateParams::new(names).map_err(CaError::Sign)?.subject_alt_names;
        params.distinguished_name.push(DnType::CommonName, DOCKER_NAME);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign(&params, key.pair())
    }
}

/// The text is not a user's token. The error does not repeat the text, because it may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "not a user's token: a token reads SWMUSR-1-, 50 characters, a dash and 25 characters; \
     `swarm user create` prints it"
)]
pub struct InvalidUserToken;

/// The secret part of a user's token, `SWMUSR-1-<root digest>-<secret>`.
#[derive(Clone, Debug)]
pub struct UserSecret(pub Sensitive);

impl UserSecret {
    /// Draws a secret.
    #[must_use]
    pub fn generate() -> Self {
        Self(draw_secret())
    }

    /// The token for the cluster with this root digest.
    #[must_use]
    pub fn token(&self, digest: &str) -> Sensitive {
        Sensitive::new([PREFIX.as_bytes(), digest.as_bytes(), b"-", self.0.expose()].concat())
    }

    /// Reads a token. Returns its root digest and its secret.
    ///
    /// # Errors
    ///
    /// [`InvalidUserToken`].
    pub fn from_token(text: &str) -> Result<(String, Self), InvalidUserToken> {
        let parts = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-'));
        let (digest, secret) = parts.ok_or(InvalidUserToken)?;
        if !is_base36(digest, DIGEST_LEN) || !is_base36(secret, SECRET_LEN) {
            return Err(InvalidUserToken);
        }
        Ok((digest.to_owned(), Self(Sensitive::new(secret.into()))))
    }
}

/// The hash that managers store of a token's secret.
#[must_use]
pub fn token_hash(secret: &[u8]) -> Vec<u8> {
    Sha256::digest(secret).to_vec()
}
