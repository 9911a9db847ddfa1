//! Renews a certificate that is expired or not valid yet, by any manager that answers.
//!
//! TLS refuses such a certificate, so the node connects without one. It sends the old certificate
//! with a request that its key signed over a challenge of the manager. Managers use their own store
//! instead ([`crate::renewal`]). Long after the expiry, the request also needs the token of a join.

use swarm_crypto::ca::{CertificateFiles, JoinToken, NodeCertificate};
use swarm_crypto::tls::{self, Credentials};
use swarm_proto::v1;
use swarm_proto::v1::ca_client::CaClient;
use swarm_types::Timestamp;
use swarm_types::text::with_causes;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::NodeError;
use crate::error::reason;
use crate::join::is_passing;
use crate::renewal::{RENEWAL_TIMEOUT, own, root, take};

/// Gets a new certificate from one of these managers, saves it, and uses it.
pub(crate) async fn renew_by(
    managers: &[String],
    files: &CertificateFiles,
    credentials: &Credentials,
) -> Result<(), String> {
    let own = own(files)?;
    let flaw = own.certificate.flaw(Timestamp::now()).unwrap_or("was valid");
    let cluster = own.certificate.identity.cluster;
    let stranger = Credentials::anonymous(cluster, &root(files)?);
    let stranger = stranger.map_err(|error| with_causes(&error))?;
    let mut last = "no manager is known".to_owned();
    for manager in managers {
        match ask(manager, &stranger, &own, None).await {
            Ok(answer) => {
                take(files, credentials, own, answer.chain)?;
                tracing::info!(manager, "the node's certificate {flaw}, and was renewed");
                return Ok(());
            }
            Err(refusal) => last = format!("{manager}: {}", reason(&refusal)),
        }
    }
    Err(last)
}

/// Gets a new certificate with a join token, and saves it for the next start of the node's parts.
/// Returns the manager that signed it.
///
/// The token decides which root to trust, because the node may have missed a rotation.
pub(crate) async fn renew_with_token(
    managers: &[String],
    token: &JoinToken,
    files: &CertificateFiles,
) -> Result<String, NodeError> {
    let own = own(files).map_err(NodeError::Certificates)?;
    let stranger = Credentials::joining(token).map_err(NodeError::certificates)?;
    let mut why = String::new();
    for manager in managers {
        let refusal = match ask(manager, &stranger, &own, Some(token)).await {
            Ok(answer) => {
                save(answer, token, own, files)?;
                tracing::info!(manager, "the node's certificate was renewed with a join token");
                return Ok(manager.clone());
            }
            Err(refusal) => refusal,
        };
        why = reason(&refusal);
        match refusal.code() {
            Code::NotFound => return Err(NodeError::Removed),
            _ if is_passing(&refusal) => {}
            code => return Err(NodeError::NotAdmitted { remote: manager.clone(), why, code }),
        }
    }
    Err(NodeError::Unreached { remotes: managers.join(", "), why })
}

/// Replaces certificate and root, unless the node could not start with them.
fn save(
    answer: v1::RenewNodeCertificateResponse,
    token: &JoinToken,
    old: NodeCertificate,
    files: &CertificateFiles,
) -> Result<(), NodeError> {
    let before = old.certificate.identity;
    let new = NodeCertificate::new(answer.chain, old.key).map_err(NodeError::certificates)?;
    let after = new.certificate.identity;
    let is_named = token.names_root(&answer.root).map_err(NodeError::certificates)?;
    if !is_named || (after.node, after.cluster) != (before.node, before.cluster) {
        return Err(NodeError::certificates("the manager's answer is inconsistent"));
    }
    Credentials::node(&new, &answer.root).map_err(NodeError::certificates)?;
    // A crash between the two writes is safe: a root is only replaced after every node has a
    // certificate from the next one.
    files.save_root(&answer.root).map_err(NodeError::certificates)?;
    files.save(&new).map_err(NodeError::certificates)
}

async fn ask(
    manager: &str,
    stranger: &Credentials,
    own: &NodeCertificate,
    token: Option<&JoinToken>,
) -> Result<v1::RenewNodeCertificateResponse, Status> {
    let channel = tls::channel(manager, stranger);
    let channel = channel.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let mut ca = CaClient::new(channel);
    let calls = async {
        let word = ca.challenge(v1::ChallengeRequest {}).await?.into_inner().word;
        let csr = own.key.csr_with(&word).map_err(|error| Status::internal(error.to_string()))?;
        let token = token.map(|it| (&it.text()).into());
        ca.renew_expired(v1::RenewExpiredRequest { chain: own.chain.clone(), csr, token }).await
    };
    let answer = timeout(RENEWAL_TIMEOUT, calls).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("no answer in time"))??.into_inner())
}
