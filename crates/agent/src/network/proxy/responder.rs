//! Answers Traefik: the HTTP-01 challenges of ACME (RFC 8555, section 8.3), and requests in [`gaps`].
//!
//! The answer to a challenge is its token and the thumbprint of the cluster's account. So a node needs
//! no list of pending challenges. The listener is on the loopback of the proxy's own namespace: no
//! other program reaches it, and no firewall of the host is in the way.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::http::{Request, StatusCode};
use axum::response::IntoResponse;
use swarm_http::connections::{WhenFull, serve_tcp};
use swarm_net::{ClusterNetwork, netns};
use swarm_types::proxy::CHALLENGE_PATH;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::gaps::{self, Gaps};

/// The address of the responder in the namespace of the proxy.
pub(super) const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 8402);
/// Maximum concurrent connections. Any visitor can open one, and each takes a descriptor of the daemon.
const MAX_CONNECTIONS: usize = 256 + gaps::MAX_HELD;
/// Maximum length of a token. Let's Encrypt uses 43 characters.
const MAX_TOKEN: usize = 128;

/// The listeners of this node, one for each running task of the proxy.
pub(super) struct Responder {
    run_dir: PathBuf,
    thumbprint: watch::Sender<String>,
    pub(super) gaps: Arc<Gaps>,
    listeners: BTreeMap<String, AbortOnDropHandle<()>>,
}

impl Responder {
    pub(super) fn new(run_dir: &Path) -> Self {
        let thumbprint = watch::Sender::default();
        let listeners = BTreeMap::new();
        Self { run_dir: run_dir.to_owned(), thumbprint, gaps: Arc::new(Gaps::new()), listeners }
    }

    /// Starts and ends listeners according to the endpoints of the proxy's network.
    pub(super) fn sync(&mut self, thumbprint: &str, network: &ClusterNetwork) -> io::Result<()> {
        self.thumbprint.send_replace(thumbprint.to_owned());
        // A stopping proxy still serves for its drain delay, so it keeps its listener.
        self.listeners
            .retain(|task, _| network.proxies().any(|(_, it)| it.task.as_ref() == Some(task)));
        let running = network.proxies().filter(|(_, endpoint)| endpoint.running);
        for task in running.filter_map(|(_, it)| it.task.as_ref()) {
            if self.listeners.contains_key(task) {
                continue;
            }
            // A task of another node has no namespace here.
            if let Some(listener) = netns::listen(&netns::of_task(&self.run_dir, task), ADDRESS)? {
                listener.set_nonblocking(true)?;
                let listener = Arc::new(TcpListener::from_std(listener)?);
                let thumbprint = self.thumbprint.subscribe();
                let gaps = Arc::clone(&self.gaps);
                let responder = swarm_supervisor::spawn("proxy responder", move || {
                    serve(Arc::clone(&listener), thumbprint.clone(), Arc::clone(&gaps))
                });
                self.listeners.insert(task.clone(), responder);
            }
        }
        Ok(())
    }

    pub(super) fn stop(&mut self) {
        self.listeners.clear();
    }
}

async fn serve(listener: Arc<TcpListener>, thumbprint: watch::Receiver<String>, gaps: Arc<Gaps>) {
    let answer = move |request: Request<_>| {
        let uri = request.uri().clone();
        let gaps = Arc::clone(&gaps);
        let answer = key_authorization(uri.path(), &thumbprint.borrow());
        async move {
            let response = match uri.path().strip_prefix(gaps::PATH) {
                Some(service) if gaps.await_task(service).await => StatusCode::OK.into_response(),
                Some(_) => {
                    (StatusCode::SERVICE_UNAVAILABLE, "no available server\n").into_response()
                }
                None => answer.ok_or(StatusCode::NOT_FOUND).into_response(),
            };
            Ok::<_, Infallible>(response)
        }
    };
    serve_tcp(&listener, MAX_CONNECTIONS, WhenFull::Wait, answer).await;
}

/// The answer repeats the token, so a token may have only the characters of base64url.
fn key_authorization(path: &str, thumbprint: &str) -> Option<String> {
    let token = path.strip_prefix(CHALLENGE_PATH)?;
    let is_token = (1..=MAX_TOKEN).contains(&token.len())
        && token.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    (is_token && !thumbprint.is_empty()).then(|| format!("{token}.{thumbprint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_gets_an_answer_and_only_with_an_account() {
        let long = "a".repeat(MAX_TOKEN + 1);
        for (token, thumbprint, expected) in [
            ("Ab-_9", "print", Some("Ab-_9.print")),
            ("Ab-_9", "", None),
            ("", "print", None),
            ("<script>", "print", None),
            ("a/b", "print", None),
            (long.as_str(), "print", None),
        ] {
            let answer = key_authorization(&format!("{CHALLENGE_PATH}{token}"), thumbprint);
            assert_eq!(answer.as_deref(), expected, "{token}");
        }
        assert_eq!(key_authorization("/token", "print"), None);
    }
}
