//! Runs work on a thread for blocking calls, and tells the thread when its caller stops waiting.

use std::io::{self, Read, Write};

use tokio::sync::oneshot;

use crate::Error;

/// Runs `work` on a thread. `doing` names the work if the thread panics.
pub(crate) async fn run<T: Send + 'static>(
    doing: &'static str,
    work: impl FnOnce(Caller) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let (sender, _waiting) = oneshot::channel();
    let thread = tokio::task::spawn_blocking(move || work(Caller(sender)));
    thread.await.map_err(|lost| Error::io(doing)(lost.into()))?
}

/// Tells a thread whether its result is still awaited.
pub(crate) struct Caller(oneshot::Sender<()>);

impl Caller {
    pub(crate) fn watch<T>(self, inner: T) -> Watched<T> {
        Watched { inner, caller: self }
    }

    /// Resolves when the caller stops waiting, to the error with which the thread should end.
    pub(crate) async fn left(&mut self) -> io::Error {
        self.0.closed().await;
        io::ErrorKind::ConnectionAborted.into()
    }

    fn check(&self) -> io::Result<()> {
        if self.0.is_closed() { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

/// Reads and writes fail once the caller has left.
pub(crate) struct Watched<T> {
    inner: T,
    caller: Caller,
}

impl<T: Read> Read for Watched<T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.caller.check()?;
        self.inner.read(into)
    }
}

impl<T: Write> Write for Watched<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.caller.check()?;
        self.inner.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
