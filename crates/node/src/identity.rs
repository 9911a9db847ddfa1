//! The node's certificate files, and the credentials that they give.

use std::path::Path;

use swarm_crypto::ca::{CertificateFiles, NodeCertificate};
use swarm_crypto::tls::Credentials;

use crate::NodeError;

/// Vouchers of other managers for this one, among the certificates.
const VOUCHERS: &str = "swarm-vouchers.crt";

/// Credentials of a node and its manager, and the root that they trust.
#[derive(Debug)]
pub(crate) struct NodeIdentity {
    pub(crate) files: CertificateFiles,
    pub(crate) credentials: Credentials,
    /// Credentials of the manager. They equal the node's credentials until the manager has its own key.
    pub(crate) manager: Credentials,
    pub(crate) root_pem: String,
}

impl NodeIdentity {
    /// Loads certificate, key and root from their directory.
    pub(crate) fn load(certificates: &Path) -> Result<Self, NodeError> {
        let advice = "bring the folder back from a backup, or join again as a new node";
        let missing = |what| NodeError::Certificates(format!("{what} is missing; {advice}"));
        let files = CertificateFiles::open(certificates).map_err(NodeError::certificates)?;
        let certificate = files.load().map_err(NodeError::certificates)?;
        let certificate = certificate.ok_or_else(|| missing("swarm-node.crt"))?;
        let root_pem = files.root().map_err(NodeError::certificates)?;
        let root_pem = root_pem.ok_or_else(|| missing("swarm-root-ca.crt"))?;
        let credentials = Credentials::node(&certificate, &root_pem).map_err(|error| {
            NodeError::Certificates(format!(
                "{error}: swarm-root-ca.crt, swarm-node.crt and swarm-node.key in {} do not \
                 belong together; {advice}",
                certificates.display()
            ))
        })?;
        credentials.vouchers().keep_in(&certificates.join(VOUCHERS));
        Ok(Self { files, manager: credentials.fork(), credentials, root_pem })
    }

    /// Saves the certificate of a node that is about to be a member.
    pub(crate) fn save(
        certificates: &Path,
        certificate: &NodeCertificate,
        root_pem: &str,
    ) -> Result<(), NodeError> {
        let files = CertificateFiles::open(certificates).map_err(NodeError::certificates)?;
        files.save_root(root_pem).map_err(NodeError::certificates)?;
        files.save(certificate).map_err(NodeError::certificates)
    }
}
