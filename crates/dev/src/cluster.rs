//! A cluster of this machine, one method per command.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

use crate::cgroup::Cgroups;
use crate::enter_node::Part;
use crate::lock::Lock;
use crate::partition::Direction;
use crate::paths::{ClusterPaths, ROOT};
use crate::record::{Member, Record, Shape};
use crate::status::{self, NodeStatus};
use crate::{
    DevError, cleanup, containerd, enter_node, form, log_rotate, node, partition, underlay,
};

/// Parts of a node to kill.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Victim {
    /// The daemon. Tasks keep running.
    Daemon,
    /// containerd. Tasks keep running.
    Containerd,
    /// All processes, as in a power failure.
    Node,
}

/// A cluster of this machine. It may not exist yet.
#[derive(Clone, Debug)]
pub struct Cluster {
    paths: ClusterPaths,
    /// The program that nodes run, which is this program.
    program: PathBuf,
}

impl Cluster {
    /// The cluster of that name.
    ///
    /// # Errors
    ///
    /// [`DevError::BadName`], and [`DevError::NotRoot`] without the right to create namespaces.
    pub fn new(name: &str) -> Result<Self, DevError> {
        if !geteuid().is_root() {
            return Err(DevError::NotRoot);
        }
        let paths = ClusterPaths::new(Path::new(ROOT), name)?;
        let program = std::env::current_exe();
        let program = program.map_err(DevError::io("find", Path::new("/proc/self/exe")))?;
        Ok(Self { paths, program })
    }

    /// Number of managers and workers; `None` if the cluster does not exist.
    ///
    /// # Errors
    ///
    /// [`DevError::Record`] if the record cannot be read.
    pub fn shape(&self) -> Result<Option<Shape>, DevError> {
        Ok(Record::load(&self.paths.record())?.map(|record| record.shape))
    }

    /// Creates the cluster. If it exists with the same shape, starts its stopped nodes.
    ///
    /// # Errors
    ///
    /// [`DevError::Exists`] if it has another shape. Any other error names the part that did not
    /// start, with the end of its log. The cluster is kept for analysis; `down` removes it.
    pub async fn up(&self, shape: Shape) -> Result<(), DevError> {
        shape.check()?;
        containerd::check(&std::env::var_os("PATH").unwrap_or_default())?;
        let (_held, record) = self.blocking(move |cluster| cluster.raise(shape)).await?;
        form::form(&self.paths, &record).await
    }

    fn raise(&self, shape: Shape) -> Result<(Lock, Record), DevError> {
        let (held, record) = self.claim(shape)?;
        underlay::make_hub(&self.paths, &record)?;
        self.bring_up(&record, &shape.nodes())?;
        Ok((held, record))
    }

    /// Returns the record of the cluster, and writes it if there is none. Creates no other object.
    fn claim(&self, shape: Shape) -> Result<(Lock, Record), DevError> {
        let held = Lock::of_new(&self.paths.dir())?;
        if let Some(record) = Record::load(&self.paths.record())? {
            if record.shape != shape {
                let name = self.paths.name.clone();
                let has = record.shape.to_string();
                return Err(DevError::Exists { name, has });
            }
            return Ok((held, record));
        }
        // A killed `down` may have left files. They do not belong to the new cluster.
        self.clear()?;
        // Hold the lock until the subnet is recorded, so that no other cluster picks it.
        let root = &self.paths.root;
        let _choosing = Lock::of_new(root)?;
        let record = Record::new(underlay::free_subnet(&taken(root))?, shape);
        record.save(&self.paths.record())?;
        Ok((held, record))
    }

    /// Starts nodes in parallel.
    fn bring_up(&self, record: &Record, nodes: &[Member]) -> Result<(), DevError> {
        let one = |node: Member| node::bring_up(&self.paths, record, node, &self.program);
        let outcomes: Vec<Result<(), DevError>> = std::thread::scope(|scope| {
            let threads: Vec<_> =
                nodes.iter().map(|&node| scope.spawn(move || one(node))).collect();
            threads
                .into_iter()
                .map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect()
        });
        outcomes.into_iter().collect()
    }

    /// Removes the cluster and all of its remains. Returns false if it did not exist.
    ///
    /// # Errors
    ///
    /// The first object that could not be removed. Another call continues from there.
    pub async fn down(&self) -> Result<bool, DevError> {
        self.blocking(Self::remove).await
    }

    fn remove(&self) -> Result<bool, DevError> {
        let dir = self.paths.dir();
        let Some(_held) = Lock::of(&dir)? else { return Ok(false) };
        self.clear()?;
        cleanup::remove_all(&dir)?;
        // The directory may hold other clusters.
        let _ = fs::remove_dir(&self.paths.root);
        Ok(true)
    }

    /// Removes the content of the cluster's directory, and the objects outside that it names.
    fn clear(&self) -> Result<(), DevError> {
        let dir = self.paths.dir();
        Cgroups::find()?.end(&self.paths.cgroup())?;
        // Continue if the record is damaged. It is only needed for the host's link, which the
        // kernel removes together with the hub.
        if let Ok(Some(record)) = Record::load(&self.paths.record()) {
            underlay::remove_host_link(&record)?;
        }
        cleanup::unmount_below(&dir)?;
        for name in fs::read_dir(&dir).into_iter().flatten().flatten().map(|it| it.file_name()) {
            let node = self.paths.node(&name.to_string_lossy());
            cleanup::close_pool(&node);
            cleanup::remove_shims(&node.containerd_state())?;
        }
        // Remove the record first, so that an interrupted removal does not leave a partial cluster.
        cleanup::remove_file(&self.paths.record())?;
        cleanup::empty(&dir)
    }

    /// State of the nodes.
    ///
    /// # Errors
    ///
    /// [`DevError::NoCluster`].
    pub fn status(&self) -> Result<Vec<NodeStatus>, DevError> {
        let record = self.paths.load()?;
        let nodes = record.shape.nodes();
        Ok(nodes.into_iter().map(|node| status::of(&self.paths, &record, node)).collect())
    }

    /// Kills a part of some nodes, or the whole nodes.
    ///
    /// # Errors
    ///
    /// [`DevError::NoNode`], or the process that cannot be killed.
    pub async fn kill(&self, nodes: Vec<String>, victim: Victim) -> Result<(), DevError> {
        self.with(nodes, move |cluster, _, nodes| {
            for node in nodes {
                let paths = cluster.paths.node(&node.name());
                match victim {
                    Victim::Daemon => node::kill(Part::Daemon, &paths)?,
                    Victim::Containerd => node::kill(Part::Containerd, &paths)?,
                    Victim::Node => node::cut_power(&paths)?,
                }
            }
            Ok(())
        })
        .await
    }

    /// Starts the stopped or paused parts of nodes, and waits until they answer.
    ///
    /// # Errors
    ///
    /// [`DevError::NoNode`], or the part that did not start, with the end of its log.
    pub async fn start(&self, nodes: Vec<String>) -> Result<(), DevError> {
        self.with(nodes, |cluster, record, nodes| {
            underlay::make_hub(&cluster.paths, record)?;
            cluster.bring_up(record, &nodes)
        })
        .await
    }

    /// Stops every process of nodes (SIGSTOP), including their tasks.
    ///
    /// # Errors
    ///
    /// [`DevError::NoNode`].
    pub async fn pause(&self, nodes: Vec<String>) -> Result<(), DevError> {
        self.with(nodes, |cluster, _, nodes| {
            let cgroups = Cgroups::find()?;
            let groups = nodes.iter().map(|node| cluster.paths.node(&node.name()).cgroup);
            groups.into_iter().try_for_each(|group| cgroups.pause(&group))
        })
        .await
    }

    /// Cuts `nodes` off from `others`, or from all other nodes if `others` is empty. Earlier cuts
    /// stay.
    ///
    /// # Errors
    ///
    /// [`DevError::NoNode`]; [`DevError::Refused`] if the arguments cut no connection.
    pub async fn partition(
        &self,
        nodes: Vec<String>,
        from: Vec<String>,
        direction: Direction,
    ) -> Result<(), DevError> {
        let all = nodes.iter().chain(&from).cloned().collect();
        self.with(all, move |cluster, record, _| {
            let mut record = record.clone();
            let others = if from.is_empty() {
                record.shape.nodes().into_iter().map(Member::name).collect()
            } else {
                from
            };
            record.cuts.extend(partition::cuts(&nodes, &others, direction)?);
            cluster.cut(&record)
        })
        .await
    }

    /// Removes all cuts.
    ///
    /// # Errors
    ///
    /// [`DevError::NoCluster`].
    pub async fn heal(&self) -> Result<(), DevError> {
        self.with(Vec::new(), |cluster, record, _| {
            let mut record = record.clone();
            record.cuts.clear();
            cluster.cut(&record)
        })
        .await
    }

    /// Records the cuts, then applies them. A stopped node applies its cuts when it starts.
    fn cut(&self, record: &Record) -> Result<(), DevError> {
        record.save(&self.paths.record())?;
        for node in record.shape.nodes() {
            let paths = self.paths.node(&node.name());
            if !node::is_off(&paths)? {
                partition::apply(record, node, &underlay::opened(&paths.netns())?)?;
            }
        }
        Ok(())
    }

    /// Replaces this process by a command in the network of a node. Returns only on an error.
    ///
    /// # Errors
    ///
    /// [`DevError::NoNode`], [`DevError::Off`], or [`DevError::Io`] if the command cannot be
    /// started.
    pub fn exec(&self, node: &str, words: &[OsString]) -> Result<Infallible, DevError> {
        let paths = self.paths.node(&self.node(node)?.name());
        if node::is_off(&paths)? {
            let cluster = self.paths.name.clone();
            let node = node.to_owned();
            return Err(DevError::Off { cluster, node });
        }
        enter_node::command(&paths, node, &self.program, words)
    }

    /// Replaces this process by a part of a node. Returns only on an error.
    ///
    /// # Errors
    ///
    /// As [`Cluster::exec`].
    pub fn run(&self, node: &str, part: Part) -> Result<Infallible, DevError> {
        let paths = self.paths.node(&self.node(node)?.name());
        enter_node::part(part, &paths, node, &self.program)
    }

    /// The two files of a part's log, the older one first. Either may be missing.
    ///
    /// # Errors
    ///
    /// [`DevError::NoNode`].
    pub fn logs(&self, node: &str, part: Part) -> Result<[PathBuf; 2], DevError> {
        let log = part.log(&self.paths.node(&self.node(node)?.name()));
        Ok([log_rotate::older(&log), log])
    }

    fn node(&self, name: &str) -> Result<Member, DevError> {
        self.found(&self.paths.load()?, name)
    }

    fn found(&self, record: &Record, name: &str) -> Result<Member, DevError> {
        record.node(name).ok_or_else(|| {
            let there: Vec<String> = record.shape.nodes().into_iter().map(Member::name).collect();
            let cluster = self.paths.name.clone();
            let node = name.to_owned();
            DevError::NoNode { cluster, node, there: there.join(", ") }
        })
    }

    /// Runs `work` on nodes while it holds the lock of the cluster.
    async fn with(
        &self,
        nodes: Vec<String>,
        work: impl FnOnce(&Self, &Record, Vec<Member>) -> Result<(), DevError> + Send + 'static,
    ) -> Result<(), DevError> {
        self.blocking(move |cluster| {
            let none = || DevError::NoCluster(cluster.paths.name.clone());
            let _held = Lock::of(&cluster.paths.dir())?.ok_or_else(none)?;
            let record = cluster.paths.load()?;
            let nodes = nodes.iter().map(|name| cluster.found(&record, name));
            let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
            work(cluster, &record, nodes)
        })
        .await
    }

    /// Runs blocking work on a thread of its own, so that it does not stall the async runtime.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, DevError> + Send + 'static,
    ) -> Result<T, DevError> {
        if Cgroups::is_in_node()? {
            let why = "this shell is in a node itself: leave it first, with `exit`";
            return Err(DevError::Refused(why.to_owned()));
        }
        let cluster = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&cluster)).await;
        done.unwrap_or_else(|error| Err(DevError::network("work on the cluster")(error)))
    }
}

/// Subnets of all clusters. A cluster with an unreadable record is missing here, but its link on
/// the host still marks its subnet as used.
fn taken(root: &Path) -> Vec<u8> {
    let clusters = fs::read_dir(root).into_iter().flatten().flatten();
    let record = |dir: PathBuf| Record::load(&dir.join("cluster.json")).ok().flatten();
    clusters.filter_map(|dir| record(dir.path())).map(|record| record.subnet).collect()
}
