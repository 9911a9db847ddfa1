//! Follows redirects to other hosts, such as a store of blobs or another registry.
//!
//! The HTTP client would send the configured headers to every host, so it only follows redirects within
//! an origin.

use std::time::Duration;

use reqwest::header::LOCATION;
use reqwest::redirect::{Action, Attempt};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};

use super::{Auth, Challenge, RegistryError, RegistryHost, challenge};

const MAX_REDIRECTS: usize = 5;

pub(super) fn within_origin(attempt: Attempt<'_>) -> Action {
    let stays = attempt.previous().iter().all(|url| url.origin() == attempt.url().origin());
    if stays && attempt.previous().len() <= MAX_REDIRECTS {
        attempt.follow()
    } else {
        attempt.stop()
    }
}

impl RegistryHost {
    /// Follows `response` to other origins, without credentials. `new` makes the request for an address.
    pub(super) async fn follow(
        &self,
        mut response: Response,
        method: &Method,
        max_wait: Duration,
        new: &impl Fn(&Url) -> RequestBuilder,
    ) -> Result<Response, RegistryError> {
        for _ in 0..MAX_REDIRECTS {
            let Some(url) = target(&response, method) else { break };
            response = self.send(new(&url), None, max_wait).await?;
        }
        Ok(response)
    }

    /// As [`Self::follow`]. If the redirect leads to another registry that wants a token, an anonymous
    /// one is fetched: the login is for this registry alone.
    pub(super) async fn follow_with_tokens(
        &self,
        path: &str,
        mut response: Response,
        method: &Method,
        max_wait: Duration,
        new: &impl Fn(&Url) -> RequestBuilder,
    ) -> Result<Response, RegistryError> {
        let anonymous = Auth::default();
        for _ in 0..MAX_REDIRECTS {
            let Some(url) = target(&response, method) else { break };
            response = self.send(new(&url), None, max_wait).await?;
            if response.status() == StatusCode::UNAUTHORIZED
                && let Some(Challenge::Bearer { realm, service, scope }) = challenge(&response)
            {
                let token =
                    self.token(path, &anonymous, &realm, service.as_deref(), scope.as_deref());
                let token = token.await?;
                response = self.send(new(&url), Some(&token), max_wait).await?;
            }
        }
        Ok(response)
    }
}

/// Where a redirect leads. `None` if that is the same origin, whose redirects the client has followed up
/// to its limit, and if it leads from TLS to plain HTTP.
fn target(response: &Response, method: &Method) -> Option<Url> {
    let keeps_method = match response.status().as_u16() {
        307 | 308 => true,
        301..=303 => *method == Method::GET || *method == Method::HEAD,
        _ => false,
    };
    let from = response.url();
    let location = response.headers().get(LOCATION)?;
    let to = from.join(location.to_str().ok()?).ok()?;
    let is_safe = to.scheme() == "https" || (to.scheme(), from.scheme()) == ("http", "http");
    (keeps_method && is_safe && to.origin() != from.origin()).then_some(to)
}
