//! Answers requests of browsers.
//!
//! Every site that a user visits can send requests to this port. So a request needs the cookie of a
//! session, which browsers only send from the page itself, and an IP address or `localhost` as host:
//! DNS rebinding could point the name of another site to this port.
//!
//! Browsers send cookies to all ports of a host. So the page has a random path, and the cookie belongs
//! to that path: `/INVITATION/`.

use std::convert::Infallible;
use std::io::Write;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::{
    ACCEPT_ENCODING, ALLOW, CONTENT_ENCODING, CONTENT_TYPE, COOKIE, HOST, ORIGIN, SET_COOKIE,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::body::Incoming;
use swarm_http::stream;

use crate::html::{Html, html};
use crate::stream::{changes, ticks};
use crate::view::detail::Subject;
use crate::view::{document, notice};
use crate::{Ui, detail};

/// Headers of every answer. They forbid resources from other origins and inline scripts.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
];
const HTML: &str = "text/html; charset=utf-8";
const EVENTS: &str = "text/event-stream";
const COOKIE_NAME: &str = "swarm";

/// What only a session may read.
enum Wanted {
    Page,
    /// The changes since a version of the page.
    Changes(u64),
    Details(Subject),
}

pub(crate) async fn answer(
    ui: Arc<Ui>,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let (parts, _) = request.into_parts();
    let mut response = if parts.method != Method::GET {
        let text = "Use the command line to change something.";
        let mut response = page(StatusCode::METHOD_NOT_ALLOWED, &notice("Read only", text));
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
        response
    } else if is_safe(&parts.headers) {
        route(&ui, &parts).await
    } else {
        let text = "Open this page by an IP address or as localhost: under another name, a \
                    foreign site could read it.";
        page(StatusCode::FORBIDDEN, &notice("Refused", text))
    };
    for (name, value) in HEADERS {
        let (name, value) = (HeaderName::from_static(name), HeaderValue::from_static(value));
        response.headers_mut().insert(name, value);
    }
    Ok(response)
}

async fn route(ui: &Arc<Ui>, parts: &Parts) -> Response {
    let (path, headers) = (parts.uri.path().trim_start_matches('/'), &parts.headers);
    let (invitation, path) = path.split_once('/').unwrap_or((path, ""));
    if let Some((kind, text)) = asset(path).or_else(|| asset(invitation)) {
        return body(StatusCode::OK, kind, text, headers);
    }
    let session = session(headers).to_owned();
    if !ui.is_open_to(&session) {
        return enter(ui, invitation);
    }
    let Some(wanted) = wanted(path, parts.uri.query()) else {
        return page(StatusCode::NOT_FOUND, &notice("Nothing is here", "Go back to the page."));
    };
    let Some((rendered, updates)) = ui.follower.look().await else {
        let text = "The manager does not answer in time. Try again, or see the log of its daemon.";
        return page(StatusCode::SERVICE_UNAVAILABLE, &notice("No answer", text));
    };
    if let Wanted::Page = wanted {
        return body(StatusCode::OK, HTML, document(&rendered.page).as_str(), headers);
    }
    let Ok(permit) = ui.streams.clone().try_acquire_owned() else {
        let text = "Too many pages are open. Close some of them, and reload this one.";
        return page(StatusCode::SERVICE_UNAVAILABLE, &notice("Too many pages", text));
    };
    let ui = ui.clone();
    stream::answer(EVENTS, |sender| async move {
        let _permit = permit;
        let sent = async {
            match wanted {
                Wanted::Details(subject) => {
                    detail::send(subject, &ui.client, rendered, updates, &sender).await;
                }
                Wanted::Changes(version) => changes(version, rendered, updates, &sender).await,
                Wanted::Page => {}
            }
        };
        tokio::select! {
            () = sent => {}
            () = ticks(&sender, || ui.is_open_to(&session)) => {}
        }
    })
}

fn asset(name: &str) -> Option<(&'static str, &'static str)> {
    Some(match name {
        "style.css" => ("text/css", include_str!("assets/style.css")),
        "script.js" => ("text/javascript", include_str!("assets/script.js")),
        "icon.svg" => ("image/svg+xml", include_str!("assets/icon.svg")),
        _ => return None,
    })
}

fn wanted(path: &str, query: Option<&str>) -> Option<Wanted> {
    Some(match path {
        "" => Wanted::Page,
        "live" => {
            let version = query.and_then(|query| query.strip_prefix("from="));
            Wanted::Changes(version.and_then(|version| version.parse().ok()).unwrap_or_default())
        }
        _ => Wanted::Details(path.strip_prefix("detail/")?.parse().ok()?),
    })
}

/// Begins a session. The page opens from this answer instead of a redirect, because browsers do not
/// send the new cookie if a link of another site led here.
fn enter(ui: &Ui, invitation: &str) -> Response {
    let Some(session) = ui.begin_session(invitation) else {
        let text = "Run \"swarm ui\" on a manager. It prints an address that works once, within five \
                    minutes, and begins a session.";
        return page(StatusCode::UNAUTHORIZED, &notice("No session", text));
    };
    let mut html = Html::default();
    html!(
        html,
        "<!doctype html><html lang=en><meta charset=utf-8><title>Swarm</title>\
         <link rel=icon href=/icon.svg><meta http-equiv=refresh content=\"0;url=/" {invitation} "/\">"
    );
    let mut response = page(StatusCode::OK, &html);
    let cookie = format!("{COOKIE_NAME}={session}; Path=/{invitation}/; HttpOnly; SameSite=Strict");
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
    response
}

/// Whether no other site can be behind the request.
fn is_safe(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let host = text(HOST).unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if !port.ends_with(']') => name,
        _ => host,
    };
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_own = text(ORIGIN).is_none_or(|origin| origin.strip_prefix("http://") == Some(host));
    is_own && (is_address || name.eq_ignore_ascii_case("localhost"))
}

/// The session in the cookie; empty without one.
fn session(headers: &HeaderMap) -> &str {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|it| it.split(';')).filter_map(|it| it.trim().split_once('='));
    pairs.find(|(name, _)| *name == COOKIE_NAME).map_or("", |(_, value)| value)
}

fn page(status: StatusCode, html: &Html) -> Response {
    body(status, HTML, html.as_str(), &HeaderMap::new())
}

/// An answer, compressed if the browser can read that.
fn body(status: StatusCode, kind: &'static str, text: &str, headers: &HeaderMap) -> Response {
    let accepted = headers.get(ACCEPT_ENCODING).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let compressed = accepted.contains("gzip").then(|| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish())
    });
    let (bytes, is_compressed) = match compressed {
        Some(Ok(bytes)) => (bytes, true),
        _ => (text.as_bytes().to_vec(), false),
    };
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    if is_compressed {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_other_origins_are_refused() {
        let is_safe = |host: &'static str, origin: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, HeaderValue::from_static(host));
            if let Some(origin) = origin {
                headers.insert(ORIGIN, HeaderValue::from_static(origin));
            }
            super::is_safe(&headers)
        };

        for host in
            ["127.0.0.1:2378", "localhost:9000", "LOCALHOST", "[::1]:2378", "[::1]", "10.0.0.1"]
        {
            assert!(is_safe(host, None), "{host}");
        }
        for host in ["evil.example:2378", "evil.example", "localhost.evil.example", ""] {
            assert!(!is_safe(host, None), "{host}");
        }
        assert!(is_safe("127.0.0.1:2378", Some("http://127.0.0.1:2378")));
        for origin in ["http://127.0.0.1:80", "http://evil.example", "null"] {
            assert!(!is_safe("127.0.0.1:2378", Some(origin)), "{origin}");
        }
    }

    #[test]
    fn the_session_is_one_of_the_cookies() {
        let mut headers = HeaderMap::new();
        assert_eq!(session(&headers), "");
        headers.append(COOKIE, HeaderValue::from_static("other=a"));
        headers.append(COOKIE, HeaderValue::from_static("more=b; swarm=c"));

        assert_eq!(session(&headers), "c");
    }
}
