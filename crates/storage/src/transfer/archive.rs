//! Writes a folder as a tar archive and reads it back, with GNU tar in the sandbox.
//!
//! Archives keep numeric owners, modes, links, extended attributes, ACLs and holes, also those of
//! the top folder.

use std::io;
use std::ops::ControlFlow;
use std::path::{Component, Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::transfer::lines::{self, Excerpt, MAX_LINE};
use crate::transfer::process::{Process, blocking};
use crate::transfer::sandbox::{self, Sandbox};
pub use crate::transfer::top_folder::TopFolder;
use crate::transfer::{Error, changes, top_folder};

const OPTIONS: [&str; 6] = [
    "--file=-",
    "--directory=/data",
    "--numeric-owner",
    "--acls",
    "--xattrs",
    "--xattrs-include=*",
];
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Before its first byte, tar reads a whole sparse file on file systems without `SEEK_HOLE`.
/// After its last byte, tar sets the attributes of links and folders.
const TAR_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// Maximum number of bytes that are read after the end of an archive.
const MAX_PADDING: u64 = 16 << 20;
const BUFFER_SIZE: usize = 64 << 10;
const READ_INPUT: &str = "read the archive";
const WRITE_OUTPUT: &str = "write the archive";

/// Writes `folder` to `output` and flushes it. No process may write to the folder during the export.
///
/// # Errors
///
/// [`Error::Program`] if a file cannot be read or changes. [`Error::Io`] if `output` fails or
/// accepts nothing for 5 minutes. The bytes written by then are not a usable archive.
/// [`Error::TrustedAttribute`] before the first byte.
pub async fn export(
    folder: &Path,
    mut output: impl AsyncWrite + Send + Unpin,
) -> Result<(), Error> {
    changes::check_attributes(folder, Path::new("")).await?;
    let mut command = Sandbox::default().read(folder, "/data").command("tar")?;
    command.args(OPTIONS).args(["--create", "--format=posix", "--sparse", "."]);
    let mut process = Process::spawn("tar", command).await?;
    let stdout = process.child.stdout.take();
    let copy = async {
        let Some(mut stdout) = stdout else { return Ok(()) };
        let mut buffer = vec![0; BUFFER_SIZE];
        loop {
            let length = within(TAR_TIMEOUT, "read from tar", stdout.read(&mut buffer)).await?;
            if length == 0 {
                return within(STALL_TIMEOUT, WRITE_OUTPUT, output.flush()).await;
            }
            within(STALL_TIMEOUT, WRITE_OUTPUT, output.write_all(&buffer[..length])).await?;
        }
    };
    let ((), exit) = tokio::try_join!(copy, process.wait())?;
    exit.check(&[]).map(drop)
}

/// Unpacks a plain, gzip or zstd archive into the empty `folder`. Does not sync the files.
/// Returns the archive's top folder if [`TopFolder::Report`] finds one.
///
/// # Errors
///
/// [`Error::Invalid`] if the folder is not empty, or the archive is empty, is only a link, has no end
/// marker, or has no top folder to strip.
/// [`Error::Program`] if tar refuses the input or cannot set an attribute. [`Error::Io`] if
/// `input` fails or sends nothing for 5 minutes. The folder may then hold a part of the files.
pub async fn import(
    folder: &Path,
    input: impl AsyncRead + Send + Unpin,
    wanted: TopFolder,
) -> Result<Option<PathBuf>, Error> {
    let depth = unpack(folder, input).await?.first_depth();
    let folder = folder.to_owned();
    blocking("inspect the archive", move || top_folder::settle(&folder, depth, wanted)).await
}

async fn unpack(folder: &Path, mut input: impl AsyncRead + Send + Unpin) -> Result<Listing, Error> {
    require_empty(folder).await?;
    let mut magic = Vec::new();
    within(STALL_TIMEOUT, READ_INPUT, (&mut input).take(4).read_to_end(&mut magic)).await?;
    let compression = match magic[..] {
        [] => return Err(Error::invalid("archive", "the input is empty", "send a tar archive")),
        [0x1f, 0x8b, ..] => Some(sandbox::find("gzip").map(|_| "--gzip")?),
        [0x28, 0xb5, 0x2f, 0xfd] => Some(sandbox::find("zstd").map(|_| "--zstd")?),
        _ => None,
    };
    let mut command = Sandbox::default().write(folder, "/data").command("tar")?;
    command.args(OPTIONS).args(["--extract", "--same-owner", "--same-permissions"]);
    command.args(["--verbose", "--block-number", "--warning=no-timestamp"]).args(compression);
    command.stdin(Stdio::piped());
    let mut process = Process::spawn("tar", command).await?;
    let stdin = process.child.stdin.take();
    let stdout = process.child.stdout.take();

    let mut input = magic.as_slice().chain(input);
    let mut outputs =
        std::pin::pin!(async { tokio::try_join!(Listing::read(stdout), wait_for_import(process)) });
    let (listing, ()) = tokio::select! {
        outputs = &mut outputs => outputs?,
        fed = feed(&mut input, stdin) => {
            fed?;
            within(TAR_TIMEOUT, "wait for tar", async { Ok(outputs.await) }).await??
        }
    };
    check_end(&listing.last)?;
    // The sender would see an error if the padding after the end marker stayed unread.
    let mut padding = input.take(MAX_PADDING);
    let mut sink = tokio::io::sink();
    within(STALL_TIMEOUT, READ_INPUT, tokio::io::copy(&mut padding, &mut sink)).await?;
    Ok(listing)
}

/// Refuses a folder that is missing or has entries.
pub(crate) async fn require_empty(folder: &Path) -> Result<(), Error> {
    let first = async { tokio::fs::read_dir(folder).await?.next_entry().await };
    match within(STALL_TIMEOUT, "open the target folder", first).await? {
        None => Ok(()),
        Some(_) => Err(Error::invalid("target", "the folder is not empty", "use a new volume")),
    }
}

/// Copies `input` to tar, until the input ends or tar stops reading.
async fn feed(
    input: &mut (impl AsyncRead + Unpin),
    stdin: Option<impl AsyncWrite + Unpin>,
) -> Result<(), Error> {
    let Some(mut stdin) = stdin else { return Ok(()) };
    let mut buffer = vec![0; BUFFER_SIZE];
    loop {
        let length = within(STALL_TIMEOUT, READ_INPUT, input.read(&mut buffer)).await?;
        if length == 0 {
            return Ok(());
        }
        match within(STALL_TIMEOUT, "write to tar", stdin.write_all(&buffer[..length])).await {
            Err(Error::Io { cause, .. }) if cause.kind() == io::ErrorKind::BrokenPipe => {
                return Ok(());
            }
            written => written?,
        }
    }
}

/// GNU tar exits with 0 if an archive is cut between two members. With `--block-number`, its last
/// line says whether it found the end marker, also in a compressed archive.
fn check_end(last_line: &str) -> Result<(), Error> {
    if last_line.starts_with("block 0:") {
        return Err(Error::invalid("archive", "the input has no files", "send a tar archive"));
    }
    if !last_line.ends_with("** Block of NULs **") {
        return Err(missing_end());
    }
    Ok(())
}

/// The first and the last of tar's lines, which have the form `block 0: NAME`.
#[derive(Default)]
struct Listing {
    first: Option<String>,
    last: String,
}

impl Listing {
    async fn read(output: Option<impl AsyncRead + Unpin>) -> Result<Self, Error> {
        let mut listing = Self::default();
        let read = lines::for_each(output, MAX_LINE, |line| {
            listing.first.get_or_insert_with(|| line.to_owned());
            line.clone_into(&mut listing.last);
            ControlFlow::Continue(())
        });
        read.await.map(drop).map_err(Error::io("read from tar"))?;
        Ok(listing)
    }

    /// The number of path components in the first member's name: 0 for `./`.
    fn first_depth(&self) -> usize {
        let name = self.first.as_deref().and_then(|it| it.split_once(": ")).map_or("", |it| it.1);
        Path::new(name).components().filter(|it| matches!(it, Component::Normal(_))).count()
    }
}

/// Also fails on the warnings of tar that mean an inexact copy, which leave its exit code at 0.
async fn wait_for_import(process: Process) -> Result<(), Error> {
    let mut error = None;
    let exit = process.wait_filtered(|line| {
        if line.contains("lone zero block") {
            error = Some(missing_end());
        } else if error.is_none() && is_lost_attribute(line) {
            let mut message = Excerpt::default();
            message.push(line.trim_start_matches("/usr/bin/"));
            error = Some(Error::Program { program: "tar", message: message.or("") });
        }
        true
    });
    exit.await?.check(&[])?;
    error.map_or(Ok(()), Err)
}

/// Attributes of other systems do not count, such as `security.selinux` and `com.apple.*`.
fn is_lost_attribute(line: &str) -> bool {
    let Some((_, name)) = line.split_once("Cannot set '") else {
        return line.contains("Cannot set POSIX ACLs") || line.contains("Cannot acl_");
    };
    let prefixes = ["user.", "trusted.", "security.capability", "system.posix_acl_"];
    prefixes.iter().any(|prefix| name.starts_with(prefix)) && !name.starts_with("trusted.SGI_")
}

fn missing_end() -> Error {
    Error::invalid("archive", "the end is missing", "send the whole archive")
}

async fn within<T>(
    limit: Duration,
    action: &'static str,
    call: impl Future<Output = io::Result<T>>,
) -> Result<T, Error> {
    let result = tokio::time::timeout(limit, call).await.unwrap_or_else(|_| {
        let message = format!("no progress for {} minutes", limit.as_secs() / 60);
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    });
    result.map_err(Error::io(action))
}
