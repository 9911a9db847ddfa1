//! One host: a connection pool, and the `Authorization` it wants.

mod destinations;
mod redirect;
mod refusal;

use std::error::Error as _;
use std::fmt;
use std::time::Duration;

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url};
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use self::destinations::Destinations;
use super::auth::{Challenge, Kind, Token};
use super::hosts::{Endpoint, is_loopback};
use super::{Auth, RegistryError, tls};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for more data from a registry.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of a refusal or of a token that are read.
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Total time limit for a document, even if data keeps arriving.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct RegistryHost {
    endpoint: Endpoint,
    /// The registry this is a mirror of.
    domain: String,
    scope: String,
    auth: Auth,
    client: Client,
    destinations: Destinations,
    /// Answer to the last authentication challenge.
    authorization: Mutex<Option<Zeroizing<String>>>,
}

/// Omits the credentials, which the `Debug` output of the client or the mutex would reveal.
impl fmt::Debug for RegistryHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

impl RegistryHost {
    pub(super) fn new(
        endpoint: Endpoint,
        domain: &str,
        scope: &str,
        auth: &Auth,
    ) -> Result<Self, RegistryError> {
        Self::silent_for(Some(STALL_TIMEOUT), endpoint, domain, scope, auth)
    }

    /// For uploads: a registry sends no bytes while it receives a blob.
    pub(super) fn for_uploads(
        endpoint: Endpoint,
        domain: &str,
        scope: &str,
        auth: &Auth,
    ) -> Result<Self, RegistryError> {
        Self::silent_for(None, endpoint, domain, scope, auth)
    }

    fn silent_for(
        silence: Option<Duration>,
        mut endpoint: Endpoint,
        domain: &str,
        scope: &str,
        auth: &Auth,
    ) -> Result<Self, RegistryError> {
        // A mirror never gets the caller's login. At the registry itself, it replaces the configured one.
        let configured = endpoint.headers.remove(AUTHORIZATION);
        let configured = configured.as_ref().and_then(|value| value.to_str().ok());
        let has_own_login = !endpoint.is_mirror && *auth != Auth::default();
        let configured = if has_own_login { None } else { configured };
        let auth = if has_own_login {
            auth.clone()
        } else {
            configured.and_then(Auth::from_basic).unwrap_or_default()
        };
        let origin = endpoint.url.split_once("://").map_or("", |(_, origin)| origin);
        let own = Url::parse(&endpoint.url)
            .map_err(|why| refused(&endpoint, format!("an invalid address: {why}")))?;
        let destinations = Destinations::of(own);
        let mut client = Client::builder()
            .dns_resolver(destinations.clone())
            .user_agent(concat!("swarm/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(Policy::custom(redirect::within_origin))
            .tls_backend_preconfigured(tls::config(&endpoint.tls)?);
        if is_loopback(origin) {
            client = client.no_proxy();
        }
        if let Some(silence) = silence {
            client = client.read_timeout(silence);
        }
        let client = client.build().map_err(|why| broken(&endpoint.url, &why))?;
        let authorization = match &auth.0 {
            Kind::Token(token) => Some(Zeroizing::new(format!("Bearer {}", token.as_str()))),
            _ => configured.map(|value| Zeroizing::new(value.to_owned())),
        };
        let domain = domain.to_owned();
        let scope = scope.to_owned();
        let authorization = Mutex::new(authorization);
        Ok(Self { endpoint, domain, scope, auth, client, destinations, authorization })
    }

    pub(super) const fn resolves(&self) -> bool {
        self.endpoint.resolves
    }

    pub(super) const fn is_mirror(&self) -> bool {
        self.endpoint.is_mirror
    }

    /// Requests `/v2/<path>`, with credentials when they are asked for.
    pub(super) async fn ask(
        &self,
        method: Method,
        path: &str,
        headers: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response, RegistryError> {
        let url = self.api_url(path)?;
        self.request(path, method, &url, CONNECT_TIMEOUT + STALL_TIMEOUT, headers).await
    }

    /// Makes a request, with credentials when they are asked for. `path` names it in errors, `fill` adds
    /// headers and body, and the answer begins within `max_wait`.
    pub(super) async fn request(
        &self,
        path: &str,
        method: Method,
        url: &Url,
        max_wait: Duration,
        fill: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response, RegistryError> {
        let own = self.url("/")?.origin();
        // A registry may name another host for its blobs. That one gets no credentials and no headers.
        let new = |url: &Url| {
            let request = fill(self.client.request(method.clone(), url.clone()));
            if url.origin() == own {
                request.headers(self.endpoint.headers.clone())
            } else {
                request
            }
        };
        let is_own = url.origin() == own;
        let mut used = self.authorization.lock().await.clone();
        // Another origin must not see the registry's credentials.
        if !is_own {
            used = None;
        }
        let mut response = self.send(new(url), used.as_ref(), max_wait).await?;
        if response.status() == StatusCode::UNAUTHORIZED && is_own {
            used = Some(self.authorize(path, response, used).await?);
            response = self.send(new(url), used.as_ref(), max_wait).await?;
        }
        let response = self.follow_with_tokens(path, response, &method, max_wait, &new).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(self.refusal(path, response).await)
    }

    /// The address of `path` in the API of this host.
    pub(super) fn api_url(&self, path: &str) -> Result<Url, RegistryError> {
        let mut url = self.url(&format!("{}/{path}", self.endpoint.api_path))?;
        if self.endpoint.is_mirror {
            let query = url.query().map(|query| format!("{query}&")).unwrap_or_default();
            url.set_query(Some(&format!("{query}ns={}", self.domain)));
        }
        Ok(url)
    }

    /// Reads an absolute path on this host.
    fn url(&self, text: &str) -> Result<Url, RegistryError> {
        let url = Url::parse(&self.endpoint.url).and_then(|own| own.join(text));
        url.map_err(|why| refused(&self.endpoint, format!("the address {text:?}: {why}")))
    }

    async fn send(
        &self,
        request: RequestBuilder,
        authorization: Option<&Zeroizing<String>>,
        max_wait: Duration,
    ) -> Result<Response, RegistryError> {
        let value = authorization.and_then(|value| HeaderValue::from_str(value).ok());
        let request = match value {
            Some(mut value) => {
                value.set_sensitive(true);
                request.header(AUTHORIZATION, value)
            }
            None => request,
        };
        let request = request.build().map_err(|why| self.failed(&why))?;
        let checked = self.destinations.check(request.url()).await;
        checked.map_err(|why| refused(&self.endpoint, why.to_string()))?;
        // The client's own deadline begins with the answer's first byte.
        let sent = tokio::time::timeout(max_wait, self.client.execute(request)).await;
        let host = self.endpoint.url.clone();
        let late = || RegistryError::Unreachable { host, why: "no answer in time".into() };
        let answered = sent.map_err(|_| late())?;
        answered.map_err(|why| self.failed(&why))
    }

    fn failed(&self, why: &reqwest::Error) -> RegistryError {
        let host = self.endpoint.url.clone();
        match tls_error(why) {
            Some(why @ rustls::Error::InvalidCertificate(_)) => RegistryError::Untrusted {
                host,
                why: why.to_string(),
                ca: format!("registries.d/{}/ca.crt", self.domain),
            },
            // A loopback registry is retried with plain HTTP.
            Some(rustls::Error::InvalidMessage(_)) if !is_loopback(&self.domain) => {
                RegistryError::PlainHttp { host, domain: self.domain.clone() }
            }
            _ => broken(&self.endpoint.url, why),
        }
    }

    /// Answers a challenge. If several requests are challenged at once, only one of them authenticates.
    async fn authorize(
        &self,
        path: &str,
        challenged: Response,
        used: Option<Zeroizing<String>>,
    ) -> Result<Zeroizing<String>, RegistryError> {
        let mut authorization = self.authorization.lock().await;
        if let Some(fresh) = authorization.as_ref().filter(|fresh| Some(*fresh) != used.as_ref()) {
            return Ok(fresh.clone());
        }
        let denied = |why: &str| self.denied(path, why.to_owned());
        let challenge = challenge(&challenged);
        let met = match challenge.ok_or_else(|| denied("it uses an unsupported login method"))? {
            Challenge::Basic => match self.auth.basic() {
                Some(basic) if used.is_none() => basic,
                _ => return Err(self.login_refusal(path, challenged, &self.auth).await),
            },
            Challenge::Bearer { realm, service, scope } => {
                self.token(path, &self.auth, &realm, service.as_deref(), scope.as_deref()).await?
            }
        };
        *authorization = Some(met.clone());
        Ok(met)
    }

    async fn token(
        &self,
        path: &str,
        auth: &Auth,
        realm: &str,
        service: Option<&str>,
        scope: Option<&str>,
    ) -> Result<Zeroizing<String>, RegistryError> {
        let scope = scope.unwrap_or(&self.scope);
        let denied = |why: &str| self.denied(path, why.to_owned());
        let mut url =
            Url::parse(realm).map_err(|_| denied("its token server has an invalid URL"))?;
        let plain = self.endpoint.url.starts_with("http://")
            || url.host_str().is_some_and(is_loopback) && url.scheme() == "http";
        if url.scheme() != "https" && !plain {
            return Err(denied("its token server would see the credentials in plain text"));
        }
        let mut fields = Vec::new();
        // A login has no scope.
        if !scope.is_empty() {
            fields.push(("scope", scope));
        }
        fields.extend(service.map(|service| ("service", service)));
        let request = if let Kind::Identity(token) = &auth.0 {
            fields.extend([("grant_type", "refresh_token"), ("client_id", "swarm")]);
            fields.push(("refresh_token", token));
            let body = form(url.clone(), &fields);
            let kind = "application/x-www-form-urlencoded";
            self.client.post(url).header(CONTENT_TYPE, kind).body(body)
        } else {
            url.query_pairs_mut().extend_pairs(fields);
            self.client.get(url)
        };
        let max_wait = CONNECT_TIMEOUT + STALL_TIMEOUT;
        let response = self.send(request, auth.basic().as_ref(), max_wait).await?;
        let get = |url: &Url| self.client.get(url.clone());
        let response = self.follow(response, &Method::GET, max_wait, &get).await?;
        if !response.status().is_success() {
            return Err(self.login_refusal(path, response, auth).await);
        }
        let bytes = Zeroizing::new(bounded(response, MAX_RESPONSE_BYTES, "token").await?);
        let token: Option<Token> = serde_json::from_slice(&bytes).ok();
        token.and_then(Token::header).ok_or_else(|| denied("its token server returned no token"))
    }
}

fn refused(endpoint: &Endpoint, why: String) -> RegistryError {
    RegistryError::Refused { host: endpoint.url.clone(), what: "a request".into(), why }
}

/// The first challenge in an answer that this client can meet.
fn challenge(response: &Response) -> Option<Challenge> {
    let mut headers = response.headers().get_all(WWW_AUTHENTICATE).iter();
    headers.find_map(|value| Challenge::parse(value.to_str().ok()?))
}

/// The fields as a form; `url` is only there to encode them.
fn form(mut url: Url, fields: &[(&str, &str)]) -> String {
    url.set_query(None);
    url.query_pairs_mut().extend_pairs(fields);
    url.query().unwrap_or_default().to_owned()
}

/// The whole body, refused when it is longer than `most`.
pub(super) async fn bounded(
    mut response: Response,
    most: usize,
    what: &str,
) -> Result<Vec<u8>, RegistryError> {
    let host = response.url().host_str().unwrap_or_default().to_owned();
    let read = async {
        let mut bytes = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(|why| broken(&host, &why))? {
            if bytes.len() + piece.len() > most {
                let why = format!("has more than {most} bytes");
                return Err(RegistryError::Document { what: what.into(), why });
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    };
    let late = || RegistryError::Unreachable { host: host.clone(), why: "too slow".into() };
    tokio::time::timeout(DOCUMENT_TIMEOUT, read).await.unwrap_or_else(|_| Err(late()))
}

/// The TLS error behind a failed connection, if there is one.
fn tls_error(failure: &reqwest::Error) -> Option<&rustls::Error> {
    let mut cause = failure.source();
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref() {
            return Some(error);
        }
        // `source()` of an I/O error skips the wrapped error, so take it by `get_ref`.
        cause = match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}

/// The error for a failed connection. Omits the URL, because a redirect URL may contain a signature.
pub(crate) fn broken(host: &str, why: &reqwest::Error) -> RegistryError {
    let mut text = String::new();
    let mut cause = why.source();
    while let Some(inner) = cause {
        text = inner.to_string();
        cause = inner.source();
    }
    if text.is_empty() {
        text = if why.is_timeout() { "no answer in time".into() } else { "broken off".into() };
    }
    RegistryError::Unreachable { host: host.into(), why: text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_redacts_tokens() {
        let header = base64::Engine::encode(
            &base64::prelude::BASE64_STANDARD,
            r#"{"registrytoken":"hunter2"}"#,
        );
        let auth = Auth::from_header(header.as_bytes()).unwrap();
        let endpoint = Endpoint {
            url: "https://r.io".into(),
            api_path: "/v2".into(),
            headers: reqwest::header::HeaderMap::new(),
            resolves: true,
            is_mirror: false,
            tls: super::super::hosts::Tls::default(),
        };
        let host = RegistryHost::new(endpoint, "r.io", "repository:a:pull", &auth).unwrap();

        let printed = format!("{host:?}");

        assert!(printed.contains("https://r.io") && !printed.contains("hunter2"), "{printed}");
    }
}
