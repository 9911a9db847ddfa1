//! This node's part in an encryption probe of `swarm update` or `swarm node add`.

use std::error::Error;

use swarm_net::EncryptionProbe;
use swarm_proto::v1::check_node_response::HostFinding;
use swarm_proto::{field, v1};
use swarm_types::text::with_causes;

use crate::daemon::Daemon;

/// Maximum number of peers in a request. Each one costs two IPsec associations.
const MAX_PEERS: usize = 256;

/// A host that cannot run the probe answers with a finding.
pub(super) async fn run(daemon: &Daemon, request: v1::EncryptionProbe) -> v1::CheckNodeResponse {
    let mut response = v1::CheckNodeResponse::default();
    match probe(daemon, request).await {
        Ok(peers) => response.decrypted_from = peers,
        Err(error) => {
            let what = with_causes(&*error);
            response.findings.push(HostFinding { what, ..HostFinding::default() });
        }
    }
    response
}

async fn probe(
    daemon: &Daemon,
    request: v1::EncryptionProbe,
) -> Result<Vec<String>, Box<dyn Error + Send + Sync>> {
    let peers = request.peers.iter().take(MAX_PEERS).map(|peer| peer.parse());
    let peers = peers.collect::<Result<_, _>>()?;
    let probe = EncryptionProbe {
        key: field::part(request.key, "key")?,
        address: request.address.parse()?,
        peers,
        port: request.port.try_into()?,
    };
    let heard = daemon.net.get().await?.probe_encryption(probe).await?;
    Ok(heard.iter().map(ToString::to_string).collect())
}
