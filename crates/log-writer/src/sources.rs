//! Lets a writer take over the pipes of one that was killed.
//!
//! A writer keeps a file in its directory until it ends by itself. The file names the shim and the
//! pipes. The shim holds these pipes open, so the next writer can open them through `/proc`.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, getppid};

/// The writer's file: the shim's process id, and the link targets of both pipes in `/proc`.
const SOURCES: &str = "sources";

/// Where a writer that starts now finds the shim's pipes.
#[derive(Debug)]
pub(crate) enum Pipes {
    /// In its descriptors 3 and 4, because the shim has started it.
    Inherited,
    /// At these paths, because it replaces a writer of the shim.
    OfShim([PathBuf; 2]),
    /// Nowhere.
    Missing,
}

/// Marks that a writer runs. Call it before this process opens a file.
pub(crate) fn begin(dir: &Path) -> Pipes {
    let [stdout, stderr] = [3, 4].map(|fd| fs::read_link(format!("/proc/self/fd/{fd}")).ok());
    let (text, pipes) = match stdout.zip(stderr) {
        Some((stdout, stderr)) => (
            format!("{}\n{}\n{}\n", Pid::as_raw(getppid()), stdout.display(), stderr.display()),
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
pub fn end(dir: &Path) {
    let _ = fs::remove_file(dir.join(SOURCES));
}

/// Whether a writer has begun, and has not ended by itself.
pub fn exist(dir: &Path) -> bool {
    dir.join(SOURCES).exists()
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
