//! Reads the metrics of this node's proxy, and publishes the new requests of each route.
//!
//! Traefik serves them on the loopback of its own namespace, which no other task reaches.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_net::{ClusterNetwork, netns};
use swarm_proto::v1;
use swarm_types::proxy::METRICS_ADDRESS;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::counters::{Counters, Rules};

/// Pause between two readings.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a reading may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Counts that span a longer time are dropped, because managers would mistake them for recent requests.
const MAX_GAP: Duration = Duration::from_secs(10);
/// Pause after repeated failures. Each attempt costs an overloaded proxy more time.
const BACKOFF: Duration = Duration::from_secs(30);
/// Longest line, in bytes.
const MAX_LINE: u64 = 4096;

/// The requests between the last two readings.
pub(crate) type RequestFeed = watch::Sender<Vec<v1::RouteRequests>>;

#[derive(Default)]
struct Routes {
    all: Vec<v1::ProxyRoute>,
    /// How the requests of each route count, by its name.
    rules: BTreeMap<String, Rules>,
}

impl Routes {
    fn of(config: &v1::ProxyConfig) -> Self {
        let protects = |it: &v1::RouteOptions| {
            !it.allow.is_empty() || it.basic_auth.is_some() || it.forward_auth.is_some()
        };
        let services = BTreeMap::from_iter(config.services.iter().map(|service| {
            let is_protected = service.options.as_ref().is_some_and(protects);
            (&service.id, Rules { is_protected, has_outcomes: service.has_error_limit })
        }));
        let rules =
            |route: &v1::ProxyRoute| Some((route.name.clone(), *services.get(&route.service)?));
        Self { all: config.routes.clone(), rules: config.routes.iter().filter_map(rules).collect() }
    }
}

/// The readers of this node, one for each running task of the proxy.
pub(super) struct Scrapers {
    run_dir: PathBuf,
    routes: watch::Sender<Routes>,
    pub(super) feed: RequestFeed,
    tasks: BTreeMap<String, AbortOnDropHandle<()>>,
}

impl Scrapers {
    pub(super) fn new(run_dir: &Path) -> Self {
        let (routes, feed, tasks) = Default::default();
        Self { run_dir: run_dir.to_owned(), routes, feed, tasks }
    }

    /// Starts and ends readers according to the endpoints of the proxy's network.
    pub(super) fn sync(&mut self, config: &v1::ProxyConfig, network: &ClusterNetwork) {
        self.routes.send_replace(Routes::of(config));
        // A stopping proxy still serves for its drain delay, so it keeps its reader.
        self.tasks
            .retain(|task, _| network.proxies().any(|(_, it)| it.task.as_ref() == Some(task)));
        let running = network.proxies().filter(|(_, endpoint)| endpoint.running);
        for task in running.filter_map(|(_, it)| it.task.as_ref()) {
            let netns = netns::of_task(&self.run_dir, task);
            // A task of another node has no namespace here.
            if netns.exists() {
                self.tasks.entry(task.clone()).or_insert_with(|| {
                    let routes = self.routes.subscribe();
                    let feed = self.feed.clone();
                    swarm_supervisor::spawn("request counter", move || {
                        follow(netns.clone(), routes.clone(), feed.clone())
                    })
                });
            }
        }
    }

    pub(super) fn stop(&mut self) {
        self.tasks.clear();
    }
}

/// The first reading is not published: the proxy may have counted for days before this daemon started.
async fn follow(netns: PathBuf, routes: watch::Receiver<Routes>, feed: RequestFeed) {
    let mut last: Option<(Instant, Counters)> = None;
    let started_at = Instant::now();
    loop {
        let read_at = last.as_ref().map_or(started_at, |(at, _)| *at);
        match timeout(TIMEOUT, scrape(&netns)).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(counters) => {
                if let Some((_, earlier)) = last.filter(|(at, _)| at.elapsed() <= MAX_GAP) {
                    feed.send_replace(new_requests(&routes.borrow(), &counters, &earlier));
                }
                last = Some((Instant::now(), counters));
            }
            // Traefik is starting, so its counters are 0.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                last = Some((Instant::now(), Counters::default()));
            }
            Err(error) if read_at.elapsed() > MAX_GAP && netns.exists() => {
                tracing::warn!(%error, "cannot read the metrics of the proxy: its requests are not counted");
                sleep(BACKOFF).await;
            }
            Err(error) => tracing::debug!(%error, "cannot read the metrics of the proxy"),
        }
        sleep(INTERVAL).await;
    }
}

fn new_requests(routes: &Routes, now: &Counters, earlier: &Counters) -> Vec<v1::RouteRequests> {
    let new = now.since(earlier, |name| routes.rules.get(name).copied().unwrap_or_default());
    let reports = routes.all.iter().filter_map(|route| {
        let counts = Some(new.get(route.name.as_str())?.into());
        let address = format!("{}{}", route.host, route.path);
        Some(v1::RouteRequests { service: route.service.clone(), address, counts })
    });
    reports.collect()
}

/// With HTTP/1.0, the answer has no chunks and ends with the connection.
async fn scrape(netns: &Path) -> io::Result<Counters> {
    let mut stream =
        BufReader::new(netns::tcp_socket(netns)?.connect(METRICS_ADDRESS.into()).await?);
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut counters = Counters::default();
    let mut line = String::new();
    (&mut stream).take(MAX_LINE).read_line(&mut line).await?;
    if !line.starts_with("HTTP/1.0 200") {
        return Err(io::Error::other(format!("the answer is {line:?}")));
    }
    loop {
        line.clear();
        if (&mut stream).take(MAX_LINE).read_line(&mut line).await? == 0 {
            return Ok(counters);
        }
        counters.read(line.trim_end());
    }
}
