//! `Session`: opens the session of a node, then sends it changes of its Node object and of the list
//! of managers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_crypto::ca::wanted_tls_info;
use swarm_proto::{field, v1};
use swarm_raft::Lane;
use swarm_state::Snapshot;
use swarm_types::object::node::{NodeDescription, NodeState};
use swarm_types::{
    Change, Expect, Expected, Group, IdSource, NodeId, ObjectId, OpenSession, SessionId,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use super::reported_text::clean_description;
use super::sessions::Session;
use super::{Dispatcher, IN_FLIGHT, check_epoch, closed, heartbeat_ms, session_check};
use crate::{Core, errors};

/// How long it may take to open a session.
const OPEN_DEADLINE: Duration = Duration::from_secs(5);
/// How often a manager checks whether it can still serve its own node.
const OWN_NODE_POLL: Duration = Duration::from_secs(3);

type Sender = mpsc::Sender<Result<v1::SessionMessage, Status>>;

impl Dispatcher {
    pub(super) async fn open(
        &self,
        request: Request<v1::SessionRequest>,
    ) -> Result<ReceiverStream<Result<v1::SessionMessage, Status>>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        let peer = swarm_crypto::tls::peer(request.extensions());
        let seen = peer.map(|peer| peer.addr.ip().to_string()).unwrap_or_default();
        let request = request.into_inner();
        let addr = address(&request.addr, seen)?;
        let ours = snapshot.cluster().map_or(0, |cluster| cluster.epoch);
        // After a forced new cluster, the node takes the new epoch. Its old log index no longer
        // counts.
        let before = request.epoch < ours;
        if !before {
            check_epoch(&snapshot, request.epoch)?;
        }
        self.core.require_fit()?;
        if !before && !session_check::is_recent(&snapshot, request.obeyed_index) {
            return Err(Status::failed_precondition(format!(
                "behind: this manager has applied {}, the node has seen {}: try another manager",
                snapshot.applied(),
                request.obeyed_index
            )));
        }

        if !self.core.sessions.admit(node) {
            return Err(Status::resource_exhausted(
                "this node opens sessions too often: try again in a few seconds",
            ));
        }
        let id: SessionId = IdSource::system().draw();
        self.propose(node, id, addr, request, Vec::new()).await?;
        let present = || {
            let snapshot = self.core.raft.snapshot();
            snapshot.node(&node)?.session.as_ref().map(|session| session.id)
        };
        let live = self.core.sessions.carry(node, id, self.core.stopping.child_token(), present);
        let live = live.ok_or_else(|| closed(&self.core))?;
        tracing::info!(%node, session = %id, "session opened");
        let snapshot = self.core.raft.snapshot();
        if let Some(known) = snapshot.node(&node).filter(|it| it.status.hostname_taken) {
            tracing::warn!(%node, "{}", known.message());
        }

        let (sender, receiver) = mpsc::channel(IN_FLIGHT);
        self.core.tracker.spawn(tell(self.core.clone(), live, sender));
        Ok(ReceiverStream::new(receiver))
    }

    /// Updates the description of a node with a session on this manager.
    pub(super) async fn redescribe(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::DescribeRequest,
    ) -> Result<v1::DescribeResponse, Status> {
        check_epoch(snapshot, request.epoch)?;
        self.core.require_fit()?;
        let id = self.live(node, &request.session_id)?.id;
        // Opening the session again would cancel the announced stop.
        let known = snapshot.node(&node);
        let known = known.filter(|it| it.status.state == NodeState::Ready && !it.status.host_stops);
        let session = known.and_then(|it| it.session.as_ref()).filter(|it| it.id == id);
        let (Some(known), Some(session)) = (known, session) else {
            return Err(Status::unavailable(
                "the node stops, or its session is not known here yet",
            ));
        };
        if !self.core.sessions.admit(node) {
            return Err(Status::resource_exhausted("this node updates its description too often"));
        }
        let opening = v1::SessionRequest {
            description: request.description,
            boot_id: session.boot_id.clone(),
            ..v1::SessionRequest::default()
        };
        // A session that is opened at the same time has a newer description, which this one must
        // not replace.
        let unchanged = Expected::Version(known.meta.version);
        let expect = vec![Expect { object: ObjectId::Node(node), what: unchanged }];
        self.propose(node, id, known.status.addr.clone(), opening, expect).await?;
        Ok(v1::DescribeResponse {})
    }

    async fn propose(
        &self,
        node: NodeId,
        session: SessionId,
        addr: String,
        request: v1::SessionRequest,
        expect: Vec<Expect>,
    ) -> Result<(), Status> {
        let mut description: NodeDescription = field::part(request.description, "description")
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        clean_description(&mut description);
        let open = OpenSession {
            node,
            session,
            manager: self.core.node,
            boot_id: request.boot_id,
            description: Box::new(description),
            addr,
        };
        let group = Group {
            request: IdSource::system().draw(),
            expect,
            changes: vec![Change::OpenSession(Box::new(open))],
        };
        let opened =
            self.core.raft.propose(Lane::Control, group, Instant::now() + OPEN_DEADLINE).await;
        opened.map(|_| ()).map_err(|error| errors::not_proposed(&error))
    }
}

/// The address of the node: the one that it reports, or else the source address of its connection.
fn address(advertised: &str, seen: String) -> Result<String, Status> {
    match advertised.parse::<IpAddr>() {
        _ if advertised.is_empty() => Ok(seen),
        Ok(addr) => Ok(addr.to_string()),
        Err(_) => {
            Err(Status::invalid_argument(format!("addr: {advertised:?} is not an IP address")))
        }
    }
}

/// Sends the node its object and the managers, now and after each change.
async fn tell(core: Arc<Core>, live: Arc<Session>, sender: Sender) {
    // The stream must end even if the node does not read it.
    tokio::select! {
        biased;
        () = live.closed.cancelled() => {
            let _ = sender.try_send(Err(closed(&core)));
        }
        () = feed(&core, &live, &sender) => {}
    }
    core.sessions.drop_session(&live);
    tracing::info!(node = %live.node, session = %live.id, "session closed");
}

async fn feed(core: &Core, live: &Session, sender: &Sender) {
    let mut last_sent = None;
    let mut was_fit = true;
    loop {
        tokio::select! {
            () = live.about_changed.notified() => {}
            // Replication to a demoted manager stops. Closing the session makes the local agent
            // reconnect to another manager, which reports the new role.
            () = tokio::time::sleep(OWN_NODE_POLL), if live.node == core.node => {
                let is_fit = core.is_fit();
                // A single check may fall into an election.
                if !is_fit && !was_fit {
                    return;
                }
                was_fit = is_fit;
            }
            () = sender.closed() => return,
        }
        let Some(message) = message(core, live) else { continue };
        if last_sent.as_ref() != Some(&message) {
            if sender.send(Ok(message.clone())).await.is_err() {
                return;
            }
            last_sent = Some(message);
        }
    }
}

fn message(core: &Core, live: &Session) -> Option<v1::SessionMessage> {
    let snapshot = &core.raft.snapshot();
    let cluster = snapshot.cluster()?;
    let node = snapshot.node(&live.node)?;
    Some(v1::SessionMessage {
        session_id: field::put_id(live.id),
        node: Some(node.as_ref().into()),
        managers: core.manager_addresses(),
        heartbeat_period_ms: heartbeat_ms(snapshot),
        epoch: cluster.epoch,
        tls: wanted_tls_info(&cluster.root_ca).ok().as_ref().map(Into::into),
    })
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;
    use tonic::Code;

    use super::*;
    use crate::testing::World;

    #[tokio::test]
    async fn a_late_description_does_not_replace_a_newer_session() {
        let mut world = World::new().await;
        let node = world.node;
        let core = world.core.clone();
        world.describe("older", |_| {}).await;
        let before = core.raft.snapshot();
        let older = before.node(&node).unwrap().session.as_ref().unwrap().id;
        let _live = core.sessions.carry(node, older, CancellationToken::new(), || Some(older));
        world.describe("newer", |_| {}).await;

        let late = v1::DescribeRequest {
            session_id: field::put_id(older),
            epoch: 1,
            description: Some((&NodeDescription::default()).into()),
        };
        let late = Dispatcher::new(core.clone(), crate::testing::credentials(&world))
            .redescribe(node, &before, late)
            .await;

        assert_eq!(late.unwrap_err().code(), Code::FailedPrecondition);
        let known = core.raft.snapshot().node(&node).cloned().unwrap();
        assert_eq!(known.description.hostname, "newer");
        assert_ne!(known.session.as_ref().unwrap().id, older);
    }

    #[test]
    fn node_address_is_advertised_or_peer_address() {
        let seen = || "192.0.2.1".to_owned();

        assert_eq!(address("", seen()).unwrap(), "192.0.2.1");
        assert_eq!(address("2001:db8::1", seen()).unwrap(), "2001:db8::1");
        assert!(address("host", seen()).unwrap_err().message().contains("host"));
    }
}
