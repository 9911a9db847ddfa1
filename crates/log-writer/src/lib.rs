//! `swarm-log-writer`: the program that writes a container's output, and the format of its files.
//!
//! Each container has one such process, which outlives the daemon. So this crate has no async runtime
//! and few dependencies. `swarm-runtime` prepares the directory and reads the log.
//!
//! - [`write_logs`]: the loop. [`lines`] splits the output into lines, [`store`] appends them to files.
//! - [`dir`]: the directory of a log. It contains segments of records ([`frame`]), their indexes,
//!   the limits, and a FIFO to flush the writer. [`cursor`] reads the records.
//! - [`Target`]: a log server that gets the output too.
//! - [`live`]: sends the output to attached clients.
//! - [`pipes`]: the FIFOs of containers that read their standard input.
//! - [`sources`]: lets a writer take over from one that was killed.
//!
//! During an upgrade, a daemon works with older and newer writers. The arguments and the files of
//! the directory must stay compatible in both directions.

pub mod cursor;
pub mod dir;
pub mod frame;
pub mod lines;
pub mod live;
mod messages;
pub mod pipes;
mod server;
mod shutdown;
pub mod sources;
pub mod store;
mod writer;

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

pub use messages::Origin;
pub use server::{JOURNAL, Target};
pub use writer::write_logs;

/// File name of the program. It is installed in the same directory as `swarm`.
pub const PROGRAM: &str = "swarm-log-writer";
/// The flag that names the directory of the log.
pub const DIR_FLAG: &str = "--dir";

/// The stream a line was written to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogStream {
    /// Standard output; everything, with a terminal.
    Stdout,
    /// Standard error.
    Stderr,
}

/// Runs the program with the arguments of this process.
pub fn run() -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    // If printing fails, there is no other way to report it.
    match args.as_slice() {
        [flag, dir] if flag == DIR_FLAG => write_logs(Path::new(dir)),
        [flag] if flag == "--version" => {
            let _ = writeln!(io::stdout(), "{PROGRAM} {}", env!("CARGO_PKG_VERSION"));
        }
        _ => {
            let _ = writeln!(
                io::stderr(),
                "usage: {PROGRAM} {DIR_FLAG} DIR\nSwarm starts this program for each container."
            );
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
