//! The builders of a node: started on demand, stopped when idle, and with one limit for all caches.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use swarm_runtime::{Permits, full_name};
use swarm_types::Timestamp;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tracing::{info, warn};

use super::builder::{Builder, ID_PREFIX, InUse};
use super::cache::{self, CACHES, CONTEXTS, Cache};
use super::config::Config;
use super::image::BuilderImage;
use super::{BuildHost, failed, network};

const TRASH: &str = "trash";
const TICK: Duration = Duration::from_secs(1);
/// A builder that always has clients is measured at this interval.
const MEASURE_INTERVAL: Duration = Duration::from_secs(30);
/// An idle builder takes about 60 MB of memory.
const MAX_IDLE_BUILDERS: usize = 4;
/// Maximum concurrent builds of deployers: in total, and for each deployer.
const MAX_BUILDS: (usize, usize) = (8, 2);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);

/// The builders of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Builders(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    host: Arc<BuildHost>,
    /// By stack. Set once the remains of earlier daemons are gone.
    slots: OnceCell<Mutex<Slots>>,
    image: BuilderImage,
    /// Held while the trash is emptied.
    emptying: tokio::sync::Mutex<()>,
    deployer_builds: Permits,
}

type Slots = BTreeMap<String, Slot>;

/// A client enters a builder, and an idle builder is stopped, only under the lock of the slots.
#[derive(Clone, Debug)]
struct Slot {
    cache: Arc<Cache>,
    builder: Option<Arc<Builder>>,
}

impl Slot {
    /// The builder, as long as it has a container.
    fn present(&self) -> Option<&Arc<Builder>> {
        self.builder.as_ref().filter(|it| !it.removed.is_cancelled())
    }

    /// The builder, as long as it takes clients.
    fn running(&self) -> Option<&Arc<Builder>> {
        self.builder.as_ref().filter(|it| !it.stopping.is_cancelled())
    }
}

impl Builders {
    /// Starts nothing yet.
    #[must_use]
    pub fn new(host: BuildHost) -> Self {
        let host = Arc::new(host);
        Self(Arc::new(Shared {
            image: BuilderImage::new(host.clone()),
            host,
            slots: OnceCell::new(),
            emptying: tokio::sync::Mutex::default(),
            deployer_builds: Permits::new(MAX_BUILDS.0, MAX_BUILDS.1),
        }))
    }

    /// Whether builders start from the image with this full name.
    pub(crate) fn uses_image(&self, name: &str) -> bool {
        full_name(&self.0.host.settings.image()).is_ok_and(|it| it == name)
    }

    pub(super) fn host(&self) -> &Arc<BuildHost> {
        &self.0.host
    }

    pub(super) fn image(&self) -> &BuilderImage {
        &self.0.image
    }

    pub(super) fn deployer_builds(&self) -> &Permits {
        &self.0.deployer_builds
    }

    /// Returns the builder of a stack, or that of the admins for the empty name, once it answers.
    pub(super) async fn acquire(&self, stack: &str) -> Result<InUse, Status> {
        let host = &self.0.host;
        self.ensure_space().await?;
        let config = Config::read(host, stack, self.image().digest(drop).await?).await?;
        let builder = loop {
            if host.stopping.is_cancelled() {
                return Err(Status::aborted("the daemon stops"));
            }
            match self.enter(self.slots().await?, stack, &config) {
                Ok(builder) => break builder,
                Err(earlier) => await_removal(&earlier).await?,
            }
        };
        builder.ready().await?;
        builder.cache.update(|it| it.used_at_ns = Timestamp::now().0);
        Ok(builder)
    }

    /// The error is a builder that must stop before the caller can retry.
    fn enter(
        &self,
        slots: &Mutex<Slots>,
        stack: &str,
        config: &Config,
    ) -> Result<InUse, Arc<Builder>> {
        let host = &self.0.host;
        let mut slots = lock(slots);
        let new = || Slot { cache: Cache::new(&host.state_dir, stack).into(), builder: None };
        let slot = slots.entry(stack.to_owned()).or_insert_with(new);
        // New settings of the node do not interrupt a build.
        let fits = |it: &&Arc<Builder>| it.config == *config || it.idle_since().is_none();
        if let Some(builder) = slot.running().filter(fits) {
            return Ok(builder.enter());
        }
        if let Some(earlier) = slot.present() {
            earlier.stopping.cancel();
            return Err(earlier.clone());
        }
        Ok(slot.builder.insert(Builder::spawn(host, slot.cache.clone(), config.clone())).enter())
    }

    /// Removes unused caches while the disk is full, and fails if it is still full.
    pub(super) async fn ensure_space(&self) -> Result<(), Status> {
        let mut caches =
            Vec::from_iter(self.snapshot().await?.values().map(|it| it.cache.record()));
        if self.free_bytes().is_err() {
            self.empty_trash().await?;
        }
        // The newest build has probably filled the disk.
        caches.sort_by_key(|it| it.used_at_ns);
        while let Some(cache) = caches.pop()
            && self.free_bytes().is_err()
        {
            self.remove(&cache.stack, "the disk is full").await?;
        }
        self.free_bytes().map(drop)
    }

    fn free_bytes(&self) -> Result<u64, Status> {
        let free = self.0.host.runtime.free_bytes(&self.0.host.state_dir, "the build");
        free.map_err(|full| Status::failed_precondition(full.to_string()))
    }

    /// The bytes of each cache that is not empty, by stack. Starts no builder.
    pub(super) async fn sizes(&self) -> Result<BTreeMap<String, u64>, Status> {
        let slots = self.snapshot().await?;
        // A builder that starts or stops keeps its last size.
        join_all(slots.values().filter_map(Slot::running).map(|it| it.measure())).await;
        let sizes = slots.into_iter().map(|(stack, it)| (stack, it.cache.record().size_bytes));
        Ok(sizes.filter(|it| it.1 > 0).collect())
    }

    /// Prunes everything that no build uses from the chosen caches. Returns the freed bytes by stack.
    pub(super) async fn prune(
        &self,
        is_chosen: fn(&str) -> bool,
    ) -> Result<BTreeMap<String, u64>, Status> {
        let mut freed = BTreeMap::new();
        for (stack, slot) in self.snapshot().await? {
            if is_chosen(&stack) {
                freed.insert(stack, self.shrink(&slot, 0, "a prune").await?);
            }
        }
        freed.retain(|_, bytes| *bytes > 0);
        Ok(freed)
    }

    /// Only a running builder can remove a part of its cache. Returns the freed bytes.
    async fn shrink(&self, slot: &Slot, keep_bytes: u64, reason: &str) -> Result<u64, Status> {
        match slot.running() {
            Some(builder) if builder.ready().await.is_ok() => builder.prune(keep_bytes).await,
            _ => self.remove(&slot.cache.stack, reason).await,
        }
    }

    /// Removes a builder with its cache, unless it has a client. Returns the freed bytes.
    async fn remove(&self, stack: &str, reason: &str) -> Result<u64, Status> {
        let slots = self.slots().await?;
        let stopping = lock(slots).get(stack).and_then(|slot| {
            let is_unused =
                |it: &&Arc<Builder>| it.idle_since().is_some() || slot.running().is_none();
            slot.present().filter(is_unused).inspect(|it| it.stopping.cancel()).cloned()
        });
        if let Some(builder) = stopping {
            await_removal(&builder).await?;
        }
        let mut bytes = 0;
        if let Entry::Occupied(slot) = lock(slots).entry(stack.to_owned())
            && slot.get().present().is_none()
        {
            self.discard(&slot.get().cache.dir)?;
            bytes = slot.remove().cache.record().size_bytes;
            info!(stack, bytes, reason, "remove a build cache");
        }
        // Also waits for another caller that removes this cache.
        self.empty_trash().await.map(|()| bytes)
    }

    /// Moves a folder away at once, so that no builder finds half of it. A rename also works on a full disk.
    pub(super) fn discard(&self, dir: &Path) -> Result<(), Status> {
        let name = format!("{TRASH}-{:016x}", rand::random::<u64>());
        match fs::rename(dir, self.0.host.state_dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            renamed => renamed.map_err(failed("remove the files of a build")),
        }
    }

    pub(super) async fn empty_trash(&self) -> Result<(), Status> {
        let _alone = self.0.emptying.lock().await;
        let entries = fs::read_dir(&self.0.host.state_dir).into_iter().flatten().flatten();
        let mut trash = entries.filter(|it| it.file_name().to_string_lossy().starts_with(TRASH));
        let remove =
            move || trash.try_for_each(|it| swarm_storage::volumes::clear::remove(&it.path()));
        let removed = tokio::task::spawn_blocking(remove).await.unwrap_or_else(|it| Err(it.into()));
        removed.map_err(failed("remove the files of a build"))
    }

    /// Stops idle builders and removes caches, until it is dropped. `stacks` returns the stacks that have a
    /// service, or `None` while the node cannot tell.
    pub(crate) async fn maintain(
        &self,
        stacks: impl Fn() -> Option<BTreeSet<String>> + Send + Sync,
    ) {
        let mut measured_at = None;
        loop {
            let round = async {
                self.stop_idle(self.slots().await?);
                self.remove_orphans(&stacks).await?;
                self.limit_caches(&mut measured_at).await
            };
            if let Err(error) = round.await {
                warn!(error = error.message(), "cannot clean up after builds");
                sleep(MEASURE_INTERVAL).await;
            }
            sleep(TICK).await;
        }
    }

    fn stop_idle(&self, slots: &Mutex<Slots>) {
        let slots = lock(slots);
        let running = slots.values().filter_map(Slot::running);
        let mut idle =
            Vec::from_iter(running.filter_map(|it| Some((it.idle_since()?.elapsed(), it))));
        idle.sort_by_key(|it| it.0);
        for (rank, (time, builder)) in idle.into_iter().enumerate() {
            // The cache is measured in the meantime.
            if time > 2 * TICK
                && (time > self.0.host.settings.idle_timeout || rank >= MAX_IDLE_BUILDERS)
            {
                builder.stopping.cancel();
            }
        }
    }

    async fn remove_orphans(
        &self,
        stacks: impl Fn() -> Option<BTreeSet<String>>,
    ) -> Result<(), Status> {
        let mut slots = self.snapshot().await?;
        slots.remove("");
        let Some(deployed) = (!slots.is_empty()).then(stacks).flatten() else { return Ok(()) };
        for (stack, slot) in slots {
            if deployed.contains(&stack) {
                slot.cache.update(|it| it.was_deployed = true);
            } else if slot.cache.record().is_orphaned(Timestamp::now()) {
                self.remove(&stack, "its stack is gone").await?;
            }
        }
        Ok(())
    }

    /// Runs after each build, and at an interval.
    async fn limit_caches(&self, measured_at: &mut Option<Instant>) -> Result<(), Status> {
        let slots = self.snapshot().await?;
        let last_use = slots.values().filter_map(|it| it.builder.as_ref()?.idle_since()).max();
        if last_use < *measured_at && measured_at.is_some_and(|it| it.elapsed() < MEASURE_INTERVAL)
        {
            return Ok(());
        }
        *measured_at = Some(Instant::now());
        self.empty_trash().await?;
        // Other parts of the node report a disk that stays full.
        let free = self.ensure_space().await.and_then(|()| self.free_bytes()).unwrap_or_default();
        self.sizes().await?;
        let slots = self.snapshot().await?;
        let records = || slots.values().map(|it| it.cache.record()).collect();
        let evictions = || cache::evictions(records(), self.0.host.settings.cache_limit, free);
        if !evictions().is_empty() {
            // A builder that is starting or stopping is handled in the next round.
            join_all(slots.values().filter_map(Slot::running).map(|it| it.prune_contexts())).await;
        }
        for (stack, keep_bytes) in evictions() {
            let Some(slot) = slots.get(&stack) else { continue };
            self.shrink(slot, keep_bytes, "the caches exceed their limit").await?;
        }
        Ok(())
    }

    async fn snapshot(&self) -> Result<Slots, Status> {
        Ok(lock(self.slots().await?).clone())
    }

    async fn slots(&self) -> Result<&Mutex<Slots>, Status> {
        self.0.slots.get_or_try_init(|| Box::pin(self.recover())).await
    }

    /// Removes the builders, leases and contexts of a killed daemon, and loads the caches.
    async fn recover(&self) -> Result<Mutex<Slots>, Status> {
        let BuildHost { runtime, net, state_dir, run_dir, .. } = &*self.0.host;
        let mut slots = Slots::new();
        // A node that has never built need not open its network.
        if state_dir.exists() {
            let unremoved = failed("remove an earlier builder");
            for container in runtime.containers().await.map_err(&unremoved)? {
                if container.id.starts_with(ID_PREFIX) {
                    runtime.remove(&container.id).await.map_err(&unremoved)?;
                }
            }
            runtime.end_all_build_leases().await.map_err(&unremoved)?;
            let detached = async { network::detach_all(&net.get().await?, ID_PREFIX).await };
            detached.await.map_err(failed("disconnect an earlier builder"))?;
            self.discard(&state_dir.join(CONTEXTS))?;
        }
        if run_dir.exists() {
            fs::remove_dir_all(run_dir)
                .map_err(failed("remove the sockets of an earlier builder"))?;
        }
        for entry in fs::read_dir(state_dir.join(CACHES)).into_iter().flatten().flatten() {
            let Some(cache) = Cache::load(state_dir, &entry.path()) else {
                self.discard(&entry.path())?;
                continue;
            };
            slots.insert(cache.stack.clone(), Slot { cache: cache.into(), builder: None });
        }
        Ok(Mutex::new(slots))
    }
}

async fn await_removal(builder: &Builder) -> Result<(), Status> {
    timeout(REMOVAL_TIMEOUT, builder.removed.cancelled()).await.map_err(failed("stop the builder"))
}

fn lock(slots: &Mutex<Slots>) -> MutexGuard<'_, Slots> {
    slots.lock().unwrap_or_else(PoisonError::into_inner)
}
