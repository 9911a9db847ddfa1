//! Manifests and blobs of one repository in a registry, over HTTP.
//!
//! The distribution protocol, by hand on `reqwest`: the ready-made client reads manifests of any
//! size into memory, has no client certificates, hides `Retry-After` and follows the URLs that
//! foreign layers bring. Here every answer is bounded and every wait has a deadline.
//!
//! - `hosts`: which hosts to ask, and how they prove who they are (`tls`).
//! - `auth`: credentials and challenges. Only the registry itself sees those of the caller.
//! - [`Remote`]: requests. A host that fails is passed over; when all fail for a reason that may
//!   go away, the request is made again later.
//! - [`Destination`]: uploads, to the registry itself only.
//!
//! `image::pull` decides which blobs to fetch, and stores them. `image::push` sends them.

mod address;
mod auth;
mod buildkit;
pub(crate) mod error;
mod host;
mod hosts;
mod tls;
mod upload;

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use reqwest::header::{ACCEPT, CONTENT_TYPE, LINK, RANGE};
use reqwest::{Method, Response, StatusCode};
use swarm_types::image::ImageRef;

pub use auth::Auth;
pub use buildkit::BuilderRegistries;
pub use error::RegistryError;
use host::RegistryHost;
pub(crate) use host::broken;
pub(crate) use hosts::Settings;
pub(crate) use upload::Destination;

/// Maximum number of attempts for a request.
const MAX_ATTEMPTS: u32 = 6;
/// Before the second attempt; doubled for each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// Longest pause. If the registry asks for more, its answer is shown at once.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Bytes of a manifest or configuration.
const MAX_MANIFEST_BYTES: usize = 4 << 20;
/// Most tags of a repository that are read.
const MAX_TAGS: usize = 50_000;

const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";

/// A manifest or index as the registry sent it.
#[derive(Debug)]
pub(crate) struct Document {
    pub(crate) media_type: String,
    pub(crate) digest: String,
    pub(crate) bytes: Vec<u8>,
}

/// One repository, and the hosts that may serve it.
#[derive(Debug)]
pub(crate) struct Remote {
    hosts: Vec<RegistryHost>,
    pub(crate) domain: String,
    repository: String,
}

/// Backoff between attempts. Progress resets it.
#[derive(Debug)]
pub(crate) struct Backoff {
    pauses: ExponentialBackoff,
}

impl Default for Backoff {
    fn default() -> Self {
        let pauses = ExponentialBuilder::new().with_min_delay(FIRST_PAUSE);
        Self { pauses: pauses.with_max_times(MAX_ATTEMPTS as usize - 1).build() }
    }
}

impl Backoff {
    pub(crate) fn progress(&mut self) {
        *self = Self::default();
    }

    /// Waits before the next attempt, for at least `retry_after`. Returns false if the attempts are used up
    /// or the wait would be too long.
    pub(crate) async fn pause(&mut self, retry_after: Duration) -> bool {
        let Some(doubled) = self.pauses.next() else { return false };
        if retry_after > LONGEST_PAUSE {
            return false;
        }
        let pause = doubled.max(retry_after).min(LONGEST_PAUSE);
        // Jitter keeps nodes that failed together from retrying together.
        let jitter = pause.mul_f64(rand::random::<f64>() / 4.0);
        tokio::time::sleep(pause + jitter).await;
        true
    }

    /// Waits for the next attempt after a transient failure. Otherwise returns the failure.
    pub(crate) async fn after(&mut self, failure: RegistryError) -> Result<(), RegistryError> {
        tracing::debug!(%failure, "a request to a registry failed");
        let again = failure.is_transient() && self.pause(failure.wait()).await;
        if again { Ok(()) } else { Err(failure) }
    }
}

impl Remote {
    pub(crate) fn open(
        image: &ImageRef,
        auth: &Auth,
        settings: Settings<'_>,
    ) -> Result<Self, RegistryError> {
        let endpoints = hosts::endpoints(image.domain(), settings)?;
        let scope = format!("repository:{}:pull", image.path());
        let host = |endpoint| RegistryHost::new(endpoint, image.domain(), &scope, auth);
        let hosts = endpoints.into_iter().map(host).collect::<Result<_, _>>()?;
        Ok(Self { hosts, domain: image.domain().into(), repository: image.path().into() })
    }

    /// The manifest or index of a tag or digest.
    pub(crate) async fn manifest(&self, which: &str) -> Result<Document, RegistryError> {
        let mut backoff = Backoff::default();
        loop {
            let failure = match self.manifest_once(which).await {
                Err(failure) => failure,
                found => return found,
            };
            backoff.after(failure).await?;
        }
    }

    /// As [`Self::manifest`], without a further attempt.
    pub(crate) async fn manifest_once(&self, which: &str) -> Result<Document, RegistryError> {
        let is_digest = which.contains(':');
        let path = format!("{}/manifests/{which}", self.repository);
        let response = self.ask(Method::GET, &path, !is_digest, 0).await?;
        let media_type = response.headers().get(CONTENT_TYPE);
        let media_type = media_type.and_then(|value| value.to_str().ok()).unwrap_or_default();
        let media_type = media_type.split(';').next().unwrap_or_default().trim().to_owned();
        let bytes = host::bounded(response, MAX_MANIFEST_BYTES, &path).await?;
        let digest = crate::archive::digest(&bytes);
        if is_digest && digest != which {
            return Err(mismatch(&path, digest, which));
        }
        Ok(Document { media_type, digest, bytes })
    }

    /// The digest of a tag by one HEAD. `None` if the registry refuses or names no digest: a GET then finds
    /// the digest or the reason, since a HEAD response has no body.
    pub(crate) async fn digest(&self, tag: &str) -> Option<String> {
        let response = self.head(tag).await.ok()?;
        let digest = response.headers().get("docker-content-digest")?.to_str().ok()?;
        crate::archive::hex(digest).is_ok().then(|| digest.to_owned())
    }

    /// One HEAD request for the manifest or index of a tag or digest.
    pub(crate) async fn head(&self, which: &str) -> Result<Response, RegistryError> {
        self.ask(Method::HEAD, &format!("{}/manifests/{which}", self.repository), true, 0).await
    }

    /// A small blob, whole.
    pub(crate) async fn small(&self, digest: &str, size: u64) -> Result<Vec<u8>, RegistryError> {
        let mut backoff = Backoff::default();
        loop {
            let read = async {
                let most =
                    usize::try_from(size).unwrap_or(MAX_MANIFEST_BYTES).min(MAX_MANIFEST_BYTES);
                host::bounded(self.blob(digest, 0).await?.0, most, digest).await
            };
            match read.await {
                Ok(bytes) if crate::archive::digest(&bytes) == digest => return Ok(bytes),
                Ok(bytes) => {
                    return Err(mismatch("blob", crate::archive::digest(&bytes), digest));
                }
                Err(failure) => backoff.after(failure).await?,
            }
        }
    }

    /// Requests a blob without retries. Also returns the byte offset at which the response begins.
    pub(crate) async fn blob(
        &self,
        digest: &str,
        offset: u64,
    ) -> Result<(Response, u64), RegistryError> {
        let path = format!("{}/blobs/{digest}", self.repository);
        let response = self.ask(Method::GET, &path, false, offset).await?;
        let begins = if response.status() == StatusCode::PARTIAL_CONTENT { offset } else { 0 };
        Ok((response, begins))
    }

    /// Returns the response of the first host that has the resource. Skips mirrors that fail.
    async fn ask(
        &self,
        method: Method,
        path: &str,
        resolve: bool,
        from: u64,
    ) -> Result<Response, RegistryError> {
        let headers = |request: reqwest::RequestBuilder| match from {
            0 => request.header(ACCEPT, MANIFESTS),
            from => request.header(ACCEPT, MANIFESTS).header(RANGE, format!("bytes={from}-")),
        };
        let mut failure: Option<(bool, RegistryError)> = None;
        for host in self.hosts.iter().filter(|host| host.resolves() || !resolve) {
            match host.ask(method.clone(), path, headers).await {
                Ok(response) => return Ok(response),
                Err(other) => {
                    tracing::debug!(failure = %other, path, "a registry host failed the request");
                    // An answer of the registry itself is final. Only if it does not answer, its
                    // address without TLS is tried, if there is one.
                    let silent = matches!(other, RegistryError::Unreachable { .. });
                    let own = !host.is_mirror();
                    if own && !silent {
                        return Err(other);
                    }
                    failure = Some(match failure {
                        Some((true, earlier)) if own => (true, earlier.nor(&other)),
                        Some(previous) if previous.0 || !own => previous,
                        _ => (own, other),
                    });
                }
            }
        }
        let failure = failure.map(|(_, failure)| failure);
        Err(failure.unwrap_or_else(|| RegistryError::NotFound {
            host: "no host of hosts.toml".into(),
            what: path.into(),
        }))
    }
}

/// Asks the registry of `domain` whether it takes the credentials. Its mirrors are not asked.
pub(crate) async fn login(
    domain: &str,
    auth: &Auth,
    settings: Settings<'_>,
) -> Result<(), RegistryError> {
    upload::reach(domain, "", auth, settings).await.map(drop)
}

/// The tags of an image's repository. As in Docker, the first mirror that may resolve tags and
/// has the repository answers.
pub(crate) async fn tags(
    image: &ImageRef,
    auth: &Auth,
    settings: Settings<'_>,
) -> Result<Vec<String>, RegistryError> {
    #[derive(serde::Deserialize)]
    struct Page {
        tags: Option<Vec<String>>,
    }

    let remote = Remote::open(image, auth, settings)?;
    let list = format!("{}/tags/list", image.path());
    let bad = |why: String| RegistryError::Document { what: list.clone(), why };
    let mut tags = Vec::new();
    let mut path = list.clone();
    while tags.len() <= MAX_TAGS {
        let response = remote.ask(Method::GET, &path, true, 0).await?;
        let link = response.headers().get(LINK).and_then(|link| link.to_str().ok());
        let next = link.and_then(next_page).map(|query| format!("{list}?{query}"));
        let bytes = host::bounded(response, MAX_MANIFEST_BYTES, &list).await?;
        let page: Page = serde_json::from_slice(&bytes).map_err(|why| bad(why.to_string()))?;
        let page = page.tags.unwrap_or_default();
        if page.is_empty() {
            return Ok(tags);
        }
        tags.extend(page);
        let Some(next) = next else { return Ok(tags) };
        path = next;
    }
    Err(bad(format!("has more than {MAX_TAGS} tags")))
}

/// The query in a header such as `</v2/web/tags/list?last=b>; rel="next"`.
fn next_page(link: &str) -> Option<&str> {
    Some(link.split_once('>')?.0.split_once('?')?.1)
}

fn mismatch(what: &str, found: String, announced: &str) -> RegistryError {
    RegistryError::Mismatch { what: what.into(), found, announced: announced.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn error_lists_every_attempt() {
        let dir = tempfile::tempdir().unwrap();
        let image = "127.0.0.1:1/web:1".parse().unwrap();
        let settings = Settings { own: dir.path(), docker: dir.path() };
        let remote = Remote::open(&image, &Auth::default(), settings).unwrap();

        let refused =
            remote.ask(Method::GET, "web/manifests/1", true, 0).await.unwrap_err().to_string();

        for url in ["https://127.0.0.1:1 cannot be reached", "nor http://127.0.0.1:1: "] {
            assert!(refused.contains(url), "{refused}");
        }
    }
}
