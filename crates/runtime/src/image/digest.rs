//! Requests to registries that download no image: the digest and metadata of a reference, the tags of a
//! repository, and a check of credentials.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::spec::task::Platform;
use tokio::time::{Instant, timeout_at};

use super::{DIGEST, pull};
use crate::registry::Remote;
use crate::registry::error::no_answer;
use crate::{Auth, Error, RegistryError, Runtime, reference, registry};

/// Limit for all requests to a registry and its mirrors together.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for reading metadata, and for a node that checks its image before a task starts.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit for all requests of a login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Where an image of this node is from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    /// It was loaded from an archive.
    Archive,
    /// It was pulled from its registry, which had it under this digest.
    Registry(String),
}

/// Digest and platforms of a reference in its registry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Resolved {
    /// Digest of the image index, or of the manifest when there is no index.
    pub digest: String,
    /// Platforms of the image in the registry's words; empty when the registry does not say.
    pub platforms: Vec<Platform>,
    /// The digest of each manifest, with its platform, which is `None` if it may run on any.
    pub manifests: Vec<(Option<Platform>, String)>,
    /// Media type of the document with the digest; empty when the registry does not have it.
    pub media_type: String,
    /// Bytes of that document; 0 when the registry does not have it.
    pub size: u64,
}

impl Runtime {
    /// Asks a registry, such as `docker.io`, whether the credentials are valid.
    ///
    /// # Errors
    ///
    /// [`RegistryError::Denied`] when they are not. Other errors when the registry does not answer
    /// within 10 s.
    pub fn login<'a>(
        &'a self,
        registry: &'a str,
        auth: &'a Auth,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // Only a host that an image can name: the name is part of a path.
            let image = reference::parse(&format!("{registry}/login"))?;
            let asked = registry::login(image.domain(), auth, self.options.registries());
            let late = |_| no_answer(registry, LOGIN_TIMEOUT);
            Ok(tokio::time::timeout(LOGIN_TIMEOUT, asked).await.map_err(late)??)
        })
    }

    /// Asks the registry for the tags of a repository.
    ///
    /// # Errors
    ///
    /// [`Error::BadReference`] and [`Error::Registry`].
    pub fn tags<'a>(
        &'a self,
        repository: &'a str,
        auth: &'a Auth,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let image = reference::parse(repository)?;
            Ok(registry::tags(&image, auth, self.options.registries()).await?)
        })
    }

    /// Where this node has an image from; `None` if it does not have it.
    ///
    /// # Errors
    ///
    /// [`Error::BadReference`], or when containerd does not answer.
    pub fn image_origin<'a>(
        &'a self,
        reference: &'a str,
    ) -> BoxFuture<'a, Result<Option<Origin>, Error>> {
        Box::pin(async move {
            let record = self.record(reference::full_name(reference)?).await?;
            let origin = record.map(|mut record| record.labels.remove(DIGEST));
            Ok(origin.map(|digest| digest.map_or(Origin::Archive, Origin::Registry)))
        })
    }

    /// Whether the registry has another build under the tag than this node has pulled. Asks once, for
    /// at most 5 s. Returns false without asking for a reference with a digest, and for an image that
    /// was loaded, built or tagged here. An image that was pulled for another platform is always superseded.
    ///
    /// # Errors
    ///
    /// As [`Self::resolve`].
    pub fn is_superseded<'a>(
        &'a self,
        reference: &'a str,
        auth: &'a Auth,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let image = reference::parse(reference)?;
            let Some(Origin::Registry(pulled)) = self.image_origin(reference).await? else {
                return Ok(false);
            };
            if !self.unpacked(reference).await?.is_for_this_host() {
                return Ok(true);
            }
            if image.digest().is_some() {
                return Ok(false);
            }
            let remote = Remote::open(&image, auth, self.options.registries())?;
            let current = async {
                match remote.digest(image.tag().unwrap_or("latest")).await {
                    Some(digest) => Ok(digest),
                    None => pull::current(&remote, &image).await.map(|found| found.digest),
                }
            };
            let found = tokio::time::timeout(CHECK_TIMEOUT, current).await;
            Ok(found.map_err(|_| no_answer(image.domain(), CHECK_TIMEOUT))?? != pulled)
        })
    }

    /// The platform of an image of this node, such as `linux/s390x`; `None` if it is the node's own.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`], or when containerd does not answer.
    pub async fn foreign_platform(&self, reference: &str) -> Result<Option<String>, Error> {
        let image = self.unpacked(reference).await?;
        let document = &image.facts.document;
        Ok((!image.is_for_this_host())
            .then(|| format!("{}/{}", document.os, document.architecture)))
    }

    /// The metadata of the image that a task would run. Asks the registry, for at most 5 s, unless this
    /// node has that digest, or has loaded the image. If the registry fails, a pulled tag counts too.
    ///
    /// # Errors
    ///
    /// As [`Self::resolve`].
    pub fn image_metadata<'a>(
        &'a self,
        reference: &'a str,
        auth: &'a Auth,
    ) -> BoxFuture<'a, Result<ImageMetadata, Error>> {
        Box::pin(async move {
            let image = reference::parse(reference)?;
            let held = self.held_metadata(reference).await?;
            if let Some(held) = &held
                && (image.digest().is_some()
                    || self.image_origin(reference).await? == Some(Origin::Archive))
            {
                return Ok(held.clone());
            }
            let remote = Remote::open(&image, auth, self.options.registries())?;
            let read = tokio::time::timeout(CHECK_TIMEOUT, pull::configuration(&remote, &image));
            match read.await.unwrap_or_else(|_| Err(no_answer(image.domain(), CHECK_TIMEOUT))) {
                Ok(config) => Ok(config.metadata()),
                Err(error) => held.ok_or_else(|| error.into()),
            }
        })
    }

    /// Asks the registry for the present digest of a reference, once and for at most 3 s.
    ///
    /// Returns `None` without asking if this node has loaded the image from an archive.
    /// For a tag that is gone from the registry, returns the digest that this node pulled.
    ///
    /// # Errors
    ///
    /// [`Error::BadReference`]. [`Error::Registry`] when the registry does not have the image,
    /// denies access or does not answer in time.
    pub fn resolve<'a>(
        &'a self,
        reference: &'a str,
        auth: &'a Auth,
    ) -> BoxFuture<'a, Result<Option<Resolved>, Error>> {
        Box::pin(async move {
            let image = reference::parse(reference)?;
            let pulled = match self.image_origin(&image.canonical()).await? {
                Some(Origin::Archive) => return Ok(None),
                Some(Origin::Registry(digest)) => Some(digest),
                None => None,
            };
            let remote = Remote::open(&image, auth, self.options.registries())?;
            let deadline = Instant::now() + RESOLVE_TIMEOUT;
            let late = |_| no_answer(image.domain(), RESOLVE_TIMEOUT);
            let found = timeout_at(deadline, pull::current(&remote, &image)).await.map_err(late)?;
            let found = match (found, pulled) {
                (Err(RegistryError::NotFound { .. }), Some(digest)) => {
                    return Ok(Some(Resolved { digest, ..Resolved::default() }));
                }
                (found, _) => found?,
            };
            let digest = found.digest.clone();
            let media_type = found.media_type.clone();
            let size = found.bytes.len() as u64;
            // The platforms are optional: callers can use the digest alone.
            let manifests = timeout_at(deadline, pull::manifests(&remote, found)).await;
            let manifests = manifests.ok().and_then(Result::ok).unwrap_or_default();
            let platforms: Option<Vec<_>> = manifests.iter().map(|it| it.0.clone()).collect();
            let platforms = platforms.unwrap_or_default();
            Ok(Some(Resolved { digest, platforms, manifests, media_type, size }))
        })
    }
}
