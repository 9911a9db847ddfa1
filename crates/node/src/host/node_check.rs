//! Checks a running node and its network paths to other nodes, for `swarm doctor`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_node_services::HostCheck;
use swarm_proto::v1;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use v1::check_node_response::{HostFinding, NodePath, Silent};

use super::admission_check;
use super::check::{Finding, check};
use super::trial::{STEP_TIMEOUT, trials};
use crate::daemon::Daemon;
use crate::peer_port;
use crate::view::View;

/// How long a manager or name server may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long each of the other checks may take. Managers wait 6 s for the whole answer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of managers in a request.
const MAX_MANAGERS: usize = 64;
const DNS: u16 = 53;
/// A DNS query for the root name servers, with id 1. Every name server sends some response to it.
const QUESTION: [u8; 17] = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];

/// The check of a daemon.
pub(crate) fn of(daemon: &Arc<Daemon>, view: watch::Receiver<Option<View>>) -> HostCheck {
    let daemon = Arc::clone(daemon);
    HostCheck::new(move |request| run(Arc::clone(&daemon), view.borrow().clone(), request))
}

async fn run(
    daemon: Arc<Daemon>,
    view: Option<View>,
    request: v1::CheckNodeRequest,
) -> v1::CheckNodeResponse {
    if let Some(probe) = request.encryption {
        return super::encryption_probe::run(&daemon, probe).await;
    }
    let managers = request.managers.into_iter().take(MAX_MANAGERS).map(connect);
    let servers = swarm_agent::host_servers().into_iter().map(|server| ask(server, DNS));
    let limit = time_limit(request.runs_trials);
    let (admission, host, paths, managers, servers) = tokio::join!(
        admission_check::finding(&daemon, view),
        in_time("the check of the host", limit, host(&daemon)),
        in_time("the test of the ways to other nodes", limit, paths(&daemon)),
        join_all(managers),
        join_all(servers),
    );
    let mut findings = Vec::from_iter(admission);
    let paths = found(paths, &mut findings);
    let lacks = found(host, &mut findings);
    findings.extend(lacks);
    findings.extend(closed_port(&daemon.peer_port_error, peer_port::FIX));
    findings.extend(closed_port(&daemon.page_port_error, crate::api::page::FIX));
    // The managers list these too, but not if the session is what fails.
    findings.extend(swarm_agent::failed_parts().map(|fault| HostFinding {
        what: fault.to_string(),
        fix: fault.to_fault().advice.to_string(),
    }));
    let mut warnings = Vec::new();
    if request.runs_trials && findings.is_empty() {
        for finding in run_trials(daemon).await {
            match finding {
                Finding::Lack { what, fix } => findings.push(HostFinding { what, fix }),
                Finding::Hint { what, fix } => warnings.push(HostFinding { what, fix }),
                Finding::Fine { .. } => {}
            }
        }
    }
    v1::CheckNodeResponse {
        findings,
        warnings,
        decrypted_from: Vec::new(),
        paths,
        silent_managers: managers.into_iter().flatten().collect(),
        silent_name_servers: servers.into_iter().flatten().collect(),
        ..v1::CheckNodeResponse::default()
    }
}

/// If the caller hangs up, the trials stop early, but their task still removes their traces.
async fn run_trials(daemon: Arc<Daemon>) -> Vec<Finding> {
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    let task = tokio::spawn(async move { trials(&daemon.options, &cancel).await });
    task.await.unwrap_or_else(|why| {
        let fix = "see `journalctl --unit swarm` on it".to_owned();
        vec![Finding::Lack { what: format!("the trials failed: {why}"), fix }]
    })
}

/// `node add` asks for the trials right after the installation, when the kernel has yet to load its modules.
fn time_limit(runs_trials: bool) -> Duration {
    if runs_trials { STEP_TIMEOUT } else { CHECK_TIMEOUT }
}

/// Runs a check. If it fails or takes too long, that is a finding too.
async fn in_time<T>(
    what: &str,
    limit: Duration,
    check: impl Future<Output = Result<Vec<T>, String>>,
) -> Result<Vec<T>, HostFinding> {
    let late = || format!("no result within {} s", limit.as_secs());
    let found = timeout(limit, check).await.unwrap_or_else(|_| Err(late()));
    found.map_err(|why| HostFinding {
        what: format!("{what} failed: {why}"),
        fix: "see `journalctl --unit swarm` on it, and look for an overloaded CPU or disk"
            .to_owned(),
    })
}

fn found<T>(checked: Result<Vec<T>, HostFinding>, findings: &mut Vec<HostFinding>) -> Vec<T> {
    checked.unwrap_or_else(|failed| {
        findings.push(failed);
        Vec::new()
    })
}

/// What Swarm needs and the host does not have. Hints are left out: they name features that the host may
/// not need, and firewalls, which the checks of the connections test.
async fn host(daemon: &Daemon) -> Result<Vec<HostFinding>, String> {
    let lack = |found| match found {
        Finding::Lack { what, fix } => Some(HostFinding { what, fix }),
        Finding::Fine { .. } | Finding::Hint { .. } => None,
    };
    Ok(check(&daemon.options).await.into_iter().filter_map(lack).collect())
}

fn closed_port(error: &watch::Sender<Option<String>>, fix: &str) -> Option<HostFinding> {
    let what = error.borrow().clone()?;
    Some(HostFinding { what, fix: fix.to_owned() })
}

async fn paths(daemon: &Daemon) -> Result<Vec<NodePath>, String> {
    let net = daemon.net.get().await.map_err(|error| error.to_string())?;
    let paths = net.paths().await.map_err(|error| error.to_string())?;
    let path = |it: swarm_net::NodePath| NodePath {
        node: it.node.to_string(),
        port: it.port.into(),
        answers: it.answers,
        takes_large: it.takes_large,
    };
    Ok(paths.into_iter().map(path).collect())
}

/// Connects to a manager. Returns it if that fails.
async fn connect(address: String) -> Option<Silent> {
    match timeout(RESPONSE_TIMEOUT, TcpStream::connect(&address)).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some(silent(address, Some(&error))),
        Err(_) => Some(silent(address, None)),
    }
}

/// `error` is `None` after a timeout.
fn silent(address: String, error: Option<&io::Error>) -> Silent {
    let why = error.map_or_else(|| "no answer".to_owned(), ToString::to_string);
    let is_refused = error.is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
    Silent { address, why, is_refused }
}

/// Queries a name server, and returns it if it does not answer. A host with no route to the server is assumed
/// to be isolated on purpose.
async fn ask(server: IpAddr, port: u16) -> Option<Silent> {
    let answered = async {
        let any: IpAddr = match server {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(SocketAddr::new(server, port)).await?;
        socket.send(&QUESTION).await?;
        socket.recv(&mut [0; 512]).await
    };
    match timeout(RESPONSE_TIMEOUT, answered).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) if error.kind() == io::ErrorKind::NetworkUnreachable => None,
        Ok(Err(error)) => Some(silent(server.to_string(), Some(&error))),
        Err(_) => Some(silent(server.to_string(), None)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[tokio::test]
    async fn a_manager_that_does_not_listen_is_named() {
        let listener = TcpListener::bind((HERE, 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();

        assert_eq!(connect(address.clone()).await, None);
        drop(listener);
        assert_eq!(connect(address.clone()).await.unwrap().address, address);
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_server_that_does_not_answer_is_named() {
        let server = UdpSocket::bind((HERE, 0)).await.unwrap();
        let port = server.local_addr().unwrap().port();

        let silent = ask(HERE, port).await.unwrap();

        assert_eq!((silent.address.as_str(), silent.why.as_str()), ("127.0.0.1", "no answer"));
    }

    #[tokio::test]
    async fn a_name_server_may_answer_anything() {
        let server = UdpSocket::bind((HERE, 0)).await.unwrap();
        let port = server.local_addr().unwrap().port();

        let (asked, answered) = tokio::join!(ask(HERE, port), async {
            let mut question = [0; 64];
            let (length, from) = server.recv_from(&mut question).await.unwrap();
            server.send_to(&question[..length], from).await.unwrap()
        });
        assert_eq!((asked, answered), (None, QUESTION.len()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_check_that_does_not_end_is_a_finding() {
        let hangs = std::future::pending();
        let late = in_time::<NodePath>("the check of the host", time_limit(false), hangs).await;

        let mut findings = Vec::new();
        assert!(found(late, &mut findings).is_empty());
        assert_eq!(findings[0].what, "the check of the host failed: no result within 4 s");
    }

    #[tokio::test(start_paused = true)]
    async fn check_of_a_new_host_may_be_slow() {
        let slow = async {
            tokio::time::sleep(Duration::from_secs(20)).await;
            Ok(vec![1])
        };

        assert_eq!(in_time("the check of the host", time_limit(true), slow).await, Ok(vec![1]));
    }
}
