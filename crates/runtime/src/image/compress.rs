//! Compresses the layers of an image for a registry. Commits, builds and loads keep theirs as plain tars.

use std::io::{self, BufReader, Cursor};

use flate2::write::GzEncoder;
use futures::TryStreamExt;
use tokio_util::io::StreamReader;

use super::store::Store;
use crate::Error;
use crate::archive::{Compression, Descriptor, stream};
use crate::content::{self, Labels};
use crate::registry::Destination;

/// Label of a plain layer: the digest and the size of its last compressed form, with a blank between them.
const GZIP: &str = "swarm/gzip";
/// Higher levels take twice the time to save a few percent.
const LEVEL: u32 = 3;

impl Store<'_> {
    /// Returns the compressed form of a plain layer, and `None` for any other. Unless the registry has that
    /// form, containerd keeps it as long as the lease.
    pub(super) async fn compressed(
        &self,
        layer: &Descriptor,
        to: &Destination,
    ) -> Result<Option<Descriptor>, Error> {
        if !matches!(Compression::of_media_type(&layer.media_type), Ok(Compression::None)) {
            return Ok(None);
        }
        let label = content::label(&self.link, &layer.digest, GZIP).await?.unwrap_or_default();
        let mut known: Option<(String, u64)> = None;
        if let Some((digest, size)) = label.split_once(' ')
            && to.has(digest).await.unwrap_or(false)
        {
            known = size.parse().ok().map(|size| (digest.to_owned(), size));
        }
        let (digest, size) = match known {
            Some(known) => known,
            None => self.gzip(&layer.digest).await?,
        };
        let separator = if layer.media_type.contains("docker") { '.' } else { '+' };
        let media_type = format!("{}{separator}gzip", layer.media_type);
        Ok(Some(Descriptor { media_type, digest, size, ..layer.clone() }))
    }

    /// Returns the digest and the size of the new blob.
    async fn gzip(&self, plain: &str) -> Result<(String, u64), Error> {
        let tar = StreamReader::new(content::stream(&self.link, plain).await.map_ok(Cursor::new));
        let mut gzip = GzEncoder::new(self.blob_writer().await?, flate2::Compression::new(LEVEL));
        let written = stream::read(tar, move |pieces| {
            let copied = io::copy(&mut BufReader::with_capacity(stream::PIECE, pieces), &mut gzip);
            copied.and_then(|_| gzip.finish()).map_err(Error::of_write("compress a layer"))
        });
        let blob = written.await?.finish();
        let digest = blob.digest.clone();
        let size = blob.size;
        self.blob_file(blob, &Labels::new()).await?;
        content::set_label(&self.link, plain, GZIP, format!("{digest} {size}")).await?;
        Ok((digest, size))
    }
}
