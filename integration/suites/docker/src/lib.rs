//! Clients of the Docker API for tests: the stock command line, and HTTP as it is on the wire.
//! [`Dockerd`] is a real Docker Engine to compare with.

mod dockerd;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use node_test::Ran;
use serde_json::Value;

pub use dockerd::{Dockerd, Release, Storage};

/// How long the socket may be silent.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A socket that the Docker API is served on.
#[derive(Clone, Debug)]
pub struct Docker {
    socket: PathBuf,
}

/// An HTTP answer.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Its status.
    pub status: u16,
    /// Status line and headers, in lower case.
    pub head: String,
    /// The bytes behind the head, as they came.
    pub body: Vec<u8>,
}

impl Answer {
    /// The body as JSON.
    ///
    /// # Panics
    ///
    /// When it is none.
    #[must_use]
    pub fn json(&self) -> Value {
        let text = String::from_utf8_lossy(&self.body);
        serde_json::from_str(&text).unwrap_or_else(|why| panic!("{why}: {}{text}", self.head))
    }
}

impl Docker {
    /// The API at that socket.
    #[must_use]
    pub fn at(socket: &Path) -> Self {
        Self { socket: socket.to_owned() }
    }

    /// The socket as clients name it.
    #[must_use]
    pub fn host(&self) -> String {
        format!("unix://{}", self.socket.display())
    }

    /// The stock command line, not started; it has no input.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("docker");
        command.args(["-H", &self.host()]).args(arguments).stdin(Stdio::null());
        command
    }

    /// Runs `docker ARGUMENTS` to its end.
    ///
    /// # Panics
    ///
    /// When there is no such program.
    #[track_caller]
    #[must_use]
    pub fn run(&self, arguments: &[&str]) -> Ran {
        let output = self.command(arguments).output();
        let output = output.unwrap_or_else(|why| panic!("run docker: {why}"));
        Ran::new(format!("docker {}", arguments.join(" ")), &output)
    }

    /// Sends bytes and reads until the connection ends.
    ///
    /// # Panics
    ///
    /// When the socket does not answer, or with something that is no HTTP.
    #[track_caller]
    #[must_use]
    pub fn send(&self, request: &[u8]) -> Answer {
        let connection = UnixStream::connect(&self.socket);
        let mut connection = connection.unwrap_or_else(|why| panic!("connect: {why}"));
        connection.set_read_timeout(Some(READ_TIMEOUT)).unwrap_or_else(|why| panic!("{why}"));
        // The server may refuse before it has read everything.
        let _ = connection.write_all(request);
        let mut answer = Vec::new();
        let read = connection.read_to_end(&mut answer);
        if answer.is_empty() {
            panic!("no answer: {read:?}");
        }
        parse(&answer)
    }

    /// `METHOD PATH` with a JSON body; empty for none.
    ///
    /// # Panics
    ///
    /// As [`Self::send`].
    #[track_caller]
    #[must_use]
    pub fn ask(&self, method: &str, path: &str, body: &str) -> Answer {
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        self.send(request.as_bytes())
    }
}

/// A folder for `DOCKER_CONFIG`, by which the stock command line finds its plugins buildx and compose.
///
/// # Panics
///
/// When they are missing. `scripts/test docker` fetches them.
#[must_use]
pub fn plugins() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).filter_map(|dir| dir.parent().map(Path::to_owned));
    let mut folders = folders.map(|dir| dir.join("libexec/docker"));
    let found = folders.find(|dir| dir.join("cli-plugins/docker-buildx").exists());
    found.unwrap_or_else(|| panic!("docker buildx is missing: run `scripts/test docker`"))
}

fn parse(answer: &[u8]) -> Answer {
    let end = answer.windows(4).position(|it| it == b"\r\n\r\n").unwrap_or(answer.len());
    let head = String::from_utf8_lossy(&answer[..end]).to_lowercase();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = answer.get(end + 4..).unwrap_or_default().to_vec();
    let status = status.unwrap_or_else(|| panic!("no HTTP: {head}"));
    Answer { status, head, body }
}
