//! Tests calls with session ids that are invalid, outdated, or belong to another node.

use futures::future::join_all;
use swarm_proto::v1::dispatcher_client::DispatcherClient;
use swarm_proto::v1::relay_client::RelayClient;
use swarm_proto::{field, v1};
use swarm_types::object::node::NodeDescription;
use swarm_types::spec::node::NodeRole;
use swarm_types::{TaskId, TaskStatus};
use tonic::transport::Channel;
use tonic::{Code, Streaming};

use super::{Many, facts};
use crate::testing::many::code;

/// A session that stays open until it is dropped.
struct Session {
    id: Vec<u8>,
    messages: Streaming<v1::SessionMessage>,
}

async fn open(channel: &Channel) -> Session {
    // The host name contains a control sequence that would clear the terminal of an operator.
    let description = NodeDescription { hostname: "\u{1b}[2J".to_owned(), ..Default::default() };
    let description = Some((&description).into());
    let opening = v1::SessionRequest { description, epoch: 1, ..Default::default() };
    let opened = DispatcherClient::new(channel.clone()).session(opening).await;
    let mut messages = opened.unwrap().into_inner();
    let first = messages.message().await.unwrap().unwrap();
    Session { id: first.session_id, messages }
}

/// Status codes of all calls that carry a session id.
async fn status_codes(channel: &Channel, id: &[u8], epoch: u64) -> [Code; 4] {
    let session_id = id.to_vec();
    let mut dispatcher = DispatcherClient::new(channel.clone());
    let mut relay = RelayClient::new(channel.clone());
    let beat = v1::HeartbeatRequest { session_id: session_id.clone(), epoch, ..Default::default() };
    let report =
        v1::UpdateTaskStatusRequest { session_id: session_id.clone(), epoch, updates: Vec::new() };
    let ask =
        v1::AssignmentsRequest { session_id: session_id.clone(), epoch, ..Default::default() };
    let open = v1::relay_up::Part::Open(v1::RelayOpen { session_id, epoch });
    let serve = tokio_stream::once(v1::RelayUp { part: Some(open) });
    [
        code(dispatcher.heartbeat(beat)).await,
        code(dispatcher.update_task_status(report)).await,
        code(dispatcher.assignments(ask)).await,
        code(relay.serve(serve)).await,
    ]
}

/// Status code for a report of `count` tasks that do not exist.
async fn reports(channel: &Channel, id: &[u8], count: usize) -> Code {
    let status = Some((&TaskStatus::default()).into());
    let update = v1::TaskUpdate { task: field::put_id(TaskId::MIN), status };
    let session_id = id.to_vec();
    let updates = vec![field::put_message(&update); count];
    let report = v1::UpdateTaskStatusRequest { session_id, epoch: 1, updates };
    code(DispatcherClient::new(channel.clone()).update_task_status(report)).await
}

#[tokio::test]
async fn a_session_is_served_to_its_own_node_while_it_is_the_newest_and_in_its_epoch() {
    let mut many = Many::of(1).await;
    let node = many.node(NodeRole::Worker).await;
    let other = many.node(NodeRole::Worker).await;
    let seat = many.leader().await;
    let to = |node| seat.to(&many.credentials(node, NodeRole::Worker));
    let own = to(node);
    let others = to(other);
    let superseded = open(&own).await;
    let present = open(&own).await;
    let foreign = open(&others).await;
    let before = facts(seat);
    assert_eq!(seat.snapshot().node(&node).unwrap().description.hostname, "\\u{1b}[2J");

    for (which, id, epoch) in [
        ("superseded", &superseded.id, 1),
        ("another node's", &foreign.id, 1),
        ("of another epoch", &present.id, 2),
    ] {
        assert_eq!(status_codes(&own, id, epoch).await, [Code::Aborted; 4], "{which}");
    }

    assert_eq!(status_codes(&own, &present.id, 1).await, [Code::Ok; 4]);
    let reports = [1_000, 1_001].map(|count| reports(&own, &present.id, count));
    assert_eq!(join_all(reports).await, [Code::Ok, Code::InvalidArgument]);
    assert_eq!(facts(seat), before);
    drop((superseded.messages, present.messages, foreign.messages));
    many.end().await;
}
