//! Allows one daemon per network namespace.
//!
//! The lock is an abstract socket. Its name belongs to the network namespace, and the kernel
//! releases it with the process, so no stale lock remains. Any local user can take such a name, so
//! only a socket of root counts as a daemon.

use std::io;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::sockopt::{PeerCredentials, SendTimeout};
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, UnixAddr, UnixCredentials, connect, getsockopt, setsockopt,
    socket,
};
use nix::sys::time::TimeVal;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::NodeError;

const NAME: &[u8] = b"swarm/daemon";
/// Seconds that a connection may take. A daemon accepts at once; another program may never do it.
const CONNECT_TIMEOUT_SECS: i64 = 1;
/// Pause after a connection could not be accepted, as when too many files are open.
const PAUSE: Duration = Duration::from_secs(1);

/// The claim of a running node.
#[derive(Debug)]
pub(crate) struct InstanceLock {
    /// Holds the socket; `None` when a local user holds the name.
    _claim: Option<AbortOnDropHandle<()>>,
}

impl InstanceLock {
    pub(crate) fn claim() -> Result<Self, NodeError> {
        Self::claim_name(NAME)
    }

    /// The process id of the daemon that runs in this network namespace.
    pub(crate) fn daemon() -> Option<i32> {
        holder(NAME).filter(|holder| holder.uid() == 0).map(|holder| holder.pid())
    }

    fn claim_name(name: &[u8]) -> Result<Self, NodeError> {
        let refuse =
            |source| NodeError::Io { action: "claim", path: "@swarm/daemon".into(), source };
        match bind(name) {
            Ok(claim) => {
                let claim = Arc::new(claim);
                let claim = swarm_supervisor::spawn("instance lock", move || accept(claim.clone()));
                Ok(Self { _claim: Some(claim) })
            }
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => match holder(name) {
                Some(daemon) if daemon.uid() == 0 => Err(NodeError::Taken {
                    first: format!("a swarm daemon runs here already, with pid {}", daemon.pid()),
                }),
                other => {
                    let uid = other.map(|it| it.uid());
                    let pid = other.map(|it| it.pid());
                    tracing::warn!(
                        ?uid,
                        ?pid,
                        "@swarm/daemon is taken, but not by a daemon: a second one will not be noticed"
                    );
                    Ok(Self { _claim: None })
                }
            },
            Err(error) => Err(refuse(error)),
        }
    }
}

fn bind(name: &[u8]) -> io::Result<tokio::net::UnixListener> {
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
    listener.set_nonblocking(true)?;
    tokio::net::UnixListener::from_std(listener)
}

/// Accepts and drops connections. Otherwise each refused daemon would leave a connection in the
/// queue. With a full queue, the next daemon would not notice this one.
async fn accept(claim: Arc<tokio::net::UnixListener>) {
    loop {
        if claim.accept().await.is_err() {
            sleep(PAUSE).await;
        }
    }
}

/// The process that listens on the socket; `None` when none accepts a connection in time, as a
/// daemon would.
// Not rustix: it cannot represent pid 0, which the kernel reports for another pid namespace.
fn holder(name: &[u8]) -> Option<UnixCredentials> {
    let stream =
        socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).ok()?;
    setsockopt(&stream, SendTimeout, &TimeVal::new(CONNECT_TIMEOUT_SECS, 0)).ok()?;
    connect(stream.as_raw_fd(), &UnixAddr::new_abstract(name).ok()?).ok()?;
    getsockopt(&stream, PeerCredentials).ok()
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::{Backlog, bind, listen};

    use super::*;

    /// More than the queue of a socket holds.
    const ATTEMPTS: usize = 5000;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_daemon_is_noticed_however_often_others_were_refused() {
        let name = format!("swarm/test-{}", std::process::id());
        let _first = InstanceLock::claim_name(name.as_bytes()).unwrap();

        for attempt in 0..ATTEMPTS {
            let holder = holder(name.as_bytes()).map(|it| it.pid());
            assert_eq!(holder, i32::try_from(std::process::id()).ok(), "attempt {attempt}");
        }
    }

    #[tokio::test]
    async fn a_program_that_never_accepts_keeps_no_daemon_from_starting() {
        let name = format!("swarm/silent-{}", std::process::id());
        let new =
            || socket(AddressFamily::Unix, SockType::Stream, SockFlag::empty(), None).unwrap();
        let silent = new();
        let waiting = new();
        let address = UnixAddr::new_abstract(name.as_bytes()).unwrap();
        bind(silent.as_raw_fd(), &address).unwrap();
        listen(&silent, Backlog::new(0).unwrap()).unwrap();
        connect(waiting.as_raw_fd(), &address).unwrap();

        let claimed = InstanceLock::claim_name(name.as_bytes());

        assert!(claimed.unwrap()._claim.is_none());
    }
}
