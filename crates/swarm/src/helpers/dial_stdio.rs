//! Connects stdin and stdout to a socket of this host. `ssh` runs this for `-H ssh://`.
//!
//! `swarm dial-stdio [SOCKET]` reaches the node's own socket. `docker system dial-stdio` reaches the
//! Docker API, if `docker` is a link to this program.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};

use crate::global_options::DEFAULT_SOCKET;

/// How long the daemon may take to read the input of a client that has left.
const LAST_INPUT_TIMEOUT: Duration = Duration::from_secs(30);

/// The first argument of `swarm` for this command.
pub(crate) const COMMAND: &str = "dial-stdio";
/// Bytes that are copied at a time.
const PIECE: usize = 64 << 10;

/// `swarm dial-stdio [SOCKET]`. Contexts do not apply.
pub(crate) fn of_swarm(socket: Option<OsString>) -> ExitCode {
    let socket = socket.or_else(|| std::env::var_os("SWARM_SOCKET"));
    run(&socket.map_or_else(|| PathBuf::from(DEFAULT_SOCKET), PathBuf::from))
}

/// `docker [--host unix://SOCKET] system dial-stdio`
pub(crate) fn of_docker(args: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<String> = args.map(|it| it.to_string_lossy().into_owned()).collect();
    let socket = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["system", COMMAND] => Some(swarm_node::DOCKER_SOCKET),
        ["--host", host, "system", COMMAND] => host.strip_prefix("unix://"),
        [host, "system", COMMAND] => host.strip_prefix("--host=unix://"),
        _ => None,
    };
    match socket {
        Some(socket) => run(Path::new(socket)),
        None => fail(
            "this `docker` is a link to `swarm`, and serves only `docker -H ssh://`: use `swarm`",
        ),
    }
}

fn run(socket: &Path) -> ExitCode {
    match relay(socket) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => fail(&format!(
            "no permission to use {}: add this login to the group swarm",
            socket.display()
        )),
        Err(error) => fail(&format!("cannot reach the daemon at {}: {error}", socket.display())),
    }
}

/// Returns when the daemon closes the connection. The thread for stdin ends with the process.
fn relay(socket: &Path) -> io::Result<()> {
    let daemon = UnixStream::connect(socket)?;
    // Unbuffered: the standard handle for stdout holds bytes back until a line ends.
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let requests = daemon.try_clone()?;
    std::thread::spawn(move || {
        copy(io::stdin(), &requests);
        let _ = requests.shutdown(Shutdown::Write);
        // The client may still read. If it has left, a quiet daemon would keep this process waiting.
        if await_hangup(io::stdout()).is_ok() {
            let _ = requests.shutdown(Shutdown::Both);
        }
    });
    // The thread above notices nothing while it waits for a container that doesn't read.
    let blocked = daemon.try_clone()?;
    std::thread::spawn(move || {
        if await_hangup(io::stdout()).is_ok() {
            std::thread::sleep(LAST_INPUT_TIMEOUT);
            let _ = blocked.shutdown(Shutdown::Both);
        }
    });
    copy(&daemon, output);
    Ok(())
}

/// Returns when nothing reads `output` any more. `poll` reports that without being asked.
fn await_hangup(output: impl AsFd) -> rustix::io::Result<usize> {
    rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&output, PollFlags::empty())], None))
}

/// Copies until either side is closed.
fn copy(mut from: impl Read, mut to: impl Write) {
    let mut piece = vec![0; PIECE];
    while let Ok(len @ 1..) = from.read(&mut piece)
        && to.write_all(&piece[..len]).is_ok()
    {}
}

fn fail(why: &str) -> ExitCode {
    let _ = writeln!(io::stderr(), "{why}");
    ExitCode::FAILURE
}
