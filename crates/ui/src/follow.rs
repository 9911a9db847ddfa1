//! Keeps the page up to date while a browser is connected.
//!
//! One task reads the state for all browsers. It reads the state again after the manager's events.

use std::sync::Arc;
use std::time::Duration;

use swarm_client::{Client, ClientError, ObjectEvent, Usage};
use swarm_types::Timestamp;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::changes::Page;
use crate::cluster::{Cluster, RECOVERY};
use crate::view::Overview;
use crate::view::events::Feed;

/// Shortest and longest time between two reads. The task waits [`SHARE`] times as long as a read
/// took, so that many changes in a large cluster cost little CPU.
const PAUSE: (Duration, Duration) = (Duration::from_millis(150), Duration::from_millis(500));
const SHARE: u32 = 100;
/// Interval for reading CPU and memory of the nodes. The task also ends after this time without a
/// browser.
const MINUTE: Duration = Duration::from_secs(60);
/// Age of the oldest events on a new page.
const PAST_NS: i64 = 2 * 24 * 3600 * 1_000_000_000;
/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(2);
/// How long a browser may have to wait for the first page.
const FIRST: Duration = Duration::from_secs(10);

/// The rendered page, and the state from which it was rendered.
#[derive(Debug)]
pub(crate) struct Rendered {
    pub(crate) page: Arc<Page>,
    pub(crate) cluster: Arc<Cluster>,
}

/// The newest [`Rendered`]; `None` while nobody looks.
pub(crate) type Updates = watch::Receiver<Option<Arc<Rendered>>>;

#[derive(Debug)]
pub(crate) struct Follower {
    client: Client,
    latest: watch::Sender<Option<Arc<Rendered>>>,
    /// CPU and memory of the nodes.
    usage: watch::Sender<Vec<Usage>>,
    wanted: Notify,
}

/// State that the task keeps between two reads.
#[derive(Default)]
struct State {
    cluster: Arc<Cluster>,
    feed: Feed,
    page: Option<Arc<Page>>,
}

impl Follower {
    pub(crate) fn new(client: Client) -> Self {
        let (latest, usage) = (watch::Sender::new(None), watch::Sender::new(Vec::new()));
        Self { client, latest, usage, wanted: Notify::new() }
    }

    /// Waits for a page that is up to date; `None` if that takes too long. The task works for as long
    /// as there is a receiver.
    pub(crate) async fn look(&self) -> Option<(Arc<Rendered>, Updates)> {
        let mut updates = self.latest.subscribe();
        self.wanted.notify_one();
        let first = timeout(FIRST, updates.wait_for(Option::is_some)).await;
        let first = first.ok()?.ok()?.clone()?;
        Some((first, updates))
    }

    /// Works while somebody looks. Never returns.
    pub(crate) async fn run(&self) {
        let mut state = State::default();
        loop {
            if self.latest.receiver_count() == 0 {
                self.latest.send_replace(None);
                self.wanted.notified().await;
                continue;
            }
            let followed = tokio::select! {
                followed = self.follow(&mut state) => followed,
                () = self.measure() => Ok(()),
            };
            if let Err(error) = followed {
                self.publish(&mut state, Some(&error.to_string()));
                sleep(RETRY).await;
            }
        }
    }

    /// Publishes a page after each change. Returns when no browser is connected.
    async fn follow(&self, state: &mut State) -> Result<(), ClientError> {
        let past = || Timestamp(Timestamp::now().0 - PAST_NS);
        let since = state.feed.last().map_or_else(past, |last| Timestamp(last.0 + 1));
        let mut events = self.client.events_since(since).await?;
        let (mut usage, mut news) = (self.usage.subscribe(), Vec::new());
        loop {
            let began = Instant::now();
            state.read(&self.client, &news).await?;
            self.publish(state, None);
            news.clear();
            let now = Instant::now();
            let next = now + (now.duration_since(began) * SHARE).clamp(PAUSE.0, PAUSE.1);
            let mut until = now + if state.cluster.recovers { RECOVERY } else { MINUTE };
            loop {
                tokio::select! {
                    biased;
                    () = sleep_until(until) => break,
                    batch = events.next() => match batch? {
                        Some(batch) => news.extend(batch),
                        None => {
                            sleep(RETRY).await;
                            return Ok(());
                        }
                    },
                    Ok(()) = usage.changed() => {}
                }
                until = next;
            }
            if self.latest.receiver_count() == 0 {
                return Ok(());
            }
        }
    }

    /// Reads CPU and memory. Apart from the pages, because a node may take long to answer.
    async fn measure(&self) {
        loop {
            // Nodes of an older version do not know them.
            if let Ok(usage) = self.client.usage(&[]).await {
                self.usage.send_replace(usage);
            }
            sleep(MINUTE).await;
        }
    }

    fn publish(&self, state: &mut State, failure: Option<&str>) {
        let (now, usage) = (Timestamp::now(), self.usage.borrow().clone());
        let State { cluster, feed, page } = state;
        let parts = Overview { cluster, feed, usage: &usage, failure, now }.parts();
        let page = match page {
            Some(page) => page.next(parts).map_or_else(|| page.clone(), Arc::new),
            None => Arc::new(Page::first(parts, now)),
        };
        state.page = Some(page.clone());
        let cluster = state.cluster.clone();
        self.latest.send_replace(Some(Arc::new(Rendered { page, cluster })));
    }
}

impl State {
    /// Keeps the former state if that fails.
    async fn read(&mut self, client: &Client, news: &[ObjectEvent]) -> Result<(), ClientError> {
        self.cluster = Arc::new(Cluster::read(client).await?);
        news.iter().for_each(|event| self.feed.tell(event, &self.cluster));
        Ok(())
    }
}
