//! Follows the rotation of the root certificate.
//!
//! First the node gets a certificate of the next root, which nodes that trust the present root accept
//! too. Once all nodes have one, the managers name the next root, and the node trusts only that. After
//! each step the node reports its progress to the managers in a new session.

use swarm_agent::AgentState;
use swarm_crypto::ca::CertificateFiles;
use swarm_crypto::tls::Credentials;
use swarm_types::object::node::TlsInfo;
use swarm_types::text::with_causes;
use tokio::sync::watch;

use super::own;
use crate::identity::NodeIdentity;

/// Compares this node's root and issuer with the cluster's desired root, and reports them to the
/// managers.
#[derive(Debug)]
pub(crate) struct RootRotation {
    credentials: Credentials,
    /// Credentials of the manager on this node.
    manager: Credentials,
    /// The certificate of the manager's own key cannot be renewed before the manager is unlocked.
    is_locked: bool,
    report: watch::Sender<TlsInfo>,
}

impl RootRotation {
    /// Also returns a receiver for the TLS information that the node reports.
    pub(crate) fn new(
        identity: &NodeIdentity,
        is_locked: bool,
    ) -> (Self, watch::Receiver<TlsInfo>) {
        let (report, reported) = watch::channel(TlsInfo::default());
        let credentials = identity.credentials.clone();
        let manager = identity.manager.clone();
        let this = Self { credentials, manager, is_locked, report };
        this.report(None);
        (this, reported)
    }

    /// Trusts the root that the managers name. Returns whether the node's certificate needs another
    /// issuer.
    pub(super) fn follow(&self, files: &CertificateFiles, agent: &AgentState) -> bool {
        let AgentState::Connected { tls: wanted, .. } = agent else { return false };
        if wanted.trust_root.is_empty() {
            return false;
        }
        if let Err(why) = self.trust(files, &wanted.trust_root) {
            // The node first needs a certificate from the next root.
            tracing::debug!(why, "the next root certificate is not trusted yet");
        }
        self.report(Some(wanted));
        !is_same_issuer(wanted, &self.credentials.tls_info())
    }

    fn trust(&self, files: &CertificateFiles, root: &str) -> Result<(), String> {
        if self.credentials.tls_info().trust_root == root {
            return Ok(());
        }
        let own = own(files)?;
        // Fails when the node's certificate would be invalid under that root.
        Credentials::node(&own, root).map_err(|error| with_causes(&error))?;
        files.save_root(root).map_err(|error| with_causes(&error))?;
        self.credentials.replace(&own, root).map_err(|error| with_causes(&error))?;
        tracing::info!("the cluster has another root certificate: the former one is not trusted");
        Ok(())
    }

    /// Reports the certificate that is still to be renewed: that of the node or of its manager.
    fn report(&self, wanted: Option<&TlsInfo>) {
        let manager = self.manager.tls_info();
        let now = match wanted {
            _ if self.is_locked => TlsInfo::default(),
            Some(wanted) if manager == *wanted => self.credentials.tls_info(),
            _ => manager,
        };
        self.report.send_if_modified(|reported| {
            let is_new = *reported != now;
            *reported = now;
            is_new
        });
    }
}

/// Whether certificates of both have the same issuer.
pub(crate) fn is_same_issuer(one: &TlsInfo, other: &TlsInfo) -> bool {
    let issuer = |it: &TlsInfo| (it.issuer_subject.clone(), it.issuer_public_key.clone());
    issuer(one) == issuer(other)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_crypto::Identity;
    use swarm_crypto::ca::{NodeCertificate, NodeKey, RootCa, own_tls_info, tls_info};
    use swarm_types::spec::node::NodeRole;
    use swarm_types::{IdSource, Timestamp};

    use super::*;

    #[test]
    fn the_next_root_is_trusted_once_the_certificate_is_valid_under_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut ids = IdSource::seeded(1);
        let now = Timestamp::now();
        let identity = Identity { node: ids.draw(), role: NodeRole::Worker, cluster: ids.draw() };
        let [old, next] = [(); 2].map(|()| RootCa::generate(now).unwrap());
        let cross_signed = old.cross_sign(&next, now).unwrap();
        let signed = |root: &RootCa, after: &str| {
            let key = NodeKey::generate().unwrap();
            let day = Duration::from_secs(24 * 3600);
            let chain = root.issue(&key.csr().unwrap(), &identity, day, now).unwrap();
            NodeCertificate::new(chain + after, key).unwrap()
        };
        let files = CertificateFiles::open(dir.path()).unwrap();
        let first = signed(&old, "");
        let second = signed(&next, &cross_signed);
        files.save_root(old.cert_pem()).unwrap();
        files.save(&first).unwrap();
        let identity = NodeIdentity::load(dir.path()).unwrap();
        let (rotation, reported) = RootRotation::new(&identity, false);
        let wants = |root: &RootCa| {
            let issuer = tls_info(next.cert_pem()).unwrap();
            let tls = TlsInfo { trust_root: root.cert_pem().to_owned(), ..issuer };
            let manager = String::new();
            let managers = Vec::new();
            let state = AgentState::Connected { manager, managers, node: None, tls };
            rotation.follow(&files, &state)
        };

        assert!(wants(&old), "another issuer");
        assert!(wants(&next), "its certificate would be void");
        assert_eq!(files.root().unwrap().unwrap(), old.cert_pem());
        files.save(&second).unwrap();
        identity.credentials.replace(&second, old.cert_pem()).unwrap();
        assert!(!wants(&old));
        assert_eq!(*reported.borrow(), own_tls_info(&second.chain, old.cert_pem()).unwrap());
        assert!(!wants(&next));
        assert_eq!(files.root().unwrap().unwrap(), next.cert_pem());
        assert_eq!(*reported.borrow(), tls_info(next.cert_pem()).unwrap());
    }
}
