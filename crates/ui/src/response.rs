//! Answers, and the headers that all of them have.

use std::io::Write;

use axum::body::Body;
use axum::http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use maud::html;

use crate::view;

pub(crate) const HTML: &str = "text/html; charset=utf-8";
pub(crate) const TEXT: &str = "text/plain; charset=utf-8";

/// They forbid inline scripts, resources of other origins, and any use of an answer by another origin.
/// HSTS is missing on purpose, because it would bind all ports of the host.
const SECURITY_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

/// Adds the headers of every answer.
pub(crate) fn secured(mut response: Response) -> Response {
    let headers = response.headers_mut();
    for (name, value) in SECURITY_HEADERS {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

pub(crate) fn body(status: StatusCode, kind: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// An answer with gzip, if the request accepts that.
pub(crate) fn compressed(
    status: StatusCode,
    kind: &'static str,
    text: &str,
    request: &HeaderMap,
) -> Response {
    let accepted = request.get(ACCEPT_ENCODING).and_then(|it| it.to_str().ok());
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    if accepted.is_some_and(|it| it.contains("gzip"))
        && let Ok(bytes) = encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish())
    {
        let mut response = body(status, kind, bytes);
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        return response;
    }
    body(status, kind, text.to_owned())
}

/// A page that says why the request has failed. `actions.js` shows its `.refused` in a dialog.
pub(crate) fn refusal(status: StatusCode, text: &str) -> Response {
    let title = status.canonical_reason().unwrap_or("Refused");
    body(status, HTML, view::notice(title, html! { p.refused { (text) } }).into_string())
}
