//! Messages to log servers, with the fields that Docker's drivers send.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Write;

use flate2::Compression as Level;
use flate2::write::{GzEncoder, ZlibEncoder};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use serde_json::json;
use swarm_types::log::server::{Compression, LogAddress, LogServer, SyslogFormat};

use crate::frame::{Kind, MAX_DATA, Record};

/// Severities of syslog.
const ERROR: u8 = 3;
const INFO: u8 = 6;
/// Bytes of a datagram with a part of a GELF message, header included.
const CHUNK: usize = 1420;
const CHUNK_HEAD: usize = 12;
/// Maximum number of parts of a GELF message.
const CHUNKS: usize = 128;

/// Container metadata that is sent to a log server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Origin {
    pub tag: String,
    /// Id in Docker's API.
    pub id: String,
    pub name: String,
    pub image: String,
    pub image_id: String,
    /// Labels and variables of the container that the driver's options ask for.
    pub fields: BTreeMap<String, String>,
}

/// Turns records into messages.
#[derive(Debug)]
pub(crate) struct Messages {
    server: LogServer,
    origin: Origin,
    /// Host name of the node.
    host: String,
    zone: TimeZone,
    /// Incomplete lines of standard output and error.
    begun: [Vec<u8>; 2],
}

impl Messages {
    pub(crate) fn new(server: LogServer, origin: Origin) -> Self {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Self { server, origin, host, zone: TimeZone::system(), begun: [Vec::new(), Vec::new()] }
    }

    pub(crate) const fn server(&self) -> &LogServer {
        &self.server
    }

    /// The line that ends with this record; `None` if it goes on, or is empty.
    pub(crate) fn line(&mut self, record: &Record<'_>) -> Option<Vec<u8>> {
        let begun = &mut self.begun[usize::from(record.kind == Kind::Stderr)];
        begun.extend_from_slice(record.data);
        let is_complete = record.ends_line() || begun.len() >= MAX_DATA;
        (is_complete && !begun.is_empty()).then(|| std::mem::take(begun))
    }

    /// Encodes a line that ends with `record`. Each element is sent on its own.
    pub(crate) fn encode(&self, record: &Record<'_>, line: &[u8]) -> Vec<Vec<u8>> {
        let severity = if record.kind == Kind::Stderr { ERROR } else { INFO };
        match &self.server {
            LogServer::Syslog { address, facility, format } => {
                let mut message =
                    self.syslog(*format, (facility << 3) | severity, record.at).into_bytes();
                message.extend_from_slice(line);
                // Stream sockets need a terminator after each message, and a local daemon may use one.
                message.extend((!matches!(address, LogAddress::Udp(_))).then_some(b'\n'));
                vec![message]
            }
            LogServer::Journald => vec![self.journal(severity, !record.ends_line(), line)],
            LogServer::Gelf { address, compression } => {
                let mut message = self.gelf(severity, record.at, line);
                if let LogAddress::Tcp(_) = address {
                    message.push(0);
                    vec![message]
                } else {
                    let packed = compressed(&message, *compression);
                    packed.map(|packed| chunked(packed, rand::random())).unwrap_or_default()
                }
            }
        }
    }

    /// Everything before the text.
    fn syslog(&self, format: SyslogFormat, priority: u8, at: i64) -> String {
        let time = |form: &str| {
            let at = Timestamp::from_nanosecond(at.into()).unwrap_or_default();
            at.to_zoned_datetime(self.zone.clone()).strftime(form).to_string()
        };
        let host = &self.host;
        let tag = &self.origin.tag;
        let pid = std::process::id();
        let rfc5424 = |time: String| format!("<{priority}>1 {time} {host} {tag} {pid} {tag} - ");
        match format {
            SyslogFormat::Local => {
                format!("<{priority}>{} {tag}[{pid}]: ", time("%b %e %H:%M:%S"))
            }
            SyslogFormat::Rfc3164 => {
                format!("<{priority}>{} {host} {tag}[{pid}]: ", time("%b %e %H:%M:%S"))
            }
            SyslogFormat::Rfc5424 => rfc5424(time("%Y-%m-%dT%H:%M:%S%:z")),
            SyslogFormat::Rfc5424Micro => rfc5424(time("%Y-%m-%dT%H:%M:%S%.6f%:z")),
        }
    }

    /// The journal's own protocol: each value with its length, because values may contain newlines.
    fn journal(&self, severity: u8, partial: bool, line: &[u8]) -> Vec<u8> {
        let Origin { tag, id, name, image, fields, .. } = &self.origin;
        let priority = severity.to_string();
        let short = id.get(..12).unwrap_or(id);
        let mut all: Vec<(Cow<'_, str>, &[u8])> = [
            ("MESSAGE", line),
            ("PRIORITY", priority.as_bytes()),
            ("CONTAINER_ID", short.as_bytes()),
            ("CONTAINER_ID_FULL", id.as_bytes()),
            ("CONTAINER_NAME", name.as_bytes()),
            ("CONTAINER_TAG", tag.as_bytes()),
            ("IMAGE_NAME", image.as_bytes()),
            ("SYSLOG_IDENTIFIER", tag.as_bytes()),
        ]
        .map(|(key, value)| (key.into(), value))
        .into();
        if partial {
            all.push(("CONTAINER_PARTIAL_MESSAGE".into(), b"true"));
        }
        all.extend(fields.iter().map(|(key, value)| (journal_key(key).into(), value.as_bytes())));
        let mut message = Vec::new();
        for (key, value) in all {
            message.extend_from_slice(key.as_bytes());
            message.push(b'\n');
            message.extend_from_slice(&(value.len() as u64).to_le_bytes());
            message.extend_from_slice(value);
            message.push(b'\n');
        }
        message
    }

    fn gelf(&self, severity: u8, at: i64, line: &[u8]) -> Vec<u8> {
        let Origin { tag, id, name, image, image_id, fields } = &self.origin;
        let mut message = json!({
            "version": "1.1",
            "host": self.host,
            "short_message": String::from_utf8_lossy(line),
            // Seconds, with milliseconds.
            "timestamp": (at / 1_000_000) as f64 / 1000.0,
            "level": severity,
            "_container_id": id,
            "_container_name": name,
            "_image_id": image_id,
            "_image_name": image,
            "_tag": tag,
        });
        for (key, value) in fields {
            message[format!("_{key}")] = value.as_str().into();
        }
        message.to_string().into_bytes()
    }
}

/// Keys of the journal consist of capital letters, digits and underscores, and begin with a letter.
fn journal_key(key: &str) -> String {
    let allowed = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let key: String = key.to_ascii_uppercase().chars().map(allowed).collect();
    key.trim_start_matches(|letter: char| !letter.is_ascii_alphabetic()).to_owned()
}

fn compressed(message: &[u8], compression: Compression) -> std::io::Result<Vec<u8>> {
    match compression {
        Compression::None => Ok(message.to_vec()),
        Compression::Gzip => {
            let mut encoder = GzEncoder::new(Vec::new(), Level::fast());
            encoder.write_all(message)?;
            encoder.finish()
        }
        Compression::Zlib => {
            let mut encoder = ZlibEncoder::new(Vec::new(), Level::fast());
            encoder.write_all(message)?;
            encoder.finish()
        }
    }
}

/// Splits a message into GELF chunks, which the server joins by `id`. Drops a message that needs too
/// many chunks.
fn chunked(message: Vec<u8>, id: u64) -> Vec<Vec<u8>> {
    if message.len() <= CHUNK {
        return vec![message];
    }
    let parts = message.chunks(CHUNK - CHUNK_HEAD);
    let Some(count) = u8::try_from(parts.len()).ok().filter(|it| usize::from(*it) <= CHUNKS) else {
        return Vec::new();
    };
    let part = |(index, part): (u8, &[u8])| {
        [&[0x1e, 0x0f][..], &id.to_be_bytes(), &[index, count], part].concat()
    };
    (0..count).zip(parts).map(part).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn messages(server: LogServer, lines: &[(Kind, bool, &[u8])]) -> Vec<Vec<u8>> {
        let text = |text: &str| text.to_owned();
        let origin = Origin {
            tag: text("web"),
            id: "c0ffee".repeat(11),
            name: text("web.1"),
            image: text("a:1"),
            image_id: text("sha256:1"),
            fields: [(text("com.example/team"), text("x\ny"))].into(),
        };
        let mut messages = Messages::new(server, origin);
        "node".clone_into(&mut messages.host);
        messages.zone = TimeZone::UTC;
        let mut all = Vec::new();
        for (kind, partial, data) in lines {
            let kind = *kind;
            let partial = *partial;
            let at = 1_700_000_000_123_456_000;
            let record = Record { kind, partial, continues: false, at, data };
            let line = messages.line(&record);
            all.extend(line.into_iter().flat_map(|line| messages.encode(&record, &line)));
        }
        all
    }

    #[test]
    fn each_line_is_a_syslog_message() {
        let out = Kind::Stdout;
        let error = Kind::Stderr;
        let lines: &[(Kind, bool, &[u8])] =
            &[(out, true, b"a"), (error, false, b"e"), (out, false, b"b"), (out, false, b"")];
        let pid = std::process::id();
        let syslog = |address, format| {
            let sent = messages(LogServer::Syslog { address, facility: 3, format }, lines);
            sent.into_iter().map(|it| String::from_utf8(it).unwrap()).collect::<Vec<_>>()
        };
        let local = LogAddress::Udp("logs:514".to_owned());
        let remote = LogAddress::Tcp("logs:514".to_owned());

        assert_eq!(
            syslog(local.clone(), SyslogFormat::Local),
            [
                format!("<27>Nov 14 22:13:20 web[{pid}]: e"),
                format!("<30>Nov 14 22:13:20 web[{pid}]: ab")
            ]
        );
        assert_eq!(
            syslog(remote, SyslogFormat::Rfc3164)[1],
            format!("<30>Nov 14 22:13:20 node web[{pid}]: ab\n")
        );
        assert_eq!(
            syslog(local, SyslogFormat::Rfc5424Micro)[1],
            format!("<30>1 2023-11-14T22:13:20.123456+00:00 node web {pid} web - ab")
        );
    }

    #[test]
    fn the_journal_gets_fields() {
        let sent = messages(LogServer::Journald, &[(Kind::Stderr, false, b"one\xff")]);

        let field = |key: &str, value: &[u8]| {
            let length = (value.len() as u64).to_le_bytes();
            [key.as_bytes(), b"\n", &length, value, b"\n"].concat()
        };
        let has = |field: Vec<u8>| sent[0].windows(field.len()).any(|found| found == field);
        assert!(has(field("MESSAGE", b"one\xff")) && has(field("PRIORITY", b"3")));
        assert!(has(field("CONTAINER_ID", b"c0ffeec0ffee")));
        assert!(has(field("COM_EXAMPLE_TEAM", b"x\ny")));
    }

    #[test]
    fn gelf_is_compressed_and_cut() {
        let gelf = |address, compression| LogServer::Gelf { address, compression };
        let udp = LogAddress::Udp("logs:12201".to_owned());
        let sent =
            messages(gelf(udp.clone(), Compression::Gzip), &[(Kind::Stdout, false, b"hello")]);
        let mut text = String::new();
        flate2::read::GzDecoder::new(&*sent[0]).read_to_string(&mut text).unwrap();
        let message: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(message["short_message"], "hello");
        assert_eq!(message["timestamp"], 1_700_000_000.123);
        assert_eq!(message["_com.example/team"], "x\ny");

        let long = vec![b'x'; 5000];
        let sent = messages(gelf(udp, Compression::None), &[(Kind::Stdout, false, &long)]);
        assert_eq!(sent.len(), 4);
        assert!(sent.iter().all(|part| part.len() <= CHUNK && part[..2] == [0x1e, 0x0f]));
        assert_eq!((sent[3][10], sent[3][11]), (3, 4));
        let whole: Vec<u8> = sent.iter().flat_map(|part| &part[CHUNK_HEAD..]).copied().collect();
        assert!(serde_json::from_slice::<serde_json::Value>(&whole).is_ok());
    }
}
