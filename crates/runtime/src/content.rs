//! Reads and writes blobs in containerd's content store.
//!
//! Each write has a name. An unfinished write keeps its bytes until it is aborted or its lease ends, so it
//! can be resumed.

mod file;

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use containerd_client::services::v1::{
    AbortRequest, Info, InfoRequest, ReadContentRequest, StatusRequest, UpdateRequest, WriteAction,
    WriteContentRequest,
};
use futures::stream::BoxStream;
use futures::{Stream, TryFutureExt, TryStreamExt};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;

use crate::Error;
use crate::archive::stream::PIECE;
use crate::error::Tolerate;
use crate::rpc::{Link, RPC_TIMEOUT, refusal, rpc};
pub(crate) use file::{BlobFile, BlobWriter};

pub(crate) type Labels = HashMap<String, String>;

/// Bytes per message; containerd takes 4 MiB at most.
const CHUNK: usize = 1 << 20;
/// The files of blobs within the folder of the content store, each named by its digest.
const BLOBS: &str = "blobs/sha256";
/// Lowest disk speed that write deadlines allow for, in bytes per second.
const SLOWEST: u64 = 1 << 20;
/// Largest document read back.
const DOCUMENT: usize = 8 << 20;

/// A blob to be written to containerd's content store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Upload<'a> {
    pub(crate) digest: &'a str,
    pub(crate) size: u64,
    /// Labels that keep other objects from garbage collection as long as this blob lives.
    pub(crate) labels: &'a Labels,
}

/// Writes a blob unless it is there already; containerd checks the digest.
pub(crate) async fn write(
    link: &Link,
    upload: Upload<'_>,
    source: impl AsyncRead + Unpin,
) -> Result<(), Error> {
    write_from(link, upload, 0, source).await
}

/// As [`write()`], if containerd has the bytes before `offset` already.
async fn write_from(
    link: &Link,
    upload: Upload<'_>,
    offset: u64,
    source: impl AsyncRead + Unpin,
) -> Result<(), Error> {
    let name = format!("swarm-{}-{:016x}", upload.digest, rand::random::<u64>());
    let deadline = deadline(upload.size);
    let late = Error::TimedOut { call: "write content", waited: deadline };
    let written = append(link, &name, upload, offset, source);
    let written = tokio::time::timeout(deadline, written).await.unwrap_or(Err(late));
    if written.is_err() {
        let _ = abort(link, &name).await;
    }
    written
}

/// Writes a blob from `offset` on. The upload has a name of its own, under which containerd may
/// already have the beginning. If the source fails, the data stays there, and a later call can
/// continue.
pub(crate) async fn append(
    link: &Link,
    name: &str,
    upload: Upload<'_>,
    offset: u64,
    source: impl AsyncRead + Unpin,
) -> Result<(), Error> {
    let (sender, queue) = mpsc::channel(2);
    let mut sent = std::pin::pin!(send(link, ReceiverStream::new(queue)));
    let fed = tokio::select! {
        sent = &mut sent => Err(sent),
        fed = feed(name, upload, offset, source, sender) => Ok(fed),
    };
    let deadline = deadline(upload.size);
    let late = Error::TimedOut { call: "write content", waited: deadline };
    let written = match fed {
        // containerd closed the stream. Its response has the reason, unless the connection was lost.
        Err(sent) => sent.and(Err(Error::Unavailable { call: "write content" })),
        Ok(Ok(())) => tokio::time::timeout(deadline, sent).await.unwrap_or(Err(late)),
        Ok(Err(broken)) => {
            // If the source failed, the incomplete write is only a consequence. Waits until
            // containerd has written what was sent, because the name is locked until then.
            let _ = tokio::time::timeout(RPC_TIMEOUT, sent).await;
            return Err(broken);
        }
    };
    match written.or_present()? {
        Some(()) => sync_names(link).await,
        None => relabel(link, upload).await,
    }
}

/// Writes the names of new blobs to disk. containerd 1.6 syncs only their data.
pub(crate) async fn sync_names(link: &Link) -> Result<(), Error> {
    let Some(folder) = folder(link).await? else { return Ok(()) };
    // As in `stream`, this process may not see the folder.
    let Ok(blobs) = File::open(folder.join(BLOBS)).await else { return Ok(()) };
    let waited = deadline(0);
    let synced = tokio::time::timeout(waited, blobs.sync_all()).await;
    let synced = synced.map_err(|_| Error::TimedOut { call: "write content", waited })?;
    synced.map_err(Error::io("write a blob to disk"))
}

/// How long the write of so many bytes may take.
fn deadline(size: u64) -> Duration {
    RPC_TIMEOUT * 6 + Duration::from_secs(size / SLOWEST)
}

/// The folder of containerd's content store.
async fn folder(link: &Link) -> Result<Option<PathBuf>, Error> {
    link.plugin_root("io.containerd.content.v1", "content").await
}

/// Throws an unfinished write away.
pub(crate) async fn abort(link: &Link, name: &str) -> Result<(), Error> {
    let request = AbortRequest { r#ref: name.into() };
    rpc("abort content", RPC_TIMEOUT, link.content().abort(request)).await.or_absent().map(drop)
}

/// Number of bytes already stored for the unfinished write with this name.
pub(crate) async fn unfinished(link: &Link, name: &str) -> Result<u64, Error> {
    let request = StatusRequest { r#ref: name.into() };
    let found =
        rpc("stat content", RPC_TIMEOUT, link.content().status(request)).await.or_absent()?;
    let status = found.and_then(|found| found.status);
    Ok(status.map_or(0, |status| u64::try_from(status.offset).unwrap_or(0)))
}

/// True when the blob is there, whole.
pub(crate) async fn holds(link: &Link, digest: &str) -> Result<bool, Error> {
    let request = InfoRequest { digest: digest.into() };
    let found = rpc("stat content", RPC_TIMEOUT, link.content().info(request)).await;
    Ok(found.or_absent()?.is_some())
}

async fn send(link: &Link, requests: ReceiverStream<WriteContentRequest>) -> Result<(), Error> {
    let refused = |status| refusal("write content", status);
    let mut answers = link.content().write(requests).await.map_err(refused)?.into_inner();
    while answers.message().await.map_err(refused)?.is_some() {}
    Ok(())
}

/// Returns early and without an error if containerd closes the stream. The reason is in its answer.
async fn feed(
    name: &str,
    upload: Upload<'_>,
    mut offset: u64,
    mut source: impl AsyncRead + Unpin,
    requests: mpsc::Sender<WriteContentRequest>,
) -> Result<(), Error> {
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let request = |action: WriteAction, offset: u64, data: Vec<u8>| WriteContentRequest {
        action: action.into(),
        r#ref: name.into(),
        total: signed(upload.size),
        expected: upload.digest.into(),
        offset: signed(offset),
        data,
        labels: Labels::new(),
    };
    let pass = async |request| {
        let late = Error::TimedOut { call: "write content", waited: RPC_TIMEOUT * 6 };
        tokio::time::timeout(RPC_TIMEOUT * 6, requests.send(request)).await.map_err(|_| late)
    };
    loop {
        let mut data = Vec::with_capacity(CHUNK);
        let mut part = (&mut source).take(CHUNK as u64);
        let read = part.read_to_end(&mut data).await.map_err(Error::io("read a blob"));
        // Write the part that arrived before the source failed, so that a later try resumes behind
        // it.
        let length = data.len() as u64;
        if length > 0 {
            if pass(request(WriteAction::Write, offset, data)).await?.is_err() {
                return Ok(());
            }
            offset += length;
        }
        if read? == 0 {
            break;
        }
    }
    let mut commit = request(WriteAction::Commit, offset, Vec::new());
    commit.labels = upload.labels.clone();
    let _ = pass(commit).await?;
    Ok(())
}

/// A blob that was there may lack our labels.
async fn relabel(link: &Link, upload: Upload<'_>) -> Result<(), Error> {
    if upload.labels.is_empty() {
        return Ok(());
    }
    let paths = upload.labels.keys().map(|key| format!("labels.{key}")).collect();
    let info =
        Info { digest: upload.digest.into(), labels: upload.labels.clone(), ..Info::default() };
    let request =
        UpdateRequest { info: Some(info), update_mask: Some(prost_types::FieldMask { paths }) };
    rpc("label content", RPC_TIMEOUT, link.content().update(request)).await.map(drop)
}

/// Reads a document; `None` when it is not there.
pub(crate) async fn read(link: &Link, digest: &str) -> Result<Option<Vec<u8>>, Error> {
    let request = ReadContentRequest { digest: digest.into(), offset: 0, size: 0 };
    let mut client = link.content();
    let all = async {
        let refused = |status| refusal("read content", status);
        let mut parts = client.read(request).await.map_err(refused)?.into_inner();
        let mut bytes = Vec::new();
        while let Some(part) = parts.message().await.map_err(refused)? {
            if bytes.len() + part.data.len() > DOCUMENT {
                let limit = DOCUMENT as u64;
                let large = crate::BadArchive::TooLarge { what: "bytes in a document", limit };
                return Err(large.into());
            }
            bytes.extend(part.data);
        }
        Ok(bytes)
    };
    let late = Error::TimedOut { call: "read content", waited: RPC_TIMEOUT };
    tokio::time::timeout(RPC_TIMEOUT, all).await.unwrap_or(Err(late)).or_absent()
}

/// The bytes of a blob, as containerd sends them.
pub(crate) fn pieces(
    link: &Link,
    digest: &str,
) -> impl Stream<Item = Result<Vec<u8>, Error>> + Send + use<> {
    let request = ReadContentRequest { digest: digest.into(), offset: 0, size: 0 };
    let refused = |status| refusal("read content", status);
    let late = |_| Error::TimedOut { call: "read content", waited: RPC_TIMEOUT };
    let mut client = link.content();
    let begin = async move {
        let answer = tokio::time::timeout(RPC_TIMEOUT, client.read(request)).await.map_err(late)?;
        let parts = answer.map_err(refused)?.into_inner();
        Ok(futures::stream::try_unfold(parts, move |mut parts| async move {
            let part = tokio::time::timeout(RPC_TIMEOUT, parts.message()).await.map_err(late)?;
            Ok(part.map_err(refused)?.map(|part| (part.data, parts)))
        }))
    };
    begin.try_flatten_stream()
}

/// Reads a blob from containerd's folder, which takes far less CPU time than [`pieces`]. Falls back to that
/// if this process cannot open the file, as when containerd has another mount namespace.
pub(crate) async fn stream(link: &Link, digest: &str) -> BoxStream<'static, io::Result<Vec<u8>>> {
    match open(link, digest).await {
        Some(file) => Box::pin(ReaderStream::with_capacity(file, PIECE).map_ok(Vec::from)),
        None => Box::pin(pieces(link, digest).map_err(io::Error::other)),
    }
}

async fn open(link: &Link, digest: &str) -> Option<File> {
    let hex = crate::archive::hex(digest).ok()?;
    // The folder also has the blobs of other namespaces, which a manifest could name.
    holds(link, digest).await.ok().filter(|is_ours| *is_ours)?;
    File::open(folder(link).await.ok()??.join(BLOBS).join(hex)).await.ok()
}

/// Writes a blob to `to` as it is read; returns its size in bytes.
pub(crate) async fn copy(
    link: &Link,
    digest: &str,
    to: &mut (impl AsyncWrite + Send + Unpin),
) -> Result<u64, Error> {
    let mut pieces = stream(link, digest).await;
    let mut copied = 0;
    while let Some(piece) = pieces.try_next().await.map_err(Error::io("read a blob"))? {
        copied += piece.len() as u64;
        to.write_all(&piece).await.map_err(Error::io("write a blob"))?;
    }
    Ok(copied)
}

/// Sets one label of a blob and keeps the others.
pub(crate) async fn set_label(
    link: &Link,
    digest: &str,
    key: &str,
    value: String,
) -> Result<(), Error> {
    let labels = Labels::from([(key.to_owned(), value)]);
    let info = Some(Info { digest: digest.into(), labels, ..Info::default() });
    let update_mask = Some(prost_types::FieldMask { paths: vec![format!("labels.{key}")] });
    let request = UpdateRequest { info, update_mask };
    rpc("label content", RPC_TIMEOUT, link.content().update(request)).await.map(drop)
}

/// The value of a label; `None` when the blob or the label is not there.
pub(crate) async fn label(link: &Link, digest: &str, key: &str) -> Result<Option<String>, Error> {
    let request = InfoRequest { digest: digest.into() };
    let found = rpc("stat content", RPC_TIMEOUT, link.content().info(request)).await.or_absent()?;
    Ok(found.and_then(|found| found.info?.labels.remove(key)))
}
