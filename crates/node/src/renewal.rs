//! Certificate renewal: renews the node's certificate while connections are open.
//!
//! The renewal happens at a random time between half and four fifths of the certificate's life, so
//! that nodes which joined together do not renew together. The key stays the same, so a lost answer
//! does no harm. Open connections keep the old certificate, and the agent opens a new session when
//! it expires. For a worker whose certificate is invalid now see [`crate::renewal::expired`].

mod expired;
mod root;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use swarm_agent::AgentState;
use swarm_crypto::Certificate;
use swarm_crypto::ca::{CertificateFiles, NodeCertificate};
use swarm_crypto::tls::{self, Credentials};
use swarm_manager::Authority;
use swarm_proto::v1;
use swarm_proto::v1::ca_client::CaClient;
use swarm_types::text::with_causes;
use swarm_types::{IdSource, Timestamp};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::expired::renew_by;
pub(crate) use self::expired::renew_with_token;
pub(crate) use self::root::{RootRotation, is_same_issuer};

/// Minimum and maximum percentage of a certificate's lifetime after which it is renewed.
const SHARE: (u32, u32) = (50, 80);
/// Longest sleep. The wall clock decides whether a certificate is valid, and it may be set.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after an error.
const RETRY_DELAY: Duration = Duration::from_secs(5 * 60);
/// Pause after an error if the certificate is invalid.
const INVALID_CERT_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum seconds that a worker waits before it requests a certificate of the next root. All nodes
/// learn of that root at once, so their requests are spread.
const MAX_JITTER_SECS: u32 = 3;
/// How long a manager may take to answer.
pub(crate) const RENEWAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The authority that signs the renewal.
#[derive(Clone)]
pub(crate) enum Signer {
    /// The manager on this node.
    Own(Authority),
    /// The manager that the agent has its session with.
    Session(watch::Receiver<AgentState>, Credentials),
}

/// Renews the certificate whenever that is due, until the agent stops.
pub(crate) async fn keep_valid(
    files: CertificateFiles,
    credentials: Credentials,
    signer: Signer,
    mut agent: watch::Receiver<AgentState>,
    rotation: Arc<RootRotation>,
) {
    let mut share = IdSource::system().between(SHARE.0, SHARE.1);
    let mut logged = String::new();
    let mut pause = INVALID_CERT_RETRY_DELAY;
    while let Some(certificate) = credentials.certificate() {
        let needs_issuer = rotation.follow(&files, &agent.borrow_and_update());
        let rest = rest(&certificate, share);
        if needs_issuer {
            signer.spread().await;
        } else if !rest.is_zero() {
            // Check early when the agent's state changes: after a sleep or a change of the clock
            // the session ends.
            match timeout(rest.min(CHECK_INTERVAL), agent.changed()).await {
                Ok(Err(_)) => return,
                Ok(Ok(())) | Err(_) => continue,
            }
        }
        match renewed(&files, &credentials, &signer).await {
            Ok(()) => {
                share = IdSource::system().between(SHARE.0, SHARE.1);
                logged.clear();
                tracing::info!("the node's certificate was renewed");
                if credentials.certificate().is_some_and(|it| is_valid(&it)) {
                    pause = INVALID_CERT_RETRY_DELAY;
                    if rotation.follow(&files, &agent.borrow()) {
                        // The manager that signed it does not know of the rotation yet.
                        sleep(pause).await;
                    }
                } else {
                    // A further certificate is invalid too until the clock is corrected.
                    tracing::warn!("it is not valid now: a clock is wrong, here or at a manager");
                    sleep(pause).await;
                    pause = RETRY_DELAY.min(2 * pause);
                }
            }
            Err(error) => {
                // Log each error once, because this may continue for days.
                if logged != error {
                    tracing::warn!(
                        error,
                        "the node's certificate was not renewed; it is tried again"
                    );
                    logged = error;
                }
                let can_wait = is_valid(&certificate) && !needs_issuer;
                sleep(if can_wait { RETRY_DELAY } else { INVALID_CERT_RETRY_DELAY }).await;
            }
        }
    }
}

/// Renews through the session. Without a valid certificate there is no session, so any known manager
/// is asked.
async fn renewed(
    files: &CertificateFiles,
    credentials: &Credentials,
    signer: &Signer,
) -> Result<(), String> {
    if let Signer::Session(agent, _) = signer
        && credentials.certificate().is_some_and(|it| !is_valid(&it))
    {
        let managers = match &*agent.borrow() {
            AgentState::Searching { managers, .. } => managers.clone(),
            AgentState::Connected { manager, .. } => vec![manager.clone()],
            _ => Vec::new(),
        };
        return renew_by(&managers, files, credentials).await;
    }
    renew(files, credentials, |csr| signer.sign(csr)).await
}

/// The time at which `percent` of the certificate's lifetime has passed.
fn due(certificate: &Certificate, percent: u32) -> Timestamp {
    let begun = certificate.signed_at();
    let life = certificate.not_after.0.saturating_sub(begun.0).max(0);
    Timestamp(begun.0.saturating_add(life / 100 * i64::from(percent)))
}

/// Whether a manager, which signs for itself, should renew the certificate.
pub(crate) fn is_half_over(certificate: &Certificate) -> bool {
    rest(certificate, SHARE.0).is_zero()
}

/// Time until the certificate must be renewed; zero if it is not valid.
fn rest(certificate: &Certificate, percent: u32) -> Duration {
    if is_valid(certificate) {
        due(certificate, percent).since(Timestamp::now())
    } else {
        Duration::ZERO
    }
}

/// False if the certificate has expired, or is not valid yet because the signer's clock was ahead.
fn is_valid(certificate: &Certificate) -> bool {
    certificate.flaw(Timestamp::now()).is_none()
}

/// Renews an invalid certificate before the manager connects. If the certificates of all managers
/// have expired, no manager can ask another manager.
pub(crate) async fn renew_expired(
    files: &CertificateFiles,
    credentials: &Credentials,
    signer: &Signer,
) -> Result<(), String> {
    let flaw = credentials.certificate().and_then(|it| it.flaw(Timestamp::now()));
    let Some(flaw) = flaw else { return Ok(()) };
    let renewed = renew(files, credentials, |csr| signer.sign(csr)).await;
    renewed.map_err(|error| format!("it {flaw}: {error}"))?;
    tracing::info!("the node's certificate {flaw}, and was renewed");
    Ok(())
}

/// Gets a new certificate for the same key, saves it, and uses it.
pub(crate) async fn renew<F>(
    files: &CertificateFiles,
    credentials: &Credentials,
    sign: impl FnOnce(Vec<u8>) -> F,
) -> Result<(), String>
where
    F: Future<Output = Result<String, String>>,
{
    let old = own(files)?;
    let csr = old.key.csr().map_err(|error| with_causes(&error))?;
    let chain = sign(csr).await?;
    take(files, credentials, old, chain)
}

/// The node's certificate, from the disk.
pub(crate) fn own(files: &CertificateFiles) -> Result<NodeCertificate, String> {
    files.load().map_err(|error| with_causes(&error))?.ok_or_else(missing)
}

/// The root certificate, from the disk.
pub(crate) fn root(files: &CertificateFiles) -> Result<String, String> {
    files.root().map_err(|error| with_causes(&error))?.ok_or_else(missing)
}

fn missing() -> String {
    "the node's certificate is missing".to_owned()
}

/// Replaces the old certificate by a new one for the same key, and uses it.
pub(crate) fn take(
    files: &CertificateFiles,
    credentials: &Credentials,
    old: NodeCertificate,
    chain: String,
) -> Result<(), String> {
    let root = root(files)?;
    let identity = old.certificate.identity;
    let new = NodeCertificate::new(chain, old.key).map_err(|error| with_causes(&error))?;
    let signed = new.certificate.identity;
    if (signed.node, signed.cluster) != (identity.node, identity.cluster) {
        return Err("the certificate that was signed is another node's".to_owned());
    }
    files.save(&new).map_err(|error| with_causes(&error))?;
    credentials.replace(&new, &root).map_err(|error| with_causes(&error))
}

impl Signer {
    /// Waits so that not all nodes ask the managers at once.
    async fn spread(&self) {
        if let Self::Session(..) = self {
            let most = 1000 * MAX_JITTER_SECS;
            sleep(Duration::from_millis(IdSource::system().between(0, most).into())).await;
        }
    }

    pub(crate) async fn sign(&self, csr: Vec<u8>) -> Result<String, String> {
        match self {
            Self::Own(authority) => {
                authority.renew(&csr).map_err(|refusal| refusal.message().to_owned())
            }
            Self::Session(agent, credentials) => {
                let manager = match &*agent.borrow() {
                    AgentState::Connected { manager, .. } => manager.clone(),
                    _ => return Err("there is no session with a manager".to_owned()),
                };
                let channel = tls::channel(&manager, credentials);
                let mut ca = CaClient::new(channel.map_err(|error| error.to_string())?);
                let request = v1::RenewNodeCertificateRequest { csr };
                match timeout(RENEWAL_TIMEOUT, ca.renew_node_certificate(request)).await {
                    Ok(Ok(answer)) => Ok(answer.into_inner().chain),
                    Ok(Err(refusal)) => Err(format!("{manager}: {}", refusal.message())),
                    Err(_) => Err(format!("{manager}: no answer in time")),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
