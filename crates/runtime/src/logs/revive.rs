//! Replaces a log writer that was killed, for example by the kernel's OOM killer.

use std::path::Path;
use std::time::Duration;

use swarm_log_writer::dir::Bounds;
use swarm_log_writer::frame::{Kind, now};
use swarm_log_writer::lines::Lines;
use swarm_log_writer::sources;
use swarm_log_writer::store::Store;
use tokio::time::sleep;

use super::flush::{self, Writer};
use crate::{Error, Runtime, Signal, Status};

/// Interval between two checks of a writer.
const INTERVAL: Duration = Duration::from_secs(3);
/// Time that a new writer gets to open its files.
const START: Duration = Duration::from_secs(1);

fn was_killed(dir: &Path) -> bool {
    flush::runs(dir) == Writer::Gone && sources::exist(dir)
}

fn write_note(id: &str, dir: &Path, effect: &str) {
    tracing::warn!(container = id, "the log writer was killed: {effect}");
    let note = format!("swarm: the log writer was killed: {effect}\n");
    let mut frames = Vec::new();
    Lines::new(Kind::Stderr).push(note.as_bytes(), now(), &mut frames);
    Store::open(dir, Bounds::read(dir)).append(&frames, now());
}

impl Runtime {
    /// Explains the end of a container whose log writer was killed and not replaced in time.
    pub(crate) fn note_killed_writer(&self, id: &str) {
        let dir = self.log_path(id);
        if was_killed(&dir) {
            write_note(id, &dir, "output may be lost, and SIGPIPE may have killed the container");
            sources::end(&dir);
        }
    }

    /// Watches the log writer of a container. Never returns.
    pub(crate) async fn supervise_writer(&self, id: &str) -> std::convert::Infallible {
        let dir = self.log_path(id);
        loop {
            sleep(INTERVAL).await;
            if was_killed(&dir)
                && let Err(error) = self.revive_writer(id, &dir).await
            {
                tracing::warn!(%error, container = id, "cannot replace a log writer");
            }
        }
    }

    async fn revive_writer(&self, id: &str, dir: &Path) -> Result<(), Error> {
        // Several callers can wait for one container.
        let _turn = self.lives.lock(id).await;
        if !matches!(self.status(id).await?, Status::Running { .. }) || !was_killed(dir) {
            return Ok(());
        }
        // The shim stops reading a terminal at the first failed write, and the container would block.
        let has_terminal = self.has_terminal(id).await?;
        let effect =
            if has_terminal { "the container is killed too" } else { "output may be lost" };
        write_note(id, dir, effect);
        if has_terminal {
            sources::end(dir);
            return self.kill(id, Signal::KILL).await;
        }
        self.start_writer(dir).map_err(Error::io("start the log writer of a container"))?;
        sleep(START).await;
        Ok(())
    }
}
