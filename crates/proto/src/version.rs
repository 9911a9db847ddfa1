//! The version in each call, and the refusal of requests that this version would read only in part.
//!
//! The generated code skips unknown fields. So [`strict`] checks the bytes before anything decodes them.

use std::fmt;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};

use http_body::Frame;
use swarm_types::known_level;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Bytes;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request};

use crate::schema::Schema;

/// Metadata of a request: the caller's level and release, as `2 0.9.0`.
pub const HEADER: &str = "swarm-version";
/// The level of 0.9.0. A caller without [`HEADER`] may have been built for that release.
const FIRST_RELEASED_LEVEL: u32 = 2;
/// Longest release in a refusal.
const MAX_RELEASE_CHARS: usize = 40;

pub(crate) static PRESENT: LazyLock<Schema> =
    LazyLock::new(|| Schema::parse(include_str!(concat!(env!("OUT_DIR"), "/schema.txt"))));

/// The version of a program.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// The highest level that it knows.
    pub level: u32,
    release: String,
}

impl Version {
    /// The version of this process.
    #[must_use]
    pub fn own() -> Self {
        Self { level: known_level(), release: env!("CARGO_PKG_VERSION").to_owned() }
    }

    /// The version of the caller that sent these headers.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Self {
        let text = headers.get(HEADER).and_then(|it| it.to_str().ok()).unwrap_or_default();
        let mut words = text.split_whitespace();
        let level = words.next().and_then(|it| it.parse().ok()).filter(|level| *level > 0);
        let release = words.next().unwrap_or("unknown").chars().take(MAX_RELEASE_CHARS).collect();
        Self { level: level.unwrap_or(FIRST_RELEASED_LEVEL), release }
    }

    /// Adds the version to the headers of a call.
    pub fn write(&self, headers: &mut HeaderMap) {
        if let Ok(value) = HeaderValue::try_from(format!("{} {}", self.level, self.release)) {
            headers.insert(HEADER, value);
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} (level {})", self.release, self.level)
    }
}

/// The same request, but its body fails at a message with an unknown field, case or enum value.
#[must_use]
pub fn strict(request: Request<Body>) -> Request<Body> {
    // The router refuses an unknown call.
    let Some(message) = PRESENT.inner(request.uri().path(), 1) else { return request };
    let caller = Version::of(request.headers());
    request.map(|body| Body::new(Strict { body, message, caller, pending: Vec::new() }))
}

/// Passes a frame on after it has checked each message that ends in this frame.
struct Strict {
    body: Body,
    message: &'static str,
    caller: Version,
    /// The start of a message. The reader has got its length, and stops reading if that is too large.
    pending: Vec<u8>,
}

impl Strict {
    fn take(&mut self, data: &[u8]) -> Result<(), Status> {
        if self.pending.is_empty() {
            let checked = self.check(data)?;
            self.pending.extend_from_slice(&data[checked..]);
        } else {
            self.pending.extend_from_slice(data);
            let checked = self.check(&self.pending)?;
            self.pending.drain(..checked);
        }
        Ok(())
    }

    /// Checks the whole messages in `bytes`, and returns their length. No server accepts compression.
    fn check(&self, bytes: &[u8]) -> Result<usize, Status> {
        let mut rest = bytes;
        while let Some((&[_, length @ ..], tail)) = rest.split_first_chunk::<5>()
            && let Some((message, tail)) =
                tail.split_at_checked(u32::from_be_bytes(length) as usize)
        {
            if let Some(part) = PRESENT.first_unknown(self.message, message) {
                return Err(Status::invalid_argument(format!(
                    "unknown setting in the request: the caller has {}, and this node has {}, \
                     which does not know {part}; upgrade the node, or leave out the newer option",
                    self.caller,
                    Version::own()
                )));
            }
            rest = tail;
        }
        Ok(bytes.len() - rest.len())
    }
}

impl http_body::Body for Strict {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
            && let Err(refusal) = self.take(data)
        {
            self.body = Body::empty();
            return Poll::Ready(Some(Err(refusal)));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::{CALLS, v1};

    /// Field 999, with the number 1.
    const ADDED: [u8; 3] = [0xb8, 0x3e, 1];

    /// `inner` within the fields with these numbers, the outermost first.
    fn nested(numbers: &[u32], inner: &[u8]) -> Vec<u8> {
        numbers.iter().rfold(inner.to_vec(), |inner, number| {
            let mut outer = Vec::new();
            prost::encoding::bytes::encode(*number, &inner, &mut outer);
            outer
        })
    }

    /// Sends an empty message and `message` in frames of each size.
    fn refusal(call: &str, message: &[u8]) -> Option<String> {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let sent = [&[0; 6], &length[..], message].concat();
        let message = PRESENT.inner(&format!("/swarm.v1.{call}"), 1).unwrap();
        let mut headers = HeaderMap::new();
        Version { level: 77, release: "9.1.0".to_owned() }.write(&mut headers);
        let outcomes = (1..=sent.len()).map(|size| {
            let caller = Version::of(&headers);
            let mut body = Strict { body: Body::empty(), message, caller, pending: Vec::new() };
            sent.chunks(size).find_map(|it| body.take(it).err()).map(|it| it.message().to_owned())
        });
        let mut outcomes: Vec<_> = outcomes.collect();
        outcomes.dedup();
        assert_eq!(outcomes.len(), 1, "{outcomes:?}");
        outcomes.remove(0)
    }

    #[test]
    fn unknown_field_of_each_call_is_refused_with_both_versions() {
        for call in CALLS {
            let text = refusal(call, &ADDED).unwrap();
            assert!(text.contains("version 9.1.0 (level 77)"), "{text}");
            assert!(text.contains(&Version::own().to_string()), "{text}");
        }
    }

    #[test]
    fn nested_fields_cases_and_enum_values_are_refused() {
        let kinds = v1::WatchRequest { kinds: vec![1, 99], ..Default::default() };
        let create = "Control/CreateService";
        for (call, message, part) in [
            (create, nested(&[2, 2, 1, 1, 16], &ADDED), "field 999 of Mount"),
            (create, nested(&[2, 3, 99], &[]), "field 99 of ServiceMode"),
            (create, nested(&[2, 2, 3], &[8, 99]), "value in field 1 of RestartPolicy"),
            ("Control/Watch", kinds.encode_to_vec(), "of WatchRequest"),
        ] {
            assert!(refusal(call, &message).unwrap().contains(part), "{part}");
        }
    }

    /// Encoders of other languages write zeros, and may write a field twice.
    #[test]
    fn known_fields_pass_in_any_encoding() {
        let message = nested(&[2, 2, 3], &[24, 0, 8, 0, 8, 1]);

        assert_eq!(refusal("Control/CreateService", &message), None);
    }
}
