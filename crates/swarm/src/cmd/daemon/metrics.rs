//! Serves `/metrics` in the text format of Prometheus.
//!
//! The page reads the node's own replica through its socket. So it also answers while there is no
//! leader, and it shows only what every user of the socket can read.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::http::header::{CONNECTION, CONTENT_TYPE};
use axum::http::{Method, Request, StatusCode};
use axum::response::IntoResponse;
use swarm_client::{Client, Info, LocalState, NodeMetrics, RaftMetrics};
use swarm_http::connections::{WhenFull, serve_tcp};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

/// How long one request may take.
const DEADLINE: Duration = Duration::from_secs(10);
/// Answer instead of an incomplete page.
const CHANGING: &str = "the node is changing its role or cluster: try again in a few seconds\n";
/// Maximum number of open connections. Another one closes the oldest.
const MAX_CONNECTIONS: usize = 256;

/// The page's address and where its facts come from.
pub(super) struct Metrics {
    listener: TcpListener,
    client: Client,
}

impl Metrics {
    /// Opens the port.
    pub(super) async fn bind(address: SocketAddr, socket: &Path) -> anyhow::Result<Self> {
        let listener = TcpListener::bind(address).await;
        let listener = listener.with_context(|| format!("open {address} for /metrics"))?;
        Ok(Self { listener, client: Client::unix(socket) })
    }
}

/// Answers requests. Never returns.
pub(super) async fn serve(metrics: Option<&Metrics>) {
    let Some(metrics) = metrics else { return std::future::pending().await };
    // One page at a time is enough for a scraper, and limits the work that strangers can cause.
    let client = Arc::new(Mutex::new(metrics.client.clone()));
    let respond = move |request: Request<_>| {
        let is_known = request.method() == Method::GET && request.uri().path() == "/metrics";
        let client = client.clone();
        async move {
            let (status, body) = if is_known {
                answer(&client).await
            } else {
                (StatusCode::NOT_FOUND, "only /metrics is here\n".to_owned())
            };
            let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4"), (CONNECTION, "close")];
            Ok::<_, Infallible>((status, headers, body).into_response())
        }
    };
    serve_tcp(&metrics.listener, MAX_CONNECTIONS, WhenFull::CloseOldest, respond).await;
}

async fn answer(client: &Mutex<Client>) -> (StatusCode, String) {
    let page = tokio::time::timeout(DEADLINE, async { facts(&*client.lock().await).await }).await;
    match page.unwrap_or_else(|late| Err(late.into())) {
        Ok(Some(page)) => (StatusCode::OK, page),
        Ok(None) => (StatusCode::SERVICE_UNAVAILABLE, CHANGING.to_owned()),
        Err(error) => {
            tracing::debug!(%error, "a request for metrics failed");
            (StatusCode::SERVICE_UNAVAILABLE, "the node does not answer\n".to_owned())
        }
    }
}

/// Builds the page. Returns `None` while the node changes its role in a cluster.
async fn facts(client: &Client) -> anyhow::Result<Option<String>> {
    let info = client.info().await?;
    if info.state == LocalState::Pending {
        return Ok(None);
    }
    let metrics = client.metrics().await?;
    // The node changed its role between the two calls.
    if info.is_manager && metrics.raft.is_none() {
        return Ok(None);
    }
    Ok(Some(page(&info, &metrics)))
}

/// Adds one gauge with the values of its label sets.
fn gauge(page: &mut String, name: &str, help: &str, values: &[(String, u64)]) {
    let _ = write!(page, "# HELP swarm_{name} {help}\n# TYPE swarm_{name} gauge\n");
    for (labels, value) in values {
        let _ = writeln!(page, "swarm_{name}{labels} {value}");
    }
}

fn one(value: u64) -> [(String, u64); 1] {
    [(String::new(), value)]
}

fn page(info: &Info, metrics: &NodeMetrics) -> String {
    let mut page = String::new();
    let mut gauge = |name: &str, help: &str, values: &[(String, u64)]| {
        gauge(&mut page, name, help, values);
    };
    let leads = info.node.is_some() && info.node == info.leader;
    gauge("info", "Version of the daemon.", &[(format!("{{version=\"{}\"}}", info.version), 1)]);
    gauge("manager", "1 on a manager.", &one(info.is_manager.into()));
    gauge("leader", "1 on the manager that leads.", &one(leads.into()));
    gauge("managers", "Managers of the cluster.", &one(info.managers.into()));
    gauge("raft_applied_index", "Last log entry that was applied.", &one(info.applied_index));
    let locked = info.state == LocalState::Locked;
    gauge("locked", "1 on a manager that waits for the unlock key.", &one(locked.into()));
    if let Some(raft) = &metrics.raft {
        let label = |(kind, count): (&String, &u64)| (format!("{{kind=\"{kind}\"}}"), *count);
        let counts: Vec<_> = metrics.objects.iter().map(label).collect();
        gauge("objects", "Objects of the cluster by kind.", &counts);
        let pending = one(metrics.pending_tasks);
        gauge("tasks_pending", "Tasks that no node was found for yet.", &pending);
        store(&mut page, raft);
    }
    page + &metrics.counted
}

/// Metrics of the replicated store.
fn store(page: &mut String, raft: &RaftMetrics) {
    let metrics = [
        ("leader", "1 while this store leads with a quorum.", raft.leads.into()),
        ("term", "The term.", raft.term),
        ("members", "Managers in the membership.", raft.members),
        ("voters", "Managers that vote.", raft.voters),
        ("reachable", "Managers that answered lately, with this one.", raft.reachable),
        ("last_index", "Last entry in the log.", raft.last_index),
        ("snapshot_index", "How far the snapshot reaches.", raft.snapshot_index.unwrap_or(0)),
        ("log_bytes", "Bytes of all entries in the log.", raft.log_bytes),
        ("epoch", "Grows with every forced new cluster.", raft.epoch),
    ];
    for (name, help, value) in metrics {
        gauge(page, &format!("raft_{name}"), help, &one(value));
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_connections_do_not_delay_a_request() {
        testkit::clock::trail_real_time();
        let metrics = Metrics::bind(([127, 0, 0, 1], 0).into(), Path::new("/nonexistent"));
        let metrics = metrics.await.unwrap();
        let address = metrics.listener.local_addr().unwrap();
        let request = async {
            let mut silent = Vec::new();
            for _ in 0..=MAX_CONNECTIONS {
                silent.push(TcpStream::connect(address).await.unwrap());
            }
            let mut stream = TcpStream::connect(address).await.unwrap();
            let mut answer = String::new();
            stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
            stream.read_to_string(&mut answer).await.unwrap();
            (answer, silent[0].read(&mut [0]).await.unwrap())
        };

        let (answer, read_by_oldest) = tokio::select! {
            () = serve(Some(&metrics)) => unreachable!(),
            answer = tokio::time::timeout(DEADLINE / 2, request) => answer.unwrap(),
        };

        assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
        assert_eq!(read_by_oldest, 0);
    }

    #[test]
    fn metrics_page_serves_daemon_metrics() {
        let node = IdSource::seeded(1).draw();
        let info = Info {
            node: Some(node),
            state: LocalState::Active,
            is_manager: true,
            cluster: None,
            leader: Some(node),
            reachable: Vec::new(),
            nodes: 1,
            managers: 1,
            settings: None,
            applied_index: 42,
            data_path_port: 4789,
            address: String::new(),
            data_path_address: String::new(),
            public_address: None,
            is_drill: false,
            denies_host_access: false,
            manager_addresses: Vec::new(),
            managers_for_users: Vec::new(),
            version: "0.1.0".into(),
            containerd_version: String::new(),
            error: String::new(),
        };
        let raft = RaftMetrics { leads: true, term: 7, log_bytes: 512, ..RaftMetrics::default() };
        let metrics = NodeMetrics {
            raft: Some(raft),
            objects: [("service".to_owned(), 3)].into(),
            counted: "swarm_raft_quorum 1\n".to_owned(),
            ..NodeMetrics::default()
        };

        let page = page(&info, &metrics);

        for line in [
            "swarm_raft_applied_index 42\n",
            "swarm_leader 1\n",
            "# TYPE swarm_leader gauge\n",
            "swarm_raft_term 7\n",
            "swarm_raft_log_bytes 512\n",
            "swarm_objects{kind=\"service\"} 3\n",
            "swarm_raft_quorum 1\n",
            "swarm_locked 0\n",
        ] {
            assert!(page.contains(line), "{page}");
        }
    }
}
