//! Refuses requests that another site has caused.
//!
//! Cookies and `SameSite` ignore the port, and tasks publish other ports of the same host. So a request that
//! changes something needs the page's exact origin, and the CSRF token of its session.
//!
//! Only the answer to the login has that token. The browser keeps it in `localStorage`, which belongs to one
//! port. So an application that has received the cookie cannot run an action with it.

use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use swarm_crypto::ca::token_hash;
use swarm_types::PageSession;

const TOKEN_HEADER: &str = "x-csrf-token";

/// Whether the request comes from the page itself, or only opens a page.
pub(crate) fn is_own(request: &Parts) -> bool {
    let text = |name: &str| request.headers.get(name).map(|it| it.to_str().unwrap_or_default());
    // HTTP/2 has the host in the address.
    let host = request.uri.authority().map(|it| it.as_str()).or_else(|| text(HOST.as_str()));
    let is_get = request.method == Method::GET;
    let has_own_origin = match text(ORIGIN.as_str()) {
        Some(origin) => host.is_some() && origin.strip_prefix("https://") == host,
        None => is_get,
    };
    // Images and scripts of other sites send no origin.
    let is_foreign = matches!(text("sec-fetch-site"), Some("same-site" | "cross-site"));
    has_own_origin && (!is_foreign || is_get && text("sec-fetch-dest") == Some("document"))
}

/// Whether the request has the CSRF token of the session.
pub(crate) fn has_token(headers: &HeaderMap, session: &PageSession) -> bool {
    headers.get(TOKEN_HEADER).is_some_and(|it| token_hash(it.as_bytes()) == session.csrf_hash)
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use swarm_types::{IdSource, Timestamp};

    use super::*;

    type Headers<'a> = &'a [(&'a str, &'a str)];

    fn request(method: &str, uri: &str, headers: Headers<'_>) -> Parts {
        let request = Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn other_sites_and_ports_may_only_link_to_a_page() {
        let site = "sec-fetch-site";
        let dest = "sec-fetch-dest";
        let cases: [(&str, Headers<'_>, bool); 13] = [
            ("GET", &[], true),
            ("GET", &[(site, "same-origin"), (dest, "empty")], true),
            ("GET", &[(site, "cross-site"), (dest, "document")], true),
            ("GET", &[(site, "same-site"), (dest, "iframe")], false),
            ("GET", &[(site, "same-site"), (dest, "image")], false),
            ("GET", &[("origin", "https://example.com")], false),
            ("POST", &[("origin", "https://example.com:2378")], true),
            ("POST", &[], false),
            ("POST", &[("origin", "null")], false),
            ("POST", &[("origin", "https://example.com")], false),
            ("POST", &[("origin", "http://example.com:2378")], false),
            ("POST", &[("origin", "https://example.com:2378.evil.example")], false),
            ("POST", &[(site, "cross-site"), (dest, "document")], false),
        ];

        for (method, headers, expected) in cases {
            let http1 = request(method, "/", &[headers, &[("host", "example.com:2378")]].concat());
            let http2 = request(method, "https://example.com:2378/", headers);
            assert_eq!([is_own(&http1), is_own(&http2)], [expected; 2], "{method} {headers:?}");
        }
    }

    #[test]
    fn the_cookie_is_no_csrf_token() {
        let session = PageSession {
            user: None,
            key: Vec::new(),
            manager: IdSource::seeded(1).draw(),
            account: String::new(),
            token_hash: token_hash(b"cookie"),
            csrf_hash: token_hash(b"csrf"),
            expires_at: Timestamp::default(),
        };

        for (token, expected) in [("csrf", true), ("cookie", false), ("", false)] {
            let request = request("POST", "/", &[(TOKEN_HEADER, token)]);
            assert_eq!(has_token(&request.headers, &session), expected, "{token}");
        }
        assert!(!has_token(&HeaderMap::new(), &session));
    }
}
