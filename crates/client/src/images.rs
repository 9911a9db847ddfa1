//! The images of the node behind the socket.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_proto::v1;
pub use swarm_proto::v1::ImageRemoval;
use swarm_proto::v1::images_client::ImagesClient;
use swarm_proto::v1::{PullProgress, PushedImage};
use swarm_types::Sensitive;
use swarm_types::image::NAMELESS;
use tokio::io::AsyncRead;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use v1::load_request::{Header, Import, OmittedMember, Part};

use crate::retry::{call, read};
use crate::tar::{Tar, download, upload};
use crate::transport::{Transport, finish};
use crate::{CALL_DEADLINE, Client, ClientError};

/// An image of the node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Image {
    /// Full reference.
    pub name: String,
    /// Digest of its manifest, `sha256:...`.
    pub digest: String,
    /// Size of its content in bytes, as stored.
    pub size_bytes: u64,
    /// When it was built, in nanoseconds since the Unix epoch; `None` if unknown.
    pub created_at_ns: Option<i64>,
    /// References with the digest, `REPOSITORY@sha256:...`. A registry always returns the same
    /// image for them.
    pub repo_digests: Vec<String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Number of its containers, running or not; 0 if they were not counted.
    pub containers: u32,
    /// Its layers, bottom first.
    pub layers: Vec<v1::ImageLayer>,
}

impl Image {
    /// Whether [`Self::name`] has a tag. Other names end with a digest.
    #[must_use]
    pub fn has_tag(&self) -> bool {
        !self.name.contains('@')
    }

    /// Whether the name has a repository. An image without one is only known by its digest.
    #[must_use]
    pub fn has_repository(&self) -> bool {
        self.name.split_once('@').is_none_or(|(repository, _)| repository != NAMELESS)
    }

    /// Whether the image is dangling: none of `images`, which are all images of the node, gives it
    /// a tag. Services leave dangling images behind, because they pull by digest.
    #[must_use]
    pub fn is_untagged(&self, images: &[Self]) -> bool {
        !images.iter().any(|it| it.digest == self.digest && it.has_tag())
    }
}

impl From<v1::Image> for Image {
    fn from(image: v1::Image) -> Self {
        Self {
            name: image.name,
            digest: image.digest,
            size_bytes: image.size_bytes,
            created_at_ns: image.created_at_ns,
            repo_digests: image.repo_digests,
            labels: image.labels.into_iter().collect(),
            containers: image.containers,
            layers: image.layers,
        }
    }
}

/// Names and digests that were removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemovedImage {
    /// Removed names.
    pub untagged: Vec<String>,
    /// Digests whose content was removed.
    pub deleted: Vec<String>,
    /// Freed disk space in bytes.
    pub freed_bytes: u64,
}

impl Client {
    pub(crate) fn image_store(&self) -> ImagesClient<Transport> {
        ImagesClient::new(self.channel.clone()).max_decoding_message_size(crate::MAX_ANSWER)
    }

    pub(crate) fn direct_image_store(&self) -> ImagesClient<Transport> {
        ImagesClient::new(self.direct.clone()).max_decoding_message_size(crate::MAX_ANSWER)
    }

    /// Loads the images in a tar archive, which has the format docker-archive or OCI layout. If the
    /// archive has a single image, `name` replaces its name. The images of a deployer get no tags:
    /// their names are `REPOSITORY@DIGEST`.
    ///
    /// An archive may be large, so the call has no deadline of its own. The daemon aborts it if no
    /// data arrives for a while.
    ///
    /// # Errors
    ///
    /// [`ClientError::Archive`] if the source fails. [`ClientError::Refused`] if the archive is
    /// damaged or has another format. The node keeps no image then.
    pub async fn load_images(
        &self,
        source: impl AsyncRead + Send + Unpin,
        name: Option<&str>,
    ) -> Result<Vec<Image>, ClientError> {
        self.load_images_without(source, name, Vec::new()).await
    }

    /// As [`Self::load_images`] for a deployer: the node names the image `REPOSITORY@DIGEST`, with the
    /// digest that it computes.
    ///
    /// # Errors
    ///
    /// As [`Self::load_images`].
    pub async fn load_image_by_digest(
        &self,
        source: impl AsyncRead + Send + Unpin,
        name: &str,
    ) -> Result<Vec<Image>, ClientError> {
        let mut store = self.direct_image_store();
        let header = Header { by_digest: true, ..header(Some(name)) };
        let load = |parts| async move { Ok(store.load(parts).await?.into_inner().images) };
        self.send_archive(source, header, load).await
    }

    /// Makes an image of a tar of files, compressed or not.
    ///
    /// # Errors
    ///
    /// As [`Self::load_images`].
    pub async fn import_image(
        &self,
        source: impl AsyncRead + Send + Unpin,
        name: Option<&str>,
        import: Import,
    ) -> Result<Image, ClientError> {
        let mut store = self.direct_image_store();
        let header = Header { import: Some(import), ..header(name) };
        let load = |parts| async move { Ok(store.load(parts).await?.into_inner().images) };
        let lost = || ClientError::of(&self.target, Status::data_loss("the import made no image"));
        self.send_archive(source, header, load).await?.pop().ok_or_else(lost)
    }

    /// As [`Self::load_images`], for an uncompressed archive that lacks the members `omitted`. The node takes
    /// them from its own layers.
    ///
    /// # Errors
    ///
    /// As [`Self::load_images`]; also if the node no longer has such a layer.
    pub async fn load_images_without(
        &self,
        source: impl AsyncRead + Send + Unpin,
        name: Option<&str>,
        omitted: Vec<OmittedMember>,
    ) -> Result<Vec<Image>, ClientError> {
        let mut store = self.direct_image_store();
        let header = Header { omitted, ..header(name) };
        let load = |parts| async move { Ok(store.load(parts).await?.into_inner().images) };
        self.send_archive(source, header, load).await
    }

    /// Sends an archive to the call that takes its parts.
    async fn send_archive<F>(
        &self,
        source: impl AsyncRead + Send + Unpin,
        header: Header,
        load: impl FnOnce(ReceiverStream<v1::LoadRequest>) -> F,
    ) -> Result<Vec<Image>, ClientError>
    where
        F: Future<Output = Result<Vec<v1::Image>, Status>>,
    {
        let message = |part| v1::LoadRequest { part: Some(part) };
        let chunk = move |bytes| message(Part::Chunk(bytes));
        let images = upload(source, message(Part::Header(header)), chunk, load).await;
        let images = images.map_err(ClientError::Archive)?;
        let images = images.map_err(|status| ClientError::of(&self.target, status))?;
        Ok(images.into_iter().map(Image::from).collect())
    }

    /// Makes the node pull an image from its registry. `auth` has the format of Docker's header
    /// X-Registry-Auth, and may be empty. An empty `platform` means that of the node. `progress`
    /// receives each step. Dropping the future stops the pull, and a later pull reuses the downloaded
    /// parts.
    ///
    /// The call has no deadline of its own, but the daemon aborts it if the registry stops
    /// answering.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the message of the registry or the daemon.
    pub async fn pull_image(
        &self,
        reference: &str,
        platform: &str,
        auth: &Sensitive,
        mut progress: impl FnMut(PullProgress),
    ) -> Result<Image, ClientError> {
        use v1::pull_response::What;
        let failed = |status| ClientError::of(&self.target, status);
        let registry_auth = Some(auth.into());
        let reference = reference.to_owned();
        let platform = platform.to_owned();
        let request = v1::PullRequest { reference, registry_auth, platform };
        let mut answers = self.image_store().pull(request).await.map_err(failed)?.into_inner();
        while let Some(answer) = answers.message().await.map_err(failed)? {
            match answer.what {
                Some(What::Image(image)) => {
                    finish(&mut answers).await;
                    return Ok(image.into());
                }
                Some(What::Progress(step)) => progress(step),
                None => {}
            }
        }
        Err(failed(Status::data_loss("the pull ended without an image")))
    }

    /// Makes the node upload an image to its registry. `auth`, `progress` and deadlines are as in
    /// [`Self::pull_image`].
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the message of the registry or the daemon.
    pub async fn push_image(
        &self,
        reference: &str,
        auth: &Sensitive,
        mut progress: impl FnMut(PullProgress),
    ) -> Result<PushedImage, ClientError> {
        use v1::push_response::What;
        let failed = |status| ClientError::of(&self.target, status);
        let registry_auth = Some(auth.into());
        let request = v1::PushRequest { reference: reference.to_owned(), registry_auth };
        let mut answers = self.image_store().push(request).await.map_err(failed)?.into_inner();
        while let Some(answer) = answers.message().await.map_err(failed)? {
            match answer.what {
                Some(What::Image(image)) => {
                    finish(&mut answers).await;
                    return Ok(image);
                }
                Some(What::Progress(step)) => progress(step),
                None => {}
            }
        }
        Err(failed(Status::data_loss("the push ended without a digest")))
    }

    /// The configuration of an image: the OCI document in JSON. `reference` is a name, or the start
    /// of a digest.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node does not have the image.
    pub fn image_document<'a>(
        &'a self,
        reference: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, ClientError>> {
        Box::pin(async move { Ok(self.inspect_image(reference).await?.document) })
    }

    /// As [`Self::image_document`], with the time of the image's last tag.
    ///
    /// # Errors
    ///
    /// As [`Self::image_document`].
    pub async fn inspect_image(
        &self,
        reference: &str,
    ) -> Result<v1::InspectImageResponse, ClientError> {
        let request = v1::InspectImageRequest { reference: reference.to_owned() };
        let answer = read!(self.image_store().inspect(request))?;
        Ok(answer)
    }

    /// Makes the node ask a registry for the tags of a repository. `auth` is as in [`Self::pull_image`].
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the message of the registry.
    pub async fn image_tags(
        &self,
        repository: &str,
        auth: &Sensitive,
    ) -> Result<Vec<String>, ClientError> {
        let request = v1::ListTagsRequest {
            repository: repository.to_owned(),
            registry_auth: Some(auth.into()),
        };
        let mut store = self.image_store();
        Ok(self.read_once(store.list_tags(request), CALL_DEADLINE).await?.tags)
    }

    /// Adds a name to an image. If another image has this name, it loses it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node does not have the image, or if `name` is invalid.
    pub fn tag_image<'a>(
        &'a self,
        reference: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request =
                v1::TagImageRequest { reference: reference.to_owned(), name: name.to_owned() };
            call!(self.image_store().tag(request))?;
            Ok(())
        })
    }

    /// Exports images of the node, as [`Self::load_images`] and `docker load` take them. `references` are names, or starts of digests.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node does not have all of them.
    pub fn save_images<'a>(
        &'a self,
        references: &'a [String],
    ) -> BoxFuture<'a, Result<Tar, ClientError>> {
        Box::pin(async move {
            let request = v1::SaveImagesRequest { references: references.to_vec() };
            let mut store = self.direct_image_store();
            let stream = self.read_once(store.save(request), CALL_DEADLINE).await?;
            Ok(download(stream, &self.target, |message| message.chunk))
        })
    }

    /// Makes the node check credentials at a registry, which is `HOST[:PORT]` or `docker.io`.
    /// `auth` is as in [`Self::pull_image`].
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the message of the registry.
    pub fn login<'a>(
        &'a self,
        registry: &'a str,
        auth: &'a Sensitive,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = v1::LoginRequest {
                registry: registry.to_owned(),
                registry_auth: Some(auth.into()),
            };
            // Do not repeat the call if the registry does not answer.
            let mut store = self.image_store();
            self.call_once(store.login(request), CALL_DEADLINE).await?;
            Ok(())
        })
    }

    /// Removes a name of an image. `reference` is that name, or the start of the image's digest.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the image does not exist, or if `removal` protects it.
    pub fn remove_image<'a>(
        &'a self,
        reference: &'a str,
        removal: ImageRemoval,
    ) -> BoxFuture<'a, Result<RemovedImage, ClientError>> {
        Box::pin(async move {
            let removal = removal.into();
            let request = v1::RemoveImageRequest { reference: reference.to_owned(), removal };
            let answer = call!(self.image_store().remove(request))?;
            let v1::RemoveImageResponse { untagged, deleted, freed_bytes } = answer;
            Ok(RemovedImage { untagged, deleted, freed_bytes })
        })
    }

    /// The images of the node, without the number of their containers.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if containerd does not answer.
    pub fn images(&self) -> BoxFuture<'_, Result<Vec<Image>, ClientError>> {
        Box::pin(async move {
            self.list_images(v1::ListImagesRequest { count_containers: false }).await
        })
    }

    /// As [`Self::images`], with the number of their containers.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if containerd does not answer.
    pub fn images_with_containers(&self) -> BoxFuture<'_, Result<Vec<Image>, ClientError>> {
        Box::pin(
            async move { self.list_images(v1::ListImagesRequest { count_containers: true }).await },
        )
    }

    async fn list_images(&self, request: v1::ListImagesRequest) -> Result<Vec<Image>, ClientError> {
        let answer = read!(self.direct_image_store().list(request))?;
        Ok(answer.images.into_iter().map(Image::from).collect())
    }
}

fn header(name: Option<&str>) -> Header {
    Header { name: name.unwrap_or_default().to_owned(), ..Header::default() }
}
