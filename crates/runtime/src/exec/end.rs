//! Waits for, kills and cleans up commands.

use std::time::Duration;

use containerd_client::services::v1::{DeleteProcessRequest, GetRequest, KillRequest, WaitRequest};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::{fifo, session};
use crate::error::Tolerate;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime, Signal};

/// Timeout of one wait request. The request is repeated until the process exits.
const ROUND: Duration = Duration::from_secs(60);
/// How long containerd may be unavailable while a command runs or is being killed.
const AWAY: Duration = Duration::from_secs(60);
/// How long to wait for a killed command before checking it again.
const MOMENT: Duration = Duration::from_millis(500);
/// Pause between retries.
const PAUSE: Duration = Duration::from_millis(100);

/// A command of a container.
#[derive(Clone, Debug)]
pub(super) struct Name {
    pub(super) runtime: Runtime,
    pub(super) id: String,
    pub(super) exec: String,
}

/// Ends the command when dropped.
#[derive(Debug)]
pub(super) struct Running(Option<Name>);

impl Running {
    pub(super) fn new(name: Name) -> Self {
        Self(Some(name))
    }

    /// Cleans up a command that has ended. Safe to drop.
    pub(super) async fn over(&mut self) {
        let Some(name) = &self.0 else { return };
        // Otherwise it is tried again on drop.
        if name.delete().await.is_ok() {
            name.forget();
            self.0 = None;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let (Some(name), Ok(tokio)) = (self.0.take(), Handle::try_current()) else { return };
        // Bounded: each of its steps has a deadline.
        tokio.spawn(async move { name.end().await });
    }
}

impl Name {
    /// Waits for the command's exit code, also over a restart of containerd.
    pub(super) async fn exit(self) -> Result<u32, Error> {
        let mut away = None;
        loop {
            let container_id = self.id.clone();
            let exec_id = self.exec.clone();
            let request = WaitRequest { container_id, exec_id };
            let waited = rpc("wait", ROUND, self.runtime.link.tasks().wait(request)).await;
            match waited.or_absent() {
                Ok(Some(ended)) => return Ok(ended.exit_status),
                // The container is gone, along with the shim that knew the exit code.
                Ok(None) => return Err(Error::NoProcess { id: self.id }),
                Err(Error::TimedOut { .. }) => away = None,
                Err(Error::Unavailable { call }) => {
                    if away.get_or_insert_with(Instant::now).elapsed() > AWAY {
                        return Err(Error::Unavailable { call });
                    }
                    sleep(PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Sends a signal. Does nothing if the command has ended.
    pub(super) async fn signal(&self, signal: Signal) -> Result<(), Error> {
        let request = KillRequest {
            container_id: self.id.clone(),
            exec_id: self.exec.clone(),
            signal: signal.number(),
            all: false,
        };
        let sent =
            rpc("kill a command", RPC_TIMEOUT, self.runtime.link.tasks().kill(request)).await;
        sent.or_absent().map(drop)
    }

    /// Kills the command and the processes that it started, then cleans up. The first attempts may fail if
    /// the command is still starting.
    async fn end(&self) {
        let begun = Instant::now();
        // The shim that starts the command waits until the FIFOs are open on this side.
        let _held = fifo::hold(&self.runtime.exec_path(&self.id, &self.exec));
        while begun.elapsed() < AWAY {
            if let Ok(Some(leader)) = self.pid().await {
                let id = self.id.clone();
                let _ = tokio::task::spawn_blocking(move || session::end(leader, &id)).await;
            }
            let _ = self.signal(Signal::KILL).await;
            let _ = tokio::time::timeout(MOMENT, self.clone().exit()).await;
            if self.delete().await.is_ok() {
                break;
            }
            sleep(PAUSE).await;
        }
        self.forget();
    }

    /// Id of the command's first process on this host, also after it has ended; `None` before it starts.
    async fn pid(&self) -> Result<Option<u32>, Error> {
        let request = GetRequest { container_id: self.id.clone(), exec_id: self.exec.clone() };
        let found = rpc("get a command", RPC_TIMEOUT, self.runtime.link.tasks().get(request)).await;
        let process = found.or_absent()?.and_then(|found| found.process);
        Ok(process.map(|process| process.pid).filter(|pid| *pid > 0))
    }

    /// Removes what containerd holds of a command that ended.
    async fn delete(&self) -> Result<(), Error> {
        let container_id = self.id.clone();
        let exec_id = self.exec.clone();
        let request = DeleteProcessRequest { container_id, exec_id };
        let mut tasks = self.runtime.link.tasks();
        let deleted = rpc("delete a command", RPC_TIMEOUT, tasks.delete_process(request)).await;
        deleted.or_absent().map(drop)
    }

    /// Removes the FIFOs. If this fails, they are removed together with the container.
    fn forget(&self) {
        let dir = self.runtime.exec_path(&self.id, &self.exec);
        let _ = std::fs::remove_dir_all(&dir);
        // Succeeds only for the container's last command, when the directory is empty.
        let _ = dir.parent().map(std::fs::remove_dir);
    }
}

impl Runtime {
    /// Ends commands that a killed daemon left running, because nothing reads their output. A
    /// failure does not delay the others.
    pub(crate) fn end_left_execs(&self) {
        for (id, exec) in left(&self.options.exec_dir) {
            drop(Running::new(Name { runtime: self.clone(), id, exec }));
        }
    }

    /// Forgets the commands of a container that is removed.
    pub(crate) fn remove_execs(&self, id: &str) {
        let _ = std::fs::remove_dir_all(self.options.exec_dir.join(id));
    }
}

/// Container and command of each directory of FIFOs.
fn left(dir: &std::path::Path) -> Vec<(String, String)> {
    let names = |dir: &std::path::Path| {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect::<Vec<_>>()
    };
    let execs = |id: String| {
        let execs = names(&dir.join(&id));
        execs.into_iter().map(move |exec| (id.clone(), exec))
    };
    names(dir).into_iter().flat_map(execs).collect()
}
