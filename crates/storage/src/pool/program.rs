//! Runs the programs of btrfs-progs.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::pool::Error;

const TIMEOUT: Duration = Duration::from_secs(120);
const MAX_OUTPUT: u64 = 2048;

pub(crate) fn run(command: &mut Command) -> Result<(), Error> {
    try_run(command).map_err(|cause| {
        let name = command.get_program().display();
        let reason = if cause.kind() == io::ErrorKind::NotFound {
            format!("{name} is not installed; install btrfs-progs")
        } else {
            format!("{name} failed: {cause}")
        };
        Error::Unsupported { reason }
    })
}

fn try_run(command: &mut Command) -> io::Result<()> {
    // Unlike a pipe, a file needs no reader while the program runs.
    let mut stderr = File::from(memfd_create("stderr", MemfdFlags::CLOEXEC)?);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(stderr.try_clone()?);
    let status = wait(&mut command.spawn()?)?;
    if status.success() {
        return Ok(());
    }
    let mut output = Vec::new();
    stderr.rewind()?;
    stderr.take(MAX_OUTPUT).read_to_end(&mut output)?;
    Err(io::Error::other(format!("{status}: {}", String::from_utf8_lossy(&output).trim())))
}

fn wait(child: &mut Child) -> io::Result<ExitStatus> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    child.kill()?;
    child.wait()?;
    Err(io::ErrorKind::TimedOut.into())
}
