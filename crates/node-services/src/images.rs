//! `Images`: the node's image store, backed by the runtime.

mod load;
mod remove;

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use swarm_proto::v1::images_server::Images;
use swarm_proto::{RefusalCode, v1};
use swarm_runtime::{
    Auth, Error, Image, Phase, Platform, Progress, Pushed, RegistryError, Removed,
};
use swarm_types::text::with_causes;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_util::io::ReaderStream;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::builds::service as builds;
use crate::{LocalNode, cluster_images};
use load::{header, load};

/// How long the next piece of an archive may take to come.
pub(crate) const PIECE_DEADLINE: Duration = Duration::from_secs(60);
/// Bytes of an archive per message.
const CHUNK: usize = 64 << 10;
/// Steps of a pull or push that wait for a slow reader.
const PROGRESS: usize = 256;

/// The node's image store.
#[derive(Debug)]
pub(crate) struct Store(pub(crate) LocalNode);

impl Images for Store {
    async fn load(
        &self,
        request: Request<Streaming<v1::LoadRequest>>,
    ) -> Result<Response<v1::LoadResponse>, Status> {
        let owner = crate::tasks::permits::owner(&request);
        let mut parts = request.into_inner();
        let header = header(&mut parts).await?;
        load(&self.0.runtime, &header, parts, &owner).await.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<v1::ListImagesRequest>,
    ) -> Result<Response<v1::ListImagesResponse>, Status> {
        let images = self.0.runtime.images().await.map_err(|error| refused(&error))?;
        let containers = if request.into_inner().count_containers {
            self.0.runtime.containers().await.map_err(|error| refused(&error))?
        } else {
            Vec::new()
        };
        let counted = |image: Image| {
            let made = containers.iter().filter(|it| it.image_id == image.digest).count();
            // A stopped builder has no container, but its image is in use.
            let made = made.max(self.0.builders.uses_image(&image.name).into());
            v1::Image { containers: u32::try_from(made).unwrap_or(u32::MAX), ..to_proto(image) }
        };
        let images = images.into_iter().map(counted).collect();
        Ok(Response::new(v1::ListImagesResponse { images }))
    }

    type PullStream = BoxStream<'static, Result<v1::PullResponse, Status>>;

    async fn pull(
        &self,
        request: Request<v1::PullRequest>,
    ) -> Result<Response<Self::PullStream>, Status> {
        use v1::pull_response::What;
        let v1::PullRequest { reference, registry_auth, platform } = request.into_inner();
        let platform: Platform = platform.parse().map_err(Status::invalid_argument)?;
        let auth = login(registry_auth.as_ref())?;
        let runtime = self.0.runtime.clone();
        let answer = |what| v1::PullResponse { what: Some(what) };
        Ok(Response::new(transfer(|sender| async move {
            let listener = |progress: &Progress| {
                // A slow reader misses progress messages, never the result.
                let _ = sender.try_send(answer(What::Progress(step(progress))));
            };
            let pulled = runtime.pull_for(&platform, &reference, &auth, listener).await;
            let image = pulled.map_err(|error| refused(&error))?;
            Ok(answer(What::Image(to_proto(image))))
        })))
    }

    type PushStream = BoxStream<'static, Result<v1::PushResponse, Status>>;

    async fn push(
        &self,
        request: Request<v1::PushRequest>,
    ) -> Result<Response<Self::PushStream>, Status> {
        use v1::push_response::What;
        let v1::PushRequest { reference, registry_auth } = request.into_inner();
        let auth = login(registry_auth.as_ref())?;
        let runtime = self.0.runtime.clone();
        let answer = |what| v1::PushResponse { what: Some(what) };
        Ok(Response::new(transfer(|sender| async move {
            let listener = |progress: &Progress| {
                let _ = sender.try_send(answer(What::Progress(step(progress))));
            };
            let pushed = runtime.push(&reference, &auth, listener).await;
            let Pushed { digest, size } = pushed.map_err(|error| refused(&error))?;
            Ok(answer(What::Image(v1::PushedImage { digest, size_bytes: size })))
        })))
    }

    async fn resolve(
        &self,
        request: Request<v1::ResolveRequest>,
    ) -> Result<Response<v1::ResolveResponse>, Status> {
        let v1::ResolveRequest { reference, registry_auth } = request.into_inner();
        let auth = login(registry_auth.as_ref())?;
        let loaded = cluster_images::loaded_here(&self.0.runtime, &reference).await;
        if let Some(loaded) = loaded.map_err(|error| refused(&error))? {
            return Ok(Response::new(loaded));
        }
        let resolved = self.0.runtime.resolve(&reference, &auth).await;
        if let Err(Error::Registry(refusal)) = &resolved
            && let Some(found) = cluster_images::on_any_node(&self.0, &reference, refusal).await
        {
            return Ok(Response::new(found));
        }
        if let Err(Error::Registry(limit @ RegistryError::RateLimited { .. })) = &resolved
            && cluster_images::is_on_no_node(&self.0, &reference).await
        {
            return Err(Status::resource_exhausted(limit.to_string()));
        }
        let answer = resolved.map_err(|error| refused(&error))?.map(|resolved| {
            let platforms = resolved.platforms.iter().map(Into::into).collect();
            let manifests = resolved.manifests.into_iter().map(|(platform, digest)| {
                v1::PlatformManifest { platform: platform.as_ref().map(Into::into), digest }
            });
            v1::ResolveResponse {
                digest: resolved.digest,
                platforms,
                manifests: manifests.collect(),
                media_type: resolved.media_type,
                size_bytes: resolved.size,
                ..v1::ResolveResponse::default()
            }
        });
        let moved = || Status::unavailable("the image was loaded during the lookup: try again");
        answer.map(Response::new).ok_or_else(moved)
    }

    async fn list_copies(
        &self,
        _: Request<v1::ListCopiesRequest>,
    ) -> Result<Response<v1::ListCopiesResponse>, Status> {
        Ok(Response::new(v1::ListCopiesResponse { images: cluster_images::copies(&self.0).await? }))
    }

    async fn inspect(
        &self,
        request: Request<v1::InspectImageRequest>,
    ) -> Result<Response<v1::InspectImageResponse>, Status> {
        let runtime = &self.0.runtime;
        let reference = request.into_inner().reference;
        let document = runtime.image_document(&reference).await.map_err(|error| refused(&error))?;
        let tagged_at = runtime.tagged_at(&reference).await.map_err(|error| refused(&error))?;
        let tagged_at_ns = tagged_at.map(|at| at.0);
        Ok(Response::new(v1::InspectImageResponse { document, tagged_at_ns }))
    }

    async fn list_tags(
        &self,
        request: Request<v1::ListTagsRequest>,
    ) -> Result<Response<v1::ListTagsResponse>, Status> {
        let v1::ListTagsRequest { repository, registry_auth } = request.into_inner();
        let auth = login(registry_auth.as_ref())?;
        let tags =
            self.0.runtime.tags(&repository, &auth).await.map_err(|error| refused(&error))?;
        Ok(Response::new(v1::ListTagsResponse { tags }))
    }

    type SaveStream = BoxStream<'static, Result<v1::SaveImagesResponse, Status>>;

    async fn save(
        &self,
        request: Request<v1::SaveImagesRequest>,
    ) -> Result<Response<Self::SaveStream>, Status> {
        let archive = self.0.runtime.archive_of(&request.into_inner().references).await;
        let archive = archive.map_err(|error| refused(&error))?;
        let (writer, reader) = tokio::io::duplex(CHUNK);
        let chunks = ReaderStream::with_capacity(reader, CHUNK).map(|chunk| {
            let chunk = chunk.map_err(|error| Status::internal(error.to_string()))?.to_vec();
            Ok(v1::SaveImagesResponse { chunk })
        });
        // Writing is part of the answer, so it ends when the caller hangs up.
        let written = futures::stream::once(archive.write(writer));
        let failure = written.filter_map(|written| Some(Err(refused(&written.err()?))));
        Ok(Response::new(Box::pin(futures::stream::select(chunks, failure))))
    }

    async fn tag(
        &self,
        request: Request<v1::TagImageRequest>,
    ) -> Result<Response<v1::TagImageResponse>, Status> {
        let v1::TagImageRequest { reference, name } = request.into_inner();
        let tagged = self.0.runtime.tag_image(&reference, &name).await;
        tagged.map_err(|error| refused(&error))?;
        Ok(Response::new(v1::TagImageResponse {}))
    }

    async fn login(
        &self,
        request: Request<v1::LoginRequest>,
    ) -> Result<Response<v1::LoginResponse>, Status> {
        let v1::LoginRequest { registry, registry_auth } = request.into_inner();
        let auth = login(registry_auth.as_ref())?;
        let result = self.0.runtime.login(&registry, &auth).await;
        result.map_err(|error| refused(&error))?;
        Ok(Response::new(v1::LoginResponse {}))
    }

    type BuildStream = builds::Answers<v1::BuildResponse>;

    async fn build(
        &self,
        request: Request<Streaming<v1::BuildRequest>>,
    ) -> Result<Response<Self::BuildStream>, Status> {
        builds::build(&self.0.builders, request).await
    }

    async fn build_info(
        &self,
        _: Request<v1::BuildInfoRequest>,
    ) -> Result<Response<v1::BuildInfoResponse>, Status> {
        // The gate fills in the refusal.
        let platform = Platform::here().to_string();
        Ok(Response::new(v1::BuildInfoResponse { platform, refusal: String::new() }))
    }

    type ConnectBuilderStream = builds::Answers<v1::BuilderBytes>;

    async fn connect_builder(
        &self,
        request: Request<Streaming<v1::BuilderBytes>>,
    ) -> Result<Response<Self::ConnectBuilderStream>, Status> {
        builds::connect(&self.0.builders, request.into_inner()).await
    }

    async fn build_cache(
        &self,
        request: Request<v1::BuildCacheRequest>,
    ) -> Result<Response<v1::BuildCacheResponse>, Status> {
        builds::cache(&self.0.builders, request.into_inner()).await
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveImageRequest>,
    ) -> Result<Response<v1::RemoveImageResponse>, Status> {
        let request = request.into_inner();
        let Removed { untagged, deleted, freed } =
            remove::remove(&self.0, &request.reference, request.removal()).await?;
        Ok(Response::new(v1::RemoveImageResponse { untagged, deleted, freed_bytes: freed }))
    }
}

/// Credentials of a request, none when it has none.
pub(crate) fn login(header: Option<&v1::Sensitive>) -> Result<Auth, Status> {
    let header = header.map_or(b"".as_slice(), |header| &header.value);
    Auth::from_header(header).map_err(|error| refused(&error.into()))
}

/// A pull or push that goes on as long as its caller reads.
struct Transfer<T> {
    progress: mpsc::Receiver<T>,
    end: Option<BoxFuture<'static, Result<T, Status>>>,
}

/// Streams the progress of a transfer, followed by its result. The stream drives the transfer, so the
/// transfer ends when the caller disconnects.
fn transfer<T, F>(begin: impl FnOnce(mpsc::Sender<T>) -> F) -> BoxStream<'static, Result<T, Status>>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Status>> + Send + 'static,
{
    let (sender, progress) = mpsc::channel(PROGRESS);
    let transfer = Transfer { progress, end: Some(Box::pin(begin(sender))) };
    Box::pin(futures::stream::unfold(transfer, |mut transfer| async move {
        let end = transfer.end.as_mut()?;
        let message = tokio::select! {
            biased;
            Some(progress) = transfer.progress.recv() => Ok(progress),
            ended = end => {
                transfer.end = None;
                ended
            }
        };
        Some((message, transfer))
    }))
}

fn step(progress: &Progress) -> v1::PullProgress {
    use v1::pull_progress::Phase as ProtoPhase;
    let phase = match progress.phase {
        Phase::Waiting => ProtoPhase::Waiting,
        Phase::Downloading => ProtoPhase::Downloading,
        Phase::Downloaded => ProtoPhase::Downloaded,
        Phase::Unpacking => ProtoPhase::Unpacking,
        Phase::Done => ProtoPhase::Done,
        Phase::Present => ProtoPhase::Present,
        Phase::Uploading => ProtoPhase::Uploading,
        Phase::Uploaded => ProtoPhase::Uploaded,
        Phase::Mounted => ProtoPhase::Mounted,
    };
    v1::PullProgress {
        digest: progress.digest.clone(),
        phase: phase.into(),
        done_bytes: progress.done,
        total_bytes: progress.total,
    }
}

fn to_proto(image: Image) -> v1::Image {
    let created = image.created.and_then(|at| i64::try_from(at.as_nanosecond()).ok());
    let layer = |(digest, size_bytes)| v1::ImageLayer { digest, size_bytes };
    v1::Image {
        name: image.name,
        digest: image.digest,
        size_bytes: image.size,
        created_at_ns: created,
        repo_digests: image.repo_digest.into_iter().collect(),
        labels: image.config.labels.into_iter().collect(),
        containers: 0,
        layers: image.layers.into_iter().map(layer).collect(),
    }
}

pub(crate) fn refused(error: &Error) -> Status {
    let status = Status::new(code(error), with_causes(error));
    match error {
        Error::Registry(RegistryError::Denied { .. }) => RefusalCode::RegistryDenied.on(status),
        _ => status,
    }
}

fn code(error: &Error) -> Code {
    match error {
        Error::BadArchive(_) | Error::BadReference { .. } => Code::InvalidArgument,
        Error::ImageMissing { .. } => Code::NotFound,
        Error::ImageUsed { .. } | Error::DiskFull(_) => Code::FailedPrecondition,
        Error::Unavailable { .. } => Code::Unavailable,
        Error::Registry(refusal) => match refusal {
            RegistryError::NotFound { .. } => Code::NotFound,
            RegistryError::Denied { .. } => Code::PermissionDenied,
            RegistryError::Credentials(_) => Code::InvalidArgument,
            refusal if refusal.is_transient() => Code::Unavailable,
            _ => Code::FailedPrecondition,
        },
        _ => Code::Internal,
    }
}

#[cfg(test)]
mod tests {
    use swarm_runtime::BadArchive;

    use super::*;

    #[test]
    fn error_names_cause_once() {
        let junk: Error = BadArchive::NotImage.into();
        let denied = RegistryError::Denied {
            host: "https://r.io".into(),
            what: "web".into(),
            why: "log in first".into(),
        };

        let junk = refused(&junk);
        let denied = refused(&denied.into());

        let expected = "bad image archive: holds neither an OCI layout nor a docker archive";
        assert_eq!((junk.code(), junk.message()), (Code::InvalidArgument, expected));
        let expected = "https://r.io denies web: log in first";
        assert_eq!((denied.code(), denied.message()), (Code::PermissionDenied, expected));
    }
}
