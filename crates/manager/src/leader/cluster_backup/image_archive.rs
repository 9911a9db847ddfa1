//! Reads an image from a node, and writes it as a tar of an OCI layout.
//!
//! The node is not trusted: each blob must have its digest and size. Layers come first, so that two
//! builds of an image share the start of their archives.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use ring::digest::{Context, SHA256};
use serde_json::{Value, json};
use swarm_crypto::tls::{self, Credentials};
use swarm_proto::v1;
use swarm_proto::v1::peers_client::PeersClient;
use swarm_types::Node;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use crate::image_sources::keys;

/// How long the node may take for the next piece of a blob.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// A node loads no larger manifest.
const MAX_MANIFEST_BYTES: u64 = 256 << 10;
const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
static PADDING: [u8; 512] = [0; 512];

/// Writes the archive of `image`, which is `REPOSITORY@DIGEST`.
pub(super) async fn write(
    holder: &Node,
    credentials: &Credentials,
    image: &str,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let addr = holder.peer_addr().ok_or_else(|| io::Error::other("it has no port for peers"))?;
    let channel = tls::channel_to_node(&addr.to_string(), credentials, holder.id, keys(holder));
    let channel = channel.map_err(|error| io::Error::other(error.to_string()))?;
    let mut source = Source { client: PeersClient::new(channel), image: image.to_owned() };
    let top = image.rsplit('@').next().unwrap_or_default();
    let mut bytes = Vec::<u8>::new();
    source.copy(top, MAX_MANIFEST_BYTES, &mut bytes).await?;
    let manifest: Value = serde_json::from_slice(&bytes)?;
    let mut blobs = manifest["layers"].as_array().cloned().unwrap_or_default();
    blobs.push(manifest["config"].clone());
    let mut written = BTreeSet::new();
    for blob in &blobs {
        let (Some(digest), Some(size)) = (blob["digest"].as_str(), blob["size"].as_u64()) else {
            return Err(io::Error::other("the digest is not that of a manifest"));
        };
        if written.insert(digest) {
            to.write_all(&header(&path(digest), size)?).await?;
            if source.copy(digest, size, &mut to).await? != size {
                return Err(mismatch(digest));
            }
            to.write_all(padding(size)).await?;
        }
    }
    let media_type = manifest["mediaType"].as_str().unwrap_or(OCI_MANIFEST);
    let entry = json!({ "mediaType": media_type, "digest": top, "size": bytes.len() });
    let index = json!({ "schemaVersion": 2, "manifests": [entry] }).to_string();
    document(&path(top), &bytes, &mut to).await?;
    document("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#, &mut to).await?;
    document("index.json", index.as_bytes(), &mut to).await?;
    to.write_all(&PADDING.repeat(2)).await
}

struct Source {
    client: PeersClient<Channel>,
    image: String,
}

impl Source {
    /// Copies a blob of at most `limit` bytes, and returns its size.
    async fn copy(
        &mut self,
        digest: &str,
        limit: u64,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<u64> {
        let broken = |status: Status| io::Error::other(format!("{:.200}", status.message()));
        let request = v1::ReadBlobRequest { image: self.image.clone(), digest: digest.to_owned() };
        let opened = timeout(PIECE_TIMEOUT, self.client.read_blob(request)).await?;
        let mut pieces = opened.map_err(broken)?.into_inner();
        let mut hash = Context::new(&SHA256);
        let mut size = 0;
        while let Some(piece) = timeout(PIECE_TIMEOUT, pieces.message()).await?.map_err(broken)? {
            size += piece.data.len() as u64;
            if size > limit {
                return Err(mismatch(digest));
            }
            hash.update(&piece.data);
            to.write_all(&piece.data).await?;
        }
        let hex: String = hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        if digest == format!("sha256:{hex}") { Ok(size) } else { Err(mismatch(digest)) }
    }
}

fn mismatch(digest: &str) -> io::Error {
    io::Error::other(format!("blob {digest:.71} has another digest or size"))
}

fn path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}

async fn document(
    name: &str,
    content: &[u8],
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let size = content.len() as u64;
    let member = [header(name, size)?.as_slice(), content, padding(size)].concat();
    to.write_all(&member).await
}

fn header(name: &str, size: u64) -> io::Result<[u8; 512]> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name)?;
    header.set_size(size);
    header.set_mode(0o644);
    header.set_cksum();
    Ok(*header.as_bytes())
}

fn padding(size: u64) -> &'static [u8] {
    &PADDING[..usize::try_from(size.next_multiple_of(512) - size).unwrap_or_default()]
}
