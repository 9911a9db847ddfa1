//! The log writer that containerd starts for each container.
//!
//! Every container has one, so it is small: one thread, blocking calls and buffers of fixed size.
//! It ends when both pipes have ended or the shim closes them. It must not end earlier, because
//! then the container could no longer write. So it ignores signals, and drops and counts lines that
//! it cannot write.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::sys::signal::{SigSet, Signal};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::OFlags;

use crate::dir::{self, Bounds};
use crate::frame::{Kind, now};
use crate::lines::Lines;
use crate::live::{Content, Live};
use crate::server::ServerLink;
use crate::shutdown::ShutdownSignal;
use crate::sources::{self, Pipes};
use crate::store::Store;
use crate::{LogStream, pipes};

/// Bytes read at once.
const READ: usize = 64 << 10;
/// Bytes split into records at once. This bounds the memory that many short lines need.
const CUT: usize = 8 << 10;
/// Bytes of records that are written at once.
const BATCH: usize = 64 << 10;
/// Bytes a pipe holds, so that the container seldom waits.
const PIPE: usize = 256 << 10;
/// Maximum number of reads for one flush; enough to empty full pipes.
const ROUNDS: usize = 2 * PIPE / READ;
/// Interval at which a writer that the daemon started checks whether a later one has replaced it.
const LOOK: Timespec = Timespec { tv_sec: 60, tv_nsec: 0 };
/// Interval at which the writer checks for free space after it had to drop lines.
const RETRY: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
const AT_ONCE: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

/// Writes a container's output into `dir` until it has ended.
///
/// containerd passes the container's standard output as descriptor 3, its standard error as 4, and 5
/// to be closed when ready. For a container with an input, the daemon starts the writer, and the
/// output comes from FIFOs in `dir`. Call it before this process opens a file.
pub fn write_logs(dir: &Path) {
    let signals = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGPIPE];
    // The loop does not depend on it succeeding.
    let _ = signals.into_iter().collect::<SigSet>().thread_block();
    let source = sources::begin(dir);
    let mut writer = Writer::open(dir, &source);
    if pipes::output(dir).is_none() && matches!(source, Pipes::Inherited) {
        // The shim waits for this descriptor to close as the sign of readiness.
        let _ = nix::unistd::close(5);
    }
    writer.run(&ShutdownSignal::watch());
    // The writer of a later start has the directory now.
    if !writer.is_obsolete() {
        sources::end(dir);
    }
}

#[derive(Debug)]
struct Writer {
    dir: PathBuf,
    /// FIFO of the standard output, if this writer was started by the daemon.
    fifo: Option<PathBuf>,
    inputs: [Input; 2],
    live: Live,
    /// FIFO for flush requests. The writer reads it after it has written everything that arrived
    /// before.
    flush: Option<File>,
    store: Store,
    /// The log server that gets the output too.
    server: Option<ServerLink>,
    /// Records not written yet.
    batch: Vec<u8>,
    buffer: Box<[u8]>,
}

#[derive(Debug)]
struct Input {
    /// `None` when it has ended.
    pipe: Option<File>,
    lines: Lines,
}

impl Writer {
    fn open(dir: &Path, source: &Pipes) -> Self {
        let flush = File::options()
            .read(true)
            .write(true)
            .custom_flags(NONBLOCK)
            .open(dir::flush_fifo(dir));
        let output = pipes::output(dir);
        let inputs = match (&output, source) {
            (Some([stdout, stderr]), _) | (None, Pipes::OfShim([stdout, stderr])) => {
                [Input::open(stdout, Kind::Stdout), Input::open(stderr, Kind::Stderr)]
            }
            (None, Pipes::Inherited) => {
                [Input::take(3, Kind::Stdout), Input::take(4, Kind::Stderr)]
            }
            (None, Pipes::Missing) => [Kind::Stdout, Kind::Stderr]
                .map(|kind| Input { pipe: None, lines: Lines::new(kind) }),
        };
        let mut live = Live::default();
        live.find(dir);
        Self {
            dir: dir.to_owned(),
            fifo: output.map(|[stdout, _]| stdout),
            inputs,
            live,
            flush: flush.ok(),
            store: Store::open(dir, Bounds::read(dir)),
            server: ServerLink::open(dir),
            batch: Vec::with_capacity(BATCH),
            buffer: vec![0; READ].into(),
        }
    }

    fn run(&mut self, shutdown: &ShutdownSignal) {
        while self.inputs.iter().any(|input| input.pipe.is_some()) {
            let look = self.fifo.is_some().then_some(LOOK);
            let wait = self.server.as_ref().and_then(ServerLink::next);
            let wait = wait.or_else(|| self.store.owes().then_some(RETRY)).or(look);
            let ready = self.ready(wait.as_ref(), shutdown.fd());
            if ready == Ready::default() && self.is_obsolete() {
                break;
            }
            self.read(ready);
            self.write();
            if ready.flush_requested {
                self.answer();
            }
            if ready.signaled && shutdown.by_shim() {
                self.live.end();
                self.drain();
                break;
            }
        }
        for input in &mut self.inputs {
            input.lines.end(now(), &mut self.batch);
        }
        self.write();
        self.live.send(Content::End, &[]);
        self.server.iter_mut().for_each(ServerLink::finish);
    }

    /// Whether the FIFO that this writer reads was removed, or replaced for a later start. The container may
    /// never have opened it, so the writer would never see EOF.
    fn is_obsolete(&self) -> bool {
        let files = self.fifo.as_ref().zip(self.inputs[0].pipe.as_ref());
        files.is_some_and(|(path, stdout)| !pipes::is_same(stdout, path))
    }

    /// Waits until there is something to do. While an attached client has not read everything, the writer
    /// reads no more output, and waits only for that client, the log server and the end.
    fn ready(&mut self, wait: Option<&Timespec>, shutdown: Option<BorrowedFd<'_>>) -> Ready {
        let behind: Vec<BorrowedFd<'_>> = self.live.behind().collect();
        let server = self.server.as_ref().and_then(ServerLink::full_socket);
        let pipes = self.inputs.each_ref().map(|input| input.pipe.as_ref().map(File::as_fd));
        let flush = self.flush.as_ref().map(File::as_fd);
        let [stdout, stderr, flush] =
            if behind.is_empty() { [pipes[0], pipes[1], flush] } else { [None; 3] };
        let files = [stdout, stderr, flush, shutdown];
        let mut polled: Vec<PollFd<'_>> =
            files.iter().flatten().map(|file| PollFd::from_borrowed_fd(*file, IN)).collect();
        let full = behind.iter().copied().chain(server);
        polled.extend(full.map(|file| PollFd::from_borrowed_fd(file, PollFlags::OUT)));
        if poll(&mut polled, wait).is_err() {
            return Ready::default();
        }
        let mut events = polled.iter().map(|one| !one.revents().is_empty());
        let [stdout, stderr, flush_requested, signaled] =
            files.map(|file| file.is_some() && events.next().unwrap_or(false));
        self.live.deliver();
        Ready { inputs: [stdout, stderr], flush_requested, signaled }
    }

    /// Reads once from each pipe that has something.
    fn read(&mut self, ready: Ready) {
        for (at, ready) in ready.inputs.into_iter().enumerate() {
            if ready {
                self.read_input(at);
            }
        }
    }

    fn read_input(&mut self, at: usize) {
        let Input { pipe, lines } = &mut self.inputs[at];
        let Some(file) = pipe else { return };
        let now = now();
        match file.read(&mut self.buffer) {
            Ok(count) if count > 0 => {
                let stream = if at == 0 { LogStream::Stdout } else { LogStream::Stderr };
                self.live.send(Content::Output(stream), &self.buffer[..count]);
                for piece in self.buffer[..count].chunks(CUT) {
                    lines.push(piece, now, &mut self.batch);
                    if self.batch.len() >= BATCH {
                        self.server.iter_mut().for_each(|server| server.take(&self.batch));
                        self.store.append(&self.batch, now);
                        self.batch.clear();
                    }
                }
            }
            Err(error) if is_passing(&error) => {}
            Ok(_) | Err(_) => {
                lines.end(now, &mut self.batch);
                *pipe = None;
            }
        }
    }

    fn write(&mut self) {
        if !self.batch.is_empty() || self.store.owes() {
            self.server.iter_mut().for_each(|server| server.take(&self.batch));
            self.store.append(&self.batch, now());
            self.batch.clear();
        }
        self.server.iter_mut().for_each(ServerLink::send);
    }

    /// Reads and writes what the pipes hold.
    fn drain(&mut self) {
        for _ in 0..ROUNDS {
            let ready = self.ready(Some(&AT_ONCE), None);
            if !ready.inputs.contains(&true) {
                break;
            }
            self.read(ready);
            self.write();
        }
    }

    /// Handles a flush request: writes all output received so far, including an incomplete line. New readers
    /// get the output that follows.
    fn answer(&mut self) {
        self.drain();
        if self.live.behind().next().is_some() {
            // The request stays pending, and is answered once the pipes are empty.
            return;
        }
        let now = now();
        self.live.find(&self.dir);
        self.live.mark(now);
        for input in &mut self.inputs {
            input.lines.show(now, &mut self.batch);
        }
        self.write();
        let mut answered = [0; 256];
        if let Some(flush) = &mut self.flush {
            let _ = flush.read(&mut answered);
        }
    }
}

const IN: PollFlags = PollFlags::IN;
const NONBLOCK: i32 = OFlags::NONBLOCK.bits().cast_signed();

/// Readiness of the descriptors after a poll.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Ready {
    inputs: [bool; 2],
    flush_requested: bool,
    signaled: bool,
}

impl Input {
    /// Takes the pipe that containerd passed as descriptor `number`. Reopens it, so that non-blocking mode
    /// affects only this process. If that fails, the stream counts as ended.
    fn take(number: i32, kind: Kind) -> Self {
        let input = Self::open(Path::new(&format!("/proc/self/fd/{number}")), kind);
        let _ = nix::unistd::close(number);
        input
    }

    fn open(path: &Path, kind: Kind) -> Self {
        let pipe = File::options().read(true).custom_flags(NONBLOCK).open(path).ok();
        if let Some(pipe) = &pipe {
            let _ = rustix::pipe::fcntl_setpipe_size(pipe, PIPE);
        }
        Self { pipe, lines: Lines::new(kind) }
    }
}

fn is_passing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock)
}
