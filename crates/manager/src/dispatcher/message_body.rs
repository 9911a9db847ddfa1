//! The body of a stream whose messages are already encoded.
//!
//! tonic keeps the buffer of a stream as large as its largest message. A network of 5,000 tasks is 1 MB, so
//! 5,000 streams would keep 5 GB. Here each message has its own buffer, which is freed once it is sent.
//! A handler cannot return a body, so [`response`] puts it into an extension, and [`install`] takes it from there.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use http_body::Frame;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::Empty;
use tonic::body::Body;
use tonic::codegen::{Bytes, http};
use tonic::{Response, Status};

/// Bytes before each gRPC message: the flag for compression, and the length.
const PREFIX: usize = 5;

/// Results of [`encode`]. An error ends the stream.
pub(super) type Messages = mpsc::Receiver<Result<Bytes, Status>>;

/// Extensions must be `Clone`.
#[derive(Clone)]
struct Extension(Arc<Mutex<Option<Messages>>>);

/// A message with its gRPC prefix.
pub(super) fn encode(message: &impl Message) -> Result<Bytes, Status> {
    let size = message.encoded_len();
    let length = u32::try_from(size).map_err(|_| Status::out_of_range("message above 4 GiB"))?;
    let mut bytes = Vec::with_capacity(PREFIX + size);
    bytes.push(0);
    bytes.extend(length.to_be_bytes());
    message.encode(&mut bytes).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Bytes::from(bytes))
}

/// The answer of a handler. Its server must pass it through [`install`].
pub(super) fn response<T>(messages: Messages) -> Response<Empty<T>> {
    let mut response = Response::new(tokio_stream::empty());
    response.extensions_mut().insert(Extension(Arc::new(Mutex::new(Some(messages)))));
    response
}

/// Gives an answer from [`response`] its body, and leaves all others unchanged.
pub(crate) fn install(mut response: http::Response<Body>) -> http::Response<Body> {
    if let Some(Extension(messages)) = response.extensions_mut().remove::<Extension>() {
        let messages = messages.lock().ok().and_then(|mut it| it.take());
        *response.body_mut() = Body::new(MessageBody(messages));
    }
    response
}

/// `None` after the trailers.
struct MessageBody(Option<Messages>);

impl http_body::Body for MessageBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(messages) = &mut self.0 else { return Poll::Ready(None) };
        let status = match ready!(messages.poll_recv(context)) {
            Some(Ok(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.0 = None;
        let mut trailers = http::HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
    }
}

#[cfg(test)]
mod tests {
    use http_body::Body as _;
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn body_keeps_no_message_and_ends_with_the_status() {
        let (sender, receiver) = mpsc::channel(2);
        sender.try_send(encode(&"abc".to_owned())).unwrap();
        sender.try_send(Err(Status::aborted("superseded"))).unwrap();
        let mut answer = http::Response::new(Body::empty());
        *answer.extensions_mut() = response::<()>(receiver).into_parts().2;
        let mut body = install(answer).into_body();

        let first = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        let message = first.unwrap().unwrap().into_data().unwrap();
        assert_eq!(&message[..], b"\0\0\0\0\x05\x0a\x03abc");
        assert!(message.is_unique());

        let last = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        let trailers = last.unwrap().unwrap().into_trailers().unwrap();
        assert_eq!(Status::from_header_map(&trailers).unwrap().code(), Code::Aborted);
        assert!(sender.is_closed());
    }
}
