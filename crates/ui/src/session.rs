//! Finds the session of a request by its cookie. The managers store the sessions.

use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use swarm_access::Caller;
use swarm_crypto::ca::token_hash;
use swarm_manager::PageSessions;
use swarm_types::PageSession;

/// With this prefix, browsers take the cookie only over HTTPS and only from this host.
const COOKIE_NAME: &str = "__Host-swarm";

/// A session, and its user with the rights that it had when the request began.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) stored: PageSession,
    pub(crate) caller: Caller,
}

impl Session {
    pub(crate) fn of(sessions: &PageSessions, headers: &HeaderMap) -> Option<Self> {
        let (stored, caller) = sessions.find(&token_hash(token(headers)?.as_bytes()))?;
        Some(Self { stored, caller })
    }
}

/// The value of `Set-Cookie`. An empty token removes the cookie.
///
/// `Lax` lets a link from a chat open a page with the session. No GET changes anything.
pub(crate) fn cookie(token: &str) -> String {
    let age = if token.is_empty() { 0 } else { PageSession::LIFE.as_secs() };
    format!("{COOKIE_NAME}={token}; Path=/; Max-Age={age}; Secure; HttpOnly; SameSite=Lax")
}

fn token(headers: &HeaderMap) -> Option<&str> {
    // Cookies of other ports of this host arrive too, and may have any bytes.
    let cookies = headers.get_all(COOKIE).iter().flat_map(|it| it.as_bytes().split(|b| *b == b';'));
    let mut pairs = cookies.filter_map(|it| std::str::from_utf8(it).ok()?.trim().split_once('='));
    pairs.find(|(name, _)| *name == COOKIE_NAME).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn only_the_cookie_with_the_prefix_has_the_token() {
        let mut headers = HeaderMap::new();
        headers.append(COOKIE, HeaderValue::from_static("swarm=a; __host-swarm=b"));
        assert_eq!(token(&headers), None);

        headers.append(COOKIE, HeaderValue::from_bytes(b"app=\xff; __Host-swarm=c").unwrap());
        assert_eq!(token(&headers), Some("c"));
    }
}
