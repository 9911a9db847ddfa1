//! The shortest backup and restore, for [`Tool::try_out`](crate::transfer::Tool::try_out).

use std::path::Path;

use super::jobs::BACKUP;
use super::run::Access;
use super::{DATA, Root};
use crate::transfer::Error;
use crate::transfer::sandbox::Sandbox;

/// Uses a new repository below `dir`. Claims and locks are left out, because each run of restic takes
/// half a second to derive its key.
pub(crate) async fn back_up_and_restore(
    source: &Path,
    dir: &Path,
    target: &Path,
) -> Result<(), Error> {
    let root = Root::parse(&dir.to_string_lossy(), b"RESTIC_PASSWORD=trial")?;
    let repository = root.writing_as("trial").cluster();
    repository.create_folder(super::jobs::CLUSTER_DEPTH).await?;
    repository.restic(Sandbox::default(), Access::Write(None))?.args(["init"]).finish().await?;
    let backup = repository.restic(Sandbox::default().read(source, DATA), Access::Write(None))?;
    backup.args(BACKUP).args([DATA]).finish().await?;
    let restore = repository.restic(Sandbox::default().write(target, DATA), Access::Read)?;
    restore.args(["restore", "--target=/", "latest"]).finish().await
}
