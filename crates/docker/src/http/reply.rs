//! Answers with a complete body.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use serde::Serialize;
use swarm_docker_json::schema::encode;
use swarm_template::VisibleJson;

use super::ApiError;

/// Result of an API call.
pub(crate) type Outcome = Result<Response, ApiError>;

/// A JSON answer. Fields that views keep for templates are left out.
pub(crate) fn json(message: &impl Serialize) -> Outcome {
    text(VisibleJson(&encode(message)).to_string())
}

/// An answer that is JSON already.
pub(crate) fn text(json: String) -> Outcome {
    Ok(with_status(StatusCode::OK, json))
}

/// A JSON answer with status 201.
pub(crate) fn created(message: &impl Serialize) -> Outcome {
    Ok(with_status(StatusCode::CREATED, VisibleJson(&encode(message)).to_string()))
}

fn with_status(status: StatusCode, json: String) -> Response {
    let mut response = Response::new(Body::from(json + "\n"));
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

/// 200 without a body.
pub(crate) fn done() -> Outcome {
    Ok(empty(StatusCode::OK))
}

/// 201 without a body.
pub(crate) fn created_empty() -> Outcome {
    Ok(empty(StatusCode::CREATED))
}

/// 204.
pub(crate) fn no_content() -> Outcome {
    Ok(empty(StatusCode::NO_CONTENT))
}

/// 304.
pub(crate) fn not_modified() -> Outcome {
    Ok(empty(StatusCode::NOT_MODIFIED))
}

fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}
