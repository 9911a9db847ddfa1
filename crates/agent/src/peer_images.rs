//! Gets images from other nodes, and sends them to other nodes.
//!
//! The managers name the holders and decide which peer may read an image. Any failure here leads to the
//! next holder, and then to the registry.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{TryFutureExt, stream};
use swarm_crypto::tls::{self, Credentials};
use swarm_proto::v1::dispatcher_client::DispatcherClient;
use swarm_proto::v1::peers_client::PeersClient;
use swarm_proto::{field, v1};
use swarm_runtime::{Auth, BlobStream, DiskFull, Error, HeldImage, Ownership, Runtime};
use swarm_types::NodeId;
use swarm_types::image::ImageRef;
use swarm_types::text::with_causes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};
use tracing::{debug, info, warn};

use crate::ImageNeed;
use crate::peer::Peer;
use crate::session_client::SessionClient;

/// How long a manager, a peer or a registry may take to answer, and a peer to send the next piece.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node waits for pulls of other nodes, before it pulls by itself.
const PULL_TIMEOUT: Duration = Duration::from_secs(180);
/// Pulls of other nodes that a node waits for. An image that fails twice probably fails everywhere.
const MAX_PULLERS: usize = 2;
/// Interval in which a waiting node asks again.
const LOCATE_INTERVAL: Duration = Duration::from_millis(300);

/// This node's part in the exchange of images. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PeerImages {
    runtime: Runtime,
    credentials: Credentials,
    session: watch::Receiver<Option<SessionClient>>,
}

/// The result of an attempt to copy an image from other nodes.
#[derive(Debug)]
pub(crate) enum Copied {
    /// The node has the image under this name.
    As(String),
    /// No node has offered the image.
    NoHolder,
    /// The image doesn't fit on the disk.
    NoRoom(DiskFull),
    /// Why each holder has failed.
    Failed(String),
}

/// Which holders a copy may come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sources {
    /// Only those whose image is certainly the right one. A tag that a manager has pulled may have moved since.
    Current,
    Any,
}

impl PeerImages {
    pub(crate) fn new(
        runtime: Runtime,
        credentials: Credentials,
        session: watch::Receiver<Option<SessionClient>>,
    ) -> Self {
        Self { runtime, credentials, session }
    }

    /// Opens a blob for a peer, if the managers allow that peer to read the image.
    ///
    /// # Errors
    ///
    /// `PERMISSION_DENIED`; `UNAVAILABLE` without a manager; `NOT_FOUND` if this node lacks the image, or the
    /// blob is not part of it.
    pub async fn read(
        &self,
        peer: Peer,
        request: v1::ReadBlobRequest,
    ) -> Result<BlobStream, Status> {
        let v1::ReadBlobRequest { image, digest } = request;
        let node = field::put_id(peer.node);
        let key = peer.key.to_vec();
        let request = v1::AuthorizeImageReadRequest { image: image.clone(), node, key };
        if answer(self.manager().await?.authorize_image_read(request)).await?.only_if_loaded {
            let held = self.runtime.held_images(std::slice::from_ref(&image)).await;
            if !held.unwrap_or_default().into_iter().flatten().any(|it| it.is_loaded) {
                return Err(Status::permission_denied(format!(
                    "the caller has no task of {image}"
                )));
            }
        }
        let blob = self.runtime.image_blob(&image, &digest).await;
        blob.map_err(|error| Status::not_found(with_causes(&error)))
    }

    /// Why the cluster needs the image with these [names](crate::image_names).
    ///
    /// # Errors
    ///
    /// When no manager answers.
    pub async fn need(&self, names: &[String]) -> Result<ImageNeed, Status> {
        Ok(ImageNeed::of(names, &self.used(names.to_vec()).await?))
    }

    pub(crate) async fn used(&self, images: Vec<String>) -> Result<v1::UsedImagesResponse, Status> {
        answer(self.manager().await?.used_images(v1::UsedImagesRequest { images })).await
    }

    /// The images that this node should keep, and those that it may evict.
    pub(crate) async fn kept(&self) -> Result<v1::KeptImagesResponse, Status> {
        answer(self.manager().await?.kept_images(v1::KeptImagesRequest {})).await
    }

    /// Copies an image from another node, for the [owner](Runtime::for_owner) of `runtime`. If another node
    /// pulls it now, waits for that pull first.
    pub(crate) fn copy<'a>(
        &'a self,
        runtime: &'a Runtime,
        image: &'a str,
        auth: &'a Auth,
        sources: Sources,
    ) -> BoxFuture<'a, Copied> {
        Box::pin(async move {
            let owner = runtime.image_owner().unwrap_or_default();
            let mut holders = self.holders(image, owner).await.unwrap_or_else(|status| {
                debug!(image, why = status.message(), "the managers name no holder");
                Vec::new()
            });
            holders.retain(|it| sources == Sources::Any || it.is_loaded || image.contains('@'));
            let mut failures = Vec::new();
            for holder in &holders {
                if holder.needs_login && !self.has_access(image, auth).await {
                    // The pull that follows reports the registry's error.
                    break;
                }
                match self.copy_from(runtime, holder, image).await {
                    Ok(copied) => return copied,
                    Err(why) => {
                        warn!(image, peer = holder.addr, why, "cannot copy an image from a node");
                        failures.push(format!("{}: {why}", holder.addr));
                    }
                }
            }
            if failures.is_empty() { Copied::NoHolder } else { Copied::Failed(failures.join("; ")) }
        })
    }

    async fn has_access(&self, image: &str, auth: &Auth) -> bool {
        let get = timeout(CALL_TIMEOUT * 2, self.runtime.check_access(image, auth));
        // Not every registry answers HEAD with the digest.
        self.runtime.registry_shows(image, auth).await || matches!(get.await, Ok(Ok(())))
    }

    /// Empty if this node is to ask the registry.
    async fn holders(&self, image: &str, owner: &str) -> Result<Vec<v1::ImageHolder>, Status> {
        let began = Instant::now();
        let mut pullers = BTreeSet::new();
        loop {
            let request =
                v1::LocateImageRequest { image: image.to_owned(), owner: owner.to_owned() };
            let located = answer(self.manager().await?.locate_image(request)).await?;
            if located.puller.is_empty() {
                return Ok(located.holders);
            }
            if pullers.insert(located.puller) {
                info!(image, "waits for the pull of another node");
            }
            if pullers.len() > MAX_PULLERS || began.elapsed() > PULL_TIMEOUT {
                return Ok(Vec::new());
            }
            sleep(LOCATE_INTERVAL).await;
        }
    }

    /// An error says why this holder has failed; another one may succeed.
    async fn copy_from(
        &self,
        runtime: &Runtime,
        holder: &v1::ImageHolder,
        image: &str,
    ) -> Result<Copied, String> {
        let v1::ImageHolder { addr, keys, digest, is_loaded, is_public, .. } = holder.clone();
        let node: NodeId = field::id(&holder.node, "node").map_err(|error| error.to_string())?;
        let repository = image.parse::<ImageRef>().map_err(|error| error.to_string())?.repository();
        let channel = tls::channel_to_node(&addr, &self.credentials, node, keys);
        let client = PeersClient::new(channel.map_err(|error| error.to_string())?);
        let source = |digest: &str| {
            let request =
                v1::ReadBlobRequest { image: image.to_owned(), digest: digest.to_owned() };
            blob(client.clone(), request)
        };
        info!(image, peer = addr, "copies from a node");
        let held = HeldImage { digest, is_loaded, is_public, ownership: Ownership::default() };
        match runtime.copy_image(image, &held, &source).await {
            Ok(()) => Ok(Copied::As(format!("{repository}@{}", held.digest))),
            Err(Error::DiskFull(full)) => Ok(Copied::NoRoom(full)),
            Err(error) => Err(with_causes(&error)),
        }
    }

    /// Waits for a session, because a restarted daemon prepares its tasks before it has one.
    async fn manager(&self) -> Result<DispatcherClient<Channel>, Status> {
        let mut session = self.session.clone();
        let open = timeout(CALL_TIMEOUT / 2, session.wait_for(Option::is_some)).await;
        let client =
            open.ok().and_then(Result::ok).and_then(|it| Some(it.as_ref()?.client.clone()));
        client.ok_or_else(|| Status::unavailable("this node has no session with a manager"))
    }
}

async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded("no answer within 10 s");
    Ok(timeout(CALL_TIMEOUT, call).await.map_err(late)??.into_inner())
}

fn blob(mut client: PeersClient<Channel>, request: v1::ReadBlobRequest) -> BlobStream {
    let opened = async move {
        let pieces = answer(client.read_blob(request)).await.map_err(|status| broken(&status))?;
        Ok::<_, io::Error>(stream::try_unfold(pieces, next_piece))
    };
    Box::pin(opened.try_flatten_stream())
}

type Pieces = Streaming<v1::ReadBlobResponse>;

async fn next_piece(mut pieces: Pieces) -> io::Result<Option<(Vec<u8>, Pieces)>> {
    let piece = timeout(CALL_TIMEOUT, pieces.message()).await?.map_err(|status| broken(&status))?;
    Ok(piece.map(|piece| (piece.data, pieces)))
}

fn broken(status: &Status) -> io::Error {
    let cause = swarm_types::text::causes(status).last();
    io::Error::other(cause.map_or_else(|| status.message().to_owned(), |cause| cause.to_string()))
}
