//! Attaches clients to the streams of a container's first process.
//!
//! The container's log writer copies the output ([`crate::logs`]), so the container is not affected when a
//! client disconnects or the daemon stops.

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{Buf, Bytes, BytesMut};
use containerd_client::services::v1::ResizePtyRequest;
use futures::future::BoxFuture;
use rustix::fs::{CWD, Mode, mkfifoat};
use swarm_log_writer::live::{self, Content, HEAD, TIME};
use swarm_log_writer::pipes;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::{OpenOptions, Receiver};
use tokio::time::{sleep, timeout};

use crate::clients::Client;
use crate::input::InputPipe;
use crate::logs::flush::{self, Writer};
use crate::logs::follow::ended;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, LogStream, Runtime, Status, TerminalSize};

/// Maximum number of bytes per read.
const READ: usize = 64 << 10;
/// Polling interval while waiting for a container to start.
const LOOK: Duration = Duration::from_millis(20);
/// How long to wait for the initial mark from a running log writer.
const WRITER_TIMEOUT: Duration = Duration::from_secs(1);
/// Ctrl-D, which ends the input of a terminal.
const END_OF_TRANSMISSION: u8 = 4;

/// The output of a container from now on. Dropping it leaves the container as it is.
pub struct Attached {
    _client: Client,
    fifo: PathBuf,
    /// Opened for both reading and writing, so that reads wait for a writer that has not started yet.
    pipe: Receiver,
    buffer: BytesMut,
    log_dir: PathBuf,
    phase: Phase,
    /// Start time of this reader's output; `None` if the container had not started.
    since: Option<SystemTime>,
}

enum Phase {
    Runs(Pin<Box<dyn Future<Output = ()> + Send>>),
    /// The process has ended. Its last output may still be with the shim: the writer ends after that.
    Ended,
    /// The writer is gone, or has sent everything.
    Over,
}

impl std::fmt::Debug for Attached {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Attached").field("fifo", &self.fifo).finish_non_exhaustive()
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        // If this fails, the log writer removes the FIFO with its next output.
        let _ = std::fs::remove_file(&self.fifo);
        let _ = std::fs::remove_file(live::rest(&self.fifo));
    }
}

impl Runtime {
    /// Streams a container's output from now on, or from its start if it has not started yet.
    ///
    /// # Errors
    ///
    /// [`Error::NoLogs`] when the container keeps no output.
    pub fn attach<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Attached, Error>> {
        Box::pin(async move {
            crate::container::check_id(id)?;
            let log_dir = self.log_path(id);
            if !log_dir.exists() {
                return Err(Error::NoLogs { id: id.into() });
            }
            let fifo = log_dir.join(format!("{}{:016x}", live::PREFIX, rand::random::<u64>()));
            mkfifoat(CWD, &fifo, Mode::RUSR | Mode::WUSR)
                .map_err(|errno| Error::io("make a pipe")(errno.into()))?;
            let pipe = OpenOptions::new().read_write(true).open_receiver(&fifo);
            let mut attached = Attached {
                _client: self.clients.enter(id),
                pipe: pipe.map_err(Error::io("open a pipe"))?,
                fifo,
                buffer: BytesMut::new(),
                phase: Phase::Runs(Box::pin(ended(self.clone(), id.to_owned()))),
                log_dir,
                since: None,
            };
            if flush::flush_writer(&attached.log_dir).await == Writer::Runs {
                // The mark arrives late if another reader is blocking the container's output.
                let _ = timeout(WRITER_TIMEOUT, attached.await_mark()).await;
            }
            Ok(attached)
        })
    }

    /// Resolves when a client is attached to the container.
    pub fn client_arrived<'a>(&'a self, id: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // The sender is in this handle, so waiting does not fail.
            let _ = self.clients.0.subscribe().wait_for(|all| all.contains_key(id)).await;
        })
    }

    /// Resolves when no client is attached to the container.
    pub fn clients_left<'a>(&'a self, id: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let _ = self.clients.0.subscribe().wait_for(|all| !all.contains_key(id)).await;
        })
    }

    /// The input of a container that was made with one. It may be written before the container starts.
    ///
    /// # Errors
    ///
    /// [`Error::BadConfig`] when it has none.
    pub fn input(&self, id: &str, is_terminal: bool) -> Result<ContainerInput, Error> {
        crate::container::check_id(id)?;
        let none = || Error::BadConfig {
            field: "open_stdin",
            why: "the container's stdin is not open".into(),
        };
        let path = pipes::input(&self.log_path(id)).ok_or_else(none)?;
        let pipe = OpenOptions::new().read_write(true).open_sender(path);
        let pipe = InputPipe::new(pipe.map_err(Error::io("open the input of a container"))?);
        Ok(ContainerInput { runtime: self.clone(), id: id.to_owned(), pipe, is_terminal })
    }

    /// Resolves when a container has been started, however long that takes.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when the container is gone.
    pub fn await_start<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            loop {
                match self.status(id).await {
                    // The shim does not answer while it waits for runc, and containerd gives it 2 s.
                    Ok(Status::Created)
                    | Err(Error::Unavailable { .. } | Error::TimedOut { .. }) => {
                        sleep(LOOK).await;
                    }
                    status => return status.map(drop),
                }
            }
        })
    }

    /// Tells the terminal of a container its size.
    ///
    /// # Errors
    ///
    /// When the container does not run, or has no terminal.
    pub fn resize<'a>(
        &'a self,
        id: &'a str,
        size: TerminalSize,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let request = ResizePtyRequest {
                container_id: id.into(),
                exec_id: String::new(),
                width: size.columns,
                height: size.rows,
            };
            rpc("resize a terminal", RPC_TIMEOUT, self.link.tasks().resize_pty(request))
                .await
                .map(drop)
        })
    }
}

impl Attached {
    /// Start time of this stream; older output is in the log. `None` if the container had not started yet.
    #[must_use]
    pub fn since(&self) -> Option<SystemTime> {
        self.since
    }

    /// The next output; `None` when the container has ended and all was read. Safe to drop and call again.
    ///
    /// # Errors
    ///
    /// When the pipe cannot be read.
    pub async fn next(&mut self) -> Result<Option<(LogStream, Bytes)>, Error> {
        loop {
            match self.take_frame() {
                Some((Content::Output(stream), data)) => return Ok(Some((stream, data))),
                Some((Content::End, _)) if matches!(self.phase, Phase::Ended) => {
                    self.phase = Phase::Over;
                    continue;
                }
                // An end frame that arrives before the process has exited belongs to a failed start.
                Some((Content::End | Content::Mark, _)) => continue,
                None => {}
            }
            self.buffer.reserve(READ);
            let failed = Error::io("read the output of a container");
            match &mut self.phase {
                Phase::Runs(ended) => tokio::select! {
                    biased;
                    read = self.pipe.read_buf(&mut self.buffer) => drop(read.map_err(failed)?),
                    () = ended => self.look(),
                },
                Phase::Ended => tokio::select! {
                    biased;
                    read = self.pipe.read_buf(&mut self.buffer) => drop(read.map_err(failed)?),
                    () = sleep(LOOK) => self.look(),
                },
                // The writer is gone: what it sent is in the pipe, and the rest in a file.
                Phase::Over => match self.pipe.try_read_buf(&mut self.buffer) {
                    Ok(count) if count > 0 => {}
                    _ => {
                        let rest = std::fs::read(live::rest(&self.fifo)).unwrap_or_default();
                        let _ = std::fs::remove_file(live::rest(&self.fifo));
                        if rest.is_empty() {
                            return Ok(None);
                        }
                        self.buffer.extend_from_slice(&rest);
                    }
                },
            }
        }
    }

    /// Checks whether the writer is gone, after the process has ended.
    fn look(&mut self) {
        self.phase = match flush::runs(&self.log_dir) {
            Writer::Runs => Phase::Ended,
            Writer::Gone => Phase::Over,
        };
    }

    /// Reads up to the initial mark that a running writer sends.
    async fn await_mark(&mut self) {
        while self.buffer.len() < HEAD + TIME {
            if self.pipe.read_buf(&mut self.buffer).await.is_err() {
                return;
            }
        }
        let is_mark = live::head(&self.buffer).is_some_and(|(content, _)| content == Content::Mark);
        let time = if is_mark { self.buffer[HEAD..].first_chunk::<TIME>() } else { None };
        let at = time.and_then(|time| u64::try_from(i64::from_le_bytes(*time)).ok());
        self.since = at.map(|at| UNIX_EPOCH + Duration::from_nanos(at));
    }

    fn take_frame(&mut self) -> Option<(Content, Bytes)> {
        let (content, length) = live::head(&self.buffer)?;
        if self.buffer.len() < HEAD + length {
            return None;
        }
        self.buffer.advance(HEAD);
        Some((content, self.buffer.split_to(length).freeze()))
    }
}

/// Writes to the standard input of a container. Dropping it leaves the input open for others.
#[derive(Debug)]
pub struct ContainerInput {
    runtime: Runtime,
    id: String,
    pipe: InputPipe,
    is_terminal: bool,
}

impl ContainerInput {
    /// Writes all of it; waits while the container does not read.
    ///
    /// # Errors
    ///
    /// When the pipe is broken.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.pipe.write(bytes).await.map_err(Error::io("write to a container"))
    }

    /// Ends the input permanently, after pending writes; waits until the container has started. Sends Ctrl-D
    /// if the input is a terminal.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when the container is gone.
    pub async fn close(mut self) -> Result<(), Error> {
        self.runtime.await_start(&self.id).await?;
        if self.is_terminal {
            return self.write(&[END_OF_TRANSMISSION]).await;
        }
        self.pipe.close(&self.runtime, &self.id, "").await
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;

    use super::*;
    use crate::clients::Clients;

    #[tokio::test]
    async fn output_that_the_shim_still_has_when_the_process_ends_is_not_lost() {
        let dir = tempfile::tempdir().unwrap();
        let log_dir = dir.path().to_owned();
        flush::make(&log_dir).unwrap();
        pipes::make(&log_dir, false).unwrap();
        let fifo = log_dir.join(format!("{}1", live::PREFIX));
        mkfifoat(CWD, &fifo, Mode::RUSR | Mode::WUSR).unwrap();
        let mut attached = Attached {
            _client: Clients::default().enter("ended"),
            pipe: OpenOptions::new().read_write(true).open_receiver(&fifo).unwrap(),
            fifo,
            buffer: BytesMut::new(),
            log_dir: log_dir.clone(),
            phase: Phase::Runs(Box::pin(std::future::ready(()))),
            since: None,
        };
        let shim = ["out", "err"].map(|name| log_dir.join(name));
        let writer = std::thread::spawn(move || swarm_log_writer::write_logs(&log_dir));
        // Opens when the writer has.
        let [mut stdout, stderr] = shim.map(|path| File::options().write(true).open(path).unwrap());

        let early = timeout(LOOK * 5, attached.next()).await;
        assert!(early.is_err(), "{early:?}");
        stdout.write_all(b"last").unwrap();
        drop((stdout, stderr));

        let last = attached.next().await.unwrap();
        assert_eq!(last, Some((LogStream::Stdout, Bytes::from_static(b"last"))));
        assert_eq!(attached.next().await.unwrap(), None);
        writer.join().unwrap();
    }
}
