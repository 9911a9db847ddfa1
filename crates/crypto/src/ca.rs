//! The cluster's certificate authority, and the files that it gives to nodes.
//!
//! - [`RootCa`]: signs certificates. It alone decides on their subject and names; a request has no
//!   influence.
//! - [`NodeKey`]: the private key of a node. A certificate request proves that the node has it.
//! - [`Certificate`]: reads a certificate strictly. Both sides of a connection use it.
//! - [`JoinToken`]: lets a new node recognise the cluster, and lets the cluster admit the node.
//! - [`CertificateFiles`]: stores a node's certificate and key on disk.
//! - [`UserCertificate`] and [`UserSecret`]: the certificate and the token of a user.

mod base36;
mod certificate;
mod challenge;
mod error;
mod joining;
mod node_key;
mod root;
mod rotation;
mod sealed;
mod store;
mod token;
mod user;
mod voucher;

pub use certificate::{Certificate, Identity, InvalidCertificate};
pub(crate) use certificate::{MANAGER_NAME, from_seconds};
pub use challenge::Challenges;
pub use error::CaError;
pub use joining::{forget_joining_key, joining_key};
pub use node_key::{Fingerprint, NodeKey};
pub(crate) use root::{ROOT_CA_EXPIRY, digest_of_der, params};
pub use root::{
    RootCa, digest_of, own_tls_info, requested_key, requested_name, root_expiry, tls_info,
};
pub use rotation::wanted_tls_info;
pub use sealed::{SealedCertificates, Unsealed};
pub use store::{CertificateFiles, FilesError, NodeCertificate};
pub use token::{InvalidToken, JoinToken};
pub use user::{InvalidUserToken, UserCertificate, UserSecret, token_hash};
pub use voucher::{Voucher, Vouchers};

/// Writes a certificate as PEM. There must be only this one form, because the root's digest depends
/// on it.
pub(crate) fn to_pem(der: &[u8]) -> String {
    let pem = pem::Pem::new("CERTIFICATE", der);
    pem::encode_config(&pem, pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF))
}

/// The certificates of a PEM text, in order; `None` when anything else is in it.
pub(crate) fn from_pem(text: &str) -> Option<Vec<Vec<u8>>> {
    let parts = pem::parse_many(text).ok()?;
    let certificates =
        parts.into_iter().map(|part| (part.tag() == "CERTIFICATE").then(|| part.into_contents()));
    certificates.collect()
}

#[cfg(test)]
mod tests;
