//! Clients that send HTTP requests without a rest, and note each one that fails.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use node_test::Netns;

use crate::http::request;

/// How long each step of a request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause of a client after two requests: the nodes need the processors, too.
const PAUSE: Duration = Duration::from_millis(3);
/// Failures that are kept.
const MAX_FAILURES: usize = 20;

/// Clients that send requests until this value is dropped. Every second request has a connection of
/// its own; the others use one connection for as long as the server keeps it.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    ended: AtomicBool,
    served: AtomicU64,
    log: Mutex<Log>,
}

#[derive(Debug, Default)]
struct Log {
    phase: String,
    failed: Vec<String>,
}

impl Load {
    /// Starts one client for each of these, in that network, of that server.
    #[must_use]
    pub fn start(clients: Vec<(Netns, SocketAddr)>) -> Self {
        let shared = Arc::<Shared>::default();
        let start = |(netns, server): (Netns, SocketAddr)| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                netns.enter().unwrap_or_else(|why| panic!("enter a network namespace: {why}"));
                shared.send(server);
            })
        };
        let clients = clients.into_iter().map(start).collect();
        Self { shared, clients }
    }

    /// Names what happens from now on, for the messages of failures.
    pub fn during(&self, phase: impl Into<String>) {
        self.shared.log(|log| log.phase = phase.into());
    }

    /// Requests that were answered until now.
    ///
    /// # Panics
    ///
    /// When one failed.
    #[track_caller]
    #[must_use]
    pub fn served(&self) -> u64 {
        let served = self.shared.served.load(Ordering::Relaxed);
        let failed = self.shared.log(|log| log.failed.clone());
        assert!(failed.is_empty(), "after {served} requests:\n{}", failed.join("\n"));
        served
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            let _ = client.join();
        }
    }
}

impl Shared {
    fn log<T>(&self, work: impl FnOnce(&mut Log) -> T) -> T {
        work(&mut self.log.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn send(&self, server: SocketAddr) {
        let mut connection = None;
        while !self.ended.load(Ordering::Relaxed) {
            let new = || request(&mut None, server, "close", REQUEST_TIMEOUT);
            self.note(server, "a new connection", new);
            let again = || request(&mut connection, server, "keep-alive", REQUEST_TIMEOUT);
            self.note(server, "a kept connection", again);
            thread::sleep(PAUSE);
        }
    }

    fn note(&self, server: SocketAddr, how: &str, request: impl FnOnce() -> io::Result<String>) {
        let start = Instant::now();
        let answered = request();
        let took = start.elapsed();
        self.log(|log| {
            if let Err(error) = &answered
                && log.failed.len() < MAX_FAILURES
            {
                let phase = &log.phase;
                let failed = format!("{server} on {how} after {took:?}, {phase}: {error}");
                log.failed.push(failed);
            }
        });
        self.served.fetch_add(u64::from(answered.is_ok()), Ordering::Relaxed);
    }
}
