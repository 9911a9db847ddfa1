//! Reads a built image from buildah's store.
//!
//! `buildah push` would also copy the layers that containerd already has, so this module reads the store.
//! The store has the unpacked files of each layer, and its tar headers in the tar-split format
//! (github.com/vbatts/tar-split). This module rebuilds the original tar from both.
//! `BlobWriter::store` verifies the digest of that tar.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::read::GzDecoder;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::AsyncRead;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;

use super::cache;
use crate::archive::stream::{IN_FLIGHT, PIECE};
use crate::image::NewLayer;

/// A tar without entries.
const EMPTY_TAR: [u8; 1024] = [0; 1024];
const EMPTY_DIGEST: &str =
    "sha256:5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef";

/// A line of a tar-split file: bytes of the tar itself, or a file whose content follows.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    #[serde(rename = "type")]
    kind: u8,
    name: String,
    /// In base64, for a name that is not UTF-8.
    name_raw: String,
    size: u64,
    /// In base64. For a file it is a checksum.
    payload: Option<String>,
}

/// The kind of an [`Entry`] for a file.
const FILE: u8 = 1;

/// The configuration of the image with this id.
pub(super) fn config(store: &Path, id: &str) -> io::Result<Vec<u8>> {
    let id = id.trim_start_matches("sha256:");
    let name = STANDARD.encode(format!("sha256:{id}"));
    let config = fs::read(store.join(format!("overlay-images/{id}/={name}")))?;
    Ok(with_layer(&config).unwrap_or(config))
}

/// Adds an empty layer to an image without layers, because a container's snapshot needs a parent.
fn with_layer(config: &[u8]) -> Option<Vec<u8>> {
    let mut config: Value = serde_json::from_slice(config).ok()?;
    if !config["rootfs"]["diff_ids"][0].is_null() {
        return None;
    }
    let entry = json!({ "created": config["created"] });
    config.get_mut("history")?.as_array_mut()?.insert(0, entry);
    config["rootfs"] = json!({ "type": "layers", "diff_ids": [EMPTY_DIGEST] });
    serde_json::to_vec(&config).ok()
}

/// The layer whose tar has this digest.
pub(super) fn layer(store: &Path, digest: &str) -> io::Result<NewLayer> {
    if digest == EMPTY_DIGEST {
        let tar = || Box::new(io::Cursor::new(EMPTY_TAR)) as Box<dyn AsyncRead + Send + Unpin>;
        return Ok(NewLayer { size: EMPTY_TAR.len() as u64, tar: Box::new(tar) });
    }
    let layers = cache::list(store, "layers");
    let found = layers.iter().find(|it| it["diff-digest"] == digest);
    let found = found.and_then(|it| it["id"].as_str().zip(it["diff-size"].as_u64()));
    let missing = || io::Error::other(format!("the store of buildah has no layer {digest}"));
    let (id, size) = found.ok_or_else(missing)?;
    let headers = store.join(format!("overlay-layers/{id}.tar-split.gz"));
    let files = store.join(format!("overlay/{id}/diff"));
    Ok(NewLayer { size, tar: Box::new(move || stream(headers.clone(), files.clone())) })
}

/// The thread ends when the reader is dropped.
fn stream(headers: PathBuf, files: PathBuf) -> Box<dyn AsyncRead + Send + Unpin> {
    let (queue, pieces) = mpsc::channel(IN_FLIGHT);
    tokio::task::spawn_blocking(move || {
        let tar = BufWriter::with_capacity(PIECE, Queue(queue.clone()));
        let written = File::open(headers).and_then(|it| assemble(GzDecoder::new(it), &files, tar));
        if let Err(error) = written {
            let _ = queue.blocking_send(Err(error));
        }
    });
    Box::new(StreamReader::new(ReceiverStream::new(pieces)))
}

fn assemble(headers: impl Read, files: &Path, mut tar: impl Write) -> io::Result<()> {
    let decode = |text: &str| STANDARD.decode(text).map_err(io::Error::other);
    for line in BufReader::new(headers).lines() {
        let entry: Entry = serde_json::from_str(&line?)?;
        if entry.kind != FILE {
            tar.write_all(&decode(&entry.payload.unwrap_or_default())?)?;
        } else if entry.size > 0 {
            let mut path = OsString::from(format!("./{}", entry.name));
            path.push(OsString::from_vec(decode(&entry.name_raw)?));
            io::copy(&mut File::open(files.join(path))?.take(entry.size), &mut tar)?;
        }
    }
    tar.flush()
}

struct Queue(mpsc::Sender<io::Result<Bytes>>);

impl Write for Queue {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tar_is_assembled_from_headers_and_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a"), "one").unwrap();
        fs::write(dir.path().join(OsString::from_vec(vec![0xff])), "two").unwrap();
        let headers = r#"{"type":2,"payload":"PA==","position":0}
            {"type":1,"name":"a","size":3,"payload":"YVKgAAAAAAA=","position":1}
            {"type":1,"name":".wh.removed","payload":null,"position":2}
            {"type":1,"name_raw":"/w==","size":3,"payload":"YVKgAAAAAAA=","position":3}
            {"type":2,"payload":"Pg==","position":4}"#;
        let mut tar = Vec::new();

        assemble(headers.as_bytes(), dir.path(), &mut tar).unwrap();

        assert_eq!(tar, b"<onetwo>");
    }

    #[test]
    fn only_an_image_without_layers_gets_an_empty_one() {
        let config = br#"{"rootfs":{"type":"layers"},"history":[{"empty_layer":true}]}"#;

        let completed = with_layer(config).unwrap();

        let document: Value = serde_json::from_slice(&completed).unwrap();
        assert_eq!(document["rootfs"]["diff_ids"], json!([crate::archive::digest(&EMPTY_TAR)]));
        assert_eq!(with_layer(&completed), None);
    }
}
