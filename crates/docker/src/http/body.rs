//! JSON bodies of requests.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use tokio::io::AsyncRead;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_util::io::StreamReader;

use super::ApiError;

/// Largest JSON body that is taken; a config of a megabyte in base64 stays below it.
const MAX_BODY: usize = 4 << 20;
/// How long the body of a refused request may take.
const UNUSED_DEADLINE: Duration = Duration::from_secs(2);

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

/// A body that is read and dropped, for requests that are refused. A client that is still writing
/// would see a broken pipe instead of the answer.
pub(crate) struct Unused;

impl<S: Send + Sync> FromRequest<S> for Unused {
    type Rejection = Infallible;

    async fn from_request(request: Request, _: &S) -> Result<Self, Infallible> {
        // The answer is the same, however the body ends.
        let _ = timeout(UNUSED_DEADLINE, read(request.into_body())).await;
        Ok(Self)
    }
}

/// A body of any size, as it comes.
pub(crate) fn reader(body: Body) -> impl AsyncRead + Send + Unpin {
    StreamReader::new(body.into_data_stream().map(|piece| piece.map_err(std::io::Error::other)))
}

/// Drops what a failed upload has left in a [`reader`], for the same reason as [`Unused`].
pub(crate) async fn drain(mut rest: impl AsyncRead + Unpin) {
    let _ = timeout(UNUSED_DEADLINE, tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
}

async fn read(body: Body) -> Result<bytes::Bytes, ApiError> {
    let collected = Limited::new(body, MAX_BODY).collect().await.map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let text = format!("the request is larger than {MAX_BODY} bytes");
            return ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text);
        }
        ApiError::invalid(format!("the request ended early: {error}"))
    })?;
    Ok(collected.to_bytes())
}
