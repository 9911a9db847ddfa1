//! Managers of two versions in one cluster, and the way back.
//!
//! The older version is this program at a lower level: it refuses the changes and fields that versions
//! of that level do not know.

use std::thread;

use node_test::{Node, switch, until};
use swarm_proto::v1;
use swarm_proto::version::{HEADER, Version};
use swarm_types::spec::secret::ConfigSpec;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use crate::managers::{join, statuses, writes};
use crate::tasks::channel;
use crate::workers::joined;

/// A version that lacks, among others, the setting `--election-timeout`.
const OLDER: Option<u32> = Some(1);

fn set_timeout(node: &Node) -> node_test::Ran {
    node.swarm(&["update", "--election-timeout", "2s"])
}

/// Restarts the daemon as another version, while another manager takes writes.
fn change_version(node: &Node, level: Option<u32>, other: &Node, step: &str) {
    thread::scope(|scope| {
        scope.spawn(|| (0..8).for_each(|number| writes(other, &format!("{step}-{number}"))));
        assert!(node.stop_daemon().success());
        node.set_level(level);
        node.start_daemon();
    });
    statuses(node, &["Leader", "Reachable", "Reachable"]);
    writes(node, &format!("{step}-itself"));
}

#[test]
#[ignore = "needs root"]
fn managers_are_upgraded_one_by_one_and_back_until_all_are_new() {
    let nodes: [Node; 3] = std::array::from_fn(|_| {
        let node = Node::start_with(&["--listen-addr", "0.0.0.0:2377"]);
        assert!(node.stop_daemon().success());
        node.set_level(OLDER);
        node.start_daemon();
        node
    });
    let [first, second, third] = &nodes;
    let _switch = switch(&[
        (first.netns(), "10.77.0.1/24"),
        (second.netns(), "10.77.0.2/24"),
        (third.netns(), "10.77.0.3/24"),
    ]);
    let _ = first.swarm(&["init"]).ok();
    for node in [second, third] {
        assert_eq!(join(first, node).ok(), "This node joined a cluster as a manager.");
    }

    change_version(first, None, second, "first");
    change_version(second, None, third, "second");
    let refused = set_timeout(first);
    assert!(refused.refusal().contains("upgrade all managers first"), "{refused}");
    change_version(second, OLDER, first, "back");
    change_version(second, None, first, "again");
    change_version(third, None, first, "third");

    until("the cluster takes what only the new version knows", || {
        let set = set_timeout(second);
        if set.code == Some(0) { Ok(()) } else { Err(set.to_string()) }
    });
    assert!(third.stop_daemon().success());
    third.set_level(OLDER);
    let code = match third.try_start_daemon() {
        Ok(()) => third.daemon_ended().code(),
        Err(ended) => ended.code,
    };
    assert_eq!(code, Some(1));
    assert!(third.log().contains("this version knows levels 1 to 1: upgrade"), "{}", third.log());
    third.set_level(None);
    third.start_daemon();
    statuses(third, &["Leader", "Reachable", "Reachable"]);
}

#[test]
#[ignore = "needs root"]
fn story_task_with_a_newer_field_waits_for_the_upgrade_of_its_worker() {
    let (manager, worker, _) = joined();
    let restart = |level| {
        assert!(worker.stop_daemon().success());
        worker.set_level(level);
        worker.start_daemon();
    };
    restart(OLDER);
    let flags = ["--constraint", "node.role==worker", "--stop-after-disconnect", "10m"];

    manager.serve("web", &flags, &["sleep", "100000"]);

    until("explain names the version", || {
        let ran = manager.swarm(&["explain", "web.1"]);
        if ran.stdout.contains("(level 1) would ignore") { Ok(()) } else { Err(ran.to_string()) }
    });
    assert!(worker.containers().is_empty());
    restart(None);
    let _ = manager.running("web", 1);
}

/// `CreateConfigRequest` of a later version.
#[derive(prost::Message)]
struct NewerRequest {
    #[prost(message, optional, tag = "2")]
    spec: Option<v1::ConfigSpec>,
    #[prost(bool, tag = "999")]
    added: bool,
}

#[test]
#[ignore = "needs root"]
fn story_newer_client_is_refused_only_if_it_sets_an_unknown_field() {
    let node = Node::founded();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut spec = ConfigSpec { data: b"text".to_vec(), ..ConfigSpec::default() };
    spec.annotations.name = "site".to_owned();
    let create = async |added| {
        let mut request = tonic::Request::new(NewerRequest { spec: Some((&spec).into()), added });
        request.metadata_mut().insert(HEADER, "77 9.1.0".parse().unwrap());
        request.set_timeout(node_test::DEADLINE);
        let mut client = Grpc::new(channel(&node));
        client.ready().await.unwrap();
        let path = "/swarm.v1.Control/CreateConfig".parse().unwrap();
        client.unary(request, path, ProstCodec::<_, ()>::default()).await
    };

    let refusal = runtime.block_on(create(true)).unwrap_err();

    for version in ["version 9.1.0 (level 77)", &Version::own().to_string()] {
        assert!(refusal.message().contains(version), "{refusal}");
    }
    runtime.block_on(create(false)).expect("the name is still free");
}
