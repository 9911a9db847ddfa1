//! Adds the present digest of an image's tag to a service, as Docker does.
//!
//! So every node runs the same build. An update to a tag that was pushed again changes the spec,
//! and the tasks are replaced. The tag stays in the name for the user.

mod moved_tag;

use std::str::FromStr;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_compose::IMAGE_LABEL;
use swarm_proto::v1;
use swarm_types::Sensitive;
use swarm_types::host_access::{gains_host_access, service_host_access};
use swarm_types::image::ImageRef;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{Platform, TaskRuntime};
use tonic::{Code, Status};

use crate::{Client, ClientError, Consistency};

/// The node waits at most 3 s for a registry.
const RESOLVE_DEADLINE: Duration = Duration::from_secs(10);

/// Digest and platforms of an image in its registry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResolvedImage {
    /// Digest of the image index, or of the manifest if there is no index.
    pub digest: String,
    /// Platforms of the image, with the names from the registry; empty if unknown.
    pub platforms: Vec<Platform>,
    /// The entries of the index, or the only manifest; empty if unknown.
    pub manifests: Vec<v1::PlatformManifest>,
    /// Media type of the document with the digest; empty if unknown.
    pub media_type: String,
    /// Bytes of that document; 0 if unknown.
    pub size_bytes: u64,
    /// A node has loaded or built the image, and the digest is that of its manifest.
    pub is_loaded: bool,
    /// Host name of the worker that has chosen the digest of the tag; else empty.
    pub worker: String,
}

/// When to look up the digest of a service's image.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ResolveImage {
    /// At each deployment.
    #[default]
    Always,
    /// Only if the image in the compose file differs from that of the stored service.
    Changed,
    /// Never.
    Never,
}

impl FromStr for ResolveImage {
    type Err = InvalidResolveImage;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "always" => Ok(Self::Always),
            "changed" => Ok(Self::Changed),
            "never" => Ok(Self::Never),
            _ => Err(InvalidResolveImage),
        }
    }
}

/// A text that is not a [`ResolveImage`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("one of always, changed, never")]
pub struct InvalidResolveImage;

impl Client {
    /// Looks up the present digest of an image in its registry, through the node. `auth` is as in
    /// [`Self::pull_image`]. The registry is not asked if the node has loaded or built the
    /// image. A manager also finds such an image on other nodes.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the message of the registry, or after 3 s without an answer.
    pub fn resolve_image<'a>(
        &'a self,
        reference: &'a str,
        auth: &'a Sensitive,
    ) -> BoxFuture<'a, Result<ResolvedImage, ClientError>> {
        Box::pin(async move {
            let registry_auth = Some(auth.into());
            let request = v1::ResolveRequest { reference: reference.to_owned(), registry_auth };
            // Do not repeat the call if the registry does not answer.
            let mut store = self.image_store();
            let answer = self.read_once(store.resolve(request), RESOLVE_DEADLINE).await?;
            let platforms: Result<_, _> =
                answer.platforms.into_iter().map(Platform::try_from).collect();
            let platforms = platforms.map_err(|error| self.unreadable(error))?;
            Ok(ResolvedImage {
                digest: answer.digest,
                platforms,
                manifests: answer.manifests,
                media_type: answer.media_type,
                size_bytes: answer.size_bytes,
                is_loaded: answer.is_loaded,
                worker: answer.worker,
            })
        })
    }

    /// Adds the present digest of the tag to the image in `spec`, and records the platforms of the
    /// image. `stored` is the present service when a stack is deployed, and `None` for any other
    /// change.
    ///
    /// Returns a warning if the lookup fails. The service then keeps its digest; without one, each node
    /// pulls the tag. Also returns a warning if the registry needs `auth`, and the nodes get no
    /// login. So `spec` must already have the login that the nodes are to get.
    ///
    /// # Errors
    ///
    /// For example [`ClientError::Unreachable`] if the node does not answer.
    pub fn pin_image<'a>(
        &'a self,
        spec: &'a mut ServiceSpec,
        stored: Option<&'a ServiceSpec>,
        when: ResolveImage,
        auth: &'a Sensitive,
    ) -> BoxFuture<'a, Result<Option<String>, ClientError>> {
        Box::pin(async move {
            let Some(image) = named(spec) else { return Ok(None) };
            set(spec, image.to_string(), Vec::new());
            let same =
                stored.filter(|stored| when != ResolveImage::Always && may_keep(spec, stored));
            if let Some((stored, container)) = same.and_then(|it| Some((it, it.task.container()?)))
            {
                set(spec, container.image.clone(), stored.task.placement.platforms.clone());
                return Ok(None);
            }
            if when == ResolveImage::Never {
                return Ok(None);
            }
            match self.resolve_image(&image.to_string(), auth).await {
                Ok(resolved) => self.pin_resolved(spec, &image, resolved, auth).await,
                Err(ClientError::Refused(status)) => {
                    let rows = self.services(Consistency::Linearizable).await?.value;
                    let services = Vec::from_iter(rows.iter().map(|row| &row.service.spec));
                    match digest_source(spec, &services) {
                        Some(source) => Ok(Some(take_digest(spec, source, &status))),
                        None => not_resolved(spec, &image, &status).map(Some),
                    }
                }
                Err(error) => Err(error),
            }
        })
    }

    /// For an update by a client of Docker's API, which sends the bare tag after a failed lookup. If the
    /// node cannot look the tag up either, `spec` keeps the digest of `present`. Returns the warning then.
    pub fn keep_digest<'a>(
        &'a self,
        spec: &'a mut ServiceSpec,
        present: &'a ServiceSpec,
    ) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let source = digest_source(spec, &[present])?;
            let auth = &spec.task.container()?.pull.registry_auth;
            let resolved = self.resolve_image(spec.image(), auth).await;
            let Err(ClientError::Refused(status)) = resolved else { return None };
            Some(take_digest(spec, source, &status))
        })
    }

    /// The images of services that too few nodes have, and why.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] on a worker.
    pub fn image_copies(&self) -> BoxFuture<'_, Result<Vec<v1::ImageCopies>, ClientError>> {
        Box::pin(async move {
            let mut store = self.image_store();
            let call = store.list_copies(v1::ListCopiesRequest {});
            Ok(self.read_once(call, RESOLVE_DEADLINE).await?.images)
        })
    }

    /// Gives `spec` the result of a lookup. Returns a warning if the nodes may not get that image.
    async fn pin_resolved(
        &self,
        spec: &mut ServiceSpec,
        image: &ImageRef,
        resolved: ResolvedImage,
        auth: &Sensitive,
    ) -> Result<Option<String>, ClientError> {
        let ResolvedImage { digest, platforms, is_loaded, worker, .. } = resolved;
        set(spec, pinned(image, &digest), schedulable(platforms));
        if is_loaded || !worker.is_empty() {
            return Ok((!worker.is_empty()).then(|| format!(
                "image {image} was not found in a registry: the service gets the build of node {worker}"
            )));
        }
        let is_missing = self.lacks_login(spec, image, auth).await?;
        Ok(is_missing.then(|| {
            format!(
                "image {image} needs a login, and no credentials are sent to the nodes: \
                 run the command again with --with-registry-auth"
            )
        }))
    }

    /// True if the registry has shown the image only because of `auth`, and the nodes get no login.
    async fn lacks_login(
        &self,
        spec: &ServiceSpec,
        image: &ImageRef,
        auth: &Sensitive,
    ) -> Result<bool, ClientError> {
        let is_sent =
            spec.task.container().is_some_and(|it| !it.pull.registry_auth.expose().is_empty());
        if is_sent || auth.expose().is_empty() {
            return Ok(false);
        }
        let anonymous = self.resolve_image(&image.to_string(), &Sensitive::default()).await;
        // Some registries hide a private repository.
        let is_private = matches!(&anonymous, Err(ClientError::Refused(status))
            if matches!(status.code(), Code::PermissionDenied | Code::NotFound));
        if !is_private {
            return Ok(false);
        }
        // The managers keep the login of a service while its image stays in that registry.
        let rows = self.services(Consistency::Linearizable).await?.value;
        Ok(!rows.iter().any(|row| {
            let stored = &row.service.spec;
            row.has_registry_auth
                && stored.annotations.name == spec.annotations.name
                && named(stored).is_some_and(|it| it.domain() == image.domain())
        }))
    }
}

/// The stored spec that supplies the digest for the tag of `spec`: the same service, or for a new service a
/// build of its stack. A deployer may have chosen either, so a service that gains host access inherits no
/// digest. Nor does a new sidecar, which has its primary's host access.
fn digest_source<'s>(spec: &ServiceSpec, services: &[&'s ServiceSpec]) -> Option<&'s ServiceSpec> {
    let image = named(spec).filter(|it| it.digest().is_none())?;
    let stack = spec.annotations.stack();
    let has_digest = |stored: &ServiceSpec| {
        stored.annotations.stack() == stack
            && named(stored).is_some_and(|it| {
                it.digest().is_some()
                    && (it.repository(), it.tag()) == (image.repository(), image.tag())
            })
    };
    let mut services = services.iter().copied();
    if let Some(own) = services.clone().find(|it| it.annotations.name == spec.annotations.name) {
        return (has_digest(own) && !gains_host_access(own, spec)).then_some(own);
    }
    if stack.is_empty() || !service_host_access(spec).is_empty() || spec.task.primary().is_some() {
        return None;
    }
    services.find(|it| has_digest(it) && it.build_digest().is_some())
}

/// Gives `spec` the image of `source`, and returns the warning.
fn take_digest(spec: &mut ServiceSpec, source: &ServiceSpec, failure: &Status) -> String {
    let warning = format!(
        "cannot look up image {}: {}; using the current digest of service {}, which may be an old build",
        spec.image(),
        failure.message(),
        source.annotations.name
    );
    set(spec, source.image().to_owned(), source.task.placement.platforms.clone());
    warning
}

/// The warning about an image whose digest the registry did not give.
///
/// # Errors
///
/// When the registry has no such image, limits requests for a tag that no node has, or refuses the login that the
/// nodes would get. The release would then fail halfway, and its tasks would later follow the tag.
fn not_resolved(
    spec: &ServiceSpec,
    image: &ImageRef,
    status: &Status,
) -> Result<String, ClientError> {
    let why = status.message();
    let is_tag = image.digest().is_none();
    let advice = match status.code() {
        Code::NotFound => Some("no node has it either: check its name, or deploy it"),
        Code::ResourceExhausted if is_tag => Some("if other nodes can pull it, deploy it"),
        Code::PermissionDenied if is_tag && spec.has_login() => {
            Some("check its name, and renew your login with `swarm login`; or deploy it")
        }
        _ => None,
    };
    if let Some(advice) = advice {
        let why = format!(
            "image {image}: {why}; {advice} without looking it up (--no-resolve-image, for stacks \
             --resolve-image never)"
        );
        return Err(ClientError::Refused(Box::new(Status::new(status.code(), why))));
    }
    Ok(format!(
        "image {image} could not be accessed on a registry to record its digest. Each node will access \
         {image} independently, possibly leading to different nodes running different versions of the \
         image. ({why})"
    ))
}

/// The image of a service; `None` without one, or if the managers will reject its name.
fn named(spec: &ServiceSpec) -> Option<ImageRef> {
    spec.task.container()?.image.parse().ok()
}

fn container(spec: &mut ServiceSpec) -> Option<&mut ContainerSpec> {
    match &mut spec.task.runtime {
        TaskRuntime::Container(container) => Some(container),
        _ => None,
    }
}

fn set(spec: &mut ServiceSpec, image: String, platforms: Vec<Platform>) {
    if let Some(container) = container(spec) {
        container.image = image;
        spec.task.placement.platforms = platforms;
    }
}

/// Whether `spec` may keep the image of `stored`: both have the same image in the compose file, and the same
/// build. A service that gets host access keeps none.
fn may_keep(spec: &ServiceSpec, stored: &ServiceSpec) -> bool {
    let label = |it: &ServiceSpec| it.annotations.labels.get(IMAGE_LABEL).cloned();
    label(spec).is_some()
        && label(spec) == label(stored)
        && spec.build_digest() == stored.build_digest()
        && !gains_host_access(stored, spec)
}

/// The image with its tag and digest. An image that already has a digest does not change.
fn pinned(image: &ImageRef, digest: &str) -> String {
    if image.digest().is_some() { image.to_string() } else { format!("{image}@{digest}") }
}

/// Platforms in the form of the scheduler.
///
/// Attestations in an index have the platform `unknown/unknown`, and are ignored. Nodes with 32-bit
/// ARM report `armv7l` or `armv6l`, while images have `arm`. As in Docker, such an image fits any
/// architecture.
fn schedulable(platforms: Vec<Platform>) -> Vec<Platform> {
    let mut unique: Vec<Platform> = Vec::new();
    for mut platform in platforms {
        if platform.architecture.eq_ignore_ascii_case("arm") {
            platform.architecture.clear();
        }
        if platform.os != "unknown" && !unique.contains(&platform) {
            unique.push(platform);
        }
    }
    unique
}

#[cfg(test)]
mod tests;
