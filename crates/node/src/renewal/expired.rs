//! Renews a certificate that is expired or not valid yet, by any manager that answers.
//!
//! TLS refuses such a certificate, so the node connects without one. It sends the old certificate
//! with a request that its key signed over a challenge of the manager. Managers use their own store
//! instead ([`crate::renewal`]).

use swarm_crypto::ca::{CertificateFiles, NodeCertificate};
use swarm_crypto::tls::{self, Credentials};
use swarm_proto::v1;
use swarm_proto::v1::ca_client::CaClient;
use swarm_types::Timestamp;
use swarm_types::text::with_causes;
use tokio::time::timeout;
use tonic::Status;

use crate::error::reason;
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
        match timeout(RENEWAL_TIMEOUT, ask(manager, &stranger, &own)).await {
            Ok(Ok(chain)) => {
                take(files, credentials, own, chain)?;
                tracing::info!(manager, "the node's certificate {flaw}, and was renewed");
                return Ok(());
            }
            Ok(Err(refusal)) => last = format!("{manager}: {}", reason(&refusal)),
            Err(_) => last = format!("{manager}: no answer in time"),
        }
    }
    Err(last)
}

async fn ask(
    manager: &str,
    stranger: &Credentials,
    own: &NodeCertificate,
) -> Result<String, Status> {
    let channel = tls::channel(manager, stranger);
    let channel = channel.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let mut ca = CaClient::new(channel);
    let word = ca.challenge(v1::ChallengeRequest {}).await?.into_inner().word;
    let csr = own.key.csr_with(&word).map_err(|error| Status::internal(error.to_string()))?;
    let request = v1::RenewExpiredRequest { chain: own.chain.clone(), csr };
    Ok(ca.renew_expired(request).await?.into_inner().chain)
}
