//! Uploads to a repository.

use std::time::Duration;

use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use reqwest::{Body, Method, RequestBuilder, Response, StatusCode, Url};
use swarm_types::image::ImageRef;

use super::host::{CONNECT_TIMEOUT, RegistryHost, STALL_TIMEOUT};
use super::{Auth, RegistryError, Settings, hosts};

/// Total time limit for uploading a blob. Callers detect stalls themselves.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// A repository that an image is written to.
#[derive(Debug)]
pub(crate) struct Destination {
    host: RegistryHost,
    repository: String,
}

/// The first address of a registry that answers, after it took the credentials. Mirrors are left out.
pub(super) async fn reach(
    domain: &str,
    scope: &str,
    auth: &Auth,
    settings: Settings<'_>,
) -> Result<RegistryHost, RegistryError> {
    let mut silent: Option<RegistryError> = None;
    for endpoint in hosts::endpoints(domain, settings)?.into_iter().filter(|it| !it.is_mirror) {
        let host = RegistryHost::for_uploads(endpoint, domain, scope, auth)?;
        match host.ask(Method::GET, "", |request| request).await {
            Ok(_) => return Ok(host),
            // The next one may be the same registry in plain text.
            Err(failure @ RegistryError::Unreachable { .. }) => {
                silent = Some(match silent {
                    Some(earlier) => earlier.nor(&failure),
                    None => failure,
                });
            }
            Err(failure) => return Err(failure),
        }
    }
    Err(silent.unwrap_or_else(|| RegistryError::NotFound {
        host: "hosts.toml".into(),
        what: format!("registry {domain}"),
    }))
}

impl Destination {
    pub(crate) async fn open(
        image: &ImageRef,
        auth: &Auth,
        settings: Settings<'_>,
    ) -> Result<Self, RegistryError> {
        let scope = format!("repository:{}:pull,push", image.path());
        let host = reach(image.domain(), &scope, auth, settings).await?;
        Ok(Self { host, repository: image.path().into() })
    }

    async fn ask(
        &self,
        method: Method,
        path: &str,
        fill: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response, RegistryError> {
        let path = format!("{}/{path}", self.repository);
        let url = self.host.api_url(&path)?;
        self.host.request(&path, method, &url, CONNECT_TIMEOUT + STALL_TIMEOUT, fill).await
    }

    /// Whether the repository has a blob.
    pub(crate) async fn has(&self, digest: &str) -> Result<bool, RegistryError> {
        match self.ask(Method::HEAD, &format!("blobs/{digest}"), |request| request).await {
            Ok(_) => Ok(true),
            Err(RegistryError::NotFound { .. }) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Begins to upload a blob, and returns where it goes. `None` if the registry took it from the
    /// repository `from`.
    pub(crate) async fn begin(
        &self,
        digest: &str,
        from: Option<&str>,
    ) -> Result<Option<Url>, RegistryError> {
        let path = match from {
            Some(from) => format!("blobs/uploads/?mount={digest}&from={from}"),
            None => "blobs/uploads/".to_owned(),
        };
        let empty = |request: RequestBuilder| request.header(CONTENT_LENGTH, 0);
        let response = self.ask(Method::POST, &path, empty).await?;
        if response.status() == StatusCode::CREATED {
            return Ok(None);
        }
        let place = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        let place = place.and_then(|place| upload_url(response.url(), place));
        place.map(Some).ok_or_else(|| RegistryError::Refused {
            host: response.url().host_str().unwrap_or_default().into(),
            what: path,
            why: "no safe address for the blob".into(),
        })
    }

    /// Sends a whole blob to where [`Self::begin`] says. `body` is called once for each attempt.
    pub(crate) async fn blob(
        &self,
        mut place: Url,
        digest: &str,
        size: u64,
        body: impl Fn() -> Body,
    ) -> Result<(), RegistryError> {
        place.query_pairs_mut().append_pair("digest", digest);
        let fill = |request: RequestBuilder| {
            let request = request.header(CONTENT_TYPE, "application/octet-stream");
            request.header(CONTENT_LENGTH, size).body(body())
        };
        let path = format!("{}/blobs/{digest}", self.repository);
        self.host.request(&path, Method::PUT, &place, UPLOAD_TIMEOUT, fill).await.map(drop)
    }

    /// Writes a manifest, whose blobs the repository has, under a tag or its digest.
    pub(crate) async fn manifest(
        &self,
        which: &str,
        media_type: &str,
        bytes: &[u8],
    ) -> Result<(), RegistryError> {
        let fill =
            |request: RequestBuilder| request.header(CONTENT_TYPE, media_type).body(bytes.to_vec());
        self.ask(Method::PUT, &format!("manifests/{which}"), fill).await.map(drop)
    }
}

/// The upload URL from a registry's `Location` header. `None` for plain HTTP to a different origin: the
/// blob would be readable in transit, and the server could be a service of this host.
fn upload_url(request_url: &Url, location: &str) -> Option<Url> {
    // It may be relative.
    let place = request_url.join(location).ok()?;
    let is_safe = place.scheme() == "https" || place.origin() == request_url.origin();
    is_safe.then_some(place)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_goes_to_the_registry_or_over_https() {
        let place = |request_url: &str, location: &str| {
            upload_url(&request_url.parse().unwrap(), location).map(|place| place.to_string())
        };
        let plain = "http://localhost:5000/v2/a/";
        let secure = "https://r.io/v2/a/";

        assert_eq!(place(plain, "/x?y=1").as_deref(), Some("http://localhost:5000/x?y=1"));
        assert_eq!(place(secure, "https://s3.io/x").as_deref(), Some("https://s3.io/x"));
        for (request_url, location) in
            [(plain, "http://127.0.0.1:8500/v1"), (secure, "http://r.io/x"), (secure, "file:///x")]
        {
            assert_eq!(place(request_url, location), None, "{location}");
        }
    }
}
