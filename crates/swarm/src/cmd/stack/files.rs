//! Reads compose files, and the files and variables that they mention.

mod project;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use rustix::fs::{Mode, OFlags};
use swarm_compose::{ClientHost, Source};

use project::PROJECT_NAME;
pub(crate) use project::{Located, ProjectArgs};

/// Maximum size of a file. Managers accept much less for a secret, a config or a compose file.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// Maximum total size of all files. A file counts each time it is mentioned: files that include
/// each other many times would otherwise take hours.
const MAX_TOTAL_BYTES: u64 = 64 << 20;
/// Minimum size that each file counts as.
const MIN_FILE_BYTES: u64 = 4 << 10;
/// The only device that files may mention. It stands for an empty file.
const EMPTY: &str = "/dev/null";

/// The files and variables that this process can read.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    /// The compose files of the project.
    pub(crate) files: Vec<String>,
    /// The absolute folder of the project, from which relative paths in its files start.
    pub(crate) folder: PathBuf,
    /// Variables of `.env`, or of the files that replace it. Variables of the process take precedence.
    dotenv: BTreeMap<String, String>,
    /// The value of [`PROJECT_NAME`], once it is chosen.
    project_name: Option<String>,
    /// Number of bytes read so far; see [`MAX_TOTAL_BYTES`].
    read: AtomicU64,
    /// The variables that were asked for, and are not set.
    unset: Mutex<BTreeSet<String>>,
}

impl Environment {
    fn unset(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.unset.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientHost for Environment {
    fn variable(&self, name: &str) -> Option<String> {
        if name == PROJECT_NAME
            && let Some(chosen) = &self.project_name
        {
            return Some(chosen.clone());
        }
        let value = std::env::var(name).ok().or_else(|| self.dotenv.get(name).cloned());
        if value.is_none() {
            self.unset().insert(name.to_owned());
        }
        value
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let text = limited(open(path)?)?;
        let size = (text.len() as u64).max(MIN_FILE_BYTES);
        if self.read.fetch_add(size, Ordering::Relaxed) + size > MAX_TOTAL_BYTES {
            let text = format!("the files together are larger than {} MiB", MAX_TOTAL_BYTES >> 20);
            return Err(io::Error::other(text));
        }
        Ok(text)
    }
}

/// Opens a file that a compose file mentions. Refuses FIFOs and devices: reading them could block
/// or never end.
fn open(path: &Path) -> io::Result<File> {
    let is_allowed = |found: &fs::Metadata| {
        let empty = fs::metadata(EMPTY).map(|it| it.rdev()).ok();
        found.is_file() || (found.rdev() != 0 && Some(found.rdev()) == empty)
    };
    let refusal = || io::Error::other("it is not a regular file: copy its content to one");
    // Checked before opening, because opening a device can have side effects. Checked again
    // afterwards, because the file may have been replaced.
    if !is_allowed(&fs::metadata(path)?) {
        return Err(refusal());
    }
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if is_allowed(&file.metadata()?) { Ok(file) } else { Err(refusal()) }
}

fn limited(from: impl Read) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    from.take(MAX_FILE_BYTES + 1).read_to_end(&mut text)?;
    if text.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("larger than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(text)
}

/// Reads compose files; `-` is stdin. Also returns the folder of the first file, to which relative
/// paths in the files refer.
pub(crate) fn read(files: &[String]) -> anyhow::Result<(Vec<Source>, PathBuf)> {
    let mut sources = Vec::new();
    for file in files {
        // Unlike other files, this one may be a pipe, as in `-c <(command)`.
        let text =
            if file == "-" { limited(io::stdin()) } else { File::open(file).and_then(limited) };
        let text = text.with_context(|| format!("read {file}"))?;
        sources.push(Source { name: file.clone(), text });
    }
    Ok((sources, folder(files)?))
}

/// The folder of a project with these compose files.
pub(super) fn folder(files: &[String]) -> anyhow::Result<PathBuf> {
    let first = files.first().filter(|file| *file != "-");
    let folder = first.and_then(|file| Path::new(file).parent()).unwrap_or(Path::new(""));
    std::path::absolute(Path::new(".").join(folder)).context("find the folder")
}

/// Returns the given profiles, or those of `COMPOSE_PROFILES` if none are given.
pub(crate) fn profiles(given: &[String], environment: &Environment) -> Vec<String> {
    if !given.is_empty() {
        return given.to_vec();
    }
    let all = environment.variable("COMPOSE_PROFILES").unwrap_or_default();
    all.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_input_is_not_read_to_its_end() {
        assert!(limited(io::repeat(b'x')).unwrap_err().to_string().contains("larger than 16 MiB"));
    }

    #[test]
    fn files_that_never_end_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::write(at("file"), "x").unwrap();
        std::os::unix::fs::symlink("/dev/zero", at("link")).unwrap();
        let made = std::process::Command::new("mkfifo").arg(at("fifo")).status().unwrap();
        assert!(made.success());
        let environment = Environment::default();

        for (path, expected) in [(at("file"), "x"), (EMPTY.into(), "")] {
            assert_eq!(environment.read(&path).unwrap(), expected.as_bytes());
        }
        for path in [at("fifo"), at("link"), "/dev/zero".into(), at(".")] {
            let refusal = environment.read(&path).unwrap_err().to_string();
            assert!(refusal.contains("not a regular file"), "{path:?}: {refusal}");
        }
    }

    #[test]
    fn repeated_file_references_hit_read_limit() {
        let environment = Environment::default();

        let read = (0..100_000).take_while(|_| environment.read(EMPTY.as_ref()).is_ok()).count();

        assert_eq!(read as u64, MAX_TOTAL_BYTES / MIN_FILE_BYTES);
    }
}
