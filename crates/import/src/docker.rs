//! A client of another host's Docker API, over its socket or over SSH.

use std::fmt;
use std::process::Stdio;
use std::str::FromStr;
use std::time::Duration;

use anyhow::Context;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use crate::listed::{self, Info};

/// Maximum wait for an answer. Over SSH, it includes the time in which the user types a password.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of an answer.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// Address of a Docker API, as Docker's clients write it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Address {
    /// `unix://PATH`
    Unix(String),
    /// `ssh://[USER@]HOST[:PORT]`
    Ssh(SshHost),
}

/// A host with SSH.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SshHost {
    /// `[USER@]HOST`
    pub(super) login: String,
    pub(super) port: Option<u16>,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(path) = text.strip_prefix("unix://").filter(|path| path.starts_with('/')) {
            return Ok(Self::Unix(path.to_owned()));
        }
        let host = text.strip_prefix("ssh://").map(|host| host.trim_end_matches('/'));
        let host = host.and_then(|host| {
            let (login, port) = match host.rsplit_once(':') {
                Some((login, port)) if !host.ends_with(']') => (login, Some(port.parse().ok()?)),
                _ => (host, None),
            };
            // `ssh` takes an IPv6 address without brackets, and reads a leading dash as an option.
            let login = login.replace(['[', ']'], "");
            let is_valid = !login.is_empty() && !login.starts_with('-') && !login.contains('/');
            is_valid.then_some(SshHost { login, port })
        });
        let expected = "expected ssh://[USER@]HOST[:PORT] or unix:///var/run/docker.sock";
        host.map(Self::Ssh).ok_or_else(|| expected.to_owned())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{path}"),
            Self::Ssh(SshHost { login, port: None }) => write!(f, "ssh://{login}"),
            Self::Ssh(SshHost { login, port: Some(port) }) => write!(f, "ssh://{login}:{port}"),
        }
    }
}

impl SshHost {
    /// The program `ssh` with a command to run there.
    pub(super) fn command(&self, command: &str) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.args(["-T", "-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=15"]);
        ssh.args(["-o", "RemoteCommand=none"]);
        if let Some(port) = self.port {
            ssh.args(["-p", &port.to_string()]);
        }
        ssh.args(["--", &self.login, command]);
        ssh
    }
}

/// A connection to a Docker API.
#[derive(Debug)]
pub struct Docker {
    address: Address,
    requests: SendRequest<Full<Bytes>>,
    /// The `ssh` process that carries the connection and ends with it.
    _ssh: Option<Child>,
}

/// The data of a request.
pub(super) enum Body<'a> {
    None,
    Json(&'a Value),
}

impl Docker {
    /// Connects to the API.
    ///
    /// # Errors
    ///
    /// The socket or `ssh` cannot be opened.
    pub async fn connect(address: &Address) -> anyhow::Result<Self> {
        let (requests, ssh) =
            connect(address).await.with_context(|| format!("connect to Docker at {address}"))?;
        let mut docker = Self { address: address.clone(), requests, _ssh: ssh };
        // Over SSH, the first answer shows whether the login has succeeded.
        docker.bytes(Method::GET, "/_ping", Body::None).await?;
        Ok(docker)
    }

    /// Reads the JSON at `path`.
    ///
    /// # Errors
    ///
    /// Docker refuses the request, or does not answer in time.
    pub async fn get(&mut self, path: &str) -> anyhow::Result<Value> {
        self.json(Method::GET, path, Body::None).await
    }

    /// The id of the node that answers.
    pub(super) async fn node_id(&mut self) -> anyhow::Result<Option<String>> {
        let info: Info = listed::try_one("engine", &self.get("/info").await?)?;
        Ok(info.swarm.node_id)
    }

    /// Sends a request and reads the answer; null if it is empty.
    pub(super) async fn json(
        &mut self,
        method: Method,
        path: &str,
        body: Body<'_>,
    ) -> anyhow::Result<Value> {
        let answer = self.bytes(method, path, body).await?;
        if answer.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&answer).with_context(|| {
            format!("{} answered {path} with something else than JSON", self.address)
        })
    }

    pub(super) async fn bytes(
        &mut self,
        method: Method,
        path: &str,
        body: Body<'_>,
    ) -> anyhow::Result<Bytes> {
        let data = match body {
            Body::None => Vec::new(),
            Body::Json(value) => serde_json::to_vec(value)?,
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "docker")
            .header("content-type", "application/json")
            .body(Full::new(Bytes::from(data)))?;
        let answered = tokio::time::timeout(RESPONSE_TIMEOUT, async {
            self.requests.ready().await?;
            let answer = self.requests.send_request(request).await?;
            let status = answer.status();
            let body = Limited::new(answer.into_body(), MAX_RESPONSE_BYTES).collect().await;
            let body = body.map_err(|why| anyhow::anyhow!("read the answer: {why}"))?.to_bytes();
            anyhow::ensure!(status.is_success(), message(&body));
            Ok(body)
        });
        let answered = answered.await;
        answered
            .unwrap_or_else(|_| {
                Err(anyhow::anyhow!("no answer within {} s", RESPONSE_TIMEOUT.as_secs()))
            })
            .with_context(|| format!("ask Docker at {} for {path}", self.address))
    }

    /// The address that it was connected to.
    pub(super) const fn address(&self) -> &Address {
        &self.address
    }
}

/// A filter of a list, for the end of a path.
pub(super) fn filter(key: &str, value: &str) -> String {
    let filters = serde_json::json!({ key: [value] }).to_string();
    let encoded = filters.bytes().map(|byte| format!("%{byte:02X}"));
    format!("?filters={}", encoded.collect::<String>())
}

/// The reason in an answer of Docker.
fn message(body: &[u8]) -> String {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = || String::from_utf8_lossy(body).chars().take(200).collect();
    answer["message"].as_str().map_or_else(text, str::to_owned)
}

async fn connect(address: &Address) -> anyhow::Result<(SendRequest<Full<Bytes>>, Option<Child>)> {
    match address {
        Address::Unix(path) => Ok((handshake(UnixStream::connect(path).await?).await?, None)),
        Address::Ssh(host) => {
            // As Docker's own clients do.
            let mut ssh = host.command("docker system dial-stdio");
            let ssh = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
            let mut ssh = ssh.spawn().context("run the program ssh")?;
            let pipes = ssh.stdout.take().zip(ssh.stdin.take());
            let (from, to) = pipes.context("ssh has no pipes")?;
            Ok((handshake(tokio::io::join(from, to)).await?, Some(ssh)))
        }
    }
}

async fn handshake<S>(stream: S) -> anyhow::Result<SendRequest<Full<Bytes>>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let (requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Ends when `requests` is dropped. Its errors reach the requests.
    tokio::spawn(connection);
    Ok(requests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_those_of_dockers_clients() {
        for address in
            ["unix:///var/run/docker.sock", "ssh://vm1", "ssh://me@192.0.2.1:2222", "ssh://me@vm1"]
        {
            assert_eq!(address.parse::<Address>().unwrap().to_string(), address);
        }
        let Ok(Address::Ssh(host)) = "ssh://root@[::1]:22/".parse() else { panic!() };
        assert_eq!(host, SshHost { login: "root@::1".to_owned(), port: Some(22) });
        for wrong in ["", "vm1", "tcp://vm1:2375", "unix://x", "ssh://", "ssh://-oProxyCommand=x"] {
            assert!(wrong.parse::<Address>().unwrap_err().contains("ssh://[USER@]HOST"), "{wrong}");
        }
    }
}
