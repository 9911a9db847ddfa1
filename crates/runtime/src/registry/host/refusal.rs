//! Turns a refusal into an error with the registry's own words.

use std::time::Duration;

use reqwest::header::RETRY_AFTER;
use reqwest::{Response, StatusCode};
use serde_json::Value;

use super::{Auth, MAX_RESPONSE_BYTES, RegistryError, RegistryHost, bounded};

/// Characters of a refusal that are shown.
const MAX_ERROR_CHARS: usize = 300;

impl RegistryHost {
    pub(super) async fn refusal(&self, path: &str, response: Response) -> RegistryError {
        let status = response.status();
        let host = self.endpoint.url.clone();
        let what = named(path);
        let wait = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let wait = wait.and_then(|value| value.trim().parse().ok()).map(Duration::from_secs);
        let body = bounded(response, MAX_RESPONSE_BYTES, path).await.unwrap_or_default();
        let why = match explained(&body) {
            Some(why) => format!("{} ({why})", status.as_u16()),
            None => status.to_string(),
        };
        match status {
            StatusCode::TOO_MANY_REQUESTS => RegistryError::RateLimited { host, why, wait },
            status if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => {
                RegistryError::Busy { host, status: status.as_u16(), why, wait }
            }
            StatusCode::NOT_FOUND if path.is_empty() => {
                RegistryError::NotFound { host, what: "registry API under /v2/".to_owned() }
            }
            StatusCode::NOT_FOUND => RegistryError::NotFound { host, what },
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                RegistryError::Denied { host, what, why }
            }
            _ => RegistryError::Refused { host, what, why },
        }
    }

    /// The error for a registry or token server that did not accept `auth`.
    pub(super) async fn login_refusal(
        &self,
        path: &str,
        response: Response,
        auth: &Auth,
    ) -> RegistryError {
        let cause = match response.status() {
            StatusCode::UNAUTHORIZED if *auth == Auth::default() => "log in first",
            StatusCode::UNAUTHORIZED => "wrong user or password",
            _ => "it gives no token",
        };
        match self.refusal(path, response).await {
            RegistryError::Denied { why, .. } | RegistryError::Refused { why, .. } => {
                self.denied(path, format!("{cause}: {why}"))
            }
            RegistryError::NotFound { .. } => self.denied(path, cause.to_owned()),
            transient => transient,
        }
    }

    pub(super) fn denied(&self, path: &str, why: String) -> RegistryError {
        RegistryError::Denied { host: self.endpoint.url.clone(), what: named(path), why }
    }
}

/// The request path for error messages. A login has no path.
fn named(path: &str) -> String {
    if path.is_empty() { "the login".to_owned() } else { path.to_owned() }
}

/// The message in an answer, cut and without control characters. Registries send `errors`, Docker Hub's
/// token server `details`, and others the fields of `OAuth` or plain text.
fn explained(body: &[u8]) -> Option<String> {
    let json: Option<Value> = serde_json::from_slice(body).ok();
    let text = match &json {
        Some(json) => {
            let places =
                ["/errors/0/message", "/details", "/error_description", "/message", "/error"];
            places.into_iter().find_map(|place| json.pointer(place)?.as_str())?
        }
        None => std::str::from_utf8(body).ok().filter(|text| !text.contains('<'))?,
    };
    let letters = text.trim().chars().map(|it| if it.is_whitespace() { ' ' } else { it });
    let clean: String = letters.filter(|it| !it.is_control()).take(MAX_ERROR_CHARS).collect();
    Some(clean).filter(|clean| !clean.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_found_in_each_form() {
        for (body, expected) in [
            (r#"{"errors":[{"code":"DENIED","message":"a\u001bb"}]}"#, Some("ab")),
            (r#"{"details":"incorrect password"}"#, Some("incorrect password")),
            (r#"{"error":"invalid_grant","error_description":"expired"}"#, Some("expired")),
            ("slow\ndown\n", Some("slow down")),
            ("<html>no</html>", None),
            ("", None),
        ] {
            assert_eq!(explained(body.as_bytes()).as_deref(), expected, "{body}");
        }
    }
}
