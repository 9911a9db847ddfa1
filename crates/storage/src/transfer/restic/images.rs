//! Archives of images, one in each snapshot. Pipes carry them, so they need no disk space.

use std::fs::File;
use std::io;
use std::path::Path;

use tokio::net::unix::pipe::{Receiver, Sender, pipe};

use super::jobs::{BACKUP, CLUSTER_DEPTH};
use super::run::Access;
use super::snapshot::BACKUP_TAG;
use super::{DATA, Repository, Snapshot, Tags};
use crate::transfer::Error;
use crate::transfer::sandbox::Sandbox;

impl Repository {
    /// Saves the archive that `write` produces, with `names` as [`Snapshot::images`].
    ///
    /// restic cannot tell a crashed writer from the end of the file. So the names are saved afterwards in an
    /// empty snapshot, whose [`Snapshot::backup`] is the id of the archive's snapshot. `restic tag` would
    /// need an exclusive lock, which a stale lock of a former owner would block.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if `write` fails. Otherwise as [`Self::backup`].
    pub async fn save_image<F: Future<Output = io::Result<()>>>(
        &self,
        names: &[String],
        cache: &Path,
        write: impl FnOnce(Sender) -> F,
    ) -> Result<(), Error> {
        self.unlock_or_create(CLUSTER_DEPTH).await?;
        let (sender, receiver) = pipe().map_err(Error::io("create a pipe"))?;
        let input = receiver.into_blocking_fd().map_err(Error::io("create a pipe"))?;
        let run = self.restic(Sandbox::default(), Access::Write(Some(cache)))?.args(BACKUP);
        let run = run.args(["--stdin", "--stdin-filename=image.tar"]).input_from(File::from(input));
        let writing = write(sender);
        let writing = async move {
            match writing.await {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(unread(error)),
                // If restic has closed the pipe, its error has the cause.
                written => Ok(written),
            }
        };
        let (written, snapshot) = tokio::try_join!(writing, self.save(run, "", &ignore_progress))?;
        written.map_err(unread)?;
        self.require_owner().await?;
        let tags = Tags { images: names, ..Tags::default() }.arguments(&self.writer()?.id);
        let run = self.restic(Sandbox::default().scratch(DATA), Access::Write(Some(cache)))?;
        let archive = format!("--tag={BACKUP_TAG}{}", snapshot.id);
        run.args(BACKUP).args(tags).args([archive.as_str(), DATA]).finish().await
    }

    /// Returns a pipe, and the future that writes the archive of a snapshot into it. Takes no lock.
    ///
    /// # Errors
    ///
    /// If restic cannot start. The future fails as [`Self::load_file`].
    pub fn read_image(
        &self,
        snapshot: &Snapshot,
    ) -> Result<(Receiver, impl Future<Output = Result<(), Error>>), Error> {
        let (sender, receiver) = pipe().map_err(Error::io("create a pipe"))?;
        let output = sender.into_blocking_fd().map_err(Error::io("create a pipe"))?;
        let run = self.restic(Sandbox::default(), Access::Read)?;
        let run = run.args(["dump", "--", snapshot.backup.as_str(), "/image.tar"]);
        Ok((receiver, run.output_to(File::from(output)).finish()))
    }
}

const fn ignore_progress(_: u64) {}

fn unread(cause: io::Error) -> Error {
    Error::io("read the image")(cause)
}
