//! Advice for a host on which no daemon runs.

use std::fs::File;
use std::process::{Command, Stdio};

use node_test::{Node, Stream, program};

use crate::{advised, on, repeat};

#[test]
#[ignore = "needs root"]
fn advice_starts_the_daemon() {
    let node = Node::founded();
    assert!(node.stop_daemon().success(), "{}", node.log());
    let refused = on(&node, "node ls");

    let _daemon = start(&node, &advised(&refused, "daemon", &[]));

    assert_eq!(on(&node, "node ls").rows().len(), 1);
}

/// Runs a command line that starts the daemon of a manager, and waits until it answers. The flags
/// of the node are added, because the default folders belong to the machine of the test.
pub(crate) fn start(node: &Node, line: &str) -> Stream {
    let log = File::options().append(true).open(node.dir().join("daemon.log")).unwrap();
    let mut command = Command::new(program());
    command.args(line.split_whitespace()).args(node.daemon_command().get_args().skip(1));
    command.env_remove("SWARM_SOCKET").stdin(Stdio::null()).stderr(log);
    let daemon = node.netns().run(move || Stream::start(command));
    repeat(|| on(node, "node ls"), |ran| ran.code == Some(0));
    daemon
}
