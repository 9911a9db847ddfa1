//! Ends the rotation of the root certificate once every node has a certificate of the next root.
//!
//! The next root then replaces the present one, and certificates of the previous authority are
//! rejected. The join tokens change too, because they contain the hash of the root certificate. The
//! leader keeps no state for this, so a new leader continues.

use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_crypto::ca::{self, JoinToken};
use swarm_raft::{Lane, Leadership, WatchError};
use swarm_state::Snapshot;
use swarm_types::object::cluster::{RootCa, RootRotation};
use swarm_types::{Change, Cluster, Expect, Expected, Group, IdSource, Node, ObjectId, Sensitive};
use tokio::time::sleep;

use super::while_leading;
use crate::Core;

/// How long the commit may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// Pause after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// Ends rotations whenever this manager leads. Returns when it stops.
pub(crate) async fn run(core: Arc<Core>) {
    while_leading(&core, |led| lead(&core, led)).await;
}

async fn lead(core: &Core, led: Leadership) {
    loop {
        let (snapshot, mut watch) = core.raft.watch();
        if let Some(group) = ended(&snapshot) {
            let deadline = Instant::now() + DEADLINE;
            match core.raft.propose_as(led, Lane::Control, group, deadline).await {
                Ok(_) => tracing::info!(
                    "the root certificate is replaced: certificates of the former one are refused"
                ),
                Err(error) => {
                    tracing::warn!(%error, "the root certificate is not replaced yet");
                    sleep(PAUSE).await;
                }
            }
            continue;
        }
        loop {
            match watch.next().await {
                Ok(batch) if batch.events.iter().any(|event| is_about(event.object())) => break,
                Ok(_) => {}
                Err(WatchError::Lagged) => break,
                Err(WatchError::Stopped(_)) => return,
            }
        }
    }
}

const fn is_about(object: ObjectId) -> bool {
    matches!(object, ObjectId::Cluster(_) | ObjectId::Node(_))
}

/// The change that ends the rotation; `None` if there is no rotation, or if it is not complete.
fn ended(snapshot: &Snapshot) -> Option<Group> {
    let cluster = snapshot.cluster()?;
    let rotation = cluster.root_ca.rotation.as_ref()?;
    if !is_complete(&cluster.root_ca, snapshot.nodes().map(AsRef::as_ref)) {
        return None;
    }
    let root_ca = match replaced(&cluster.root_ca, rotation) {
        Ok(root_ca) => root_ca,
        Err(why) => {
            tracing::error!(why, "the root certificate cannot be replaced");
            return None;
        }
    };
    let next = Cluster { root_ca, ..(**cluster).clone() };
    // A node that joins at the same time may have used a token that becomes invalid, so the cluster
    // must not have changed.
    let what = Expected::Decided(cluster.meta.decided_version);
    let expect = vec![Expect { object: ObjectId::Cluster(cluster.id), what }];
    let changes = vec![Change::SetCluster(Box::new(next))];
    Some(Group { request: IdSource::system().draw(), expect, changes })
}

/// Whether every node trusts the present root and has a certificate of the next one. This includes
/// nodes that are down, which could otherwise never connect again.
fn is_complete<'a>(root: &RootCa, mut nodes: impl Iterator<Item = &'a Node>) -> bool {
    let Ok(wanted) = ca::wanted_tls_info(root) else { return false };
    nodes.all(|node| node.description.tls == wanted)
}

fn replaced(present: &RootCa, next: &RootRotation) -> Result<RootCa, String> {
    let digest = ca::digest_of(&next.cert).map_err(|error| error.to_string())?;
    let token = || -> Result<Sensitive, String> {
        JoinToken::generate(&digest).map(|token| token.text()).map_err(|error| error.to_string())
    };
    Ok(RootCa {
        cert: next.cert.clone(),
        key: next.key.clone(),
        worker_token: token()?,
        manager_token: token()?,
        digest,
        rotation: None,
        last_forced_rotation: present.last_forced_rotation,
        cross_signed: next.cross_signed.clone(),
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::Timestamp;
    use swarm_types::object::node::TlsInfo;

    use super::*;
    use crate::testing::{empty_cluster, manager};

    #[test]
    fn a_rotation_ends_when_every_node_has_the_next_issuer_and_its_tokens_are_new() {
        let mut ids = IdSource::seeded(1);
        let now = Timestamp::now();
        let old = empty_cluster(ids.draw()).root_ca;
        let next = ca::RootCa::generate(now).unwrap();
        let rotation = RootRotation {
            cert: next.cert_pem().to_owned(),
            key: next.key_pem(),
            cross_signed: "signed by the former root".to_owned(),
        };
        let root = RootCa { rotation: Some(rotation.clone()), ..old.clone() };
        let node = |tls: &TlsInfo| {
            let mut node = manager(IdSource::system().draw());
            node.description.tls = tls.clone();
            node
        };
        let before = ca::wanted_tls_info(&old).unwrap();
        let after = ca::wanted_tls_info(&root).unwrap();
        let complete = |all: &[&TlsInfo]| {
            let nodes: Vec<Node> = all.iter().map(|tls| node(tls)).collect();
            is_complete(&root, nodes.iter())
        };

        assert!(!complete(&[&after, &before]));
        assert!(!complete(&[&after, &TlsInfo::default()]), "one that never connected");
        assert!(complete(&[&after, &after]));
        let ended = replaced(&root, &rotation).unwrap();
        assert_eq!((&ended.cert, &ended.key), (&rotation.cert, &rotation.key));
        assert_eq!((ended.rotation, &ended.cross_signed), (None, &rotation.cross_signed));
        for (token, former) in
            [(&ended.worker_token, &old.worker_token), (&ended.manager_token, &old.manager_token)]
        {
            let token = JoinToken::parse(std::str::from_utf8(token.expose()).unwrap()).unwrap();
            assert!(token.names_root(&ended.cert).unwrap());
            assert_ne!(token.text(), *former);
        }
    }
}
