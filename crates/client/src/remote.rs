//! Connections from another host: by the system's `ssh`, or with the certificate of a user.
//!
//! Both carry the services of a node's own socket, so all calls of [`Client`] work on them.

mod context;
mod failover;
mod ssh;

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use swarm_types::address::{is_public, is_routable};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tonic::Code;
use tonic::transport::Endpoint;

use crate::{Client, ClientError, Info, RemoteError};
pub use context::{UserContext, UserProof};
pub use ssh::{InvalidSshHost, SshHost};

/// Interval of pings, and the time for their answers. They end a stream whose server has lost power.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Pause before a broken stream is opened again.
const REOPEN_AFTER: Duration = Duration::from_secs(2);
/// Position and value of the type in the first frame of an HTTP/2 server, which is SETTINGS.
const FIRST_FRAME: (usize, u8) = (3, 4);

impl Client {
    /// `HOST:PORT` at which a user's context has last reached a manager. `None` before the first call, and
    /// for a socket or ssh.
    #[must_use]
    pub fn dialed(&self) -> Option<String> {
        self.dialed.as_ref()?.borrow().clone()
    }

    /// The name or IP address at which the user reaches the node that has returned `info`.
    #[must_use]
    pub fn host_for_user(&self, info: &Info) -> String {
        if let Some(address) = info.public_address {
            return address.to_string();
        }
        // Behind NAT, the cluster may not know the address that this client uses. A name may be known only
        // to ssh, or lead to a tunnel.
        let used = match self.dialed() {
            Some(address) => host_of(&address).parse::<IpAddr>().ok().filter(|it| is_routable(*it)),
            None => {
                self.remote_host.as_ref().and_then(|it| it.parse().ok()).filter(|it| is_public(*it))
            }
        };
        used.map_or_else(|| info.host(), |it| it.to_string())
    }

    /// Resolves with the refusal when the user is removed, expires, or gets another key or other rights.
    /// Keeps waiting if a manager is lost. Never resolves for the socket of this host.
    pub async fn access_ended(&self) -> ClientError {
        if !self.is_remote() {
            return std::future::pending().await;
        }
        let is_final = |code| matches!(code, Code::Unauthenticated | Code::PermissionDenied);
        loop {
            match self.hold_stream().await {
                Err(ClientError::Refused(status)) if is_final(status.code()) => {
                    return ClientError::Refused(status);
                }
                _ => tokio::time::sleep(REOPEN_AFTER).await,
            }
        }
    }

    /// Keeps a quiet stream open. A manager ends all streams of a user together with its access.
    async fn hold_stream(&self) -> Result<(), ClientError> {
        let mut events = self.events(&["cluster"]).await?;
        while events.next().await?.is_some() {}
        Ok(())
    }

    /// A client that gets its connections to another host from `connect`.
    fn far<F, S>(connect: impl Fn() -> F + Send + 'static, target: String) -> Self
    where
        F: Future<Output = Result<S, RemoteError>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connector = tower::service_fn(move |_| {
            let connected = connect();
            // This kind tells the retries that no request was sent.
            let refused = |error| io::Error::new(io::ErrorKind::ConnectionRefused, error);
            async move { connected.await.map(TokioIo::new).map_err(refused) }
        });
        let channel = Endpoint::from_static("http://swarm.sock")
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .connect_with_connector_lazy(connector);
        Self { target, ..Self::remote(channel, "") }
    }
}

/// The host of `HOST:PORT`, without brackets.
pub(crate) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Waits until the server begins to speak HTTP/2, and so has accepted the connection.
async fn greeted<S: AsyncRead + Unpin>(stream: S) -> io::Result<BufReader<S>> {
    let mut stream = BufReader::new(stream);
    let first = stream.fill_buf().await?;
    if first.is_empty() {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed"));
    }
    if first.get(FIRST_FRAME.0).is_some_and(|kind| *kind != FIRST_FRAME.1) {
        return Err(io::Error::other("another program writes to the connection"));
    }
    Ok(stream)
}
