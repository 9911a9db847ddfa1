//! Makes an image of one layer from a tar of files, as `docker import` does.

use std::fs::File;
use std::io::{BufReader, Read};

use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::AsyncRead;

use super::docker::{assemble, blob};
use super::spool::{directory, keep, not_tar};
use super::{ArchiveLimits, BadArchive, Bundle, Compression, Platform, decompress, names, stream};
use crate::Error;
use crate::free_space::FreeSpace;

/// Settings for creating an image from a tar of files.
#[derive(Clone, PartialEq, Debug)]
pub struct Import {
    /// Its name; `None` means that it only has a digest.
    pub name: Option<String>,
    /// Defaults for its containers: the part `config` of the image's document.
    pub config: Value,
    /// Shown in its history.
    pub comment: String,
    /// The machines that its programs are for.
    pub platform: Platform,
}

/// Reads the whole tar, compressed or not. The files of the image live as long as the directory.
pub(crate) async fn read(
    source: impl AsyncRead + Send + Unpin,
    wanted: Import,
    space: FreeSpace,
    limits: ArchiveLimits,
) -> Result<(Bundle, TempDir), Error> {
    let names = names(&[], wanted.name.as_deref(), true)?;
    let dir = directory(&space)?;
    stream::read(source, move |pieces| {
        let plain = decompress::plain(BufReader::new(pieces)).map_err(not_tar)?;
        let mut plain = plain.take(limits.bytes.saturating_add(1));
        let layer = keep(&mut plain, dir.path().join("layer"), &space)?;
        if layer.size > limits.bytes {
            return Err(BadArchive::TooLarge { what: "bytes", limit: limits.bytes }.into());
        }
        let mut tar = tar::Archive::new(File::open(&layer.file).map_err(not_tar)?);
        let mut entries = tar.entries_with_seek().map_err(not_tar)?.raw(true);
        entries.next().transpose().map_err(not_tar)?;
        let document = document(&wanted, &layer.digest).to_string();
        let config = keep(&mut document.as_bytes(), dir.path().join("config"), &space)?;
        let layers = vec![blob(&layer, Compression::None.media_type())];
        Ok((assemble(names, &config, layers, vec![layer.digest])?, dir))
    })
    .await
}

fn document(wanted: &Import, layer: &str) -> Value {
    let created = Timestamp::now().to_string();
    let platform = &wanted.platform;
    let mut document = json!({
        "created": created,
        "os": platform.os,
        "architecture": platform.architecture,
        "config": wanted.config,
        "rootfs": { "type": "layers", "diff_ids": [layer] },
        "history": [{ "created": created, "comment": wanted.comment }],
    });
    if !platform.variant.is_empty() {
        document["variant"] = platform.variant.as_str().into();
    }
    document
}
