//! Hosts and containers that reach the managers' port without a certificate, and hostile workers.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::join_all;
use http_body::Frame;
use node_test::Node;
use swarm_crypto::Credentials;
use swarm_crypto::ca::{JoinToken, NodeCertificate, NodeKey};
use swarm_crypto::tls::channel;
use swarm_proto::v1;
use swarm_proto::v1::ca_client::CaClient;
use tokio::sync::oneshot;
use tonic::Status;
use tonic::codegen::http::Request;
use tonic::codegen::{Bytes, Service};
use tower::ServiceExt;

/// Connections that strangers make at a time.
const UNAUTHENTICATED_CONNECTIONS: usize = 500;
/// Workers that attack, the connections of each, and the calls of each connection.
const WORKERS: [usize; 3] = [5, 12, 30];
/// Bytes of one of their requests: the most that managers take.
const REPORT: u32 = (1 << 20) - 8;
/// How many seconds they go on; `scripts/test` sets SWARM_FLOOD_SECONDS.
const SECONDS: u64 = 10;
/// Most memory that the daemon may have meanwhile: 256 MB.
const MAX_KIB: u64 = 250_000;
/// Bytes of one request: below the largest that the managers take from each other.
const SENT: u32 = 15 << 20;
const PIECE: u32 = 16 << 10;
/// Calls that the strangers make, and the bytes that they send. The log names those who ask for a
/// certificate.
const CALLS: [(&str, u32); 4] = [
    ("Control/CreateService", SENT),
    ("Dispatcher/UpdateTaskStatus", SENT),
    ("Ca/RenewExpired", SENT),
    ("Ca/IssueNodeCertificate", 0),
];
/// Lines that refused strangers may leave in the log each minute.
const MAX_LINES: u64 = 60;

/// A message of many empty fields: each of its bytes takes a hundred once it is decoded.
struct Message {
    left: u32,
    piece: Bytes,
    begun: bool,
}

impl Message {
    /// Many empty fields of that number.
    fn new(size: u32, field: u8) -> Self {
        let piece = Bytes::from([field << 3 | 2, 0].repeat(PIECE as usize / 2));
        Self { left: size, piece, begun: false }
    }
}

impl http_body::Body for Message {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.begun {
            self.begun = true;
            let head = [&[0][..], &self.left.to_be_bytes()].concat();
            return Poll::Ready(Some(Ok(Frame::data(head.into()))));
        }
        let size = self.left.min(PIECE);
        self.left -= size;
        let piece = self.piece.slice(..size as usize);
        let frame = (!piece.is_empty()).then(|| Ok(Frame::data(piece)));
        Poll::Ready(frame)
    }
}

/// Sends what it can until it is dropped.
async fn flood(credentials: Credentials) {
    loop {
        let mut channel = channel("127.0.0.1:2377", &credentials).unwrap();
        for (call, size) in CALLS.iter().cycle().take(40) {
            let Ok(ready) = channel.ready().await else { break };
            if ready.call(request(call, Message::new(*size, 2))).await.is_err() {
                break;
            }
        }
    }
}

fn request(call: &str, message: Message) -> Request<tonic::body::Body> {
    Request::post(format!("http://manager/swarm.v1.{call}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(tonic::body::Body::new(message))
        .unwrap()
}

/// Gets the certificate of a worker.
async fn join_as_worker(stranger: &Credentials, token: &JoinToken) -> Credentials {
    let key = NodeKey::generate().unwrap();
    let join = v1::IssueNodeCertificateRequest {
        token: Some((&token.text()).into()),
        csr: key.csr().unwrap(),
        availability: v1::Availability::Drain.into(),
    };
    let mut ca = CaClient::new(channel("127.0.0.1:2377", stranger).unwrap());
    let joined = ca.issue_node_certificate(join).await.unwrap().into_inner();
    let certificate = NodeCertificate::new(joined.chain, key).unwrap();
    Credentials::node(&certificate, &joined.root).unwrap()
}

/// Floods the manager with task reports and node descriptions until it is dropped. Each decodes to a
/// hundred times its size.
async fn hostile_worker(credentials: Credentials) {
    let [_, connections, calls] = WORKERS;
    let connection = async || -> () {
        loop {
            let channel = channel("127.0.0.1:2377", &credentials).unwrap();
            let call = async |number: usize| {
                let (call, field) = match number % 2 {
                    0 => ("Dispatcher/UpdateTaskStatus", 3),
                    _ => ("Dispatcher/Session", 1),
                };
                let mut channel = channel.clone();
                if let Ok(ready) = channel.ready().await {
                    let _ = ready.call(request(call, Message::new(REPORT, field))).await;
                }
            };
            join_all((0..calls).map(call)).await;
        }
    };
    join_all((0..connections).map(|_| connection())).await;
}

/// The most memory that the process had at any time.
fn memory_kib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
#[ignore = "needs root"]
fn floods_do_not_exhaust_manager_memory_or_time() {
    let node = Node::founded();
    let token = node.swarm(&["join-token", "--quiet", "worker"]).ok().to_owned();
    let token = JoinToken::parse(&token).unwrap();
    let credentials = Credentials::joining(&token).unwrap();
    let seconds = std::env::var("SWARM_FLOOD_SECONDS").map_or(SECONDS, |it| it.parse().unwrap());
    let time = Duration::from_secs(seconds);
    let begun = Instant::now();

    let (most, writes) = std::thread::scope(|scope| {
        // Dropped at the end, also when a write fails.
        let (_end, ended) = oneshot::channel::<()>();
        let node = &node;
        let credentials = &credentials;
        let token = &token;
        scope.spawn(move || {
            node.netns().run(|| {
                let runtime = tokio::runtime::Runtime::new().unwrap();
                let strangers =
                    join_all((0..UNAUTHENTICATED_CONNECTIONS).map(|_| flood(credentials.clone())));
                // Workers join first: among the strangers' handshakes, theirs can time out.
                let joins = (0..WORKERS[0]).map(|_| join_as_worker(credentials, token));
                let joined = runtime.block_on(join_all(joins));
                let workers = join_all(joined.into_iter().map(hostile_worker));
                runtime.block_on(async {
                    tokio::select! { _ = workers => {}, _ = strangers => {}, _ = ended => {} }
                });
            });
        });
        let mut most = 0;
        let mut writes = 0;
        while begun.elapsed() < time && most <= MAX_KIB {
            let label = format!("write={writes}");
            assert_eq!(node.swarm(&["node", "update", "--label-add", &label, "self"]).ok(), "self");
            most = most.max(memory_kib(node.pid()));
            writes += 1;
        }
        (most, writes)
    });

    let lines = node.log().matches("caller=\"stranger\"").count() as u64;
    // Each worker leaves one more when it joins.
    let most_lines = MAX_LINES * (1 + begun.elapsed().as_secs() / 60) + WORKERS[0] as u64;
    let seen = format!("{most} KiB, {writes} writes, {lines} lines in the log");
    assert!(most <= MAX_KIB && writes > 3 && (1..=most_lines).contains(&lines), "{seen}");
}
