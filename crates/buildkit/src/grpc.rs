//! gRPC over any byte stream and without a schema, so that unknown calls pass unchanged.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use prost::Message;
use swarm_types::text::with_causes;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio_util::codec::LengthDelimitedCodec;
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::{Code, Status};

/// A call.
pub type Request = hyper::Request<Body>;
/// The answer to a call.
pub type Response = hyper::Response<Body>;
/// Carries HTTP/2.
pub type Connection = Box<dyn Duplex>;
/// Answers the calls of a connection.
pub type Handler =
    Arc<dyn Fn(Request) -> BoxFuture<'static, Result<Response, Status>> + Send + Sync>;

/// A byte stream in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// BuildKit's limit for a message. The headers of an error contain the Dockerfile, and get the same limit.
const MAX_BYTES: u32 = 16 << 20;
/// Bytes in flight of one call. A connection has room for several, so a slow call does not block the others.
const WINDOW: u32 = 2 << 20;
const CHUNK: u32 = 256 << 10;
const MAX_CALLS: u32 = 1024;
const MAX_FRAME_MESSAGES: usize = 1024;
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// The tasks of one connection.
#[derive(Clone)]
pub struct Scope {
    tracker: TaskTracker,
    cancelled: CancellationToken,
}

impl Scope {
    /// The tasks end when the guard is dropped, or `stopping` is cancelled.
    pub fn new(tracker: &TaskTracker, stopping: &CancellationToken) -> (Self, DropGuard) {
        let cancelled = stopping.child_token();
        let guard = cancelled.clone().drop_guard();
        (Self { tracker: tracker.clone(), cancelled }, guard)
    }

    /// Runs a task until the scope ends.
    pub fn spawn(&self, work: BoxFuture<'static, ()>) {
        self.tracker.spawn(self.cancelled.clone().run_until_cancelled_owned(work));
    }

    /// Answers calls until the connection ends.
    pub fn serve(&self, connection: Connection, handler: Handler) -> BoxFuture<'static, ()> {
        let service = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
            let answer = handler(request.map(Body::new));
            answer.map(|it| Ok::<_, Infallible>(it.unwrap_or_else(Status::into_http)))
        });
        let served = hyper::server::conn::http2::Builder::new(self.clone())
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(8 * WINDOW)
            .max_frame_size(CHUNK)
            .max_header_list_size(MAX_BYTES)
            .max_concurrent_streams(MAX_CALLS)
            .max_pending_accept_reset_streams(MAX_CALLS as usize)
            .serve_connection(TokioIo::new(connection), service);
        Box::pin(served.map(|result| tracing::debug!(?result, "a connection of a build ended")))
    }

    /// Becomes the client of a connection. The future carries its calls, and ends with the connection.
    ///
    /// # Errors
    ///
    /// If the connection is closed.
    pub async fn connect(
        &self,
        connection: Connection,
    ) -> Result<(Peer, BoxFuture<'static, ()>), Status> {
        let mut client = hyper::client::conn::http2::Builder::new(self.clone());
        client.initial_stream_window_size(WINDOW).initial_connection_window_size(8 * WINDOW);
        client.max_frame_size(CHUNK).max_header_list_size(MAX_BYTES);
        let connected = client.handshake(TokioIo::new(connection)).boxed().await;
        let (sender, driver) = connected.map_err(failed("open a connection for the build"))?;
        Ok((Peer(sender), Box::pin(driver.map(drop))))
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Scope {
    fn execute(&self, work: F) {
        self.spawn(Box::pin(work));
    }
}

/// A gRPC server.
#[derive(Clone)]
pub struct Peer(hyper::client::conn::http2::SendRequest<Body>);

impl Peer {
    /// Sends a call, and returns when its answer begins.
    ///
    /// # Errors
    ///
    /// If the connection breaks.
    pub async fn forward(&self, request: Request) -> Result<Response, Status> {
        let response = self.0.clone().send_request(request).await;
        Ok(response.map_err(failed("pass on a call of the build"))?.map(Body::new))
    }
}

/// A call of `url` with these encoded messages.
pub fn request(url: &'static str, body: Body) -> Request {
    let mut request = Request::new(body);
    *request.method_mut() = hyper::Method::POST;
    *request.uri_mut() = hyper::Uri::from_static(url);
    request
        .headers_mut()
        .extend([(CONTENT_TYPE, GRPC), (TE, HeaderValue::from_static("trailers"))]);
    request
}

/// A successful answer.
pub fn response(body: Body) -> Response {
    let ok = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let mut response = Response::new(Body::new(body.with_trailers(async { Some(Ok(ok)) })));
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

/// A successful answer with one message.
pub fn reply(message: &impl Message) -> Response {
    response(body(vec![message.encode_to_vec()]))
}

/// A body with these encoded messages.
pub fn body(messages: Vec<Vec<u8>>) -> Body {
    streamed_body(futures::stream::iter(messages).boxed())
}

/// As [`body`]. Messages that are ready together share a frame, because a peer limits unread small frames.
pub fn streamed_body(messages: BoxStream<'static, Vec<u8>>) -> Body {
    Body::new(StreamBody::new(messages.ready_chunks(MAX_FRAME_MESSAGES).map(|messages| {
        let mut framed = Vec::with_capacity(messages.iter().map(|it| it.len() + 5).sum());
        for message in messages {
            framed.put_u8(0);
            framed.put_uint(message.len() as u64, 4);
            framed.extend(message);
        }
        Ok::<_, Status>(Frame::data(Bytes::from(framed)))
    })))
}

/// The encoded messages of a body.
pub fn messages(body: Body) -> BoxStream<'static, io::Result<Bytes>> {
    let bytes = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
    let mut codec = LengthDelimitedCodec::builder();
    codec.length_field_offset(1).max_frame_length(MAX_BYTES as usize);
    codec.new_read(bytes).map_ok(Bytes::from).boxed()
}

/// The only message of a request.
///
/// # Errors
///
/// If the body breaks, or has another number of messages.
pub async fn message(body: Body) -> Result<Bytes, Status> {
    let mut messages = messages(body);
    match (messages.try_next().await?, messages.try_next().await?) {
        (Some(message), None) => Ok(message),
        _ => Err(Status::invalid_argument("the call needs exactly one message")),
    }
}

/// All messages of an answer.
///
/// # Errors
///
/// The error of the answer, with all details.
pub async fn answers<T: Message + Default>(response: Response) -> Result<Vec<T>, Status> {
    let (head, body) = response.into_parts();
    let body = Body::new(Limited::new(body, MAX_BYTES as usize)).collect().await?;
    let status = Status::from_header_map(body.trailers().unwrap_or(&head.headers));
    let status =
        status.ok_or_else(|| Status::aborted("the answer of the builder is incomplete"))?;
    if status.code() != Code::Ok {
        return Err(status);
    }
    messages(Body::new(body)).map(|it| decode(&it?)).try_collect().await
}

/// Decodes a message.
///
/// # Errors
///
/// If it is malformed.
pub fn decode<T: Message + Default>(message: &[u8]) -> Result<T, Status> {
    T::decode(message).map_err(failed("read a message of the build"))
}

/// Converts an error of this host. `doing` follows "cannot".
pub fn failed<E: Error>(doing: &'static str) -> impl Fn(E) -> Status {
    move |error| Status::failed_precondition(format!("cannot {doing}: {}", with_causes(&error)))
}

/// The sending half of a connection that travels in messages.
pub struct Tunnel(DuplexStream);

impl Tunnel {
    /// Also returns the bytes that are written to the connection. They end when it is dropped.
    pub fn open() -> (Self, BoxStream<'static, Bytes>) {
        let (writer, reader) = tokio::io::duplex(CHUNK as usize);
        let written = ReaderStream::with_capacity(reader, CHUNK as usize);
        (Self(writer), written.filter_map(async |it| it.ok()).boxed())
    }

    /// Adds the receiving half.
    pub fn join(
        self,
        incoming: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Connection {
        Box::new(tokio::io::join(StreamReader::new(incoming.boxed()), self.0))
    }
}
