//! The HTTP client of `instant-acme`. It also records `Retry-After`, which that crate's errors lack.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, RETRY_AFTER};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use swarm_types::Timestamp;
use swarm_types::text::with_causes;
use tonic::codegen::Bytes;
use tonic::codegen::http::{Request, Response};

use crate::http_client;

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Largest accepted answer, in bytes. A chain has about 5 KB.
const MAX_ANSWER: usize = 256 << 10;

/// The connections of one attempt.
#[derive(Clone)]
pub(super) struct Transport {
    client: reqwest::Client,
    retry_after_secs: Arc<AtomicU64>,
}

impl Transport {
    /// A client that trusts the roots in `ca_pem`, or those of the host if it is empty.
    pub(super) async fn new(ca_pem: &str) -> Result<Self, String> {
        let mut roots = match ca_pem {
            "" => http_client::host_roots().await?,
            _ => RootCertStore::empty(),
        };
        roots
            .add_parsable_certificates(CertificateDer::pem_slice_iter(ca_pem.as_bytes()).flatten());
        let client = http_client::builder(roots, REQUEST_TIMEOUT)?.build();
        let client = client.map_err(|error| with_causes(&error))?;
        Ok(Self { client, retry_after_secs: Arc::default() })
    }

    /// The longest wait that an answer with an error has demanded.
    pub(super) fn retry_after(&self) -> Duration {
        Duration::from_secs(self.retry_after_secs.load(Ordering::Relaxed))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, String> {
        let (head, body) = request.into_parts();
        let url = head.uri.to_string();
        let request = self.client.request(head.method, &url).headers(head.headers);
        let sent = request.body(reqwest::Body::wrap(body)).send().await;
        let response = sent.map_err(|error| with_causes(&error))?;
        let (mut parts, ()) = Response::new(()).into_parts();
        parts.status = response.status();
        parts.headers = response.headers().clone();
        if !parts.status.is_success() {
            let wait = parse_retry_after(text(&parts.headers, &RETRY_AFTER), Timestamp::now());
            self.retry_after_secs.fetch_max(wait.unwrap_or(0), Ordering::Relaxed);
            if !text(&parts.headers, &CONTENT_TYPE).contains("json") {
                return Err(format!("{url} answers {}", parts.status));
            }
        }
        let body = http_client::body(response, MAX_ANSWER).await?;
        Ok(BytesResponse { parts, body: Box::new(Bytes::from(body)) })
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        self.clone().send(request).map(|sent| sent.map_err(|it| Error::Other(it.into()))).boxed()
    }
}

fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The wait in seconds. The header has seconds or a date (RFC 9110, 10.2.3).
fn parse_retry_after(value: &str, now: Timestamp) -> Option<u64> {
    value.parse().ok().or_else(|| {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value).ok()?;
        Some(Timestamp(date.as_second().saturating_mul(1_000_000_000)).since(now).as_secs())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = Timestamp(0).after(Duration::from_secs(60));
        for (value, seconds) in [
            ("120", Some(120)),
            ("Thu, 01 Jan 1970 01:00:00 GMT", Some(3540)),
            ("Thu, 01 Jan 1970 00:00:00 GMT", Some(0)),
            ("-1", None),
            ("", None),
        ] {
            assert_eq!(parse_retry_after(value, now), seconds, "{value}");
        }
    }
}
