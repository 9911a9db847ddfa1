//! Starts, signals, awaits and reaps a container's process.

use std::time::Duration;

use containerd_client::services::v1::{
    Container, CreateTaskRequest, DeleteTaskRequest, KillRequest, StartRequest,
    UpdateContainerRequest, WaitRequest,
};
use containerd_client::types::v1::Status as TaskStatus;
use futures::future::BoxFuture;
use tokio::sync::oneshot;

use super::{
    ENDED, Exit, GivesUp, RecordExtension, STARTED, Status, list, mount_targets, top_layer,
};
use crate::error::{Tolerate, plain_cause};
use crate::rootfs::Layers;
use crate::rpc::{PROCESS_TIMEOUT, RPC_TIMEOUT, rpc};
use crate::{Error, Runtime, Signal, cgroup_lock};

/// Timeout of one wait request. The request is repeated until the process exits.
const ROUND: Duration = Duration::from_secs(60);

/// Deadline for the creation of a process. It is long, because a cancelled call can make the
/// container unusable: containerd gives its clean-up only 5 s. If an overloaded host needs longer,
/// the bundle directory stays, and containerd refuses every further call for that id.
const CREATE_TIMEOUT: Duration = Duration::from_secs(300);

/// Number of attempts to get a container's exit status while its shim or containerd is exiting.
const SHIM_LOOKS: u32 = 20;
/// Pause between those attempts.
const SHIM_PAUSE: Duration = Duration::from_millis(50);
/// Retries of a creation, with the same pause. containerd gives each step of its clean-up 5 s.
const CLEANUP_RETRIES: u32 = 100;

impl Runtime {
    /// Starts a container and returns its process id on this host. Does nothing if the container
    /// already runs.
    ///
    /// # Errors
    ///
    /// [`Error::NotStarted`] when its command cannot be executed, and [`Error::AlreadyRan`] when it
    /// has ended or lost its process. Trying again does not help in these cases. [`Error::SecondServer`] while
    /// another database server has its data.
    pub fn start<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<u32, Error>> {
        self.start_after(id, &|_, _| false)
    }

    /// As [`Self::start`], but not beside a container that `gives_up` the same storage.
    ///
    /// # Errors
    ///
    /// Also [`Error::StorageInUse`]. The container can then start later, see [`Self::await_storage`].
    pub fn start_after<'a>(
        &'a self,
        id: &'a str,
        gives_up: GivesUp<'a>,
    ) -> BoxFuture<'a, Result<u32, Error>> {
        let (permission, permitted) = oneshot::channel();
        // The receiver is still here.
        let _ = permission.send(());
        self.start_checked(id, gives_up, permitted)
    }

    /// As [`Self::start`], but the new process executes its command only after a message on
    /// `permitted`. So the caller can work while runc creates the process. Other starts may wait
    /// meanwhile: keep that work short.
    ///
    /// # Errors
    ///
    /// Also [`Error::NoProcess`] when the sender is dropped. The container can then start later.
    pub fn start_when<'a>(
        &'a self,
        id: &'a str,
        permitted: oneshot::Receiver<()>,
    ) -> BoxFuture<'a, Result<u32, Error>> {
        self.start_checked(id, &|_, _| false, permitted)
    }

    /// The function that every start passes.
    fn start_checked<'a>(
        &'a self,
        id: &'a str,
        gives_up: GivesUp<'a>,
        permitted: oneshot::Receiver<()>,
    ) -> BoxFuture<'a, Result<u32, Error>> {
        Box::pin(async move {
            let turn = self.lives.lock(id).await;
            let under_way = self.starting.lock(id).await;
            let record = self.container(id).await?;
            let task = self.process(id).await?;
            match list::status(task.as_ref(), &record) {
                Status::Running { pid } | Status::Paused { pid } => return Ok(pid),
                Status::Stopped(_) | Status::Lost => {
                    return Err(Error::AlreadyRan { id: id.into() });
                }
                Status::Created => {}
            }
            // Mount volumes before taking a start permit: a slow NFS server must not block other
            // starts.
            let extension = list::extension(&record);
            self.mount_subpaths(id, &extension).await?;
            // A marked process is left from an interrupted start, and keeps the claim of that start.
            if !record.labels.contains_key(STARTED) {
                self.claim_storage(&record, &extension, gives_up).await?;
            }
            // Each earlier start has a deadline, so this wait ends.
            let permit = self.starts.acquire(&extension.stack).await;
            let runtime = self.clone();
            let id = id.to_owned();
            let begun = async move {
                let _held = (turn, under_way, permit);
                runtime.begin(&id, &record, task.is_some(), permitted).await
            };
            to_the_end("start task", begun).await
        })
    }

    /// Whether a start is under way, also one whose caller has given up. A container without a process may
    /// then be about to get one.
    #[must_use]
    pub fn has_pending_start(&self, id: &str) -> bool {
        self.starting.try_lock(id).is_none()
    }

    /// Waits for the end of a [pending start](Self::has_pending_start).
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] after a minute: call again.
    pub fn await_pending_start<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let over = tokio::time::timeout(PROCESS_TIMEOUT, self.starting.lock(id)).await;
            over.map(drop)
                .map_err(|_| Error::TimedOut { call: "start task", waited: PROCESS_TIMEOUT })
        })
    }

    /// Starts a container that has not run yet, with or without a process that waits to run.
    async fn begin(
        &self,
        id: &str,
        record: &Container,
        is_there: bool,
        permitted: oneshot::Receiver<()>,
    ) -> Result<u32, Error> {
        let extension = list::extension(record);
        self.open_sockets(extension.sockets.clone()).await?;
        // A process without this mark is left from an interrupted start. It has not executed the
        // command, or its log writer has ended. So it is removed first.
        let cut_off = !record.labels.contains_key(STARTED);
        if cut_off && (is_there || !self.create_task(record, &extension).await?) {
            self.delete_task(id).await?;
            if !self.create_task(record, &extension).await? {
                return Err(Error::Unavailable { call: "create task" });
            }
        }
        self.limit_pids(id);
        self.unmount_subpaths(id, &extension).await?;
        self.storage()
            .protect_tables(extension.volumes.iter().map(|it| it.name.clone()).collect())
            .await;
        if permitted.await.is_err() {
            self.delete_task(id).await?;
            return Err(Error::NoProcess { id: id.into() });
        }
        if cut_off {
            for volume in &extension.volumes {
                self.storage().renew_checkpoint(&volume.name, id).await;
            }
        }
        self.mark(id, STARTED, "1".into()).await?;
        let request = StartRequest { container_id: id.into(), exec_id: String::new() };
        let started = rpc("start task", PROCESS_TIMEOUT, self.link.tasks().start(request)).await;
        self.count_start(extension.volumes.iter().map(|volume| &volume.name));
        self.count_start(extension.writable.iter().filter_map(|mount| mount.host_path()));
        match started.map_err(|refused| not_started(id, refused)) {
            Ok(started) => {
                // Fails only if no reader waits for a start.
                let _ = self.started.send(id.to_owned());
                Ok(started.pid)
            }
            Err(refused) => {
                match refused {
                    Error::NotStarted { .. } => self.delete_task(id).await?,
                    // The command may already run, but runc was killed before it recorded this.
                    // Runc then waits forever, and so does the shim.
                    Error::TimedOut { .. }
                        if matches!(self.process(id).await, Err(Error::Unavailable { .. })) =>
                    {
                        self.end_shim(id).await;
                    }
                    _ => {}
                }
                Err(refused)
            }
        }
    }

    /// Sends a signal. Does nothing if the container is not running.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such container.
    pub fn kill<'a>(&'a self, id: &'a str, signal: Signal) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if self.signal(id, signal).await?.is_none() {
                self.container(id).await?;
            }
            Ok(())
        })
    }

    /// Waits until the process has ended. Can be called repeatedly and cancelled. Meanwhile replaces
    /// the log writer if it is killed.
    ///
    /// # Errors
    ///
    /// [`Error::NoProcess`] when the container has no process, and [`Error::Unavailable`] when
    /// containerd stopped in the meantime: call again.
    pub fn wait<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Exit, Error>> {
        Box::pin(async move {
            tokio::select! {
                ended = self.wait_for_exit(id) => ended,
                never = self.supervise_writer(id) => match never {},
            }
        })
    }

    async fn wait_for_exit(&self, id: &str) -> Result<Exit, Error> {
        loop {
            let request = WaitRequest { container_id: id.into(), exec_id: String::new() };
            let ended = rpc("wait", ROUND, self.link.tasks().wait(request)).await;
            match ended.or_absent() {
                Ok(Some(ended)) => return Ok(list::exit(ended.exit_status, ended.exited_at)),
                Ok(None) => {
                    let ended = list::ended(&self.container(id).await?);
                    return ended.ok_or_else(|| Error::NoProcess { id: id.into() });
                }
                Err(Error::TimedOut { .. }) => {}
                Err(failure) => return Err(failure),
            }
        }
    }

    /// The container's own stop signal, which may come from its image.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when the container does not exist.
    pub fn stop_signal<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Signal, Error>> {
        Box::pin(async move {
            let record = self.container(id).await?;
            Ok(list::extension(&record).stop_signal.parse().unwrap_or(Signal::TERM))
        })
    }

    /// Sends `signal`, or the container's own stop signal, and SIGKILL after `grace`. Calls
    /// [`Self::await_pending_start`] first.
    ///
    /// Returns how the process ended. Returns `None` if the container was never started or lost its
    /// process.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when the container does not exist. [`Error::TimedOut`] when a start
    /// takes too long, or when even SIGKILL did not end the process in time, for example because it hangs in
    /// the kernel: call again.
    pub fn stop<'a>(
        &'a self,
        id: &'a str,
        signal: Option<Signal>,
        grace: Duration,
    ) -> BoxFuture<'a, Result<Option<Exit>, Error>> {
        Box::pin(async move {
            let record = self.container(id).await?;
            if let Some(exit) = list::ended(&record) {
                return Ok(Some(exit));
            }
            let _stopping = self.stopping.share(id).await;
            self.await_pending_start(id).await?;
            let own = list::extension(&record).stop_signal.parse().unwrap_or(Signal::TERM);
            let signal = signal.unwrap_or(own);
            let _notice =
                self.note_stop(id, if signal == Signal::KILL { Duration::ZERO } else { grace });
            if signal == Signal::KILL {
                return self.end(id).await;
            }
            self.signal(id, signal).await?;
            match tokio::time::timeout(grace, self.wait(id)).await {
                Ok(Ok(exit)) => Ok(Some(exit)),
                Ok(Err(Error::NoProcess { .. })) => Ok(None),
                Ok(Err(failure)) => Err(failure),
                Err(_) => self.end(id).await,
            }
        })
    }

    /// Deletes an ended process in containerd, because its shim and log writer run until then. The
    /// exit status stays in the container's record. Does nothing while the process runs.
    ///
    /// # Errors
    ///
    /// Such as [`Error::Unavailable`]: call again.
    pub fn reap<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let turn = self.lives.lock(id).await;
            let exit = match self.process(id).await? {
                Some(running) if running.status() != TaskStatus::Stopped => return Ok(()),
                // A daemon that was killed in the midst of this left the shim without a process.
                process => process.map(|ended| list::exit(ended.exit_status, ended.exited_at)),
            };
            let runtime = self.clone();
            let id = id.to_owned();
            let reaped = async move {
                let _turn = turn;
                runtime.make_room().await;
                if let Some(exit) = exit {
                    runtime.note_killed_writer(&id);
                    // Without a record the exit status cannot be stored, and nothing needs it.
                    runtime.mark(&id, ENDED, list::ended_label(exit)).await.or_absent()?;
                }
                runtime.delete_task(&id).await?;
                runtime.release_storage(&id).await
            };
            to_the_end("delete task", reaped).await
        })
    }

    /// Sends SIGKILL and waits for the exit. Retries while containerd loses its connection to the shim.
    pub(super) async fn end(&self, id: &str) -> Result<Option<Exit>, Error> {
        let mut looks = SHIM_LOOKS;
        loop {
            match self.end_once(id).await {
                Err(Error::Unavailable { .. }) if looks > 0 => looks -= 1,
                ended => return ended,
            }
            tokio::time::sleep(SHIM_PAUSE).await;
        }
    }

    async fn end_once(&self, id: &str) -> Result<Option<Exit>, Error> {
        self.signal(id, Signal::KILL).await?;
        let request = WaitRequest { container_id: id.into(), exec_id: String::new() };
        let ended = rpc("wait", PROCESS_TIMEOUT, self.link.tasks().wait(request)).await;
        Ok(ended.or_absent()?.map(|ended| list::exit(ended.exit_status, ended.exited_at)))
    }

    /// `None` when there is no process to signal.
    async fn signal(&self, id: &str, signal: Signal) -> Result<Option<()>, Error> {
        let request = KillRequest {
            container_id: id.into(),
            exec_id: String::new(),
            signal: signal.number(),
            all: false,
        };
        rpc("kill", RPC_TIMEOUT, self.link.tasks().kill(request)).await.or_absent()
    }

    /// False when there is a task already.
    async fn create_task(
        &self,
        record: &Container,
        extension: &RecordExtension,
    ) -> Result<bool, Error> {
        let id = record.id.as_str();
        crate::apparmor::load_if_missing().await;
        self.share_namespaces(record, extension).await?;
        let rootfs = self.mounts(id).await?.ok_or_else(|| Error::NotFound { id: id.into() })?;
        if let Some(layers) = Layers::of(&rootfs) {
            top_layer::write(&layers).map_err(Error::io("prepare the root file system"))?;
            // At each start: the last run may have changed links in the container or in a volume.
            let mounts = list::spec(record)?.mounts().clone().unwrap_or_default();
            self.on_disk("check mounts", move |_| mount_targets::check(&layers, &mounts)).await?;
        }
        let mut streams = self.connect_streams(id)?;
        if streams.stdout.is_empty() && extension.tty {
            // Terminal output must be drained, or the programs that write to it would block.
            streams.stdout = "/dev/null".into();
        }
        let request = CreateTaskRequest {
            container_id: id.into(),
            rootfs,
            stdin: streams.stdin,
            stdout: streams.stdout,
            stderr: streams.stderr,
            terminal: extension.tty,
            options: record.runtime.clone().and_then(|shim| shim.options),
            ..CreateTaskRequest::default()
        };
        let mut retries = CLEANUP_RETRIES;
        loop {
            let request = request.clone();
            let mut tasks = self.link.tasks();
            let call = rpc("create task", CREATE_TIMEOUT, tasks.create(request));
            let created = cgroup_lock::ahead_of(call).await.or_present();
            match created.map_err(|refused| not_started(id, refused)) {
                Err(Error::NotStarted { why, .. }) if retries > 0 && is_cleanup_race(id, &why) => {
                    retries -= 1;
                }
                created => return Ok(created?.is_some()),
            }
            tokio::time::sleep(SHIM_PAUSE).await;
        }
    }

    /// Sets a label on the record of a container.
    pub(super) async fn mark(&self, id: &str, label: &str, value: String) -> Result<(), Error> {
        let container = Container {
            id: id.into(),
            labels: [(label.to_owned(), value)].into(),
            ..Container::default()
        };
        let paths = vec![format!("labels.{label}")];
        let request = UpdateContainerRequest {
            container: Some(container),
            update_mask: Some(prost_types::FieldMask { paths }),
        };
        rpc("mark container", RPC_TIMEOUT, self.link.containers().update(request)).await.map(drop)
    }

    /// Deletes an ended process and its shim.
    pub(super) async fn delete_task(&self, id: &str) -> Result<(), Error> {
        let request = DeleteTaskRequest { container_id: id.into() };
        rpc("delete task", PROCESS_TIMEOUT, self.link.tasks().delete(request)).await.or_absent()?;
        self.unmount_shm(id).await
    }
}

/// Completes a step that must not be interrupted. If a caller of containerd cancels its call,
/// containerd stops half-way and leaves parts of a container. So the step runs in a task of its
/// own, which continues if the caller stops waiting. The task holds the container's lock until the
/// end.
async fn to_the_end<T: Send + 'static>(
    call: &'static str,
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    match tokio::spawn(work).await {
        Ok(done) => done,
        Err(failed) if failed.is_panic() => std::panic::resume_unwind(failed.into_panic()),
        Err(_) => Err(Error::Unavailable { call }),
    }
}

/// Whether a creation failed because containerd still cleans up after a call whose caller died.
/// Both calls use the same bundle directory: the old one still exists, or the clean-up has just
/// removed the new one.
fn is_cleanup_race(id: &str, why: &str) -> bool {
    // Only containerd 1 begins this message with "failed to start shim".
    let has_old_bundle = why.contains("mkdir ") && why.contains(&format!("/{id}: file exists"));
    // Written before runc runs or the streams are opened: containerd 1.6, `runtime/v2`.
    let files = ["work", "config.json", "rootfs", "options.json", "runtime"];
    let names_file = files.iter().any(|file| why.contains(&format!("/{id}/{file}: ")));
    let is_before_runc = names_file && why.contains("/io.containerd.runtime.v2.task/")
        || why.contains("failed to start shim") && !why.contains("resolve runtime path");
    let lost_new_bundle = is_before_runc && why.contains("no such file or directory");
    has_old_bundle || lost_new_bundle
}

/// Errors of the OCI runtime arrive with an unspecific code.
fn not_started(id: &str, refused: Error) -> Error {
    match refused {
        Error::Containerd { status, .. }
            if matches!(status.code(), tonic::Code::Unknown | tonic::Code::InvalidArgument) =>
        {
            Error::NotStarted { id: id.into(), why: plain_cause(status.message()) }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftover_bundle_is_recognized_in_containerd_1_and_2() {
        let mkdir = "mkdir /run/containerd/io.containerd.runtime.v2.task/swarm/web: file exists";

        assert!(is_cleanup_race("web", &format!("failed to start shim: {mkdir}: unknown")));
        assert!(is_cleanup_race("web", mkdir));
        assert!(!is_cleanup_race("web", "runc create failed: mkdir /rootfs/data: file exists"));
    }

    #[test]
    fn removed_bundle_is_retried_but_a_missing_program_is_not() {
        for (cause, is_retried) in [
            ("failed to start shim: start failed: io.containerd.runc.v2: getwd", true),
            ("open /run/containerd/io.containerd.runtime.v2.task/swarm/web/options.json", true),
            ("stat /srv/web/config.json", false),
            ("failed to start shim: failed to resolve runtime path: stat /opt/shim", false),
            (r#"exec: "/missing": stat /missing"#, false),
        ] {
            let why = format!("{cause}: no such file or directory");

            assert_eq!(is_cleanup_race("web", &why), is_retried, "{why}");
        }
    }
}
