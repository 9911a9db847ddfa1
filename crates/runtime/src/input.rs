//! The FIFO through which the shim reads the input of a process.

use std::time::Duration;

use containerd_client::services::v1::CloseIoRequest;
use rustix::io::ioctl_fionread;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe::Sender;
use tokio::time::{Instant, sleep};

use crate::error::Tolerate;
use crate::rpc::{PROCESS_TIMEOUT, rpc};
use crate::{Error, Runtime};

/// Time between two checks whether the shim has begun to read.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Both ends of the FIFO. The kernel drops its content when its last descriptor is closed.
#[derive(Debug)]
pub(crate) struct InputPipe {
    pipe: Sender,
    written: u64,
}

impl InputPipe {
    pub(crate) fn new(pipe: Sender) -> Self {
        Self { pipe, written: 0 }
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.pipe.write_all(bytes).await?;
        self.written += bytes.len() as u64;
        Ok(())
    }

    /// Ends the input of a process that was started. `exec` is empty for the first process.
    pub(crate) async fn close(self, runtime: &Runtime, id: &str, exec: &str) -> Result<(), Error> {
        // The shim opens the FIFO in the background, perhaps after the start has returned.
        let deadline = Instant::now() + PROCESS_TIMEOUT;
        while self.is_unread() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        // The shim also keeps the input open, so closing our end is not enough.
        let request = CloseIoRequest { container_id: id.into(), exec_id: exec.into(), stdin: true };
        let mut tasks = runtime.link.tasks();
        rpc("close the input", PROCESS_TIMEOUT, tasks.close_io(request)).await.or_absent().map(drop)
    }

    /// Whether the FIFO still has everything that was written to it.
    fn is_unread(&self) -> bool {
        self.written > 0 && ioctl_fionread(&self.pipe) == Ok(self.written)
    }
}
