//! One running `buildkitd`.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::ops::Deref;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use prost::Message;
use rustix::fs::{CWD, mkfifoat};
use swarm_net::{AttachRequest, Mode};
use swarm_runtime::{Exit, LogQuery, Network, OomCounters};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tracing::{info, warn};

use super::cache::Cache;
use super::config::{CONTEXT_FILTER, Config, LIFELINE};
use super::grpc::{self, Peer, Scope};
use super::memory::MemoryLimit;
use super::messages::{DiskUsageResponse, InfoResponse, PruneRequest, UsageRecord};
use super::network::{self, StepNetworks};
use super::registry::Registry;
use super::session::{Clients, Exports};
use super::version::LastBuilder;
use super::{BuildHost, failed};

/// Prefix of the ids of the builders' containers and network namespaces.
pub(super) const ID_PREFIX: &str = "builder-";
/// The exit code after SIGKILL.
const KILLED: u32 = 137;
const REMOVAL_INTERVAL: Duration = Duration::from_secs(5);
const START_TIMEOUT: Duration = Duration::from_secs(120);
const START_INTERVAL: Duration = Duration::from_millis(20);
/// The daemon waits 5 s for all of its tasks.
const STOP_GRACE: Duration = Duration::from_secs(2);
/// A step writes up to 200 MiB in this time, which the reserve of the disk covers.
const DISK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a broken connection waits for containerd to report the end of the builder.
const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// For measuring or pruning a cache, which may have millions of files.
const CACHE_TIMEOUT: Duration = Duration::from_secs(300);

/// A builder from its start to the removal of its container.
#[derive(Debug)]
pub(super) struct Builder {
    /// Id of the builder's container. It is random, because the nodes of one machine share the state of runc.
    pub(super) id: String,
    pub(super) host: Arc<BuildHost>,
    pub(super) cache: Arc<Cache>,
    pub(super) config: Config,
    pub(super) registry: Arc<Registry>,
    pub(super) exports: Exports,
    pub(super) sessions: Clients,
    /// Directory of the builder's sockets.
    pub(super) run_dir: PathBuf,
    memory: MemoryLimit,
    /// The number of its clients, and when the last one has left.
    clients: Mutex<(usize, Instant)>,
    /// Why it has ended by itself.
    failure: OnceLock<Status>,
    /// Cancelled when it takes no more clients.
    pub(super) stopping: CancellationToken,
    /// Cancelled when its container is gone.
    pub(super) removed: CancellationToken,
}

/// Keeps a builder from being stopped as idle.
#[derive(Debug)]
pub(super) struct InUse {
    builder: Arc<Builder>,
    /// From when the client came.
    oom_counters: OomCounters,
}

impl Builder {
    /// Starts a task that owns the container.
    pub(super) fn spawn(host: &Arc<BuildHost>, cache: Arc<Cache>, config: Config) -> Arc<Self> {
        let id = format!("{ID_PREFIX}{:016x}", rand::random::<u64>());
        let builder = Arc::new(Self {
            host: host.clone(),
            run_dir: host.run_dir.join(&id),
            memory: MemoryLimit::of(host, &id),
            id,
            cache,
            config,
            registry: Arc::new(Registry::new(host.runtime.clone())),
            exports: Exports::default(),
            sessions: Clients::default(),
            clients: Mutex::new((0, Instant::now())),
            failure: OnceLock::new(),
            stopping: host.stopping.child_token(),
            removed: CancellationToken::new(),
        });
        host.tracker.spawn(builder.clone().run());
        builder
    }

    pub(super) fn enter(self: &Arc<Self>) -> InUse {
        self.clients().0 += 1;
        InUse { builder: self.clone(), oom_counters: self.memory.counters() }
    }

    /// `None` while it has a client.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let (count, left_at) = *self.clients();
        (count == 0).then_some(left_at)
    }

    /// Waits until it answers calls, and records its version.
    pub(super) async fn ready(&self) -> Result<(), Status> {
        let answers = async {
            let url = "http://localhost/moby.buildkit.v1.Control/Info";
            loop {
                match self.call::<InfoResponse>(url, Vec::new()).await {
                    Ok(mut answers) => return answers.pop().unwrap_or_default(),
                    Err(_) => sleep(START_INTERVAL).await,
                }
            }
        };
        match timeout(START_TIMEOUT, self.stopping.run_until_cancelled(answers)).await {
            Ok(Some(info)) => {
                let image = self.host.settings.image();
                let digest = self.config.image.clone();
                LastBuilder { image, digest, version: info.buildkit.version }.save(&self.host);
                return Ok(());
            }
            Ok(None) => {}
            Err(_) => self.fail(Status::aborted(format!(
                "the builder did not answer within {} s: build again",
                START_TIMEOUT.as_secs()
            ))),
        }
        Err(self.end())
    }

    /// Replaces the error of a broken connection by the reason for the end of the builder.
    pub(super) async fn explain(&self, broken: Status) -> Status {
        timeout(EXIT_REPORT_TIMEOUT, self.stopping.cancelled())
            .await
            .map_or(broken, |()| self.end())
    }

    /// The error for the clients of a builder that has ended.
    pub(super) fn end(&self) -> Status {
        self.failure.get().cloned().unwrap_or_else(|| Status::aborted("the daemon stops"))
    }

    pub(super) async fn connect(&self, scope: &Scope) -> Result<Peer, Status> {
        let socket = UnixStream::connect(self.run_dir.join("buildkitd.sock")).await;
        let socket = socket.map_err(failed("reach the builder"))?;
        let (peer, driver) = scope.connect(Box::new(socket)).await?;
        scope.spawn(driver);
        Ok(peer)
    }

    /// Updates the size in the record of its cache.
    pub(super) async fn measure(&self) -> Result<(), Status> {
        let url = "http://localhost/moby.buildkit.v1.Control/DiskUsage";
        let usage: DiskUsageResponse = self.call(url, Vec::new()).await?.pop().unwrap_or_default();
        self.cache.update(|it| it.size_bytes = bytes(&usage.records));
        Ok(())
    }

    /// Removes the least used parts of its cache, down to `keep_bytes`. Returns the freed bytes.
    pub(super) async fn prune(&self, keep_bytes: u64) -> Result<u64, Status> {
        self.prune_by(PruneRequest { all: true, keep_bytes, ..PruneRequest::default() }).await
    }

    /// Removes the builder's copies of contexts. This does not invalidate any cached step.
    pub(super) async fn prune_contexts(&self) -> Result<u64, Status> {
        self.prune_by(PruneRequest {
            filters: vec![CONTEXT_FILTER.into()],
            ..PruneRequest::default()
        })
        .await
    }

    async fn prune_by(&self, request: PruneRequest) -> Result<u64, Status> {
        let url = "http://localhost/moby.buildkit.v1.Control/Prune";
        let removed = self.call(url, request.encode_to_vec()).await?;
        self.measure().await.map(|()| bytes(&removed))
    }

    async fn call<T: Message + Default>(
        &self,
        url: &'static str,
        message: Vec<u8>,
    ) -> Result<Vec<T>, Status> {
        let (scope, _tasks) = self.host.scope();
        let call = async {
            let peer = self.connect(&scope).await?;
            grpc::answers(peer.forward(grpc::request(url, grpc::body(vec![message]))).await?).await
        };
        timeout(CACHE_TIMEOUT, call).await.map_err(failed("get an answer from the builder"))?
    }

    async fn run(self: Arc<Self>) {
        let stack = &self.cache.stack;
        let _removed = self.removed.clone().drop_guard();
        info!(stack, "start the builder");
        self.config.registries.warnings.iter().for_each(|it| warn!("{it}"));
        let ended = async {
            let (steps, images, _lifeline) = self.start().await?;
            let serve_images =
                self.stopping.run_until_cancelled(self.registry.clone().serve(images));
            tokio::join!(self.supervise(steps), serve_images).0
        };
        let ended = swarm_supervisor::catch("builder", ended).await;
        match ended.unwrap_or_else(|panic| Err(Status::internal(panic))) {
            Ok(()) => info!(stack, "the builder has stopped"),
            Err(failure) => self.fail(failure),
        }
        while let Err(error) = self.remove().await {
            warn!(stack, error = error.message(), "the builder is not removed yet");
            if self.host.stopping.run_until_cancelled(sleep(REMOVAL_INTERVAL)).await.is_none() {
                return;
            }
        }
        self.host.stopping.run_until_cancelled(self.cache.close()).await;
    }

    fn fail(&self, failure: Status) {
        warn!(stack = self.cache.stack, error = failure.message(), "the builder has failed");
        self.failure.get_or_init(|| failure);
        self.stopping.cancel();
    }

    async fn start(&self) -> Result<(StepNetworks, TcpListener, File), Status> {
        let id = &self.id;
        let runtime = &self.host.runtime;
        let net = self.host.net.get().await.map_err(failed("connect the builder"))?;
        let (network, mode) = if self.config.is_confined {
            let attached = net.attach(id, &AttachRequest::default()).await;
            (Network::Netns(attached.map_err(failed("connect the builder"))?.netns), Mode::Gateway)
        } else {
            (Network::Host, Mode::Bridge { mac: None })
        };
        let (images, mirror) =
            self.registry.listen(&network).map_err(failed("connect the builder"))?;
        let prepare = || {
            self.cache.open()?;
            DirBuilder::new().recursive(true).mode(0o700).create(&self.run_dir)?;
            let fifo = self.run_dir.join(LIFELINE);
            mkfifoat(CWD, &fifo, rustix::fs::Mode::RWXU)?;
            let lifeline = File::options().read(true).write(true).open(fifo)?;
            let listener = UnixListener::bind(self.run_dir.join(network::SOCKET))?;
            let mut container = self.config.container(&self.cache, &self.run_dir, &mirror)?;
            container.id = id.clone();
            container.network = network;
            std::io::Result::Ok((container, listener, lifeline))
        };
        let (container, listener, lifeline) =
            prepare().map_err(failed("write the files of the builder"))?;
        runtime.create(&container).await.map_err(failed("create the builder"))?;
        let pid = runtime.start(id).await.map_err(failed("start the builder"))?;
        let builder = id.clone();
        let attached = BTreeSet::new();
        Ok((StepNetworks { net, listener, builder, pid, mode, attached }, images, lifeline))
    }

    async fn supervise(&self, mut steps: StepNetworks) -> Result<(), Status> {
        let id = &self.id;
        let runtime = &self.host.runtime;
        let connect_steps = async {
            while let Some(plugin) =
                self.stopping.run_until_cancelled(steps.listener.accept()).await
            {
                match plugin {
                    Ok((plugin, _)) => steps.answer(plugin).await,
                    Err(error) => self.fail(failed("connect a step")(error)),
                }
            }
            drop(steps);
        };
        let watch = async {
            let mut grace = Duration::ZERO;
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => grace = STOP_GRACE,
                exit = runtime.wait(id) => self.fail(self.describe_exit(exit.ok()).await),
                full = self.disk_full() => self.fail(full),
                () = self.memory.enforce(&self.host) => self.fail(Status::aborted(self.memory.shortage())),
            }
            runtime.stop(id, None, grace).await.map(drop).map_err(failed("stop the builder"))
        };
        tokio::join!(watch, connect_steps).0
    }

    /// Resolves when a build has begun to use the reserve of the disk.
    async fn disk_full(&self) -> Status {
        loop {
            sleep(DISK_INTERVAL).await;
            if self.idle_since().is_none()
                && let Err(full) = self.host.runtime.free_bytes(&self.host.state_dir, "the build")
            {
                return Status::failed_precondition(full.to_string());
            }
        }
    }

    async fn describe_exit(&self, exit: Option<Exit>) -> Status {
        let is_killed = exit.is_some_and(|it| it.code == KILLED);
        if is_killed && self.memory.has_lost_process(OomCounters::default()) {
            return Status::aborted(self.memory.shortage());
        }
        let id = &self.id;
        let runtime = &self.host.runtime;
        let last_line = async {
            let query = LogQuery { tail: Some(200), ..LogQuery::default() };
            let lines = runtime.logs(id, &query).await.ok()?.next().await.ok()??;
            let mut lines = lines.iter().map(|it| String::from_utf8_lossy(&it.data).into_owned());
            // The builder's other log lines quote failed steps, with their arguments.
            lines.rfind(|line| {
                ["buildkitd: ", "panic: ", "sh: "].iter().any(|it| line.starts_with(it))
            })
        };
        let code = exit.map(|it| format!(" with exit code {}", it.code)).unwrap_or_default();
        let cause = last_line.await.map(|it| format!(": {it}")).unwrap_or_default();
        Status::aborted(format!("the builder has exited{code}{cause}; build again"))
    }

    async fn remove(&self) -> Result<(), Status> {
        let id = &self.id;
        self.host.runtime.remove(id).await.map_err(failed("remove the builder"))?;
        let detached = async { network::detach_all(&self.host.net.get().await?, id).await };
        detached.await.map_err(failed("disconnect the builder"))?;
        let removed =
            if self.run_dir.exists() { fs::remove_dir_all(&self.run_dir) } else { Ok(()) };
        removed.map_err(failed("remove the sockets of the builder"))
    }

    fn clients(&self) -> MutexGuard<'_, (usize, Instant)> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn bytes(records: &[UsageRecord]) -> u64 {
    records.iter().flat_map(|it| u64::try_from(it.size_bytes)).fold(0, u64::saturating_add)
}

impl InUse {
    /// Adds the cause to the `failure` of a build, if the kernel has killed one of the builder's processes
    /// since this client came. A builder that has ended gives its own reason.
    pub(super) fn out_of_memory(&self, failure: &Status) -> Option<Status> {
        let is_cause =
            !self.stopping.is_cancelled() && self.memory.has_lost_process(self.oom_counters);
        let message = || format!("{} ({})", self.memory.shortage(), failure.message());
        is_cause.then(|| Status::new(failure.code(), message()))
    }
}

impl Deref for InUse {
    type Target = Builder;

    fn deref(&self) -> &Builder {
        &self.builder
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let mut clients = self.builder.clients();
        *clients = (clients.0 - 1, Instant::now());
    }
}
