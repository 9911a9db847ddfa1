//! Copies several plain folders as of one moment: most while the writers run, the rest in a freeze.

use std::path::PathBuf;
use std::time::Duration;

use futures::future::try_join_all;

use crate::freeze::{FreezeGate, frozen};
use crate::{Baseline, Error, Folder, Mirror, Progress, Usage, Writers, check_space, usage};

/// Maximum number of rounds before the freeze.
const MAX_PRECOPIES: usize = 3;

/// Copies each source to its target, all as of one moment, and returns the pause of the writers.
///
/// `folders` are pairs of a source and an existing, empty target on the same file system.
/// The freeze waits for its turn at `gate`. `during` runs in that freeze, even without folders.
///
/// # Errors
///
/// [`Error::PauseExceeded`], [`Error::NoSpace`], [`Error::NoInodes`], or the error of a program
/// or of `during`. The caller removes what the targets hold then.
pub async fn snapshot(
    folders: &[(PathBuf, PathBuf)],
    writers: &Writers,
    limit: Duration,
    progress: &Progress,
    gate: &dyn FreezeGate,
    during: impl Future<Output = Result<(), Error>> + Send,
) -> Result<Duration, Error> {
    let mut needed = Usage::default();
    for (source, _) in folders {
        let usage = usage(source).await?;
        needed = Usage { bytes: needed.bytes + usage.bytes, files: needed.files + usage.files };
    }
    if let Some((_, target)) = folders.first() {
        check_space(target, needed)?;
    }
    let mirror = |(source, target): &(PathBuf, PathBuf)| {
        let target = Box::new(Folder(target.clone()));
        Mirror::new(source.clone(), target, Baseline::Empty, None, progress.clone())
    };
    let mut mirrors: Vec<Mirror> = folders.iter().map(mirror).collect();
    for _ in 0..MAX_PRECOPIES {
        let mut elapsed = Duration::ZERO;
        for mirror in &mut mirrors {
            elapsed += mirror.precopy(writers).await?;
        }
        if writers.0.is_empty() || elapsed < limit / 2 {
            break;
        }
    }
    let rest = try_join_all(mirrors.iter_mut().map(|mirror| mirror.finish(writers)));
    let work = async {
        during.await?;
        rest.await
    };
    frozen(writers, limit, gate, work).await.map(|(_, pause)| pause)
}
