//! Reads the first message of a gRPC request, and puts it back.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http_body::{Body as _, Frame};
use prost::Message;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Bytes;
use tonic::codegen::http::{Request, request};

/// A flag for compression, and the length of the message.
const HEAD: usize = 5;
/// How long the message may take to come. A deploy can have 16 MiB, and come from a laptop.
const DEADLINE: Duration = Duration::from_secs(30);

/// A request whose first message was read.
pub(super) struct Opened {
    /// The encoded message.
    pub(super) message: Vec<u8>,
    parts: request::Parts,
    /// Bytes that were read past the end of the first message.
    after: Vec<u8>,
    body: Body,
}

impl Opened {
    pub(super) async fn read(request: Request<Body>, max_bytes: usize) -> Result<Self, Status> {
        let (parts, mut body) = request.into_parts();
        let late = |_| Status::deadline_exceeded("the request has no message");
        let (message, after) =
            timeout(DEADLINE, first(&mut body, max_bytes)).await.map_err(late)??;
        Ok(Self { message, parts, after, body })
    }

    pub(super) fn decode<T: Message + Default>(&self) -> Result<T, Status> {
        T::decode(&self.message[..]).map_err(|error| Status::invalid_argument(error.to_string()))
    }

    /// The request with the message as it is now.
    pub(super) fn close(self) -> Request<Body> {
        let first = [framed(&self.message), self.after].concat();
        let body = Closed { first: Some(first.into()), rest: self.body };
        Request::from_parts(self.parts, Body::new(body))
    }
}

/// A message as gRPC sends it.
pub(super) fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&[0], &length[..], message].concat()
}

/// A message, and the bytes after it.
type Split<'a> = (&'a [u8], &'a [u8]);

/// Splits the first message off; `None` while it is incomplete.
pub(super) fn split_message(bytes: &[u8], max_bytes: usize) -> Result<Option<Split<'_>>, Status> {
    let Some((&[compressed, length @ ..], rest)) = bytes.split_first_chunk::<HEAD>() else {
        return Ok(None);
    };
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if compressed != 0 || length > max_bytes {
        let text = format!("a message of at most {max_bytes} bytes, not compressed, is expected");
        return Err(Status::out_of_range(text));
    }
    Ok(rest.split_at_checked(length))
}

/// Reads the first message. Also returns the bytes that came after it.
async fn first(body: &mut Body, max_bytes: usize) -> Result<(Vec<u8>, Vec<u8>), Status> {
    let mut read = Vec::new();
    loop {
        if let Some((message, rest)) = split_message(&read, max_bytes)? {
            return Ok((message.to_vec(), rest.to_vec()));
        }
        match poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
            Some(frame) => read.extend_from_slice(&frame?.into_data().unwrap_or_default()),
            None => return Err(Status::invalid_argument("the request has no message")),
        }
    }
}

/// A body whose beginning was read already.
struct Closed {
    first: Option<Bytes>,
    rest: Body,
}

impl http_body::Body for Closed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(Ok(Frame::data(first)))),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(bytes: Vec<u8>) -> Request<Body> {
        Request::new(Body::new(Closed { first: Some(bytes.into()), rest: Body::empty() }))
    }

    #[tokio::test]
    async fn nothing_of_a_request_is_lost() {
        let both = [framed(b"first"), framed(b"second")].concat();

        let mut opened = Opened::read(request(both), 100).await.unwrap();
        assert_eq!(opened.message, b"first");
        opened.message = b"edited".to_vec();
        let again = Opened::read(opened.close(), 100).await.unwrap();

        assert_eq!((again.message, again.after), (b"edited".to_vec(), framed(b"second")));
    }

    #[tokio::test]
    async fn a_request_without_a_readable_message_is_refused() {
        let compressed = [&[1], &framed(b"x")[1..]].concat();
        for bytes in [Vec::new(), vec![0, 0], framed(&[0; 100]), compressed] {
            assert!(Opened::read(request(bytes), 50).await.is_err());
        }
    }
}
