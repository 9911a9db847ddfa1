//! Runs the two ends of one pass of `rsync` over a byte stream.
//!
//! The receiver is `rsync --server` with fixed arguments, as with a forced command of SSH. An rsync
//! daemon would take its arguments from the peer.

use std::fs::File;
use std::io::{self, Seek};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream};

use crate::transfer::process::{DISK_TIMEOUT, Exit, Process, within};
use crate::transfer::sandbox::{Command, Sandbox};
use crate::transfer::{Error, Progress};

/// A pass fails if the peer is silent for this long. rsync sends keepalives while it works.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a failed pass waits for the error of its other end.
const ERROR_TIMEOUT: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 256 << 10;
/// Exit code of rsync: some files could not be copied.
const PARTIAL: i32 = 23;
/// Exit code of rsync: some files vanished.
const VANISHED: i32 = 24;

/// Links, owners, modes, times in nanoseconds, devices, hard links, ACLs and attributes.
const PRESERVE: [&str; 3] = ["-logptDHAX", "--numeric-ids", "--modify-window=-1"];
/// The protocol features of the sender, as rsync 3.2.7 announces them. Later versions have them
/// too. The receiver chooses from these and tells the sender.
const FEATURES: &str = "-e.iLsfxCIvu";
/// Moves the stream from the standard output to descriptor 3, and progress to the error output.
/// The remote shell opens `/dev/null` for its background job, and an empty file is enough.
const SENDER: &str = r#": > /dev/null; exec rsync "$@" 3>&1 1>&2"#;
/// A remote shell that ignores its arguments and relays to descriptor 3.
const REMOTE_SHELL: &str = "--rsh=sh -c 'exec 4<&0; cat <&4 >&3 & exec cat <&3'";
/// Reads paths up to an empty one, and removes those that are hard links. The peer's paths only
/// filter the result of `find`; no program opens them. `/tmp` is in memory, so the list is limited
/// to 1 GiB, and `sed` to 256 MiB for an endless path.
const UNLINK: &str = "set -e; cd /volume
find . ! -type d -links +1 -fprint0 /tmp/linked
(trap '' XFSZ; ulimit -f 2097152; ulimit -v 262144; sed -z '/^$/q' > /tmp/listed)
grep -zq '^$' /tmp/listed || { echo 'the list of files is truncated' >&2; exit 1; }
[ -s /tmp/linked ] || exit 0
sort -z -o /tmp/linked /tmp/linked
sort -z -o /tmp/listed /tmp/listed
comm -z -12 /tmp/linked /tmp/listed > /tmp/both
xargs -0 -r rm -- < /tmp/both";

/// One step of a copy. It is all that a sender tells a receiver besides the byte stream.
///
/// The numbers and the arguments of each pass are part of the protocol between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pass {
    /// Copies all files to an empty folder while writers run.
    Initial = 1,
    /// Deletes vanished files while writers run.
    Delete = 2,
    /// Removes the listed files that are hard links. An update in place would also change their
    /// other names, which may be separate files at the source by now.
    Unlink = 3,
    /// Compares the listed files by content and updates them in place while writers run.
    Update = 4,
    /// Like [`Pass::Update`], after the writers have stopped.
    FinalUpdate = 5,
    /// Makes the whole tree equal, but compares content only by size and mtime.
    Final = 6,
    /// Compares the listed sparse files by content and replaces them while writers run.
    Replace = 7,
    /// Like [`Pass::Replace`], after the writers have stopped.
    FinalReplace = 8,
}

impl Pass {
    /// The number that stands for the pass between nodes.
    #[must_use]
    pub const fn number(self) -> u32 {
        self as u32
    }

    /// The pass with this number, or `None` if this version does not know it.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        use Pass::{Delete, Final, FinalReplace, FinalUpdate, Initial, Replace, Unlink, Update};
        [Initial, Delete, Unlink, Update, FinalUpdate, Final, Replace, FinalReplace]
            .into_iter()
            .find(|pass| pass.number() == number)
    }

    /// Whether writers run during the pass.
    const fn is_live(self) -> bool {
        matches!(self, Self::Initial | Self::Delete | Self::Update | Self::Replace)
    }

    const fn accepted_codes(self) -> &'static [i32] {
        if self.is_live() { &[PARTIAL, VANISHED] } else { &[] }
    }

    /// The arguments of rsync that both ends share.
    fn arguments(self) -> Vec<String> {
        let specific: &[&str] = match self {
            Self::Initial | Self::Final => &["-r", "--delete", "--sparse"],
            Self::Delete => &["-r", "--delete", "--existing", "--ignore-existing"],
            Self::Replace | Self::FinalReplace => &["-dR", "--ignore-times", "--sparse", "--force"],
            // With `--inplace --sparse`, rsync 3.2.7 keeps old data in place of trailing zeros.
            Self::Update | Self::FinalUpdate => &["-dR", "--ignore-times", "--inplace", "--force"],
            Self::Unlink => &[],
        };
        let timeout = format!("--timeout={}", STALL_TIMEOUT.as_secs());
        PRESERVE.iter().chain(specific).map(ToString::to_string).chain([timeout]).collect()
    }

    /// A command that runs a shell script, at low priority while writers run.
    fn shell(self, sandbox: Sandbox, script: &str) -> Result<Command, Error> {
        crate::transfer::sandbox::find("rsync")?;
        let sandbox = if self.is_live() { sandbox.with_low_priority() } else { sandbox };
        let mut command = sandbox.command("sh")?;
        command.args(["-c", script, "sh"]);
        Ok(command)
    }
}

/// The destination of a copy.
pub trait Destination: Send + Sync {
    /// Connects the stream to [`receive`], and returns when that has ended.
    ///
    /// The stream must be closed when the receiver ends, after all of its output was delivered.
    fn receive(&self, pass: Pass, stream: DuplexStream) -> BoxFuture<'_, Result<(), Error>>;

    /// The folder, if it is on this node. Changed files are then updated without rsync.
    fn local_folder(&self) -> Option<&Path> {
        None
    }
}

/// An existing folder on this node as a destination.
#[derive(Clone, Debug)]
pub struct Folder(pub PathBuf);

impl Destination for Folder {
    fn receive(&self, pass: Pass, stream: DuplexStream) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(receive(&self.0, pass, stream))
    }

    fn local_folder(&self) -> Option<&Path> {
        Some(&self.0)
    }
}

/// Receives one pass into an existing folder. The sender cannot reach anything outside of it.
///
/// The data is not synced: see [`sync`](crate::transfer::sync).
///
/// # Errors
///
/// [`Error::Program`] if the stream is invalid, ends early or stalls, or if a write fails.
pub async fn receive(folder: &Path, pass: Pass, stream: DuplexStream) -> Result<(), Error> {
    let sandbox = Sandbox::default().write(folder, "/volume");
    let is_unlink = pass == Pass::Unlink;
    let sandbox = if is_unlink { sandbox.scratch("/tmp") } else { sandbox };
    let mut command = pass.shell(sandbox, if is_unlink { UNLINK } else { r#"exec rsync "$@""# })?;
    if !is_unlink {
        command.arg("--server").args(pass.arguments()).args([FEATURES, ".", "/volume/"]);
    }
    let (socket, child_socket) = socket_pair()?;
    command.stdin(child_socket.try_clone().map_err(Error::io("create a socket"))?);
    command.stdout(child_socket);
    let exit = relay(Process::spawn("rsync", command).await?.wait(), socket, stream);
    let exit =
        if is_unlink { within(DISK_TIMEOUT, "remove hard links", exit).await } else { exit.await };
    exit?.check(pass.accepted_codes()).map(drop)
}

/// The sending end of passes.
pub(crate) struct Sender {
    pub(crate) source: PathBuf,
    pub(crate) destination: Box<dyn Destination>,
    /// Bytes per second while writers run.
    pub(crate) rate_limit: Option<u64>,
    pub(crate) progress: Progress,
}

impl Sender {
    /// Runs a pass over the listed files, or else over the tree. Returns `false` if a file could
    /// not be copied while writers run, for example because it was truncated.
    pub(crate) async fn send(&self, pass: Pass, list: Option<&File>) -> Result<bool, Error> {
        let sandbox = Sandbox::default().read(&self.source, "/volume").scratch("/dev");
        let mut command = pass.shell(sandbox, SENDER)?;
        command.args(pass.arguments()).args([REMOTE_SHELL, "--blocking-io"]);
        command.args(["--info=progress2", "--no-human-readable"]);
        if pass.is_live()
            && let Some(rate) = self.rate_limit
        {
            command.arg(format!("--bwlimit={}", rate.div_ceil(1024)));
        }
        if let Some(list) = list {
            command.args(["--files-from=-", "--from0", "--ignore-missing-args"]);
            command.stdin(rewound(list)?);
        }
        let (socket, child_socket) = socket_pair()?;
        command.args(["/volume/", "peer:/volume/"]).stdout(child_socket);
        let mut reported = 0;
        let exit = Process::spawn("rsync", command).await?.wait_filtered(move |line| {
            let Some(bytes) = parse_progress(line) else { return true };
            self.progress.add(bytes.saturating_sub(reported));
            reported = reported.max(bytes);
            false
        });
        let run = |stream| async {
            Ok(relay(exit, socket, stream).await?.check(pass.accepted_codes())? != PARTIAL)
        };
        self.connect(pass, run).await
    }

    /// Runs [`Pass::Unlink`].
    pub(crate) async fn unlink(&self, list: &File) -> Result<(), Error> {
        const ACTION: &str = "send the list of files";
        let mut list = tokio::fs::File::from_std(rewound(list)?).chain(&b"\0"[..]);
        let run = |mut stream: DuplexStream| async move {
            // A write fails only if the receiver has ended, and the receiver reports why.
            if let Err(cause) = tokio::io::copy(&mut list, &mut stream).await
                && cause.kind() != io::ErrorKind::BrokenPipe
            {
                return Err(Error::io(ACTION)(cause));
            }
            let closed = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
            closed.map(drop).map_err(Error::io(ACTION))
        };
        within(DISK_TIMEOUT, ACTION, self.connect(Pass::Unlink, run)).await
    }

    /// Runs both ends. If both fail, returns the error that caused the other one.
    async fn connect<T, F: Future<Output = Result<T, Error>>>(
        &self,
        pass: Pass,
        run: impl FnOnce(DuplexStream) -> F,
    ) -> Result<T, Error> {
        const ACTION: &str = "finish the copy";
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let mut sender = pin!(run(near));
        let mut receiver = self.destination.receive(pass, far);
        let timeout = |is_ok| if is_ok { STALL_TIMEOUT } else { ERROR_TIMEOUT };
        tokio::select! {
            sent = &mut sender => {
                let received = tokio::time::timeout(timeout(sent.is_ok()), receiver).await;
                match (sent, received) {
                    (sent, Ok(received)) => outcome(sent, received),
                    (sent, Err(timeout)) => sent.and(Err(Error::io(ACTION)(timeout.into()))),
                }
            }
            received = &mut receiver => {
                drop(receiver);
                match (tokio::time::timeout(timeout(received.is_ok()), sender).await, received) {
                    (Ok(sent), received) => outcome(sent, received),
                    (Err(timeout), received) => {
                        received.and(Err(Error::io(ACTION)(timeout.into())))
                    }
                }
            }
        }
    }
}

fn outcome<T>(sent: Result<T, Error>, received: Result<(), Error>) -> Result<T, Error> {
    let is_disconnect = |line: &str| {
        ["rsync error:", "connection unexpectedly closed", "Broken pipe", "Connection reset"]
            .iter()
            .any(|text| line.contains(text))
    };
    match sent {
        // The sender also prints most errors of the receiver.
        Err(error) if !error.to_string().split("; ").all(is_disconnect) => Err(error),
        sent => received.and(sent),
    }
}

/// The bytes in a line such as `1048576  12%  9.50MB/s  0:00:01`.
fn parse_progress(line: &str) -> Option<u64> {
    let mut words = line.split_whitespace();
    let bytes = words.next()?.parse().ok()?;
    words.next()?.ends_with('%').then_some(bytes)
}

fn rewound(list: &File) -> Result<File, Error> {
    let rewind = |mut list: File| list.rewind().map(|()| list);
    list.try_clone().and_then(rewind).map_err(Error::io("read the list of files"))
}

/// An asynchronous socket for the daemon, connected to a blocking one for a child.
fn socket_pair() -> Result<(tokio::net::UnixStream, OwnedFd), Error> {
    let pair = UnixStream::pair().and_then(|(own, child)| {
        own.set_nonblocking(true)?;
        Ok((tokio::net::UnixStream::from_std(own)?, child.into()))
    });
    pair.map_err(Error::io("create a socket"))
}

/// Connects a program's socket to the stream until it has exited and its output is delivered.
async fn relay(
    exit: impl Future<Output = Result<Exit, Error>>,
    socket: tokio::net::UnixStream,
    stream: DuplexStream,
) -> Result<Exit, Error> {
    let mut copy = pin!(async move {
        let (from_program, to_program) = socket.into_split();
        let (from_peer, to_peer) = tokio::io::split(stream);
        let mut output = pin!(forward(from_program, to_peer));
        tokio::select! {
            () = &mut output => {}
            () = forward(from_peer, to_program) => output.await,
        }
    });
    let mut exit = pin!(exit);
    tokio::select! {
        exit = &mut exit => {
            // If the peer does not read the rest, its own end of the pass fails.
            let _ = tokio::time::timeout(STALL_TIMEOUT, copy).await;
            exit
        }
        () = &mut copy => exit.await,
    }
}

/// Ignores errors, because rsync notices a broken stream and reports it.
async fn forward(from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let _ = tokio::io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, from), &mut to).await;
    let _ = to.shutdown().await;
}
