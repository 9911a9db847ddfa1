//! Reports the daemon's state to systemd with the `sd_notify` protocol.
//!
//! The crate `sd-notify` (0.5) does not fit. Its send blocks while systemd's queue is full, and it
//! cannot reach an abstract socket (`NOTIFY_SOCKET=@NAME`).

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};

use swarm_supervisor::{Part, stalled};

/// How often the main loops are checked within the watchdog's interval.
const CHECKS: u32 = 6;

/// The service manager that started the daemon, if it wants notifications.
pub(super) struct ServiceManager {
    /// The socket stays open, because the daemon may run out of descriptors.
    target: Option<(UnixDatagram, SocketAddr)>,
    /// Interval within which systemd expects a message, if its watchdog is on.
    watchdog: Option<Duration>,
}

impl ServiceManager {
    pub(super) fn from_environment() -> Self {
        let variable = |name| std::env::var(name).ok();
        Self::new(variable("NOTIFY_SOCKET").as_deref(), variable("WATCHDOG_USEC").as_deref())
    }

    fn new(socket: Option<&str>, watchdog: Option<&str>) -> Self {
        let address = |path: &str| match path.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name).ok(),
            None => SocketAddr::from_pathname(path).ok(),
        };
        let micros = watchdog.and_then(|text| text.parse().ok()).filter(|micros| *micros > 0);
        let target = socket.and_then(address).and_then(|address| {
            let socket = UnixDatagram::unbound().ok()?;
            socket.set_nonblocking(true).ok()?;
            Some((socket, address))
        });
        Self { target, watchdog: micros.map(Duration::from_micros) }
    }

    /// Sends a notification. An error is only logged.
    pub(super) fn notify(&self, word: &str) {
        let Some((socket, address)) = &self.target else { return };
        if let Err(error) = socket.send_to_addr(word.as_bytes(), address) {
            tracing::warn!(%error, word, "could not notify the supervisor");
        }
    }

    /// Feeds the watchdog until the process ends, except while a restart would cure a stalled main loop.
    /// It has its own thread, because a slow disk can block all threads of the runtime.
    pub(super) fn feed_watchdog(self: &Arc<Self>) -> io::Result<()> {
        let Some(watchdog) = self.watchdog else { return Ok(()) };
        let this = Arc::clone(self);
        let feed = move || {
            loop {
                let loops = stalled();
                if loops.is_empty() || waits_for_disk() {
                    this.notify("WATCHDOG=1");
                } else {
                    tracing::error!(?loops, "main loops hang: systemd's watchdog is not fed");
                }
                thread::sleep(watchdog / CHECKS);
            }
        };
        let thread = thread::Builder::new().name("watchdog".to_owned());
        thread.spawn(|| Part::new("watchdog feed").run_blocking(feed)).map(drop)
    }
}

/// Whether a thread of this process is in uninterruptible sleep. Another one may wait for a lock that it holds.
fn waits_for_disk() -> bool {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let mut states = threads.filter_map(|it| fs::read_to_string(it.path().join("status")).ok());
    states.any(|status| status.contains("State:\tD (disk sleep)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifications_reach_socket_path() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();

        ServiceManager::new(path.to_str(), Some("1000")).notify("READY=1");

        let mut word = [0; 16];
        let length = socket.recv(&mut word).unwrap();
        assert_eq!(&word[..length], b"READY=1");
    }

    #[test]
    fn notify_without_supervisor_sends_nothing() {
        let nobody = ServiceManager::new(None, Some("0"));
        nobody.notify("READY=1");
        assert!(nobody.target.is_none() && nobody.watchdog.is_none());
        assert_eq!(
            ServiceManager::new(None, Some("2000")).watchdog,
            Some(Duration::from_millis(2))
        );
    }
}
