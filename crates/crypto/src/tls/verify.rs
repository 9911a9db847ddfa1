//! Decides which servers and clients to accept.
//!
//! Rustls first checks the chain, the dates and the signatures. Then [`Certificate`] reads the
//! certificate strictly. So a certificate of another cluster, or without a node's identity, is
//! refused during the handshake. Of the roles, only "the server is a manager" is checked here, for
//! all but peer connections. Each RPC checks further rights.

use std::io;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use swarm_types::ClusterId;
use swarm_types::spec::node::NodeRole;

use super::PEER_NAME;
use crate::ca::{Certificate, MANAGER_NAME, UserCertificate};

/// Why a certificate is refused despite a valid chain.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error(transparent)]
    Invalid(#[from] crate::ca::InvalidCertificate),
    #[error("the certificate belongs to another cluster")]
    OtherCluster,
    #[error("the certificate is not a manager's")]
    NotAManager,
    #[error("the server shows no root with the digest of the join token")]
    OtherRoot,
}

/// The peer's certificate has expired, or is not valid yet.
#[derive(Debug, thiserror::Error)]
#[error("the certificate {0} by this host's clock: check the clocks of both hosts")]
struct InvalidDates(&'static str);

/// Whether a handshake failed because of the peer's identity, and not because of a wrong clock or the network.
#[must_use]
pub fn is_untrusted(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData && !has_invalid_dates(error)
}

/// Whether a handshake failed because the peer's certificate is invalid by this host's clock.
#[must_use]
pub fn has_invalid_dates(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<InvalidDates>())
}

impl From<Refused> for Error {
    fn from(refused: Refused) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(refused))))
    }
}

/// Replaces the debug output of rustls for a refusal with our own message. For invalid dates, it points to
/// the clocks, because nodes renew their certificates in time.
pub(super) fn plain(error: io::Error) -> io::Error {
    let kind = error.kind();
    let clocks = |flaw| io::Error::new(kind, InvalidDates(flaw));
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(refused)) => match refused {
            CertificateError::Other(OtherError(why)) => io::Error::new(kind, why.to_string()),
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                clocks("has expired")
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                clocks("is not valid yet")
            }
            _ => error,
        },
        _ => error,
    }
}

fn of_cluster(
    certificate: &CertificateDer<'_>,
    cluster: ClusterId,
) -> Result<Certificate, Refused> {
    let read = Certificate::from_der(certificate)?;
    if read.identity.cluster == cluster { Ok(read) } else { Err(Refused::OtherCluster) }
}

/// Accepts managers. Also accepts workers if this client has requested a peer connection.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    trust: Trust,
    provider: Arc<CryptoProvider>,
}

#[derive(Debug)]
enum Trust {
    /// Of this cluster, under these roots.
    Cluster(Arc<WebPkiServerVerifier>, ClusterId),
    /// Any cluster whose root has this digest. The server has to send that root.
    Digest(String),
}

impl ServerVerifier {
    /// `None` when the roots cannot be used.
    pub(super) fn of_cluster(
        provider: Arc<CryptoProvider>,
        roots: Arc<RootCertStore>,
        cluster: ClusterId,
    ) -> Option<Self> {
        let chain = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
        Some(Self { trust: Trust::Cluster(chain.build().ok()?, cluster), provider })
    }

    pub(super) fn of_digest(provider: Arc<CryptoProvider>, digest: &str) -> Self {
        Self { trust: Trust::Digest(digest.to_owned()), provider }
    }

    /// Returns a verifier for the root with that digest, which must be among the certificates that
    /// the server sent.
    fn presented_root(
        &self,
        presented: &[CertificateDer<'_>],
        digest: &str,
    ) -> Result<Arc<WebPkiServerVerifier>, Error> {
        let root = presented.iter().find(|root| crate::ca::digest_of_der(root) == digest);
        let mut roots = RootCertStore::empty();
        roots.add(root.ok_or(Refused::OtherRoot)?.clone().into_owned())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), self.provider.clone())
            .build()
            .map_err(|_| Refused::OtherRoot.into())
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        requested: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (chain, read) = match &self.trust {
            Trust::Cluster(chain, cluster) => (chain.clone(), of_cluster(end_entity, *cluster)),
            Trust::Digest(digest) => {
                let chain = self.presented_root(intermediates, digest)?;
                (chain, Certificate::from_der(end_entity).map_err(Refused::from))
            }
        };
        // Servers are known by role and cluster, not by the address they were reached at.
        let is_peer = requested.to_str() == PEER_NAME;
        let role = if is_peer {
            Certificate::from_der(end_entity).map_err(Refused::from)?.identity.unit()
        } else {
            MANAGER_NAME
        };
        let role = ServerName::try_from(role)
            .map_err(|_| Error::General("the role's name is invalid".to_owned()))?;
        chain.verify_server_cert(end_entity, intermediates, &role, ocsp_response, now)?;
        match read?.identity.role {
            NodeRole::Manager => Ok(ServerCertVerified::assertion()),
            NodeRole::Worker if is_peer => Ok(ServerCertVerified::assertion()),
            NodeRole::Worker => Err(Refused::NotAManager.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Accepts nodes and users of one cluster, and clients that show no certificate.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    chain: Arc<dyn ClientCertVerifier>,
    cluster: ClusterId,
}

impl ClientVerifier {
    /// `None` when the roots cannot be used.
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        roots: Arc<RootCertStore>,
        cluster: ClusterId,
    ) -> Option<Self> {
        let chain = WebPkiClientVerifier::builder_with_provider(roots, provider);
        Some(Self { chain: chain.allow_unauthenticated().build().ok()?, cluster })
    }

    /// Whether a node's own chain leads to the roots it trusts; whether it has expired does not
    /// matter here.
    pub(super) fn check_own(
        &self,
        chain: &[CertificateDer<'_>],
        leaf: &Certificate,
    ) -> Result<(), Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let seconds = u64::try_from(leaf.not_before.0 / 1_000_000_000).unwrap_or_default();
        let then = UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
        self.verify_client_cert(own, intermediates, then).map(drop)
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.chain.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chain.verify_client_cert(end_entity, intermediates, now)?;
        if UserCertificate::from_der(end_entity).is_none_or(|user| user.cluster != self.cluster) {
            of_cluster(end_entity, self.cluster)?;
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
