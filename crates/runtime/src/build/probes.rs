//! Keeps the results of buildah's probes of overlayfs from one build to the next.
//!
//! buildah caches them as small files in its run directory, and each build has a new one. Each probe mounts an
//! overlay, and its unmount syncs the whole file system.

use std::ffi::OsString;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::{fs, io};

/// The cache, within the directory of a build.
const DIR: &str = "run/overlay";

/// The name and the content of a file.
type Entry = (OsString, Vec<u8>);

/// The files of the cache. They are only in memory, because the next boot may have another kernel.
#[derive(Clone, Debug, Default)]
pub(crate) struct Probes(Arc<OnceLock<Vec<Entry>>>);

impl Probes {
    /// Takes the results from the directory of a build that has succeeded. A full disk also fails a probe.
    pub(super) fn save(&self, build: &Path) {
        self.0.get_or_init(|| {
            let files = fs::read_dir(build.join(DIR)).into_iter().flatten().flatten();
            files.filter_map(|it| Some((it.file_name(), fs::read(it.path()).ok()?))).collect()
        });
    }

    /// Writes the results, if there are any, to the directory of a new build.
    pub(super) fn restore(&self, build: &Path) -> io::Result<()> {
        let dir = build.join(DIR);
        fs::create_dir_all(&dir)?;
        let mut files = self.0.get().into_iter().flatten();
        files.try_for_each(|(name, content)| fs::write(dir.join(name), content))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_build_gets_the_results_of_the_first() {
        let (first, next) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let probes = Probes::default();
        probes.restore(first.path()).unwrap();
        fs::write(first.path().join(DIR).join("metacopy()-false"), "why").unwrap();

        probes.save(first.path());
        probes.restore(next.path()).unwrap();

        assert_eq!(fs::read(next.path().join(DIR).join("metacopy()-false")).unwrap(), b"why");
    }
}
