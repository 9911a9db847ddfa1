//! `Join`: how a node gets a certificate from an existing cluster, with the role of its token.
//!
//! The key is created here and never leaves the node; the cluster assigns the node id. The key is
//! stored before the request, so an interrupted join is repeated with the same key and yields the same
//! node.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use swarm_crypto::ca::{JoinToken, NodeCertificate, NodeKey};
use swarm_crypto::tls::{self, Credentials, ManagerStream};
use swarm_proto::v1;
use swarm_proto::v1::ca_client::CaClient;
use swarm_proto::{DecodeError, field};
use swarm_types::spec::node::{Availability, NodeRole};
use swarm_types::{ClusterId, NodeId};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::error::reason;
use crate::node_config::NodeConfig;
use crate::{NodeError, Options, advertise};

/// Maximum number of times that every manager is asked.
const MAX_JOIN_ROUNDS: usize = 5;
/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a manager may take to answer. It may wait for a quorum itself.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to retry while no manager accepts a connection. After that, the address is probably wrong.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of managers in a request.
const MAX_MANAGERS: usize = 16;

/// Parameters of a join.
#[derive(Debug)]
pub(crate) struct Joining {
    /// A worker needs no token to find a manager of its own cluster.
    pub(crate) token: Option<JoinToken>,
    /// Managers, `HOST:PORT` each.
    pub(crate) remotes: Vec<String>,
    pub(crate) addresses: Addresses,
    pub(crate) availability: Availability,
}

/// Addresses of the node as a user names them; empty strings leave the choice to the node.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    /// Address for other nodes: an IP address or interface, with or without a port.
    pub(crate) advertise: String,
    /// Address or interface for the traffic of containers.
    pub(crate) data_path: String,
    /// Address or interface for the managers' port.
    pub(crate) listen: String,
}

impl Addresses {
    /// Address of the managers' port, if it is not that of the daemon.
    pub(crate) fn listen(&self, options: &Options) -> Result<Option<SocketAddr>, NodeError> {
        if self.listen.is_empty() {
            return Ok(None);
        }
        let listened = advertise::listened(&self.listen, &advertise::interfaces())?;
        Ok(Some(listened).filter(|it| *it != options.listen_addr))
    }
}

impl Joining {
    /// Refuses an invalid number of managers, and the address of this node.
    pub(crate) fn check(&self, listened: SocketAddr) -> Result<(), NodeError> {
        let refused = |why: String| Err(NodeError::Remote { why });
        if self.remotes.is_empty() || self.remotes.len() > MAX_MANAGERS {
            return refused(format!("between 1 and {MAX_MANAGERS} of them are needed"));
        }
        let own = advertise::interfaces();
        for remote in &self.remotes {
            let Ok(address) = remote.parse::<SocketAddr>() else { continue };
            let here = address.ip().is_loopback() || own.iter().any(|here| here.ip == address.ip());
            if here && address.port() == listened.port() {
                return refused(format!("{remote} is this node's own address"));
            }
        }
        Ok(())
    }

    /// Returns a remote that is a manager of the node's own cluster, which `own` trusts.
    pub(crate) async fn find_manager(&self, own: &Credentials) -> Result<String, NodeError> {
        let of_token = self.token.as_ref().map(Credentials::joining).transpose();
        let of_token = &of_token.map_err(NodeError::certificates)?;
        let handshakes = self.remotes.iter().map(|remote| async move {
            ManagerStream::connect(remote, own).await?;
            if let Some(of_token) = of_token {
                ManagerStream::connect(remote, of_token).await?;
            }
            Ok::<_, std::io::Error>(remote.clone())
        });
        let mut why = String::new();
        for handshake in join_all(handshakes).await {
            match handshake {
                Ok(remote) => return Ok(remote),
                // Without a token, the user wants no other cluster, and must not get the advice to
                // leave this one.
                Err(error) if tls::is_untrusted(&error) && self.token.is_some() => {
                    return Err(NodeError::Member);
                }
                Err(error) if tls::has_invalid_dates(&error) => {
                    return Err(NodeError::NotAdmitted {
                        remote: self.remotes.join(", "),
                        why: error.to_string(),
                        code: Code::FailedPrecondition,
                    });
                }
                Err(error) => why = error.to_string(),
            }
        }
        Err(NodeError::Unreached { remotes: self.remotes.join(", "), why })
    }

    pub(crate) fn token(&self) -> Result<&JoinToken, NodeError> {
        self.token.as_ref().ok_or(NodeError::NoToken)
    }

    /// Gets a certificate from the cluster. `dir` is the state directory.
    pub(crate) async fn request(&self, dir: &Path) -> Result<Admitted, NodeError> {
        let key = || NodeConfig::joining_key(dir, self.token()?, self.availability);
        match admitted(self, key()?).await {
            // A user removed the node of an earlier attempt, and its key is refused permanently.
            Err(NodeError::NotAdmitted { code: Code::Aborted, .. }) => {
                NodeConfig::forget_joining(dir)?;
                admitted(self, key()?).await
            }
            requested => requested,
        }
    }
}

/// Certificate and identity that the cluster issued.
pub(crate) struct Admitted {
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) role: NodeRole,
    pub(crate) certificate: NodeCertificate,
    pub(crate) root_pem: String,
    pub(crate) managers: Vec<String>,
    pub(crate) epoch: u64,
    pub(crate) is_drill: bool,
}

/// Asks the managers in turn, until a manager admits the node or refuses it permanently.
async fn admitted(with: &Joining, key: NodeKey) -> Result<Admitted, NodeError> {
    let credentials = Credentials::joining(with.token()?).map_err(NodeError::certificates)?;
    let request = v1::IssueNodeCertificateRequest {
        token: Some((&with.token()?.text()).into()),
        csr: key.csr().map_err(NodeError::certificates)?,
        availability: field::put_word(with.availability),
    };
    let mut last = Status::unavailable("no manager was contacted");
    let start = Instant::now();
    let mut is_reached = false;
    for round in 0..MAX_JOIN_ROUNDS {
        if round > 0 {
            if !is_reached && start.elapsed() >= UNREACHABLE_TIMEOUT {
                break;
            }
            sleep(PAUSE).await;
        }
        for remote in &with.remotes {
            match ask(remote, &credentials, request.clone()).await {
                Ok(answer) => return read(answer, with, key),
                Err(status) if is_passing(&status) => {
                    tracing::info!(remote, %status, "not joined yet");
                    // Only local errors have a source.
                    is_reached |= std::error::Error::source(&status).is_none();
                    last = status;
                }
                Err(status) => return Err(refused(remote, status)),
            }
        }
    }
    let remotes = with.remotes.join(", ");
    if is_reached {
        return Err(refused(&remotes, last));
    }
    let why = reason(&last);
    Err(NodeError::Unreached { remotes, why })
}

async fn ask(
    remote: &str,
    credentials: &Credentials,
    request: v1::IssueNodeCertificateRequest,
) -> Result<v1::IssueNodeCertificateResponse, Status> {
    let channel = tls::channel(remote, credentials);
    let channel = channel.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let mut ca = CaClient::new(channel);
    match timeout(RESPONSE_TIMEOUT, ca.issue_node_certificate(request)).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
}

/// Whether a later attempt may succeed.
pub(crate) fn is_passing(status: &Status) -> bool {
    let passing = [Code::Unavailable, Code::DeadlineExceeded, Code::ResourceExhausted];
    passing.contains(&status.code()) && !is_distrusted(status)
}

/// Whether the manager is of another cluster than the token. TLS reports that as malformed data.
fn is_distrusted(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<std::io::Error>() {
            return error.kind() == std::io::ErrorKind::InvalidData;
        }
        source = error.source();
    }
    false
}

fn refused(remote: &str, status: Status) -> NodeError {
    NodeError::NotAdmitted { remote: remote.to_owned(), why: reason(&status), code: status.code() }
}

/// Reads the answer. The certificate must be for this key, and signed by the root of the token.
fn read(
    answer: v1::IssueNodeCertificateResponse,
    with: &Joining,
    key: NodeKey,
) -> Result<Admitted, NodeError> {
    let unreadable = |error: DecodeError| NodeError::certificates(error);
    let node = field::id(&answer.node_id, "node_id").map_err(unreadable)?;
    let cluster = field::id(&answer.cluster_id, "cluster_id").map_err(unreadable)?;
    let certificate = NodeCertificate::new(answer.chain, key).map_err(NodeError::certificates)?;
    let identity = certificate.certificate.identity;
    let role: NodeRole = field::word(answer.role, "role").map_err(unreadable)?;
    let matches_response =
        (identity.node, identity.cluster, identity.role) == (node, cluster, role);
    let named = with.token()?.names_root(&answer.root).map_err(NodeError::certificates)?;
    if !matches_response || !named {
        return Err(NodeError::certificates("the manager's answer is inconsistent"));
    }
    let mut managers = answer.managers;
    if managers.is_empty() {
        managers.clone_from(&with.remotes);
    }
    let root_pem = answer.root;
    let epoch = answer.epoch;
    Ok(Admitted {
        node,
        cluster,
        role,
        certificate,
        root_pem,
        managers,
        epoch,
        is_drill: answer.is_drill,
    })
}
