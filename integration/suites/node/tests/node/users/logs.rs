//! The logs of removed stacks on another node.

use node_test::{Node, until};
use swarm_proto::v1;
use testbed::Format;
use testkit::wanted;

use super::{Laptop, words};

#[test]
#[ignore = "needs root"]
fn rights_follow_the_stack_that_is_stored_with_the_log() {
    let ([first, second, third], _switch) = crate::roles::managers();
    let _ = third.swarm(&["image", "load", "-i", &third.archive(Format::Oci)]).ok();
    let node = third.swarm(&["info", "--format", "{{.Swarm.NodeID}}"]).ok().to_owned();
    let create = |stack: &str| {
        let flags =
            format!("--label com.docker.stack.namespace={stack} --constraint node.id=={node}");
        third.serve("web", &words(&flags), &["sh", "-c", &format!("echo of {stack}; sleep 9999")]);
        first.running("web", 1).remove(0).id
    };
    let remove = || {
        let _ = first.swarm(&words("service rm web")).ok();
        until("its containers are removed", || wanted(third.containers(), Vec::is_empty));
    };
    let viewer = Laptop::of_user(&first, second.netns(), "vic --role viewer --stack shop");
    let of_bank = create("bank");
    remove();
    viewer.is_refused("logs web", "no such");
    create("shop");
    assert_eq!(first.swarm(&words("run --like web echo of a session")).ok(), "of a session");
    assert_eq!(first.swarm(&words("logs --raw web")).ok(), "of shop");
    remove();

    assert_eq!(first.swarm(&words("logs --raw --grep of web")).ok(), "of bank\nof shop");
    assert_eq!(viewer.swarm("logs --raw --grep of web").ok(), "of shop");
    assert_eq!(viewer.swarm("stack logs --raw shop").ok(), "of shop");
    viewer.is_refused("stack logs bank", "nothing found");
    viewer.is_refused(&format!("logs {of_bank}"), "no such");
    assert!(has_lines(&first, &of_bank, &node, "bank"));
    assert!(!has_lines(&first, &of_bank, &node, "shop"));

    third.kill_daemon();
    viewer.is_refused("logs web", "Logs may be missing from node ");
}

/// Whether a request that claims this stack for the log gets lines.
fn has_lines(manager: &Node, task: &str, node: &str, stack: &str) -> bool {
    let address = v1::LogAddress {
        task: task.into(),
        node: node.into(),
        stack: stack.into(),
        ..Default::default()
    };
    let tasks = vec![task.into()];
    let addresses = vec![address];
    let request = v1::LogsRequest { tasks, addresses, stdout: true, ..Default::default() };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut logs = crate::tasks::client(manager).logs(request).await.unwrap().into_inner();
        let first = logs.message().await.unwrap().unwrap().what;
        matches!(first, Some(v1::logs_response::What::Lines(_)))
    })
}
