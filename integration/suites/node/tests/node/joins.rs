//! Refused joins and leaves, and their messages.

use std::fs::{self, File};
use std::net::TcpListener;

use node_test::{Node, Stream, until};

use crate::managers::{self, manager_token};
use crate::workers::{founded, strangers, token};

const MANAGER: &str = "10.77.0.1:2377";

#[track_caller]
fn refused(node: &Node, line: &[&str], word: &str) {
    let ran = node.swarm(line);
    assert!(ran.refusal().contains(word), "{word:?} in {ran}");
    assert!(ran.stdout.is_empty() && !ran.stderr.contains("panicked"), "{ran}");
}

#[test]
#[ignore = "needs root"]
fn a_node_joins_only_with_the_present_token_of_the_cluster_it_asks() {
    let (manager, stranger) = founded();
    let alone = Node::founded();
    let old = token(&manager);
    let join = |token: &str, address: &str, word: &str| {
        refused(&stranger, &["join", "--token", token, address], word);
    };

    let rotated = manager.swarm(&["join-token", "--rotate", "worker"]);
    assert!(rotated.ok().starts_with("Successfully rotated worker join token."), "{rotated}");
    assert!(rotated.ok().contains(&token(&manager)), "{rotated}");
    assert_ne!(token(&manager), old);

    join(&old, MANAGER, "valid join token");
    join(&token(&alone), MANAGER, "root with the digest of the join token");
    refused(&stranger, &["join", MANAGER], "a join token is needed");
    join("SWMTKN-1-abc", MANAGER, "not a join token");
    join(&token(&manager), "10.77.0.2:2377", "own address");
    join(&token(&manager), "10.77.0.1:http", "expected HOST:PORT");
    join(&token(&manager), "10.77.0.1:1", "Connection refused");
    assert_eq!(manager.swarm(&["node", "ls"]).rows().len(), 1);

    // Where it listens anyway, as scripts for Docker say.
    let listening = ["join", "--listen-addr", "0.0.0.0:2377", "--token", &token(&manager), MANAGER];
    let joined = stranger.swarm(&listening);
    assert_eq!(joined.ok(), "This node joined a cluster as a worker.");
    join(&token(&manager), MANAGER, "already part of a cluster");

    // The managers' token is another one.
    let old = manager_token(&manager);
    let workers = token(&manager);
    let rotated = manager.swarm(&["join-token", "--rotate", "-q", "manager"]);
    assert_eq!(rotated.ok(), manager_token(&manager));
    assert!(rotated.ok() != old && token(&manager) == workers, "{rotated}");
    assert_eq!(stranger.swarm(&["leave"]).ok(), "Node left the cluster.");
    join(&old, MANAGER, "valid join token");
    let joined = managers::join(&manager, &stranger);
    assert_eq!(joined.ok(), "This node joined a cluster as a manager.");
}

#[test]
#[ignore = "needs root"]
fn leave_is_refused_outside_cluster_and_on_manager() {
    let (manager, stranger) = strangers();

    refused(&stranger, &["leave"], "not part of a cluster");
    refused(&stranger, &["join-token", "worker"], "not a manager");
    let _ = manager.swarm(&["init"]).ok();
    refused(&manager, &["leave"], "removing the last manager erases all");
    refused(&manager, &["node", "rm", "--force", "self"], "is a cluster manager");
    assert!(manager.swarm(&["info"]).ok().contains("Swarm: active"));

    assert_eq!(manager.swarm(&["leave", "--force"]).ok(), "Node left the cluster.");
    assert!(manager.swarm(&["info"]).ok().contains("Swarm: inactive"));
    let _ = manager.stop_daemon();
    manager.start_daemon();
    assert!(manager.swarm(&["info"]).ok().contains("Swarm: inactive"));
    // As users of `docker swarm init` type it.
    assert!(manager.swarm(&["swarm", "init"]).ok().contains("is now a manager"));
}

#[test]
#[ignore = "needs root"]
fn join_is_logged_after_caller_disconnects() {
    let node = Node::start();
    // A manager that takes the connection and never answers.
    let silent = node.netns().run(|| TcpListener::bind("127.0.0.1:9301")).unwrap();
    silent.set_nonblocking(true).unwrap();
    let token = format!("SWMTKN-1-{}-{}", "0".repeat(50), "0".repeat(25));
    let mut join = node.command(&["join", "--token", &token, "127.0.0.1:9301"]);
    let notes = node.dir().join("notes");
    join.stderr(File::create(&notes).unwrap());
    let join = Stream::start(join);
    let connection = until("it is asked", || silent.accept().map_err(|why| why.to_string()));
    until("the command says that it waits", || {
        let output = fs::read_to_string(&notes).unwrap();
        if output == "Waiting for the manager at 127.0.0.1:9301...\n" {
            Ok(())
        } else {
            Err(output)
        }
    });

    drop(join);
    drop((silent, connection));

    // The daemon may notice either end first.
    let ends = ["interrupted", "failed"]
        .map(|it| format!(r#"{it} caller="local root" api="swarm" call="NodeLocal/Join""#));
    until("the end of the join is logged", || {
        let log = node.log();
        if ends.iter().any(|it| log.contains(it)) { Ok(()) } else { Err(log) }
    });
}
