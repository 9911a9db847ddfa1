//! When a log is split, joined and mounted.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use swarm_disk::Space;
use tracing::{info, warn};

use super::{Log, is_arranged, may_be_split, mirror, plain_folders, precopy, report};
use crate::volumes::{Error, Volumes};
use crate::volumes::{Volume, links, size, store};

/// File in a volume's folder, from a start without the log's directory until a task is healthy. A program
/// that repeats an interrupted initialization may have to remove that directory.
const INITIALIZING: &str = "initializing";
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);

impl Volumes {
    /// Splits or joins a pooled volume before a start, so that the directory `wanted` is its log outside the
    /// pool; empty means none. Leaves the volume as it is while a container or a `cp` uses it, or if a disk
    /// is full.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] if the parts of a split volume don't match, and the disk's errors.
    pub fn arrange_log<'a>(
        &'a self,
        name: &'a str,
        wanted: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(volume) = self.volume(name).await? else { return Ok(()) };
            let found = volume.clone();
            let path = wanted.to_owned();
            let compare = move |_: &Path| Ok(is_arranged(&found, Path::new(&path)));
            // The start itself mounts and checks a log that is in its place.
            if !volume.is_pooled || self.on_disk("find a log", compare).await? {
                return Ok(());
            }
            let idle = match self.host.hold_idle(&volume).await {
                Ok(idle) => idle,
                Err(error) => {
                    info!(volume = name, %error, "the log stays as it is until the next start");
                    return Ok(());
                }
            };
            // Another copy may have taken the name before the lock.
            if self.volume(name).await?.as_ref() != Some(&volume) {
                return Ok(());
            }
            let held = Arc::clone(&idle.held);
            let wanted = wanted.to_owned();
            let reserve = self.state.reserve;
            let work = move |dir: &Path| {
                let _idle = idle;
                let log = Log::lock(dir, &volume)?;
                if let Err(error) = log.arrange(Path::new(&wanted), reserve) {
                    warn!(volume = volume.name, %error, "cannot move the log; retrying at the next start");
                }
                log.mount()
            };
            self.change(&held, "move a log", work).await
        })
    }

    /// Records that a task is healthy on the volume, so that the next start may split it.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub fn note_initialized(&self, name: &str) -> BoxFuture<'_, Result<(), Error>> {
        let mark = self.state.dir.join(name).join(INITIALIZING);
        let work = move |_: &Path| links::remove_file(&mark).map_err(Error::io("mark a volume"));
        Box::pin(self.on_disk("mark a volume", work))
    }

    /// Makes sure that the volume's `mountpoint` shows its log. Call it before you read the files there.
    ///
    /// # Errors
    ///
    /// As [`Self::arrange_log`].
    pub fn mount_log(&self, volume: &Volume) -> BoxFuture<'_, Result<(), Error>> {
        let volume = volume.clone();
        Box::pin(async move {
            if !self.has_split_log(&volume).await? {
                return Ok(());
            }
            let held = self.hold_volumes([volume.name.clone()].into()).await?;
            self.change(&held, "mount a log", move |dir| Log::lock(dir, &volume)?.mount()).await
        })
    }

    /// Makes all files of a log outside the pool count as changed. A copy that goes by ctimes watches only the
    /// pool for writes through mappings, so it calls this before its last pass.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub fn touch_log(&self, volume: &Volume) -> BoxFuture<'_, Result<(), Error>> {
        const ACTION: &str = "mark a log as changed";
        let name = volume.name.clone();
        Box::pin(self.on_disk(ACTION, move |dir| {
            for plain in plain_folders(&dir.join(name)).map_err(Error::io(ACTION))? {
                mirror::touch(&plain).map_err(Error::io(ACTION))?;
            }
            Ok(())
        }))
    }

    /// Checks that the mount of [`Self::mount_log`] is still there. Call it after you have read the files.
    ///
    /// # Errors
    ///
    /// [`Error::BadVolume`] if it is gone, and as [`Self::arrange_log`].
    pub fn check_log_mount(&self, volume: &Volume) -> BoxFuture<'_, Result<(), Error>> {
        let volume = volume.clone();
        Box::pin(self.on_disk("check a log", move |dir| {
            if !may_be_split(dir, &volume) {
                return Ok(());
            }
            let log = Log::lock(dir, &volume)?;
            log.check_mount().map_err(|cause| log.fault(&cause))
        }))
    }

    /// Whether the volume has a log outside the pool, or remains of one. Its snapshots then need a freeze.
    ///
    /// # Errors
    ///
    /// The disk doesn't answer.
    pub fn has_split_log(&self, volume: &Volume) -> BoxFuture<'_, Result<bool, Error>> {
        let volume = volume.clone();
        Box::pin(self.on_disk("find a log", move |dir| Ok(may_be_split(dir, &volume))))
    }

    /// Copies the changes of a log outside the pool into the pool, which shortens the next snapshot.
    ///
    /// # Errors
    ///
    /// As [`Self::arrange_log`].
    pub fn precopy_log(&self, volume: &Volume) -> BoxFuture<'_, Result<(), Error>> {
        let volume = volume.clone();
        Box::pin(self.on_disk("copy a log", move |dir| precopy(dir, &volume)))
    }

    /// Mounts all logs after the pool has appeared, for those who read volumes without starting a container.
    pub(in crate::volumes) async fn mount_logs(&self) {
        let locks = Arc::clone(&self.state.locks);
        let work = move |dir: &Path| {
            for name in store::names(dir).map_err(Error::io("list volumes"))? {
                if plain_folders(&dir.join(&name)).is_ok_and(|all| all.is_empty()) {
                    continue;
                }
                // The holder may be removing the volume. A start or a copy mounts the log itself.
                let Some(_held) = locks.try_lock(&name) else { continue };
                let Ok(Some(volume)) = store::read(dir, &name) else { continue };
                if let Err(error) = Log::lock(dir, &volume).and_then(|log| log.mount()) {
                    warn!(volume = name, %error, "cannot mount a log");
                }
            }
            Ok(())
        };
        if let Err(error) = self.on_disk("mount logs", work).await {
            warn!(%error, "cannot mount logs");
        }
    }
}

impl Log {
    /// `reserve` bytes of the host's disk stay free. The caller settles the result.
    pub(super) fn arrange(&self, wanted: &Path, reserve: u64) -> io::Result<()> {
        if let Some(record) = self.settle()? {
            if record.path == wanted {
                return Ok(());
            }
            self.join(&record, &mut || Ok(()))?;
            self.settle()?;
            info!(volume = self.name, "moved the log back into the pool");
        }
        if wanted.as_os_str().is_empty() {
            return Ok(());
        }
        let mark = self.folder.join(INITIALIZING);
        fs::write(self.folder.join(report::WANTED), wanted.as_os_str().as_encoded_bytes())?;
        if !report::has_files(&self.files, wanted)? {
            warn!(volume = self.name, path = %wanted.display(), "the log has no files yet");
            return File::create(mark)?.sync_all();
        }
        if mark.exists() {
            return Ok(());
        }
        let size = size::measure(&self.files.join(wanted), Instant::now() + MEASURE_TIMEOUT);
        let size = size.ok_or(ErrorKind::TimedOut)?;
        // Holes are filled outside the pool.
        let needed = size.disk.max(size.content).saturating_add(reserve);
        if Space::of(&self.folder)?.is_some_and(|space| space.free < needed) {
            return Err(ErrorKind::StorageFull.into());
        }
        self.split(wanted, &mut || Ok(()))?;
        info!(volume = self.name, path = %wanted.display(), "moved the log out of the pool");
        Ok(())
    }
}
