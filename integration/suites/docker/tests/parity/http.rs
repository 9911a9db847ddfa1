//! One HTTP call on a connection of its own, and its answer as JSON that can be compared.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

/// How long a daemon may be silent, and how long a step may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Headers that say how the answer was transported, or when.
const TRANSPORT_HEADERS: [&str; 4] = ["connection", "content-length", "date", "transfer-encoding"];
/// Headers that every answer has. They are compared in the answer to `/_ping`.
const COMMON_HEADERS: [&str; 4] = ["api-version", "docker-experimental", "ostype", "server"];

pub(crate) struct Request {
    pub(crate) method: String,
    /// Path and query, not yet percent-encoded.
    pub(crate) target: String,
    pub(crate) headers: Vec<String>,
    pub(crate) body: Vec<u8>,
    /// Asks for an upgrade, and sends these bytes once the daemon has answered.
    pub(crate) input: Option<Vec<u8>>,
}

pub(crate) struct Response {
    pub(crate) status: u16,
    headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl Request {
    pub(crate) fn new(method: &str, target: &str) -> Self {
        let method = method.to_owned();
        let target = target.to_owned();
        Self { method, target, headers: Vec::new(), body: Vec::new(), input: None }
    }

    pub(crate) fn send(&self, socket: &Path) -> io::Result<Response> {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        // The daemon may refuse before it has read the body.
        let _ = stream.write_all(&[self.head().as_bytes(), &self.body].concat());
        let (status, headers) = read_head(&mut stream)?;
        if let (Some(input), 101) = (&self.input, status) {
            // The process may have ended already.
            let _ = stream.write_all(input).and_then(|()| stream.shutdown(Shutdown::Write));
        }
        let length = headers.get("content-length").and_then(|it| it.parse().ok());
        let is_empty = self.method == "HEAD" || matches!(status, 204 | 304);
        let limit = if is_empty { 0 } else { length.unwrap_or(u64::MAX) };
        let mut body = read_body(stream.take(limit))?;
        if headers.contains_key("transfer-encoding") {
            body = join_chunks(&body);
        }
        Ok(Response { status, headers, body })
    }

    fn head(&self) -> String {
        let encode = |byte: u8| match byte {
            _ if byte.is_ascii_alphanumeric() || b"/?&=-_.:@%".contains(&byte) => {
                char::from(byte).to_string()
            }
            _ => format!("%{byte:02X}"),
        };
        let target: String = self.target.bytes().map(encode).collect();
        let connection = if self.input.is_some() { "Upgrade\r\nUpgrade: tcp" } else { "close" };
        let headers: String = self.headers.iter().map(|header| format!("{header}\r\n")).collect();
        format!(
            "{} {target} HTTP/1.1\r\nHost: docker\r\nConnection: {connection}\r\n{headers}\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            self.method,
            self.body.len()
        )
    }
}

fn read_head(stream: &mut UnixStream) -> io::Result<(u16, BTreeMap<String, String>)> {
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        head.extend(byte);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let headers = head.lines().skip(1).filter_map(|line| line.split_once(": "));
    let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned()));
    Ok((status.ok_or_else(|| io::Error::other(format!("no HTTP: {head}")))?, headers.collect()))
}

fn read_body(mut stream: impl Read) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    let mut buffer = [0; 8192];
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(body),
            Ok(length) => body.extend(&buffer[..length]),
            Err(why) if why.kind() == io::ErrorKind::ConnectionReset => return Ok(body),
            Err(why) if why.kind() == io::ErrorKind::WouldBlock => break,
            Err(why) => return Err(why),
        }
    }
    Err(io::Error::other("the answer does not end"))
}

fn join_chunks(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(end) = rest.windows(2).position(|it| it == b"\r\n") {
        let size = usize::from_str_radix(&String::from_utf8_lossy(&rest[..end]), 16).unwrap_or(0);
        body.extend(rest.get(end + 2..end + 2 + size).unwrap_or_default());
        rest = rest.get(end + size + 4..).unwrap_or_default();
    }
    body
}

impl Response {
    /// The body by its kind: JSON, a list of JSON messages, members of an archive, streams, or text.
    pub(crate) fn content(&self) -> Value {
        let kind = self.headers.get("content-type").map_or("", String::as_str);
        if kind == "application/x-tar" {
            return members(&self.body);
        }
        let messages = serde_json::Deserializer::from_slice(&self.body).into_iter();
        match messages.collect::<Result<Vec<Value>, _>>() {
            Ok(mut messages) if kind.contains("json") && messages.len() == 1 => messages.remove(0),
            Ok(messages) if kind.contains("json") && !messages.is_empty() => messages.into(),
            _ => streams(&self.body).unwrap_or_else(|| String::from_utf8_lossy(&self.body).into()),
        }
    }

    pub(crate) fn headers(&self, target: &str) -> Value {
        let is_compared = |name: &str| {
            !TRANSPORT_HEADERS.contains(&name)
                && (target.ends_with("/_ping") || !COMMON_HEADERS.contains(&name))
        };
        let decode = |value: &str| {
            let json = BASE64_STANDARD.decode(value).unwrap_or_default();
            serde_json::from_slice(&json).unwrap_or_else(|_| Value::from(value))
        };
        let headers = self.headers.iter().filter(|(name, _)| is_compared(name));
        headers.map(|(name, value)| (name.clone(), decode(value))).collect()
    }
}

/// Joins the frames of each stream: where a frame ends depends on timing.
fn streams(mut rest: &[u8]) -> Option<Value> {
    let mut streams = BTreeMap::<&str, String>::new();
    while let [stream @ 0..=3, 0, 0, 0, a, b, c, d, after @ ..] = rest {
        let (frame, after) =
            after.split_at_checked(u32::from_be_bytes([*a, *b, *c, *d]) as usize)?;
        let name = ["stdin", "stdout", "stderr", "error"][usize::from(*stream)];
        streams.entry(name).or_default().push_str(&String::from_utf8_lossy(frame));
        rest = after;
    }
    (rest.is_empty() && !streams.is_empty()).then(|| json!(streams))
}

fn members(archive: &[u8]) -> Value {
    let describe = |entry: io::Result<tar::Entry<'_, &[u8]>>| -> io::Result<Value> {
        let mut entry = entry?;
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;
        let header = entry.header();
        Ok(json!({
            "Name": String::from_utf8_lossy(&entry.path_bytes()),
            "Type": format!("{:?}", header.entry_type()),
            "Mode": format!("{:o}", header.mode()?),
            "Owner": [header.uid()?, header.gid()?],
            "Link": entry.link_name()?,
            "Content": String::from_utf8_lossy(&content),
        }))
    };
    let mut archive = tar::Archive::new(archive);
    let members = archive.entries().and_then(|entries| entries.map(describe).collect());
    members.unwrap_or_else(|why| format!("no archive: {why}").into())
}
