//! Runs further commands in a container.
//!
//! - [`process`]: derives the command's settings from those of the container.
//! - [`fifo`]: the pipes to the command.
//! - [`stream`]: the handle for input and output.
//! - [`probe`]: a short form for health checks.
//! - [`end`]: kills a command and cleans up. After a daemon was killed, the next one ends the
//!   commands that are left.

mod end;
mod fifo;
mod probe;
mod process;
mod session;
mod stream;

use std::path::PathBuf;

use containerd_client::services::v1::{ExecProcessRequest, StartRequest};
use futures::future::BoxFuture;
use swarm_types::StartFailure;

pub use probe::{Probe, ProbeEnd};
pub use stream::{Exec, ExecControl, ExecEvent, ExecInput};

use crate::container::check_id;
use crate::error::plain_cause;
use crate::rpc::{PROCESS_TIMEOUT, RPC_TIMEOUT, rpc};
use crate::{Error, Runtime, Status, cgroup_lock};
use end::{Name, Running};
use fifo::Fifos;

/// A command to run in a container. Empty fields mean the values of the container's first process.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ExecConfig {
    /// Program and arguments.
    pub args: Vec<String>,
    /// `KEY=VALUE` on top of the container's; `KEY` alone removes one.
    pub env: Vec<String>,
    /// Working directory.
    pub dir: String,
    /// `USER[:GROUP]`, names or numbers.
    pub user: String,
    /// Its standard streams.
    pub terminal: Terminal,
    /// Its standard input.
    pub stdin: Stdin,
    /// Its privileges.
    pub rights: Rights,
}

/// Whether a command gets a terminal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Terminal {
    /// Three streams.
    #[default]
    None,
    /// A terminal, with its initial size if known.
    Of(Option<TerminalSize>),
}

/// Size of a terminal, in characters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TerminalSize {
    /// Lines.
    pub rows: u32,
    /// Characters per line.
    pub columns: u32,
}

/// The standard input of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Stdin {
    /// It is empty.
    #[default]
    Empty,
    /// Written by the caller through [`ExecInput`].
    Piped,
}

/// Privileges of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Rights {
    /// The same as the process of the container.
    #[default]
    Container,
    /// All capabilities.
    All,
}

impl Runtime {
    /// Runs a command in a running container. Dropping the result kills the command.
    /// While a copy of its volumes freezes the container, the command waits for the thaw.
    ///
    /// # Errors
    ///
    /// [`Error::NoProcess`] when the container does not run. [`Error::NotExecuted`] when the
    /// command does not exist or cannot be executed. [`Error::Frozen`] when the thaw is overdue.
    pub fn exec<'a>(
        &'a self,
        id: &'a str,
        config: &'a ExecConfig,
    ) -> BoxFuture<'a, Result<Exec, Error>> {
        Box::pin(async move {
            let _thawed = self.await_thaw(id).await?;
            cgroup_lock::ahead_of(self.start_exec(id, config)).await
        })
    }

    /// As [`Self::exec`], for a command that no user waits for: it takes less CPU time and starts later.
    /// The caller must hold the result of [`Self::await_thaw`].
    async fn start_exec(&self, id: &str, config: &ExecConfig) -> Result<Exec, Error> {
        check_id(id)?;
        let (status, record) = self.status_and_record(id).await?;
        if !matches!(status, Status::Running { .. }) {
            return Err(Error::NoProcess { id: id.into() });
        }
        let spec = self.exec_process(record, config).await?;
        let exec = format!("{:016x}", rand::random::<u64>());
        let name = Name { runtime: self.clone(), id: id.into(), exec: exec.clone() };
        let running = Running::new(name.clone());
        let fifos = Fifos::make(&self.exec_path(id, &exec), config)
            .map_err(Error::io("make the pipes of a command"))?;
        let request = ExecProcessRequest {
            container_id: id.into(),
            stdin: fifos.stdin_path(),
            stdout: fifos.stdout_path(),
            stderr: fifos.stderr_path(),
            terminal: config.terminal != Terminal::None,
            spec: Some(spec),
            exec_id: exec.clone(),
        };
        rpc("add a command", RPC_TIMEOUT, self.link.tasks().exec(request)).await?;
        let request = StartRequest { container_id: id.into(), exec_id: exec };
        let started =
            rpc("start a command", PROCESS_TIMEOUT, self.link.tasks().start(request)).await;
        let pid = started.map_err(|refused| not_executed(id, refused))?.pid;
        Ok(Exec::new(running, &name, fifos, pid))
    }

    fn exec_path(&self, id: &str, exec: &str) -> PathBuf {
        self.options.exec_dir.join(id).join(exec)
    }
}

/// The OCI runtime reports errors of a command as text only. Map them to exit codes as Docker does.
fn not_executed(id: &str, refused: Error) -> Error {
    let Error::Containerd { status, .. } = &refused else { return refused };
    if !matches!(status.code(), tonic::Code::Unknown | tonic::Code::InvalidArgument) {
        return refused;
    }
    let why = status.message();
    let code = StartFailure::of_process(why).exit_code().into();
    Error::NotExecuted { id: id.into(), code, why: plain_cause(why) }
}
