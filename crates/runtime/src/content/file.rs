//! Puts large blobs into containerd's content store as files.
//!
//! Through gRPC, containerd copies each byte several times and computes the digest again. So this process
//! writes and hashes the file, and links it into containerd's folder. containerd then records the blob as
//! it records one that another namespace has. If it does not, the file is sent through gRPC.

use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Seek, Write};
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::fs::{Advice, AtFlags, CWD, fadvise, linkat};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncRead;
use tokio::time::timeout;

use super::{BLOBS, Labels, Upload};
use crate::archive::stream::{self, PIECE};
use crate::archive::{BadArchive, digest_text, hex};
use crate::free_space::FreeSpace;
use crate::rpc::{Link, UNPACK_TIMEOUT};
use crate::{Error, Options};

const WRITE: &str = "write a blob";
/// Bytes between two checks of the free space. The disk starts to write them at the same time.
const CHECK_INTERVAL: u64 = 8 << 20;

/// Writes a blob to a file without a name, so a crash leaves nothing behind.
#[derive(Debug)]
pub(crate) struct BlobWriter {
    file: File,
    space: FreeSpace,
    hasher: Sha256,
    size: u64,
    /// The size at the last check of the free space.
    checked: u64,
}

/// A complete blob that containerd does not know yet.
#[derive(Debug)]
pub(crate) struct BlobFile {
    pub(crate) file: File,
    /// Computed by this process: containerd does not check it.
    pub(crate) digest: String,
    pub(crate) size: u64,
}

impl BlobWriter {
    /// The file is on the disk of the content store, if this process can write there.
    pub(crate) async fn new(link: &Link, options: &Options) -> Result<Self, Error> {
        let create = |dir: &Path| -> io::Result<(File, FreeSpace)> {
            Ok((tempfile::tempfile_in(dir)?, options.free_space(dir)))
        };
        let in_store = super::folder(link).await?.and_then(|dir| create(&dir).ok());
        let created = in_store.map_or_else(|| create(&options.spool_dir), Ok);
        let (file, space) = created.map_err(Error::io(WRITE))?;
        Ok(Self { file, space, hasher: Sha256::new(), size: 0, checked: 0 })
    }

    pub(crate) fn finish(self) -> BlobFile {
        BlobFile { file: self.file, digest: digest_text(self.hasher), size: self.size }
    }

    /// Stores a blob that is read from `source`, if it has the digest of `upload`.
    pub(crate) async fn store(
        mut self,
        link: &Link,
        upload: Upload<'_>,
        source: impl AsyncRead + Send + Unpin,
    ) -> Result<(), Error> {
        let written = stream::read(source, move |pieces| {
            let copied = io::copy(&mut BufReader::with_capacity(PIECE, pieces), &mut self);
            copied.map_err(Error::of_write(WRITE))?;
            Ok(self.finish())
        });
        let waited = super::deadline(upload.size);
        let late = Error::TimedOut { call: WRITE, waited };
        let blob = timeout(waited, written).await.unwrap_or(Err(late))?;
        if (blob.digest.as_str(), blob.size) != (upload.digest, upload.size) {
            let found = format!("{} of {} bytes", blob.digest, blob.size);
            let announced = format!("{} of {} bytes", upload.digest, upload.size);
            return Err(BadArchive::Mismatch { what: "a layer".into(), found, announced }.into());
        }
        blob.store(link, upload.labels).await
    }
}

impl Write for BlobWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let unchecked = self.size - self.checked;
        if unchecked >= CHECK_INTERVAL {
            let full = |full| io::Error::new(io::ErrorKind::StorageFull, full);
            self.space.check("the layer").map_err(full)?;
            // Linux starts to write dirty pages on this advice and keeps them, so the sync has less to do.
            let _ = fadvise(&self.file, self.checked, NonZeroU64::new(unchecked), Advice::DontNeed);
            self.checked = self.size;
        }
        let written = self.file.write(bytes)?;
        self.hasher.update(&bytes[..written]);
        self.size += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl BlobFile {
    /// Opens the file again, with a position of its own.
    pub(crate) fn reopen(&self) -> io::Result<File> {
        File::open(self.path())
    }

    /// Hands the blob to containerd, unless it is there. It is on the disk when this returns.
    pub(crate) async fn store(mut self, link: &Link, labels: &Labels) -> Result<(), Error> {
        let digest = self.digest.clone();
        let size = self.size;
        let upload = Upload { digest: &digest, size, labels };
        if let Some(folder) = super::folder(link).await? {
            let blobs = folder.join(BLOBS);
            let work = tokio::task::spawn_blocking(move || (self.link_into(&blobs), self));
            let late = |_| Error::TimedOut { call: WRITE, waited: UNPACK_TIMEOUT };
            let ended = timeout(UNPACK_TIMEOUT, work).await.map_err(late)?;
            let (is_linked, blob) = ended.map_err(|lost| Error::io(WRITE)(lost.into()))?;
            self = blob;
            // From the start of this write, containerd keeps the file. If its garbage collection has removed
            // the file before, the write fails.
            if is_linked.map_err(Error::io(WRITE))?
                && super::write_from(link, upload, size, tokio::io::empty()).await.is_ok()
            {
                return Ok(());
            }
            tracing::debug!(%digest, "containerd does not take the file of a blob");
        }
        self.file.rewind().map_err(Error::io(WRITE))?;
        super::write(link, upload, tokio::fs::File::from_std(self.file)).await
    }

    /// False if the file cannot get a name in `blobs`, as when that is on another disk.
    fn link_into(&self, blobs: &Path) -> io::Result<bool> {
        let name = blobs.join(hex(&self.digest).map_err(io::Error::other)?);
        self.file.set_permissions(Permissions::from_mode(0o444))?;
        // containerd trusts each name in the folder, also after a power loss.
        self.file.sync_all()?;
        // containerd creates the folder with its first blob.
        let _ = fs::create_dir_all(blobs);
        match linkat(CWD, self.path(), CWD, &name, AtFlags::SYMLINK_FOLLOW) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(_) => return Ok(false),
        }
        // The first sync stores the number of links.
        self.file.sync_all()?;
        File::open(blobs)?.sync_all().map(|()| true)
    }

    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.file.as_raw_fd())
    }
}
