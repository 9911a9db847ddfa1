//! The `swarm` program: parses the command line, runs one command and prints its error.
//!
//! Without the feature `daemon`, the program is only the client, and builds for macOS too.
#![cfg_attr(not(feature = "daemon"), allow(dead_code, reason = "the whole program is checked"))]

mod attached;
mod cmd;
mod complete;
mod credentials;
mod flags;
mod global_options;
#[cfg(feature = "daemon")]
mod helpers;
mod options;
mod output;
mod prompt;
mod remote;
mod terminal;
mod usage;
mod view;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use options::Cli;
use output::Printer;

/// Version and commit of this program, such as `0.9.0+4f1c9a02be`.
const VERSION: &str = env!("SWARM_VERSION");

fn main() -> ExitCode {
    #[cfg(feature = "daemon")]
    if let Some(code) = helpers::run(std::env::args_os()) {
        return code;
    }
    let mut args = std::env::args_os().skip(1);
    if args.next().is_some_and(|name| name == complete::COMMAND) {
        let written = std::io::stdout().write_all(complete::answer(args).as_bytes());
        return if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let args = options::without_docker_prefix(std::env::args_os());
    let cli = match Cli::read(args.clone()) {
        Ok(cli) => cli,
        Err(usage) => return refuse(&usage, &args),
    };
    let mut out = Printer::new();
    let result = run(cli, &mut out);
    out.finish(&result).into()
}

/// Prints help, or a usage error. A usage error exits with 1, as in Docker.
fn refuse(usage: &clap::Error, args: &[OsString]) -> ExitCode {
    // If printing fails, there is no other way to report it.
    let _ = if usage.use_stderr() {
        let args: Vec<String> = args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
        std::io::stderr().write_all(usage::text(usage, &args).as_bytes())
    } else {
        usage.print()
    };
    if usage.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn run(cli: Cli, out: &mut Printer) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let result = runtime.block_on(cli.run(out));
    // Does not wait for background work, such as reading from the terminal.
    runtime.shutdown_background();
    result
}
