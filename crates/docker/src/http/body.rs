//! Bodies of requests.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use futures::stream::{Fuse, Stream, StreamExt};
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use tokio::io::AsyncRead;
use tokio::time::timeout;
use tokio_util::io::StreamReader;

use super::ApiError;

/// Largest JSON body that is taken; a config of a megabyte in base64 stays below it.
const MAX_BODY: usize = 4 << 20;
/// How long the unread part of a body may delay the answer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that pauses this long in the unread part of its body gets the answer at once.
const DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// A JSON body; `null` for an empty one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Json(pub(crate) Value);

impl<S: Send + Sync> FromRequest<S> for Json {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        Ok(Self(json(request).await?.unwrap_or_default()))
    }
}

/// A JSON body that must not be empty.
pub(crate) struct Required(pub(crate) Value);

impl<S: Send + Sync> FromRequest<S> for Required {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let empty = || ApiError::invalid("invalid JSON: got EOF while reading request body");
        json(request).await?.map(Self).ok_or_else(empty)
    }
}

/// `None` for an empty body.
async fn json(request: Request) -> Result<Option<Value>, ApiError> {
    let kind = request.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    let kind = kind.unwrap_or_default().split(';').next().unwrap_or_default().trim().to_owned();
    let bytes = read(request.into_body()).await?;
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Ok(None);
    }
    if !kind.eq_ignore_ascii_case("application/json") {
        let text = format!("unsupported Content-Type header ({kind}): must be 'application/json'");
        return Err(ApiError::invalid(text));
    }
    let value = serde_json::from_slice(&bytes);
    value.map(Some).map_err(|error| ApiError::invalid(format!("invalid JSON: {error}")))
}

/// A body of any size, as it comes.
pub(crate) fn reader(body: Body) -> impl AsyncRead + Send + Unpin {
    StreamReader::new(body.into_data_stream().map(|piece| piece.map_err(std::io::Error::other)))
}

/// Calls `handle`, and then discards the part of the body that it has not read. Otherwise the server
/// would close the connection, and a client that still writes would see a broken pipe instead of the answer.
pub(crate) async fn drained<F: Future>(
    request: Request,
    handle: impl FnOnce(Request) -> F,
) -> F::Output {
    let (parts, body) = request.into_parts();
    let mut rest = SharedBody(Arc::new(Mutex::new(StreamExt::fuse(body.into_data_stream()))));
    let answer = handle(Request::from_parts(parts, Body::from_stream(rest.clone()))).await;
    let drain =
        async { while let Ok(Some(Ok(_))) = timeout(DRAIN_IDLE_TIMEOUT, rest.next()).await {} };
    // The answer is the same, however the body ends.
    let _ = timeout(DRAIN_TIMEOUT, drain).await;
    answer
}

/// A body that outlives the request which a handler drops.
#[derive(Clone)]
struct SharedBody(Arc<Mutex<Fuse<BodyDataStream>>>);

impl Stream for SharedBody {
    type Item = Result<Bytes, axum::Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).poll_next_unpin(context)
    }
}

async fn read(body: Body) -> Result<Bytes, ApiError> {
    let collected = Limited::new(body, MAX_BODY).collect().await.map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let text = format!("the request is larger than {MAX_BODY} bytes");
            return ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text);
        }
        ApiError::invalid(format!("the request ended early: {error}"))
    })?;
    Ok(collected.to_bytes())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn body_is_read_to_its_end_whatever_the_handler_reads() {
        for wanted in [0_u64, 1, 9] {
            let sent = Arc::new(AtomicUsize::new(0));
            let counter = sent.clone();
            let pieces = futures::stream::iter(["a", "b", "c"]).map(move |piece| {
                counter.fetch_add(1, Ordering::Relaxed);
                Ok::<_, std::io::Error>(piece)
            });
            let handle = |request: Request| async move {
                let mut start = reader(request.into_body()).take(wanted);
                tokio::io::copy(&mut start, &mut tokio::io::sink()).await.unwrap()
            };

            let read = drained(Request::new(Body::from_stream(pieces)), handle).await;

            assert_eq!((read, sent.load(Ordering::Relaxed)), (wanted.min(3), 3));
        }
    }
}
