//! The process that keeps the listening sockets of the APIs while the daemon restarts.
//!
//! It outlives the daemon, holds a copy of each listening socket, and hands all of them to the next
//! daemon. Calls wait while no daemon runs. After 30 s they are answered with status 503.
//!
//! It drops a socket whose file is removed or replaced. It ends when it has neither a socket nor a
//! daemon, or when another holder has taken its place.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::file;
use super::link::{self, Entry, Link};

/// First argument of the program for this process; the second is its own socket.
pub const COMMAND: &str = "socket-holder";
/// Time that a daemon has to start again before callers are refused.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between two checks of the socket files.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a caller may be silent.
const IO_TIMEOUT: Duration = Duration::from_millis(500);
/// Bytes of a request that are read before it is refused.
const REQUEST: usize = 64 << 10;

/// Starts a holder without sockets, which listens at `path`.
pub(super) fn start(program: &Path, path: &Path) -> io::Result<Link> {
    let listener = link::listen(path)?;
    // A holder without a daemon would end at once.
    let link = Link::dial(path)?;
    let mut command = tokio::process::Command::new(program);
    command.arg(COMMAND).arg(path).current_dir("/");
    command.stdin(Stdio::from(listener)).stdout(Stdio::null()).stderr(Stdio::null());
    // Signals for the daemon's process group must not end it.
    command.process_group(0);
    // Tokio reaps the process, also after its handle is dropped.
    command.spawn()?;
    drop(command);
    link.receive_all()?;
    Ok(link)
}

/// Runs the holder in this process: `PROGRAM socket-holder PATH`. The standard input is the socket
/// that listens at `PATH`.
///
/// # Errors
///
/// When the arguments or the standard input are something else.
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> io::Result<()> {
    let path = PathBuf::from(arguments.next().ok_or(io::ErrorKind::InvalidInput)?);
    let daemons = io::stdin();
    let own = file(&path);
    let mut holder = Holder { sockets: BTreeMap::new(), daemon: None, alone_since: Instant::now() };
    let mut checked_at = Instant::now();
    loop {
        holder.step(daemons.as_fd())?;
        if checked_at.elapsed() >= CHECK_INTERVAL {
            checked_at = Instant::now();
            holder.drop_removed();
            let is_idle = holder.sockets.is_empty() && holder.daemon.is_none();
            if is_idle || own.is_none() || file(&path) != own {
                return Ok(());
            }
        }
    }
}

struct Holder {
    sockets: BTreeMap<PathBuf, Held>,
    daemon: Option<Link>,
    /// When the last daemon ended.
    alone_since: Instant,
}

struct Held {
    entry: Entry,
    /// Device and inode of the socket's file.
    file: Option<(u64, u64)>,
}

impl Holder {
    /// Waits for one event and handles it. The last packets of a daemon come before the next daemon.
    fn step(&mut self, daemons: BorrowedFd<'_>) -> io::Result<()> {
        let is_refusing = self.daemon.is_none() && self.alone_since.elapsed() > RESTART_TIMEOUT;
        let callers: Vec<_> = if is_refusing {
            self.sockets.values().map(|it| &it.entry.listener).collect()
        } else {
            Vec::new()
        };
        let own = self.daemon.iter().map(AsFd::as_fd).chain([daemons]);
        let Some(ready) = first_ready(own.chain(callers.iter().map(AsFd::as_fd)))? else {
            return Ok(());
        };
        match (&self.daemon, ready) {
            (Some(daemon), 0) => {
                match daemon.receive() {
                    Ok(entry) => self.sockets.extend(entry.map(|entry| {
                        (entry.path.clone(), Held { file: file(&entry.path), entry })
                    })),
                    Err(_) => {
                        self.daemon = None;
                        self.alone_since = Instant::now();
                    }
                }
            }
            (Some(_), _) | (None, 0) => {
                if let Ok(daemon) = self.hand_over(daemons) {
                    self.daemon = Some(daemon);
                }
            }
            (None, _) => {
                if let Some(Ok((caller, _))) = callers.get(ready - 1).map(|it| it.accept()) {
                    // A caller that went away needs no answer.
                    let _ = refuse(caller);
                }
            }
        }
        Ok(())
    }

    fn hand_over(&mut self, daemons: BorrowedFd<'_>) -> io::Result<Link> {
        let daemon = Link::accept(daemons)?;
        self.drop_removed();
        for Held { entry, .. } in self.sockets.values() {
            daemon.send(&entry.path, &entry.data, &entry.listener)?;
        }
        daemon.send_end()?;
        Ok(daemon)
    }

    fn drop_removed(&mut self) {
        self.sockets.retain(|path, held| held.file.is_some() && file(path) == held.file);
    }
}

/// The position of the first descriptor with an event; `None` after [`CHECK_INTERVAL`].
fn first_ready<'a>(all: impl Iterator<Item = BorrowedFd<'a>>) -> io::Result<Option<usize>> {
    let mut polled: Vec<_> = all.map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN)).collect();
    let timeout = Timespec { tv_sec: CHECK_INTERVAL.as_secs().cast_signed(), tv_nsec: 0 };
    match poll(&mut polled, Some(&timeout)) {
        Ok(_) | Err(rustix::io::Errno::INTR) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(polled.iter().position(|it| !it.revents().is_empty()))
}

fn refuse(mut caller: UnixStream) -> io::Result<()> {
    caller.set_nonblocking(false)?;
    caller.set_read_timeout(Some(IO_TIMEOUT))?;
    caller.set_write_timeout(Some(IO_TIMEOUT))?;
    // Read the request first. Closing with unread data could keep the caller from reading the response.
    let _ = caller.read(&mut vec![0; REQUEST])?;
    let body =
        "{\"message\":\"the daemon of this node is not running: start it (swarm daemon)\"}\n";
    let length = body.len();
    write!(
        caller,
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\n\
         Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn caller_gets_503_after_the_restart_timeout() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        let daemons = link::listen(&dir.path().join("h")).unwrap();
        let listener = UnixListener::bind(&path).unwrap();
        let entry = Entry { path: path.clone(), data: Vec::new(), listener };
        let sockets = [(path.clone(), Held { file: file(&path), entry })].into();
        let alone_since = Instant::now().checked_sub(RESTART_TIMEOUT * 2).unwrap();
        let mut caller = UnixStream::connect(&path).unwrap();
        caller.write_all(b"GET /info HTTP/1.1\r\n\r\n").unwrap();

        Holder { sockets, daemon: None, alone_since }.step(daemons.as_fd()).unwrap();

        let mut answer = String::new();
        caller.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("swarm daemon"), "{answer}");
    }
}
