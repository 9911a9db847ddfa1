//! The files of a container, running or not.
//!
//! - [`root`]: opens the container's root directory. The kernel resolves each path within it.
//! - [`pack`]: writes files as a tar. [`unpack`]: reads one.
//! - [`changes`]: compares a container with its image. [`layer`]: writes the difference as a layer.
//!
//! Paths have the same meaning as in `docker cp`.

mod changes;
mod context;
mod layer;
mod pack;
mod root;
mod unpack;

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use rustix::fs::{FileType, OFlags, fstat, readlinkat};
use tokio::io::AsyncRead;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::pack::Packer;
use self::root::Top;
use self::unpack::Unpacker;
use super::list;
use crate::archive::decompress;
use crate::archive::stream::{self, IN_FLIGHT, PIECE};
use crate::{Error, Runtime};

pub use self::changes::{Change, FileChange};

/// Maximum number of bytes to read after the end of a tar.
const PADDING: u64 = 1 << 20;
/// How long to wait for a stalled reader.
const STALL: Duration = Duration::from_secs(60);

/// A file of a container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileStat {
    /// Last part of the path that was asked for.
    pub name: String,
    /// Bytes.
    pub size: u64,
    /// Type and permissions, as in `st_mode`.
    pub mode: u32,
    /// Last change of its content.
    pub modified: SystemTime,
    /// Path in the container that a symbolic link leads to; empty for other files.
    pub link_target: String,
}

/// How files are written to a container.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Unpacking {
    /// Refuses to replace a directory by a non-directory, or a non-directory by a directory.
    pub keep_kinds: bool,
    /// Makes the container's user own the files, instead of the owners in the tar.
    pub for_user: bool,
}

/// A streamed tar of files. Dropping it stops the writer.
#[derive(Debug)]
pub struct FileArchive(Option<mpsc::Receiver<Result<Vec<u8>, Error>>>);

impl FileArchive {
    /// The next bytes; `None` at the end. After an error the tar is incomplete.
    pub async fn next(&mut self) -> Option<Result<Vec<u8>, Error>> {
        let piece = self.0.as_mut()?.recv().await;
        // An empty piece marks the end. If it is missing, the thread gave up on a stalled reader.
        let stalled =
            || Err(Error::TimedOut { call: "write files to a slow reader", waited: STALL });
        let piece = piece.unwrap_or_else(stalled);
        if !piece.as_ref().is_ok_and(|bytes| !bytes.is_empty()) {
            self.0 = None;
        }
        piece.map(|bytes| Some(bytes).filter(|bytes| !bytes.is_empty())).transpose()
    }

    /// Writes a tar on a blocking thread.
    fn of(
        write: impl FnOnce(&mut Packer<BufWriter<Pieces>>) -> io::Result<()> + Send + 'static,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(IN_FLIGHT);
        let pieces = Pieces { sender, handle: Handle::current() };
        // The thread ends when the receiver is dropped.
        tokio::task::spawn_blocking(move || {
            let mut packer = Packer::new(BufWriter::with_capacity(PIECE, pieces.clone()));
            let written = write(&mut packer).and_then(|()| packer.finish());
            let last = written.map(|()| Vec::new()).map_err(Error::io("read files of a container"));
            // The reader may be gone.
            let _ = pieces.send(last);
        });
        Self(Some(receiver))
    }
}

/// The blocking end of a [`FileArchive`].
#[derive(Clone)]
struct Pieces {
    sender: mpsc::Sender<Result<Vec<u8>, Error>>,
    handle: Handle,
}

impl Pieces {
    fn send(&self, piece: Result<Vec<u8>, Error>) -> io::Result<()> {
        let sent = self.handle.block_on(timeout(STALL, self.sender.send(piece)));
        sent.map_err(io::Error::other)?.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() {
            self.send(Ok(bytes.to_vec()))?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Runtime {
    /// Looks at a file of a container. A symbolic link is only followed if the path ends with `/` or `/.`.
    ///
    /// # Errors
    ///
    /// [`Error::FileMissing`], and [`Error::NotFound`] when there is no such container.
    pub fn file_stat<'a>(
        &'a self,
        id: &'a str,
        path: &'a str,
    ) -> BoxFuture<'a, Result<FileStat, Error>> {
        Box::pin(async move {
            let root = self.root(id).await?;
            let copy_path = CopyPath::read(path);
            let missing = missing(path);
            let look =
                move |_: &Path| copy_path.look(&root.top).map(|(stat, _)| stat).map_err(missing);
            self.on_disk("look at a file", look).await
        })
    }

    /// Reads a file or directory of a container as a tar. Its names begin with the last part of the path.
    ///
    /// # Errors
    ///
    /// As [`Self::file_stat`].
    pub fn read_files<'a>(
        &'a self,
        id: &'a str,
        path: &'a str,
    ) -> BoxFuture<'a, Result<(FileStat, FileArchive), Error>> {
        Box::pin(async move {
            let root = self.root(id).await?;
            let copy_path = CopyPath::read(path);
            let missing = missing(path);
            let look = move |_: &Path| {
                let (stat, file) = copy_path.look(&root.top).map_err(missing)?;
                Ok((root, stat, file))
            };
            let (root, stat, file) = self.on_disk("look at a file", look).await?;
            let name = stat.name.clone();
            let archive = FileArchive::of(move |packer| {
                // Keep the mounts alive until the tar is complete.
                let _root = root;
                packer.tree(file, name.as_bytes())
            });
            Ok((stat, archive))
        })
    }

    /// Unpacks a tar, compressed or not, into a directory of a container.
    ///
    /// # Errors
    ///
    /// As [`Self::file_stat`]. [`Error::Io`] when a file cannot be written; those before it stay. Also when
    /// a container with volumes has stopped meanwhile.
    pub async fn write_files(
        &self,
        id: &str,
        path: &str,
        how: Unpacking,
        tar: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<(), Error> {
        const CALL: &str = "write files to a container";
        let root = self.root(id).await?;
        let copy_path = CopyPath::read(path);
        let pid = root.pid;
        let record = self.container(id).await?;
        let has_volumes = !list::extension(&record).volumes.is_empty();
        let user = if how.for_user {
            list::spec(&record)?.process().as_ref().map(|process| {
                let user = process.user();
                (user.uid(), user.gid())
            })
        } else {
            None
        };
        let missing = missing(path);
        let disks = self.reserves();
        stream::read_directly(tar, move |source| {
            let to = Path::new(&copy_path.path);
            root.top.open(to, OFlags::PATH | OFlags::DIRECTORY).map_err(missing)?;
            let unpacker = Unpacker {
                top: &root.top,
                to: to.into(),
                owner: user,
                keep_kinds: how.keep_kinds,
                disks,
            };
            let unpack = || {
                let mut tar = decompress::plain(BufReader::new(source))?;
                unpacker.unpack(&mut tar)?;
                // Read the tar's padding too. Otherwise the sender's last write fails with a broken
                // connection.
                io::copy(&mut tar.take(PADDING), &mut io::sink()).map(drop)
            };
            unpack().map_err(Error::io(CALL))
        })
        .await?;
        // Once the container has stopped, a volume or its log may move. These writes still go to the former place.
        if has_volumes && pid.is_some() && self.running_pid(id).await? != pid {
            let why = "the container stopped during the copy, so its volumes may lack the files: copy them again";
            return Err(Error::io(CALL)(io::Error::new(io::ErrorKind::ResourceBusy, why)));
        }
        Ok(())
    }

    /// The root file system of a container as a tar, without mounts.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such container.
    pub fn export_files<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<FileArchive, Error>> {
        Box::pin(async move {
            let layers = self.layers(id).await?.read_only();
            let root = self.own_files(layers).await?;
            Ok(FileArchive::of(move |packer| {
                let top = root.top.open(Path::new("/"), OFlags::PATH)?;
                packer.tree(top, b"")
            }))
        })
    }
}

/// The error for a path that cannot be opened.
fn missing(path: &str) -> impl FnOnce(io::Error) -> Error + Send + 'static {
    let path = path.to_owned();
    move |why| match why.kind() {
        io::ErrorKind::NotFound => Error::FileMissing { path },
        _ => Error::io("open a file of a container")(why),
    }
}

/// A path as `docker cp` reads it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct CopyPath {
    /// Absolute. A slash or dot at its end makes the kernel follow a link there.
    path: String,
    /// Last part of the path: `.` if it ends with a dot.
    name: String,
}

impl CopyPath {
    fn read(path: &str) -> Self {
        let mut parts = Vec::new();
        for part in path.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                part => parts.push(part),
            }
        }
        let end = match path.rsplit('/').next() {
            Some(".") => "/.",
            Some("") => "/",
            _ => "",
        };
        let name = match (end, parts.last()) {
            ("/.", _) => ".",
            (_, None) => "/",
            (_, Some(name)) => name,
        };
        Self { path: format!("/{}{end}", parts.join("/")), name: name.to_owned() }
    }

    fn look(&self, top: &Top) -> io::Result<(FileStat, OwnedFd)> {
        let path = Path::new(&self.path);
        let file = top.open(path, OFlags::PATH | OFlags::NOFOLLOW)?;
        let stat = fstat(&file)?;
        let mut link_target = String::new();
        if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink {
            let target = top.open(path, OFlags::PATH).and_then(|file| top.path_of(&file));
            link_target = match target {
                Ok(target) => target,
                // The link is dangling.
                Err(_) => readlinkat(&file, c"", Vec::new())?.to_string_lossy().into_owned(),
            };
        }
        let modified = Duration::from_secs(u64::try_from(stat.st_mtime).unwrap_or_default());
        let stat = FileStat {
            name: self.name.clone(),
            size: u64::try_from(stat.st_size).unwrap_or_default(),
            mode: stat.st_mode,
            modified: UNIX_EPOCH + modified,
            link_target,
        };
        Ok((stat, file))
    }
}

#[cfg(test)]
mod tests;
