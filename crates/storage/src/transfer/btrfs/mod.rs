//! Copies a snapshot to another pool with `btrfs send` and `btrfs receive`.
//!
//! Each snapshot is `<pool>/<key>/data`, and its key may differ between pools. The receiver does
//! not trust the stream. [`stream`] bounds its size and time, [`filter`] admits one subvolume, and
//! the sandbox confines its paths. Unconfined, `btrfs receive` follows any link and takes any snapshot
//! as a parent, so one node could read all volumes of another.

mod filter;
mod ioctl;
mod numbers;
mod sender;
mod stream;

use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;
use std::process::Stdio;
use std::{fs, io};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use self::filter::{Filter, Parent};
use self::sender::Sender;
use self::stream::{Reader, STALL_TIMEOUT, refused};
use crate::transfer::process::{Process, blocking, piped, within};
use crate::transfer::sandbox::Sandbox;
use crate::transfer::{Error, Progress, sync};

/// The name of each subvolume in its folder.
const DATA: &str = "data";
/// What the programs take for the pool.
const POOL: &str = "/pool";
const STORE: &str = "store the snapshot";

/// Writes `snapshot`, or its difference from `parent`, to `output`, and shuts that down. Returns
/// the bytes of the stream, which `progress` counts too.
///
/// `rate_limit` is in bytes per second. As with rsync, the lowest rate is 1 KiB/s.
///
/// # Errors
///
/// [`Error::Program`] if a snapshot is missing, writable or unreadable. [`Error::Io`] if `output`
/// fails, or if the stream stalls for 10 minutes.
pub async fn send(
    pool: &Path,
    snapshot: &Path,
    parent: Option<&Path>,
    output: impl AsyncWrite + Unpin + Send,
    rate_limit: Option<u64>,
    progress: &Progress,
) -> Result<u64, Error> {
    // Both snapshots must be on one mount. The program opens none of their files.
    let sandbox = Sandbox::default().read(pool, POOL).with_admin_ioctls(ioctl::SENDER);
    let mut command = sandbox.command("btrfs")?;
    command.args(["--quiet", "send"]);
    if let Some(parent) = parent {
        command.arg("-p").arg(format!("{POOL}/{}/{DATA}", key(pool, parent)?));
    }
    command.arg(format!("{POOL}/{}/{DATA}", key(pool, snapshot)?));
    let process = Process::spawn("btrfs", command).await?;
    Sender::new(output, rate_limit, progress.clone()).run(process, snapshot).await
}

/// Creates the folder of `target`, and stores the stream of [`send`] as that read-only subvolume.
/// On success, the subvolume is complete, durable and alone in its folder.
///
/// `max_bytes` bounds the stream, not the space that it takes. `input` must end with the stream.
///
/// # Errors
///
/// [`Error::Invalid`] or [`Error::Program`] if the stream is refused or cannot be applied.
/// [`Error::Io`] if it ends early, or delivers less than 64 KiB in 10 minutes. The caller then
/// destroys the folder, and must follow no link in it.
pub async fn receive(
    pool: &Path,
    target: &Path,
    parent: Option<&Path>,
    input: impl AsyncRead + Unpin + Send,
    max_bytes: u64,
) -> Result<(), Error> {
    let folder = pool.join(key(pool, target)?);
    let parent_key = parent.map(|parent| key(pool, parent)).transpose()?;
    // The program looks for the parent at its path from the pool's root. It accepts each folder of
    // the root's subvolume as that root, so the target's own folder stands in for it.
    let mut sandbox = Sandbox::default().write(&folder, POOL).without_proc();
    let mut parent = None;
    if let Some(key) = parent_key {
        sandbox = sandbox.read(&pool.join(key), &format!("{POOL}/{key}"));
        let key = key.to_owned();
        let read = on_disk("open the parent snapshot", pool, |pool| Parent::read(pool, key));
        parent = Some(read.await?);
    }
    let mut command = sandbox.with_admin_ioctls(ioctl::RECEIVER).command("btrfs")?;
    command.args(["--quiet", "receive", "-e", "-m", POOL, POOL]).stdin(Stdio::piped());
    let created = on_disk(STORE, &folder, create).await?;

    let mut process = Process::spawn("btrfs", command).await?;
    let stdin = piped(process.child.stdin.take())?;
    process.serve(STALL_TIMEOUT, feed(Reader::new(input, max_bytes), parent, stdin)).await?;

    if let Some(key) = parent_key {
        on_disk(STORE, &folder.join(key), |mount_point| fs::remove_dir(mount_point)).await?;
    }
    if !on_disk(STORE, &folder, move |folder| holds_only_snapshot(folder, &created)).await? {
        return Err(refused("it changes files outside of its subvolume"));
    }
    sync(&folder).await
}

async fn feed(
    mut reader: Reader<impl AsyncRead + Unpin>,
    parent: Option<Parent>,
    mut program: impl AsyncWrite + Unpin,
) -> Result<(), Error> {
    let (mut filter, mut bytes) = Filter::start(&reader.first().await?, parent)?;
    loop {
        // A write fails only if the program has ended, and the program reports why.
        let write = async { Ok(program.write_all(&bytes).await.is_ok()) };
        if !within(STALL_TIMEOUT, STORE, write).await? {
            return Ok(());
        }
        let Some(command) = reader.next().await? else { return Ok(()) };
        bytes = filter.pass(command)?;
    }
}

fn key<'a>(pool: &Path, snapshot: &'a Path) -> Result<&'a str, Error> {
    let key = snapshot.parent().and_then(|folder| folder.file_name()?.to_str());
    key.filter(|key| pool.join(key).join(DATA) == snapshot).ok_or_else(|| {
        let reason = format!("{} is not in the pool {}", snapshot.display(), pool.display());
        Error::invalid("snapshot", reason, "check the links in the volume's folder")
    })
}

fn create(folder: &Path) -> io::Result<fs::Metadata> {
    fs::DirBuilder::new().mode(0o700).create(folder)?;
    fs::metadata(folder)
}

fn holds_only_snapshot(folder: &Path, created: &fs::Metadata) -> io::Result<bool> {
    let access = |folder: &fs::Metadata| [folder.mode(), folder.uid(), folder.gid()];
    Ok(access(&fs::metadata(folder)?) == access(created)
        && fs::read_dir(folder)?.nth(1).is_none()
        && ioctl::is_read_only(&folder.join(DATA))?)
}

async fn on_disk<T: Send + 'static>(
    action: &'static str,
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let path = path.to_owned();
    blocking(action, move || work(&path).map_err(Error::io(action))).await
}
