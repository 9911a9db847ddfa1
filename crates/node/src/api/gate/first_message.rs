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
/// How long the message may take to come.
const DEADLINE: Duration = Duration::from_secs(10);

/// A request whose first message was read.
pub(super) struct Opened<T> {
    pub(super) message: T,
    parts: request::Parts,
    /// Bytes that were read past the end of the first message.
    after: Vec<u8>,
    body: Body,
}

impl<T: Message + Default> Opened<T> {
    pub(super) async fn read(request: Request<Body>, most: usize) -> Result<Self, Status> {
        let (parts, mut body) = request.into_parts();
        let mut read = Vec::new();
        let late = |_| Status::deadline_exceeded("the request has no message");
        let length = timeout(DEADLINE, fill(&mut body, &mut read, most)).await.map_err(late)??;
        let after = read.split_off(HEAD + length);
        let message = T::decode(&read[HEAD..]);
        let message = message.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Self { message, parts, after, body })
    }

    /// The request with the message as it is now.
    pub(super) fn close(self) -> Request<Body> {
        let message = self.message.encode_to_vec();
        let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
        let first = [&[0], &length[..], &message, &self.after].concat();
        let body = Closed { first: Some(first.into()), rest: self.body };
        Request::from_parts(self.parts, Body::new(body))
    }
}

/// Reads until `read` has a whole message, and returns its length.
async fn fill(body: &mut Body, read: &mut Vec<u8>, most: usize) -> Result<usize, Status> {
    loop {
        if let Some((head, message)) = read.split_first_chunk::<HEAD>() {
            let [compressed, length @ ..] = *head;
            let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
            if compressed != 0 || length > most {
                let text =
                    format!("a request of at most {most} bytes, not compressed, is expected");
                return Err(Status::out_of_range(text));
            }
            if message.len() >= length {
                return Ok(length);
            }
        }
        match poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    read.extend_from_slice(&data);
                }
            }
            Some(Err(broken)) => return Err(broken),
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
    use swarm_proto::v1::AttachRequest;
    use swarm_proto::v1::attach_request::Part;

    use super::*;

    fn frame(data: &[u8]) -> Vec<u8> {
        let message = AttachRequest { part: Some(Part::Input(data.to_vec())) }.encode_to_vec();
        [&[0, 0, 0, 0, u8::try_from(message.len()).unwrap()], &message[..]].concat()
    }

    fn request(bytes: Vec<u8>) -> Request<Body> {
        Request::new(Body::new(Closed { first: Some(bytes.into()), rest: Body::empty() }))
    }

    #[tokio::test]
    async fn nothing_of_a_request_is_lost() {
        let both = [frame(b"first"), frame(b"second")].concat();

        let opened = Opened::<AttachRequest>::read(request(both), 100).await.unwrap();
        assert_eq!(opened.message.part, Some(Part::Input(b"first".to_vec())));
        let mut again = Opened::<AttachRequest>::read(opened.close(), 100).await.unwrap();
        again.message.part = None;
        let changed = Opened::<AttachRequest>::read(again.close(), 100).await.unwrap();

        assert_eq!((changed.message.part, changed.after), (None, frame(b"second")));
    }

    #[tokio::test]
    async fn a_request_without_a_readable_message_is_refused() {
        let compressed = [&[1], &frame(b"x")[1..]].concat();
        for bytes in [Vec::new(), vec![0, 0], frame(&[0; 100]), compressed] {
            assert!(Opened::<AttachRequest>::read(request(bytes), 50).await.is_err());
        }
    }
}
