//! Restores objects of the shared network after other programs have removed them.
//!
//! The kernel reports every change of nftables and links. A change by another program triggers a
//! comparison at once. A regular comparison repairs changes whose notification was lost.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use swarm_supervisor::spawn;
use swarm_types::text::with_causes;
use tokio::io::unix::AsyncFd;
use tokio::time::{sleep, sleep_until, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tracing::{error, info};

use crate::error::NetError;
use crate::host::HostNetwork;
use crate::names::INGRESS_LINK;
use crate::netlink::message::Answer;
use crate::netlink::route::{Link, Links};
use crate::netlink::{Socket, ipsec, neighbour, nft};
use crate::netns::{THREAD, on_thread};
use crate::networks::sweep::Sweep;
use crate::shared::{REPLIES, Shared};
use crate::{host_checks, overlay};

/// Shortest and longest time from a comparison to the next regular one.
const FULL_CHECK_INTERVAL: (Duration, Duration) =
    (Duration::from_secs(30), Duration::from_secs(300));
/// Ratio of that interval to the duration of a comparison, during which no task can start or end.
const FULL_CHECK_FACTOR: u32 = 200;
/// Shortest pause after a repair.
const REST: Duration = Duration::from_millis(100);
/// Longest pause after a repair. So flushed rules are restored within a second.
const LONGEST_REST: Duration = Duration::from_millis(300);
/// Pause after a failed sweep.
const SWEEP_RETRY: Duration = Duration::from_secs(5);
/// The pause is this many times as long as the repair. This limits the load if other programs
/// change their tables constantly.
const REST_FACTOR: u32 = 10;

/// Background tasks that repair, sweep, and look for problems. Dropping this value stops them.
#[derive(Debug)]
pub(crate) struct Watch {
    _parts: [AbortOnDropHandle<()>; 3],
}

impl Watch {
    /// Subscribes to notifications before it returns, so that no later change is missed.
    pub(crate) fn start(shared: Arc<Shared>) -> Result<Self, NetError> {
        let mut first = Some(Notifications::subscribe()?);
        let swept = Arc::clone(&shared);
        let checked = Arc::clone(&shared);
        let _parts = [
            spawn("connection cleanup", move || sweep(Arc::clone(&swept))),
            spawn("check of the host's network", move || host_checks::watch(Arc::clone(&checked))),
            spawn("network repair", move || watch(Arc::clone(&shared), first.take())),
        ];
        Ok(Self { _parts })
    }
}

/// The sockets on which the kernel reports changes.
struct Notifications {
    tables: AsyncFd<Socket>,
    links: Links,
    /// A kernel without IPsec has no encrypted networks.
    ipsec: Option<AsyncFd<Socket>>,
}

impl Notifications {
    fn subscribe() -> Result<Self, NetError> {
        let failed = |source| NetError::kernel("listen to netlink", source);
        Ok(Self {
            tables: Socket::listen_everywhere().and_then(polled).map_err(failed)?,
            links: Links::listen().map_err(failed)?,
            ipsec: Socket::listen_to_ipsec().and_then(polled).ok(),
        })
    }
}

/// Ends connections to removed tasks, soon after each change.
async fn sweep(shared: Arc<Shared>) {
    loop {
        let changed = shared.stale.notified();
        match shared.host.postponed_until() {
            Some(until) => timeout_at(until.into(), changed).await.unwrap_or_default(),
            None => changed.await,
        }
        sleep(REPLIES).await;
        let start = Instant::now();
        // A sweep runs without the gate lock, because holding it would delay the next change of the networks.
        // This node would then send clients to tasks that have stopped.
        let sweeper = Arc::clone(&shared);
        // Errors are logged.
        let swept = on_thread(move || sweeper.host.sweep(Sweep::Due)).await;
        if swept.is_err() {
            shared.stale.notify_one();
            sleep(SWEEP_RETRY).await;
        }
        sleep(rest(start)).await;
    }
}

/// The pause after work that began at `start`.
fn rest(start: Instant) -> Duration {
    (start.elapsed() * REST_FACTOR).clamp(REST, LONGEST_REST)
}

/// Returns the delay until the next periodic comparison. `took` is the duration of the last one.
fn full_check_interval(took: Duration) -> Duration {
    (took * FULL_CHECK_FACTOR).clamp(FULL_CHECK_INTERVAL.0, FULL_CHECK_INTERVAL.1)
}

/// Begins with a comparison, so a restart without `subscribed` misses no change either.
async fn watch(shared: Arc<Shared>, subscribed: Option<Notifications>) -> Result<(), NetError> {
    let Notifications { tables, mut links, ipsec } =
        subscribed.map_or_else(Notifications::subscribe, Ok)?;
    let mut full_check = Instant::now();
    let mut broken = Broken::default();
    loop {
        let due = tokio::select! {
            changed = next_notification(&tables, |answer| nft::foreign_change(answer, THREAD)) => changed,
            changed = removed(ipsec.as_ref()) => changed,
            () = links.next_notification(|news| breaks(news, &shared.host)) => true,
            () = sleep_until(full_check.into()) => true,
        };
        if !due {
            continue;
        }
        let start = Instant::now();
        let repaired = shared.repair().await;
        let took = repaired.as_ref().copied().unwrap_or_default();
        full_check = Instant::now() + full_check_interval(took);
        broken.report(repaired.map(drop));
        sleep(rest(start)).await;
    }
}

/// Waits for changes of IPsec. Returns true if an object was removed.
async fn removed(ipsec: Option<&AsyncFd<Socket>>) -> bool {
    match ipsec {
        Some(ipsec) => next_notification(ipsec, ipsec::is_removal).await,
        None => pending().await,
    }
}

/// Why the last repair failed; empty after a success. Logs only changes, not every attempt.
#[derive(Debug, Default)]
struct Broken(String);

impl Broken {
    /// Returns true if something was logged.
    fn report(&mut self, repaired: Result<(), NetError>) -> bool {
        let why = repaired.as_ref().map_or_else(|error| with_causes(error), |()| String::new());
        if why == self.0 {
            return false;
        }
        if why.is_empty() {
            info!("the gateway network is whole again");
        } else {
            error!(why, "the gateway network cannot be repaired; it is tried again");
        }
        self.0 = why;
        true
    }
}

/// Makes a socket usable with the calling runtime.
pub(crate) fn polled(socket: Socket) -> io::Result<AsyncFd<Socket>> {
    // SAFETY: the socket owns its descriptor and never replaces or closes it.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

/// Waits for notifications. Returns whether `matters` is true for one of them, or whether some were
/// lost.
pub(crate) async fn next_notification(
    socket: &AsyncFd<Socket>,
    matters: impl Fn(&Answer) -> bool,
) -> bool {
    let Ok(mut ready) = socket.readable().await else { return true };
    let mut due = false;
    loop {
        match ready.get_inner().receive() {
            Ok(answers) => due |= answers.iter().any(&matters),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                ready.clear_ready();
                return due;
            }
            Err(_) => due = true,
        }
    }
}

/// Whether a notification means that a shared link is down or removed, or that an entry for a task
/// was removed. It may come from any registered namespace.
fn breaks(news: &RouteNetlinkMessage, host: &HostNetwork) -> bool {
    let link = match news {
        RouteNetlinkMessage::NewLink(link) | RouteNetlinkMessage::DelLink(link) => link,
        RouteNetlinkMessage::DelNeighbour(entry) => {
            return neighbour::subject(entry).is_some_and(|address| host.leads_to(address));
        }
        _ => return false,
    };
    // Messages of other families describe the link as a port of a bridge.
    let whole = link.header.interface_family == AddressFamily::Unspec;
    let gone = matches!(news, RouteNetlinkMessage::DelLink(_));
    let link = Link::from(link.clone());
    let shared = [host.bridge(), INGRESS_LINK, overlay::BRIDGE, overlay::VXLAN];
    let is_shared = shared.contains(&link.name.as_str()) || host.networks.has_link(&link.name);
    whole && (gone || !link.up) && is_shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_comparisons_are_rarer() {
        let seconds = |millis| full_check_interval(Duration::from_millis(millis)).as_secs();

        assert_eq!([10, 500, 9000].map(seconds), [30, 100, 300]);
    }

    #[test]
    fn failure_is_logged_once_until_it_changes() {
        let failed =
            |what: &str| Err(NetError::kernel(what, io::ErrorKind::PermissionDenied.into()));
        let mut broken = Broken::default();

        let logged = [Ok(()), failed("a"), failed("a"), failed("b"), Ok(()), Ok(()), failed("b")]
            .map(|repaired| broken.report(repaired));

        assert_eq!(logged, [false, true, false, true, true, false, true]);
    }
}
