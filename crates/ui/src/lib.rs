//! The web page of a manager, which `swarm ui` opens. The page is read-only.
//!
//! The server renders everything. [`follow`] reads the [`cluster`] after each event, [`view`] makes
//! markup of it, and [`changes`] finds the parts that a browser lacks. `assets/script.js` puts them
//! into the page. [`detail`] has the stream for one task, service or node.
//!
//! [`request`] and [`sessions`] decide who may read.

#![warn(missing_docs)]

mod changes;
mod cluster;
mod detail;
mod follow;
mod html;
mod request;
mod sessions;
mod stream;
mod view;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_client::{Client, ClientError};
use swarm_http::connections;
use swarm_types::{IdSource, Sensitive, SessionId};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use follow::Follower;
use sessions::Sessions;

/// Default port of the page.
const PORT: u16 = 2378;
/// Streams to browsers at a time. A page has one, and a second one for the details that are open.
const MAX_STREAMS: usize = 128;
/// Pause after the system had no file left for a connection.
const PAUSE: Duration = Duration::from_millis(100);

/// Why the page cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The node has no manager that could show the cluster.
    #[error(transparent)]
    Cluster(#[from] ClientError),
    /// The address is a wildcard, such as 0.0.0.0.
    #[error(
        "the page would be open to every network of this host: name one address instead of {0}"
    )]
    EveryAddress(SocketAddr),
    /// The port cannot be opened.
    #[error(
        "cannot open {address} for the page: {reason}; name another address with `swarm ui --listen \
         IP:PORT`"
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Why not.
        reason: io::Error,
    },
}

/// Open ports, by the address that was asked for.
type Ports = BTreeMap<Option<SocketAddr>, SocketAddr>;

/// The page. No port is open while there is neither a session nor an address that may begin one.
#[derive(Debug)]
pub struct Ui {
    client: Client,
    follower: Follower,
    sessions: Mutex<Sessions>,
    ports: Arc<tokio::sync::Mutex<Ports>>,
    /// Permits for streams to browsers.
    streams: Arc<Semaphore>,
    running: TaskTracker,
    stopping: CancellationToken,
}

impl Ui {
    /// A page about the cluster of the node behind `client`. Its tasks are `running`, and end when the
    /// daemon is `stopping`.
    #[must_use]
    pub fn new(client: Client, running: TaskTracker, stopping: CancellationToken) -> Arc<Self> {
        let ui = Arc::new(Self {
            follower: Follower::new(client.clone()),
            client,
            sessions: Mutex::default(),
            ports: Arc::default(),
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            running,
            stopping,
        });
        // Idle until a browser asks for the page.
        let following = ui.clone();
        ui.spawn(async move { following.follower.run().await });
        ui
    }

    /// Opens the page on `address`, or else on this host only. Returns its port, and an address for a
    /// browser that works once.
    ///
    /// # Errors
    ///
    /// [`OpenError`].
    pub async fn open(
        self: &Arc<Self>,
        address: Option<SocketAddr>,
    ) -> Result<(SocketAddr, Sensitive), OpenError> {
        if let Some(address) = address.filter(|address| address.ip().is_unspecified()) {
            return Err(OpenError::EveryAddress(address));
        }
        self.client.managers().await?;
        self.invite(address).await
    }

    async fn invite(
        self: &Arc<Self>,
        address: Option<SocketAddr>,
    ) -> Result<(SocketAddr, Sensitive), OpenError> {
        let mut ports = self.ports.lock().await;
        let same = |port: &&SocketAddr| Some(**port) == address;
        let open = ports.get(&address).or_else(|| ports.values().find(same)).copied();
        let port = match open {
            Some(port) => port,
            None => {
                let (listener, port) = listen(address).await?;
                ports.insert(address, port);
                self.spawn(self.clone().serve(address, listener));
                port
            }
        };
        let invitation: SessionId = IdSource::system().draw();
        self.sessions().invite(invitation, Instant::now());
        let url = format!("http://{port}/{invitation}/");
        Ok((port, Sensitive::new(url.into_bytes())))
    }

    /// Begins a session; `None` without a valid invitation.
    fn begin_session(&self, invitation: &str) -> Option<SessionId> {
        let session = IdSource::system().draw();
        let begun = self.sessions().begin(invitation, session, Instant::now());
        begun.then_some(session)
    }

    /// Whether the session lasts. Asking counts as its use.
    fn is_open_to(&self, session: &str) -> bool {
        self.sessions().use_now(session, Instant::now())
    }

    /// Serves a port until the last session ends.
    async fn serve(self: Arc<Self>, address: Option<SocketAddr>, listener: TcpListener) {
        let ui = self.clone();
        let connections = TcpListenerStream::new(listener).then(accepted).filter_map(|it| it);
        let connections = connections.map(|stream| {
            let ui = ui.clone();
            (stream, move |request| request::answer(ui.clone(), request), ())
        });
        tokio::select! {
            () = connections::serve(connections, &self.running, &self.stopping) => {}
            // Hold the lock until the port is closed, so that a new `swarm ui` does not find it in use.
            _ports = self.unused(address) => {}
        }
    }

    /// Waits until there is neither a session nor an invitation, and forgets the port.
    async fn unused(&self, address: Option<SocketAddr>) -> OwnedMutexGuard<Ports> {
        loop {
            let mut ports = self.ports.clone().lock_owned().await;
            let Some(end) = self.sessions().next_end(Instant::now()) else {
                ports.remove(&address);
                return ports;
            };
            drop(ports);
            sleep_until(end).await;
        }
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.stopping.clone();
        self.running.spawn(async move {
            stopping.run_until_cancelled(work).await;
        });
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Opens the port. Without an address, uses [`PORT`] on the loopback, or a free port if that is taken.
async fn listen(address: Option<SocketAddr>) -> Result<(TcpListener, SocketAddr), OpenError> {
    let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let wanted = address.unwrap_or(local(PORT));
    let listener = match TcpListener::bind(wanted).await {
        Err(error) if address.is_none() && error.kind() == io::ErrorKind::AddrInUse => {
            TcpListener::bind(local(0)).await
        }
        listener => listener,
    };
    let opened = listener.and_then(|listener| {
        let port = listener.local_addr()?;
        Ok((listener, port))
    });
    opened.map_err(|reason| OpenError::Listen { address: wanted, reason })
}

/// The connection; `None` after a pause when the system had no file left for it.
async fn accepted(accepted: io::Result<TcpStream>) -> Option<TcpStream> {
    match accepted {
        Ok(stream) => {
            // A late packet would only be slower.
            let _ = stream.set_nodelay(true);
            Some(stream)
        }
        Err(error) => {
            tracing::warn!(%error, "the web page cannot accept a connection");
            sleep(PAUSE).await;
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::path::Path;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_port_closes_when_an_invitation_is_not_used() {
        let client = Client::unix(Path::new("/nowhere"));
        let ui = Ui::new(client, TaskTracker::new(), CancellationToken::new());
        let free = Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));

        let (port, _) = ui.invite(free).await.unwrap();

        assert_eq!(ui.invite(Some(port)).await.unwrap().0, port, "a second invitation");
        assert!(TcpStream::connect(port).is_ok());
        sleep(Duration::from_secs(5 * 60 + 1)).await;
        assert!(TcpStream::connect(port).is_err());
        assert!(ui.ports.lock().await.is_empty());
    }
}
