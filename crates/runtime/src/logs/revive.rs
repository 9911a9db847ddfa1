//! Replaces a log writer that was killed, for example by the kernel's OOM killer.
//!
//! A writer keeps a file in its directory until it ends by itself. The file names the shim and the
//! pipes. The shim holds these pipes open, so the next writer can open them through `/proc`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::getppid;
use tokio::time::sleep;

use super::dir::Bounds;
use super::flush::{self, Writer};
use super::frame::{Kind, now};
use super::lines::Lines;
use super::store::Store;
use crate::{Error, Runtime, Signal, Status};

/// The writer's file: the shim's process id, and the link targets of both pipes in `/proc`.
const SOURCES: &str = "sources";
/// Interval between two checks of a writer.
const INTERVAL: Duration = Duration::from_secs(3);
/// Time that a new writer gets to open its files.
const START: Duration = Duration::from_secs(1);

/// Where a writer that starts now finds the shim's pipes.
#[derive(Debug)]
pub(super) enum Pipes {
    /// In its descriptors 3 and 4, because the shim has started it.
    Inherited,
    /// At these paths, because it replaces a writer of the shim.
    OfShim([PathBuf; 2]),
    /// Nowhere.
    Missing,
}

/// Marks that a writer runs. Call it before this process opens a file.
pub(super) fn begin(dir: &Path) -> Pipes {
    let [stdout, stderr] = [3, 4].map(|fd| fs::read_link(format!("/proc/self/fd/{fd}")).ok());
    let (text, pipes) = match stdout.zip(stderr) {
        Some((stdout, stderr)) => (
            format!("{}\n{}\n{}\n", getppid(), stdout.display(), stderr.display()),
            Pipes::Inherited,
        ),
        None => match of_shim(dir) {
            Some(paths) => return Pipes::OfShim(paths),
            None => (String::new(), Pipes::Missing),
        },
    };
    // On a full disk the writer works all the same, and is not replaced.
    let _ = fs::write(dir.join(SOURCES), text);
    pipes
}

/// Marks that the writer ends by itself.
pub(super) fn end(dir: &Path) {
    let _ = fs::remove_file(dir.join(SOURCES));
}

fn of_shim(dir: &Path) -> Option<[PathBuf; 2]> {
    let text = fs::read_to_string(dir.join(SOURCES)).ok()?;
    let mut lines = text.lines();
    let descriptors = Path::new("/proc").join(lines.next()?).join("fd");
    let mut next = || {
        let pipe = Path::new(lines.next()?);
        let mut paths = fs::read_dir(&descriptors).ok()?.flatten().map(|entry| entry.path());
        paths.find(|path| fs::read_link(path).is_ok_and(|target| target == pipe))
    };
    Some([next()?, next()?])
}

fn was_killed(dir: &Path) -> bool {
    flush::runs(dir) == Writer::Gone && dir.join(SOURCES).exists()
}

fn write_note(id: &str, dir: &Path, effect: &str) {
    tracing::warn!(container = id, "the log writer was killed: {effect}");
    let (note, mut frames) = (format!("swarm: the log writer was killed: {effect}\n"), Vec::new());
    Lines::new(Kind::Stderr).push(note.as_bytes(), now(), &mut frames);
    Store::open(dir, Bounds::read(dir)).append(&frames, now());
}

impl Runtime {
    /// Explains the end of a container whose log writer was killed and not replaced in time.
    pub(crate) fn note_killed_writer(&self, id: &str) {
        let dir = self.log_path(id);
        if was_killed(&dir) {
            write_note(id, &dir, "output may be lost, and SIGPIPE may have ended the container");
            end(&dir);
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
            end(dir);
            return self.kill(id, Signal::KILL).await;
        }
        self.start_writer(dir).map_err(Error::io("start the log writer of a container"))?;
        sleep(START).await;
        Ok(())
    }
}
