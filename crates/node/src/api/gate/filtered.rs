//! The body of a gRPC answer whose messages pass a filter.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Bytes, http};

use super::first_message::{framed, split_message};

/// Returns a message as it may pass, or `None` to leave it out. An error ends the call.
type Filter = Box<dyn FnMut(&[u8]) -> Result<Option<Vec<u8>>, Status> + Send>;

pub(super) struct Filtered {
    body: Body,
    /// The beginning of a message.
    buffer: Vec<u8>,
    filter: Filter,
}

impl Filtered {
    pub(super) fn body(
        body: Body,
        filter: impl FnMut(&[u8]) -> Result<Option<Vec<u8>>, Status> + Send + 'static,
    ) -> Body {
        Body::new(Self { body, buffer: Vec::new(), filter: Box::new(filter) })
    }

    /// The next message of the buffer that passes the filter.
    fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        while let Some((message, rest)) = split_message(&self.buffer, usize::MAX)? {
            let passed = (self.filter)(message)?;
            let used = self.buffer.len() - rest.len();
            self.buffer.drain(..used);
            if let Some(message) = passed {
                return Ok(Some(framed(&message).into()));
            }
        }
        Ok(None)
    }
}

impl http_body::Body for Filtered {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            match self.next_message() {
                Ok(Some(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
                Ok(None) => {}
                Err(refusal) => {
                    self.body = Body::empty();
                    self.buffer = Vec::new();
                    let mut trailers = http::HeaderMap::new();
                    let added = refusal.add_header(&mut trailers);
                    return Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))));
                }
            }
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.buffer.extend_from_slice(&data),
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                ended => return Poll::Ready(ended),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.buffer.is_empty() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::stream;
    use http_body::Body as _;
    use http_body_util::StreamBody;

    use super::*;

    #[tokio::test]
    async fn messages_are_filtered_wherever_the_frames_are_cut() {
        let messages: [&[u8]; 5] = [b"keep", b"drop", b"", b"deny", b"late"];
        let sent = messages.map(framed).concat();
        for size in 1..=sent.len() {
            let frames = sent
                .chunks(size)
                .map(|it| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(it))));
            let body = Body::new(StreamBody::new(stream::iter(frames.collect::<Vec<_>>())));
            let mut body = Filtered::body(body, |message| match message {
                b"drop" => Ok(None),
                b"deny" => Err(Status::permission_denied("no")),
                other => Ok(Some(other.to_ascii_uppercase())),
            });

            let mut data = Vec::new();
            let mut status = None;
            while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
            {
                match frame.unwrap().into_data() {
                    Ok(part) => data.extend(part),
                    Err(last) => status = Status::from_header_map(last.trailers_ref().unwrap()),
                }
            }

            assert_eq!(data, [framed(b"KEEP"), framed(b"")].concat(), "frames of {size} bytes");
            assert_eq!(status.unwrap().code(), tonic::Code::PermissionDenied);
        }
    }
}
