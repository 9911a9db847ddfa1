//! The FIFOs of a container that reads its standard input.
//!
//! containerd does not connect standard input when it starts the log writer itself. So these containers write
//! to FIFOs, unless they have a terminal, and the daemon starts the writer. The writer outlives the daemon.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::io::Errno;

const INPUT: &str = "in";
const OUTPUT: [&str; 2] = ["out", "err"];

/// Makes a FIFO for the input, and two for the output of a container without a terminal.
///
/// # Errors
///
/// If a FIFO cannot be created.
pub fn make(dir: &Path, tty: bool) -> io::Result<()> {
    make_one(&dir.join(INPUT))?;
    if tty {
        return Ok(());
    }
    OUTPUT.iter().try_for_each(|name| make_one(&dir.join(name)))
}

/// Makes the FIFOs for output anew, so that the writer of an earlier start cannot read the new output. The
/// input pipe stays: a client may be attached already.
///
/// # Errors
///
/// If a FIFO cannot be removed or created.
pub fn renew(dir: &Path) -> io::Result<()> {
    for path in output(dir).into_iter().flatten() {
        fs::remove_file(&path)?;
        make_one(&path)?;
    }
    Ok(())
}

/// The FIFO for the input of the container; `None` if it has none.
pub fn input(dir: &Path) -> Option<PathBuf> {
    Some(dir.join(INPUT)).filter(|path| path.exists())
}

/// The FIFOs for standard output and error; `None` if containerd starts the log writer.
pub fn output(dir: &Path) -> Option<[PathBuf; 2]> {
    let paths = OUTPUT.map(|name| dir.join(name));
    paths[0].exists().then_some(paths)
}

/// Whether the open file is still the one at `path`.
pub(crate) fn is_same(file: &fs::File, path: &Path) -> bool {
    let number = |found: io::Result<fs::Metadata>| found.map(|it| (it.dev(), it.ino())).ok();
    number(file.metadata()) == number(fs::metadata(path))
}

fn make_one(path: &Path) -> io::Result<()> {
    match mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR) {
        Err(errno) if errno != Errno::EXIST => Err(errno.into()),
        _ => Ok(()),
    }
}
