//! Measures folders, checks free space and syncs file systems.

use std::fs::File;
use std::path::Path;

use swarm_disk::{RESERVE, Space};
use tokio::io::AsyncReadExt;

use crate::transfer::Error;
use crate::transfer::process::{DISK_TIMEOUT, Process, blocking, within};
use crate::transfer::sandbox::Sandbox;

/// Inodes that a copy leaves free.
const INODE_RESERVE: u64 = 1024;

/// What a folder occupies. Hard links to one file count once.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Usage {
    /// Allocated bytes. Holes do not count.
    pub bytes: u64,
    /// Inodes, including those of folders.
    pub files: u64,
}

/// Measures a folder, which may be in use.
///
/// # Errors
///
/// [`Error::Program`] if the folder cannot be read.
pub async fn usage(folder: &Path) -> Result<Usage, Error> {
    let both =
        async { tokio::try_join!(du(folder, "", "--block-size=1"), du(folder, "", "--inodes")) };
    let (bytes, files) = within(DISK_TIMEOUT, "measure the volume", both).await?;
    Ok(Usage { bytes, files })
}

/// The length of all files in a folder, with their holes.
///
/// # Errors
///
/// As [`usage`].
pub async fn apparent_bytes(folder: &Path) -> Result<u64, Error> {
    within(DISK_TIMEOUT, "measure the volume", du(folder, "", "--bytes")).await
}

/// The bytes of a folder within a volume. A link in `part` resolves within the sandbox.
pub(crate) async fn bytes_of(folder: &Path, part: &str) -> Result<u64, Error> {
    within(DISK_TIMEOUT, "measure the volume", du(folder, part, "--block-size=1")).await
}

async fn du(folder: &Path, part: &str, unit: &str) -> Result<u64, Error> {
    let mut command = Sandbox::default().read(folder, "/volume").command("du")?;
    command.args(["--summarize", unit]).arg(format!("/volume/{part}"));
    let mut process = Process::spawn("du", command).await?;
    let stdout = process.child.stdout.take();
    let exit = process.wait().await?;
    let mut output = String::new();
    if let Some(mut stdout) = stdout {
        stdout.read_to_string(&mut output).await.map_err(Error::io("measure the volume"))?;
    }
    // If a file vanishes, `du` fails but still prints the total.
    let total = output.split('\t').next().and_then(|total| total.parse().ok());
    total.ok_or_else(|| {
        let no_total = Error::Program { program: "du", message: "no total in its output".into() };
        exit.check(&[]).err().unwrap_or(no_total)
    })
}

/// Checks that the file system of `folder` can take `needed` and still has [`RESERVE`] free.
///
/// # Errors
///
/// [`Error::NoSpace`] or [`Error::NoInodes`] if it cannot.
pub fn check_space(folder: &Path, needed: Usage) -> Result<(), Error> {
    let Some(space) = Space::of(folder).map_err(Error::io("read the free space"))? else {
        return Ok(());
    };
    let bytes = needed.bytes.saturating_add(RESERVE);
    if space.free < bytes {
        return Err(Error::NoSpace { needed: bytes, free: space.free });
    }
    let needed = needed.files.saturating_add(INODE_RESERVE);
    match space.inodes {
        Some(free) if free < needed => Err(Error::NoInodes { needed, free }),
        _ => Ok(()),
    }
}

/// Writes all dirty data of the file system of `folder` to its disk.
///
/// # Errors
///
/// [`Error::Io`] if the disk fails or takes over an hour.
pub async fn sync(folder: &Path) -> Result<(), Error> {
    const ACTION: &str = "sync the volume";
    let folder = folder.to_owned();
    let syncfs = move || Ok(rustix::fs::syncfs(File::open(folder)?)?);
    blocking(ACTION, move || syncfs().map_err(Error::io(ACTION))).await
}
