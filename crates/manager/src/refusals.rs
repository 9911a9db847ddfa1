//! Tests every call of the managers' port with every kind of caller that can reach it.
//!
//! [`table`] lists the allowed callers of every call in `/proto`. [`raw`] makes calls without their
//! message types. The behaviour for allowed callers is tested next to each service.

mod flood;
mod raw;
mod sessions;
mod table;

use std::sync::Arc;
use std::time::Duration;

use swarm_crypto::ca::{NodeCertificate, NodeKey};
use swarm_crypto::tls::channel;
use swarm_crypto::{Credentials, Identity};
use swarm_proto::v1;
use swarm_proto::v1::ca_client::CaClient;
use swarm_raft::MemberId;
use swarm_types::spec::node::NodeRole;
use swarm_types::{
    Change, Cluster, ClusterId, IdSource, Meta, NodeId, Service, SessionId, Task, Timestamp,
};
use testkit::eventually;
use tonic::Code;
use tonic::transport::Channel;

use crate::testing::many::{Many, Seat, code};
use crate::testing::{create, key, spec};
use raw::{Frame, call, call_without_end};
use table::{CALLS, For};

/// A caller, its connection, and the expected errors for calls that it may not use.
struct Caller {
    who: &'static str,
    channel: Channel,
    refusal: fn(For) -> Option<Code>,
}

/// All data that a rejected call must not change.
#[derive(PartialEq, Debug)]
struct Facts {
    cluster: Cluster,
    nodes: Vec<(NodeId, NodeRole, u64, Option<SessionId>)>,
    services: Vec<Arc<Service>>,
    tasks: Vec<Arc<Task>>,
    members: Vec<MemberId>,
}

/// Waits until the state no longer changes: there is a service, and its task waits for a node.
async fn settled(seat: &Seat) -> Facts {
    let request = IdSource::system().draw();
    seat.control().create(request, create(spec("web", 1))).await.unwrap();
    let waits = || seat.snapshot().tasks().any(|task| task.status.fault.is_some()).then_some(());
    eventually("its task is told why it waits", waits).await;
    facts(seat)
}

fn facts(seat: &Seat) -> Facts {
    let snapshot = seat.snapshot();
    let nodes = snapshot.nodes().map(|node| {
        let session = node.session.as_ref().map(|session| session.id);
        (node.id, node.role, node.meta.spec_version, session)
    });
    // The leader adds the internal root by itself, soon after the start.
    let cluster = Cluster::clone(snapshot.cluster().unwrap());
    Facts {
        cluster: Cluster { meta: Meta::default(), internal_root: None, ..cluster },
        nodes: nodes.collect(),
        services: snapshot.services().cloned().collect(),
        tasks: snapshot.tasks().cloned().collect(),
        members: seat.raft.info().members.into_keys().collect(),
    }
}

fn stranger(call: For) -> Option<Code> {
    match call {
        For::Anybody => None,
        For::Nodes | For::Managers => Some(Code::Unauthenticated),
        For::ItsOwnSocket => Some(Code::Unimplemented),
    }
}

fn worker(call: For) -> Option<Code> {
    match call {
        For::Anybody | For::Nodes => None,
        For::Managers => Some(Code::PermissionDenied),
        For::ItsOwnSocket => Some(Code::Unimplemented),
    }
}

fn removed(call: For) -> Option<Code> {
    match call {
        For::Nodes => Some(Code::PermissionDenied),
        call => worker(call),
    }
}

fn outside(_: For) -> Option<Code> {
    Some(Code::Unavailable)
}

/// All kinds of callers that are not managers of the cluster.
async fn callers(many: &mut Many) -> Vec<Caller> {
    let node = many.node(NodeRole::Worker).await;
    let gone = many.node(NodeRole::Worker).await;
    let until = Timestamp::now().after(Duration::from_secs(3600));
    many.change(Change::RemoveNode { node: gone, refuse_until: until }).await;
    let foreign = Identity { node, role: NodeRole::Manager, cluster: ClusterId::MIN };
    let seat = many.leader().await;
    let caller = |who, credentials: &Credentials, refusal: fn(For) -> Option<Code>| Caller {
        who,
        channel: seat.to(credentials),
        refusal,
    };
    let as_manager = |node| many.credentials(node, NodeRole::Manager);
    // A former manager has the authority's key, and can sign any certificate for itself.
    let forged = Identity { node: seat.node, role: NodeRole::Manager, cluster: many.cluster };
    let forged = many.certificate(forged, NodeKey::generate().unwrap(), until);
    let forged = Credentials::node(&forged, &many.authority.cert).unwrap();
    let unknown = IdSource::system().draw();
    vec![
        caller("a stranger", &many.stranger(), stranger),
        caller("a worker", &many.credentials(node, NodeRole::Worker), worker),
        caller("a manager that was demoted", &as_manager(node), worker),
        caller("a worker that was removed", &many.credentials(gone, NodeRole::Worker), removed),
        caller("a manager that was removed", &as_manager(gone), removed),
        caller("one that poses as a manager", &forged, stranger),
        caller("a manager that the cluster does not know", &as_manager(unknown), removed),
        caller("a manager of another cluster", &many.credentials_of(foreign), outside),
    ]
}

/// The manager's own certificate with another expiry.
fn short_lived(many: &Many, seat: &Seat, until: Timestamp) -> NodeCertificate {
    let role = NodeRole::Manager;
    let identity = Identity { node: seat.node, role, cluster: many.cluster };
    many.certificate(identity, key(), until)
}

/// Requests a certificate with the join token for workers.
async fn join(many: &Many, seat: &Seat, key: &NodeKey) -> Code {
    let request = v1::IssueNodeCertificateRequest {
        token: Some((&many.authority.worker_token).into()),
        csr: key.csr().unwrap(),
        availability: v1::Availability::Active.into(),
    };
    code(CaClient::new(seat.to(&many.stranger())).issue_node_certificate(request)).await
}

async fn refused(caller: &Caller) {
    for &(service, whom, methods) in CALLS {
        for method in methods {
            let path = format!("/swarm.v1.{service}/{method}");
            let code = call(&caller.channel, &path, Frame::Empty).await;
            match (caller.refusal)(whom) {
                Some(refusal) => assert_eq!(code, refusal, "{path} by {}", caller.who),
                // The caller is admitted, so the error must be about the empty message.
                None => assert!(
                    ![Code::Unauthenticated, Code::PermissionDenied, Code::Unimplemented]
                        .contains(&code),
                    "{path} by {}: {code:?}",
                    caller.who
                ),
            }
        }
    }
}

#[tokio::test]
async fn every_call_is_refused_to_all_whom_it_is_not_for_and_changes_nothing() {
    let mut many = Many::of(1).await;
    let callers = callers(&mut many).await;
    let seat = many.leader().await;
    let before = settled(seat).await;

    for caller in &callers {
        refused(caller).await;
    }

    assert_eq!(facts(seat), before);
    many.end().await;
}

/// A message of 16 MB takes over 1 GB when it is decoded.
#[tokio::test]
async fn callers_are_judged_before_their_message_is_read() {
    let mut many = Many::of(1).await;
    let callers = callers(&mut many).await;

    for caller in callers.iter().filter(|caller| (caller.refusal)(For::Anybody).is_none()) {
        for &(service, whom, methods) in CALLS {
            // `Ca` and `Managers` only accept small messages, and their content decides about
            // access.
            if matches!(service, "Ca" | "Managers") || whom == For::ItsOwnSocket {
                continue;
            }
            let Some(refusal) = (caller.refusal)(whom) else { continue };
            for method in methods {
                let path = format!("/swarm.v1.{service}/{method}");
                let code = call_without_end(&caller.channel, &path).await;
                assert_eq!(code, refusal, "{path} by {}", caller.who);
            }
        }
    }
    many.end().await;
}

/// Tests both the open connection and a new one.
#[tokio::test]
async fn a_manager_whose_certificate_expires_is_a_stranger_from_then_on() {
    let many = Many::of(1).await;
    let seat = many.leader().await;
    let before = settled(seat).await;
    let soon = Timestamp::now().after(Duration::from_secs(5));
    let node = short_lived(&many, seat, soon);
    let credentials = Credentials::node(&node, &many.authority.cert).unwrap();
    let live = seat.to(&credentials);
    let list = "/swarm.v1.Control/ListNodes";
    assert_eq!(call(&live, list, Frame::Empty).await, Code::Ok);

    // Certificates have a resolution of one second.
    let expired = soon.after(Duration::from_secs(1));
    eventually("it expires", || expired < Timestamp::now()).await;

    refused(&Caller { who: "whose certificate expired", channel: live, refusal: stranger }).await;
    let again = channel(&seat.addr(), &credentials).unwrap();
    refused(&Caller { who: "who comes back with it", channel: again, refusal: outside }).await;
    assert_eq!(facts(seat), before);
    many.end().await;
}

#[tokio::test]
async fn messages_that_are_none_are_refused_by_every_call_and_change_nothing() {
    let many = Many::of(1).await;
    let seat = many.leader().await;
    let to = seat.to(&seat.credentials);
    let before = settled(seat).await;

    for &(service, whom, methods) in CALLS {
        for method in methods {
            let path = format!("/swarm.v1.{service}/{method}");
            // Calls of `Tasks` and `Files` are only forwarded here, and some calls only exist on the
            // node's own socket.
            let is_read = whom != For::ItsOwnSocket && !["Tasks", "Files"].contains(&service);
            for frame in Frame::BAD {
                let code = call(&to, &path, frame).await;
                assert_ne!(code, Code::Ok, "{path}: {frame:?}");
                match frame {
                    Frame::Garbled if is_read => assert_eq!(code, Code::Internal, "{path}"),
                    Frame::Endless if is_read => assert_eq!(code, Code::OutOfRange, "{path}"),
                    _ => {}
                }
            }
        }
    }

    assert_eq!(call(&to, "/swarm.v1.Control/ListNodes", Frame::Empty).await, Code::Ok);
    assert_eq!(facts(seat), before);
    many.end().await;
}

/// An isolated manager may not know the latest removals. It must still reject a manager whose
/// demotion it knows.
#[tokio::test]
async fn a_manager_without_a_quorum_renews_nothing_and_serves_no_node() {
    let mut many = Many::of(2).await;
    let worker = many.node(NodeRole::Worker).await;
    let demoted = many.node(NodeRole::Manager).await;
    let from_before = many.credentials(demoted, NodeRole::Manager);
    let mut spec = many.seats[0].snapshot().node(&demoted).unwrap().spec.clone();
    spec.role = NodeRole::Worker;
    many.change(Change::UpdateNode(demoted, spec)).await;
    let leader = many.leader().await.node;
    let follower = many.follower().await.node;
    let key = NodeKey::generate().unwrap();
    assert_eq!(join(&many, many.of_node(leader), &key).await, Code::Ok);
    let knows = |seat: &Seat| {
        let snapshot = seat.snapshot();
        let is_demoted = snapshot.node(&demoted)?.role == NodeRole::Worker;
        (is_demoted && snapshot.nodes().count() == 5).then_some(())
    };
    eventually("it knows the nodes", || knows(many.of_node(follower))).await;

    many.kill(leader).await;
    let seat = many.of_node(follower);
    eventually("it notices", || !seat.manager.core.is_fit()).await;

    assert_eq!(join(&many, seat, &key).await, Code::Unavailable, "the token may be rotated");
    let to = seat.to(&many.credentials(worker, NodeRole::Worker));
    for method in [
        "Ca/RenewNodeCertificate",
        "Ca/RenewExpired",
        "Dispatcher/Session",
        "Dispatcher/Assignments",
    ] {
        let code = call(&to, &format!("/swarm.v1.{method}"), Frame::Empty).await;
        assert_eq!(code, Code::Unavailable, "{method}");
    }
    assert_eq!(call(&to, "/swarm.v1.Ca/Challenge", Frame::Empty).await, Code::Ok, "it answers");
    let refused = call(&seat.to(&from_before), "/swarm.v1.Raft/Call", Frame::Empty).await;
    assert_eq!(refused, Code::PermissionDenied, "a demoted manager could take over the cluster");
    many.end().await;
}
