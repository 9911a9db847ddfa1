//! The `swarm` program: parses the command line, runs one command and prints its error.

mod attached;
mod cmd;
mod complete;
mod credentials;
mod flags;
mod options;
mod output;
mod prompt;
mod remote;
mod terminal;
mod usage;
mod view;

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use options::Cli;
use output::Printer;

fn main() -> ExitCode {
    // These processes run for as long as the containers. Handled first, so that they use little
    // memory.
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_default();
    if Path::new(&program).ends_with(swarm_cni::PROGRAM) {
        return swarm_cni::main();
    }
    if Path::new(&program).ends_with("docker") {
        return remote::dial_stdio::of_docker(args);
    }
    if let Some(code) = run_helper(args) {
        return code;
    }
    let args = options::without_docker_prefix(std::env::args_os());
    let cli = match Cli::read(args.clone()) {
        Ok(cli) => cli,
        Err(usage) => return refuse(&usage, &args),
    };
    let mut out = Printer::new(cli.global.format.clone(), cli.global.quiet);
    match run(cli, &mut out) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => out.end(&error).into(),
    }
}

/// Runs a command that other programs call. Shells call `complete`. Three helpers outlive the daemon:
/// `log-writer DIR`, which containerd calls for a container's output, `dns RUN_DIR`, and `socket-holder
/// PATH`. `None` for any other command.
fn run_helper(mut args: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let name = args.next()?;
    if name == "log-writer" {
        swarm_runtime::write_logs(Path::new(&args.next()?));
        return Some(ExitCode::SUCCESS);
    }
    if name == remote::dial_stdio::COMMAND {
        return Some(remote::dial_stdio::of_swarm(args.next()));
    }
    if name == complete::COMMAND {
        let written = std::io::stdout().write_all(complete::answer(args).as_bytes());
        return Some(if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    // The resolver logs its own errors. The daemon notices when no process holds the socket.
    let ended = if name == swarm_net::dns::COMMAND {
        swarm_net::dns::run(args)
    } else if name == swarm_runtime::sockets::holder::COMMAND {
        swarm_runtime::sockets::holder::run(args)
    } else {
        return None;
    };
    Some(if ended.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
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
    let result = runtime.block_on(cmd::run(cli, out));
    // Does not wait for background work, such as reading from the terminal.
    runtime.shutdown_background();
    result
}
