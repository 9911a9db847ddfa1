//! Many callers that follow the same logs.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use docker_test::Docker;
use node_test::{DEADLINE, Node};

/// Callers at the same time.
const FOLLOWERS: usize = 200;
const REQUEST: &[u8] =
    b"GET /services/talk/logs?stdout=1&follow=1 HTTP/1.1\r\nHost: docker\r\n\r\n";

#[test]
#[ignore = "needs root"]
fn two_hundred_followers_get_every_line() {
    let node = Node::ready();
    let socket = node.dir().join("run/docker.sock");
    let docker = Docker::at(&socket);
    let create = ["service", "create", "--quiet", "--name", "talk", "--update-monitor", "1s"];
    let what = ["busybox:test", "sh", "-c", "while sleep 1; do echo line; done"];
    let _ = docker.run(&[&create[..], &what[..]].concat()).ok();

    let followers: Vec<UnixStream> = (0..FOLLOWERS)
        .map(|_| {
            let mut follower = UnixStream::connect(&socket).unwrap();
            follower.set_read_timeout(Some(DEADLINE)).unwrap();
            follower.write_all(REQUEST).unwrap();
            follower
        })
        .collect();

    for mut follower in followers {
        let mut received = String::new();
        let mut piece = [0; 4096];
        while received.matches("line\n").count() < 2 {
            let read = follower.read(&mut piece).unwrap();
            assert!(read > 0, "the answer ended: {received}");
            received += &String::from_utf8_lossy(&piece[..read]);
        }
    }
    assert_eq!(docker.ask("GET", "/_ping", "").status, 200);
}
