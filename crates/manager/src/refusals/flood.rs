//! Tests a flood of connections that never complete their TLS handshake.

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use swarm_crypto::ca::NodeKey;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;

use super::{Many, facts, join};

const HALF_OPEN: usize = 5000;
/// How long a node may take to join during the flood. A single handshake may take as long.
const BOUND: Duration = Duration::from_secs(5);
/// Start of a TLS handshake.
const HELLO: [u8; 6] = [0x16, 3, 1, 2, 0, 1];

/// Raises the limit of open files, because this process has both ends of all connections.
fn make_room() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = 3 * HALF_OPEN as u64;
    if limit.current.is_some_and(|soft| soft < wanted) {
        let maximum = limit.maximum.map(|hard| hard.max(wanted));
        setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).unwrap();
    }
}

/// Connects, and sends nothing or only the start of a handshake.
async fn half_open(addr: &str, number: usize) -> TcpStream {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    if number.is_multiple_of(2) {
        // The server may have closed it already to make room for newer connections.
        let _ = stream.write_all(&HELLO).await;
    }
    stream
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs 15,000 open files"]
async fn a_joiner_gets_in_beside_five_thousand_half_open_connections() {
    make_room();
    let many = Many::of(1).await;
    let seat = many.leader().await;
    let addr = seat.addr();
    let before = facts(seat);
    let key = NodeKey::generate().unwrap();

    let mut held = Vec::with_capacity(HALF_OPEN);
    for number in 0..HALF_OPEN {
        held.push(half_open(&addr, number).await);
    }
    assert_eq!(facts(seat), before);
    let joined = timeout(BOUND, join(&many, seat, &key)).await;

    assert_eq!(joined.ok(), Some(Code::Ok));
    assert_eq!(facts(seat).nodes.len(), before.nodes.len() + 1);
    drop(held);
    many.end().await;
}
