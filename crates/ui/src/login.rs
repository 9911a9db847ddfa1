//! Login and logout.
//!
//! A link has its token after `#`, which browsers do not send. The button of the login page posts it. So the
//! token is in no log, and the preview of a chat does not use the link up.

use std::net::IpAddr;

use axum::http::header::{AUTHORIZATION, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use maud::html;
use swarm_client::ClientError;
use swarm_manager::PageSessions;

use crate::response::{self, HTML, TEXT, refusal};
use crate::session::{self, Session};
use crate::view;

/// The login page. `actions.js` shows the button if the address has a token.
///
/// `swarm ui` starts a browser with `?now`, which presses the button. A link on another site must not do
/// that, because it could replace the session with that of another user.
pub(crate) fn page(status: StatusCode, request: &Parts) -> Response {
    let is_direct = request.headers.get("sec-fetch-site").is_some_and(|it| it == "none");
    let is_now = is_direct && request.uri.query() == Some("now");
    let text = html! {
        div id="login" data-now[is_now] {
            p id="no-link" {
                "Run " code { "swarm ui" } " on your machine or on a manager. It logs this browser in \
                 for 30 days, with your rights. For a phone, open the link that "
                code { "swarm ui --print" } " prints."
            }
            div id="link" hidden {
                p { "This link logs this browser in for 30 days. It works once." }
                button.button.primary type="button" { "Log in" }
            }
            p.refused role="alert" {}
        }
    };
    response::body(status, HTML, view::notice("Log in", text).into_string())
}

/// Begins a session. The body of the answer is its CSRF token.
pub(crate) async fn log_in(
    sessions: &PageSessions,
    headers: &HeaderMap,
    client: Option<IpAddr>,
) -> Response {
    let link = headers.get(AUTHORIZATION).and_then(|it| it.as_bytes().strip_prefix(b"Bearer "));
    match sessions.log_in(link.unwrap_or_default(), client).await {
        Ok(tokens) => {
            let response = response::body(StatusCode::OK, TEXT, tokens.csrf.expose().to_vec());
            with_cookie(response, &String::from_utf8_lossy(tokens.session.expose()))
        }
        Err(status) => failure(&ClientError::Refused(Box::new(status))),
    }
}

/// Ends the session. The browser loses its cookie even if the managers have no leader.
pub(crate) async fn log_out(sessions: &PageSessions, session: &Session) -> Response {
    let response = match sessions.end(&session.stored.token_hash).await {
        Ok(()) => response::body(StatusCode::OK, TEXT, ""),
        Err(status) => {
            let text = format!(
                "This browser is logged out, but the managers did not end its session: {}",
                status.message()
            );
            refusal(StatusCode::SERVICE_UNAVAILABLE, &text)
        }
    };
    with_cookie(response, "")
}

fn failure(error: &ClientError) -> Response {
    let status =
        if error.may_pass() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::UNAUTHORIZED };
    refusal(status, &format!("Login failed: {error}"))
}

fn with_cookie(mut response: Response, token: &str) -> Response {
    if let Ok(mut cookie) = HeaderValue::try_from(session::cookie(token)) {
        cookie.set_sensitive(true);
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
    response
}
