//! The handle on containerd.

use std::sync::{Arc, Mutex};

use containerd_client::services::v1::{CreateNamespaceRequest, Namespace};
use futures::future::BoxFuture;
use swarm_storage::pool::Pool;
use swarm_storage::volumes::VolumeState;
use tokio::sync::{broadcast, watch};

use crate::clients::Clients;
use crate::container::Activity;
use crate::error::Tolerate;
use crate::image::shared::Shared;
use crate::logs::Catalog;
use crate::rpc::{Link, RPC_TIMEOUT, rpc};
use crate::{Error, Events, Options, Permits};
use swarm_storage::locks::Locks;

/// The blocking pool has 512 threads, and starts and removals need some of them.
const MAX_WALKS: usize = 16;
/// Threads that search logs. The logs of one stack get half of them.
const MAX_SEARCHES: usize = 4;
/// Number of starts that a receiver of [`Runtime::started`] may fall behind.
const STARTS_BACKLOG: usize = 256;

/// A cheap handle on one containerd.
#[derive(Clone, Debug)]
pub struct Runtime {
    pub(crate) link: Link,
    pub(crate) options: Arc<Options>,
    /// A permit per container that is being started.
    pub(crate) starts: Arc<Permits>,
    /// A permit per thread that walks the files of a container or of volumes for a caller.
    pub(crate) walks: Arc<Permits>,
    /// A permit per thread that searches a log.
    pub(crate) searches: Arc<Permits>,
    pub(crate) logs: Arc<Catalog>,
    /// Receives the id of each container whose process has started.
    pub(crate) started: broadcast::Sender<String>,
    /// Locks for starting and removing containers, by id.
    pub(crate) lives: Arc<Locks<()>>,
    /// Locks that only starts hold, by id. A copy of files can hold one of `lives` for any time.
    pub(crate) starting: Arc<Locks<()>>,
    /// Locks that stops share, by id.
    pub(crate) stopping: Arc<Locks<()>>,
    /// The storage to which each container writes.
    pub(crate) claims: Arc<tokio::sync::Mutex<crate::container::Claims>>,
    /// Answers for the database servers that are down.
    pub(crate) owners: watch::Sender<Option<Arc<dyn crate::Owners>>>,
    pub(crate) images: Shared,
    pub(crate) clients: Clients,
    pub(crate) volumes: Arc<VolumeState>,
    pub(crate) activity: Arc<Mutex<Activity>>,
    pub(crate) events: Events,
    pub(crate) memory: watch::Sender<crate::MemoryReport>,
    version: Arc<str>,
}

impl Runtime {
    /// Connects and makes the namespace when it is not there yet.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] while containerd is not up.
    pub fn connect(options: Options) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let runtime = Self::open(options).await?;
            let name = runtime.options.namespace.clone();
            let namespace = Some(Namespace { name, ..Namespace::default() });
            let request = CreateNamespaceRequest { namespace };
            let mut namespaces = runtime.link.namespaces();
            rpc("create namespace", RPC_TIMEOUT, namespaces.create(request)).await.or_present()?;
            runtime.end_left_execs();
            runtime.load_logs().await?;
            crate::apparmor::load().await;
            runtime.resize_ballasts(swarm_disk::Ballast::fill).await;
            // Before any container starts, and before the first report of the volumes.
            runtime.storage().check_pool().await;
            Ok(runtime)
        })
    }

    /// Like [`Runtime::connect`], but does not create or end anything. For checks and for a purge.
    ///
    /// # Errors
    ///
    /// As [`Runtime::connect`].
    pub fn open(options: Options) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let link = Link::new(&options.socket, &options.namespace)?;
            let version = rpc("version", RPC_TIMEOUT, link.version().version(())).await?.version;
            let images = Shared::new(&link, &options).await?;
            let starts = options.max_concurrent_starts.map(|it| usize::from(it.get()));
            let starts = starts.unwrap_or_else(starts_at_once);
            let starts = Arc::new(Permits::new(starts, (starts * 3 / 4).max(1)));
            let other_disk = options.pool_dir.clone();
            let pool = Pool::new(&options.volume_dir, other_disk, options.disk_reserve);
            let pool = pool.with_free_space(options.pool_free_space);
            let holders = options.space_holders.clone();
            let volumes =
                VolumeState::new(options.volume_dir.clone(), pool, options.disk_reserve, holders);
            Ok(Self {
                link,
                searches: Arc::new(Permits::new(MAX_SEARCHES, MAX_SEARCHES / 2)),
                logs: Arc::new(Catalog::new(&options.log_dir)),
                options: Arc::new(options),
                starts,
                walks: Arc::new(Permits::new(MAX_WALKS, MAX_WALKS / 4)),
                started: broadcast::Sender::new(STARTS_BACKLOG),
                lives: Arc::default(),
                starting: Arc::default(),
                stopping: Arc::default(),
                claims: Arc::default(),
                owners: watch::Sender::default(),
                images,
                clients: Clients::default(),
                volumes: Arc::new(volumes),
                activity: Arc::default(),
                events: Events::default(),
                memory: watch::Sender::default(),
                version: version.into(),
            })
        })
    }

    /// containerd's version when this handle was made.
    #[must_use]
    pub fn version(&self) -> &str {
        &self.version
    }

    /// The events of this node.
    #[must_use]
    pub fn events(&self) -> &Events {
        &self.events
    }
}

/// Starts are CPU-bound; thousands at once would all miss their deadlines.
fn starts_at_once() -> usize {
    2 * std::thread::available_parallelism().map_or(4, usize::from).max(4)
}
