//! Removes everything that a node created on this host, except named volumes and their pool.
//!
//! The order follows the references: containers, volumes and images, networks, files. A purge that
//! fails can be repeated.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use nix::net::if_::if_nametoindex;
use swarm_agent::release_payloads;
use swarm_disk::mountinfo;
use swarm_net::Net;
use swarm_runtime::{Purged, Runtime, lease_watchdog, sockets};
use swarm_storage::pool::Pool;

use super::instance_lock::InstanceLock;
use super::trial;
use crate::api::docker;
use crate::daemon::runtime_options;
use crate::options::SOCKET;
use crate::state_dir::{AUDIT, LOGS, OF_CLUSTER, SPOOL, USAGE, VOLUMES};
use crate::{NodeError, Options, node_config};

const CGROUPS: &str = "/sys/fs/cgroup";
/// Directories in the run directory.
const RUN: [&str; 8] = [
    crate::state_dir::BUILD,
    "attachments",
    "tasks",
    "payloads",
    "exec",
    "shm",
    "writers",
    "netns",
];

/// An object that a purge removed, or left.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Purge {
    /// It was removed.
    Removed(String),
    /// The directory stays, because it contains other files.
    Left(String),
    /// The directory stays, because it contains named volumes.
    KeptVolumes(String),
}

/// Removes everything that nodes with these options created, except named volumes. Reports each
/// object to `report`.
///
/// # Errors
///
/// [`NodeError::Taken`] while a daemon runs, [`NodeError::Containerd`] when containerd cannot be asked
/// for the containers; otherwise the error of the removal that failed.
pub async fn purge(options: &Options, mut report: impl FnMut(Purge)) -> Result<(), NodeError> {
    let _only = InstanceLock::claim()?;
    let path = options.socket();
    if UnixStream::connect(&path).is_ok() {
        return Err(NodeError::Taken { first: format!("a daemon answers at {}", path.display()) });
    }
    let runtime = runtime_options(options)?;
    // A killed check may have left its container.
    contained(runtime.for_trial(&options.state_dir.join(trial::FOLDER)), &mut report).await?;
    contained(runtime, &mut report).await?;
    networks(options, &mut report).await?;

    let mut state = OF_CLUSTER.to_vec();
    // `net` belongs to the networks of the host.
    state.extend([
        "net",
        crate::state_dir::BUILD,
        AUDIT,
        SPOOL,
        LOGS,
        USAGE,
        "containers",
        "container-files",
        "networks",
        trial::FOLDER,
    ]);
    state.extend(node_config::FILES);
    let volumes = options.state_dir.join(VOLUMES);
    let keeps_pool = close_pool(options).map_err(io::Error::other);
    let keeps_pool = keeps_pool.map_err(NodeError::io("close the pool in", &volumes))?;
    if keeps_pool || has_volumes(&volumes).map_err(NodeError::io("read", &volumes))? {
        let mut removed = |object| match object {
            Purge::Left(_) => {}
            object => report(object),
        };
        clear(&options.state_dir, &state, &mut removed)?;
        report(Purge::KeptVolumes(volumes.display().to_string()));
    } else {
        state.push(VOLUMES);
        clear(&options.state_dir, &state, &mut report)?;
    }
    docker::remove(options);
    let payloads = options.run_dir.join("payloads");
    release_payloads(&options.run_dir).map_err(NodeError::io("unmount", &payloads))?;
    let mut run = RUN.to_vec();
    run.extend([
        SOCKET,
        crate::options::MEMORY_LIMIT,
        crate::options::PIDS_LIMIT,
        sockets::DIR,
        sockets::HOLDER,
        lease_watchdog::DIR,
    ]);
    clear(&options.run_dir, &run, &mut report)?;
    cgroups(&options.cgroup_parent, &mut report);
    Ok(())
}

/// Unmounts the pool, and that of a killed check. True if the pool may have data.
fn close_pool(options: &Options) -> Result<bool, swarm_storage::pool::Error> {
    Pool::remove_trial(&options.state_dir.join(trial::FOLDER), options.pool_dir.as_deref())?;
    let pool = Pool::new(&options.state_dir.join(VOLUMES), options.pool_dir.clone(), 0);
    let may_have_data = match pool.open() {
        Ok(()) => has_volumes(pool.root()).unwrap_or(true),
        Err(swarm_storage::pool::Error::Missing { .. }) => false,
        Err(_) => true,
    };
    pool.close()?;
    Ok(may_have_data)
}

/// True if the directory has a volume, readable or not. Temporary names begin with a dot.
fn has_volumes(dir: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(dir) {
        Err(why) if why.kind() == ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        if !entry?.file_name().as_encoded_bytes().starts_with(b".") {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes the node's objects in containerd, and its anonymous volumes.
async fn contained(
    options: swarm_runtime::Options,
    report: &mut impl FnMut(Purge),
) -> Result<(), NodeError> {
    let source = |source| NodeError::Containerd { socket: options.socket.clone(), source };
    let runtime = Runtime::open(options.clone()).await.map_err(source)?;
    let mut purged = Purged::default();
    let outcome = runtime.purge(&mut purged).await;
    let Purged { containers, volumes, images, namespace } = purged;
    for (kind, names) in [("container", containers), ("volume", volumes), ("image", images)] {
        names.into_iter().for_each(|name| report(Purge::Removed(format!("{kind} {name}"))));
    }
    let of = || options.namespace.clone();
    outcome.map_err(|source| NodeError::Purge { namespace: of(), source })?;
    if let Some(namespace) = namespace {
        report(Purge::Removed(format!("containerd's namespace {namespace}")));
    }
    Ok(())
}

async fn networks(options: &Options, report: &mut impl FnMut(Purge)) -> Result<(), NodeError> {
    let net = options.net();
    let traces = [net.state_dir.join("net"), net.run_dir.join("netns")];
    let there = if_nametoindex(net.bridge.as_str()).is_ok()
        || traces.iter().any(|path| fs::symlink_metadata(path).is_ok());
    let bridge = net.bridge.clone();
    // Purge even if no trace is visible: an earlier purge may have left only a rule behind.
    Net::purge(net).await?;
    if there {
        report(Purge::Removed(format!("networks: {bridge}, its rules and namespaces")));
    }
    Ok(())
}

/// Removes `names` in `dir`, and `dir` if it is empty then.
fn clear(dir: &Path, names: &[&str], report: &mut impl FnMut(Purge)) -> Result<(), NodeError> {
    let mounts = fs::read_to_string("/proc/self/mountinfo");
    let mounts = mounts.map_err(NodeError::io("read", Path::new("/proc/self/mountinfo")))?;
    let mut ours = false;
    for name in names {
        let path = dir.join(name);
        // A mounted file system may have files of other programs.
        if let Some(point) = mounted(&mounts, &path) {
            let busy = io::Error::new(ErrorKind::ResourceBusy, "something is mounted there");
            return Err(NodeError::io("remove", &point)(busy));
        }
        let removed = match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => fs::remove_dir_all(&path),
            Ok(_) => fs::remove_file(&path),
            Err(why) => Err(why),
        };
        match removed {
            Ok(()) => {
                ours = true;
                report(Purge::Removed(path.display().to_string()));
            }
            Err(why) if why.kind() == ErrorKind::NotFound => {}
            Err(why) => return Err(NodeError::io("remove", &path)(why)),
        }
    }
    match fs::remove_dir(dir) {
        Ok(()) => report(Purge::Removed(dir.display().to_string())),
        Err(_) if ours => report(Purge::Left(dir.display().to_string())),
        // The directory held no files of ours, so it may belong to another program.
        Err(_) => {}
    }
    Ok(())
}

/// A mount at `path` or below it.
fn mounted(mounts: &str, path: &Path) -> Option<PathBuf> {
    mountinfo::mounts(mounts).map(|mount| mount.point).find(|point| point.starts_with(path))
}

/// Removes the parent of the containers' cgroups in every hierarchy, if it is empty.
fn cgroups(parent: &str, report: &mut impl FnMut(Purge)) {
    let parent = parent.trim_matches('/');
    if parent.is_empty() {
        return;
    }
    let mut roots = vec![CGROUPS.into()];
    let below = fs::read_dir(CGROUPS).into_iter().flatten().flatten();
    roots.extend(below.map(|entry| entry.path()));
    for group in roots.into_iter().map(|root: PathBuf| root.join(parent)) {
        lease_watchdog::remove_cgroup(&group);
        // The kernel refuses to remove a cgroup that is in use.
        if fs::remove_dir(&group).is_ok() {
            report(Purge::Removed(group.display().to_string()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_removes_only_listed_names() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("state");
        let mut report = Vec::new();
        fs::create_dir_all(dir.join("raft/deep")).unwrap();
        fs::write(dir.join("node.toml"), "").unwrap();
        fs::write(dir.join("theirs"), "").unwrap();
        let names = ["raft", "node.toml", "absent"];

        clear(&dir, &names, &mut |line| report.push(line)).unwrap();

        let removed = |name: &str| Purge::Removed(dir.join(name).display().to_string());
        let left = Purge::Left(dir.display().to_string());
        assert_eq!(report, [removed("raft"), removed("node.toml"), left]);
        let left: Vec<_> = fs::read_dir(&dir).unwrap().flatten().map(|it| it.file_name()).collect();
        assert_eq!(left, ["theirs"]);
        fs::remove_file(dir.join("theirs")).unwrap();
        clear(&dir, &names, &mut drop).unwrap();
        assert!(!dir.exists());
        clear(&dir, &names, &mut drop).unwrap();
    }

    #[test]
    fn volumes_folder_counts_as_used_only_with_a_volume() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!has_volumes(&dir.path().join("absent")).unwrap());
        fs::create_dir(dir.path().join(".new-1")).unwrap();
        assert!(!has_volumes(dir.path()).unwrap());
        fs::create_dir(dir.path().join("pg")).unwrap();
        assert!(has_volumes(dir.path()).unwrap());
    }

    #[test]
    fn a_mount_below_is_seen() {
        let mounts = "22 1 8:1 / / rw - ext4 a rw\n23 22 0:5 / /s/volumes/x/_data rw - nfs a rw\n";
        assert_eq!(mounted(mounts, Path::new("/s/volumes")), Some("/s/volumes/x/_data".into()));
        assert_eq!(mounted(mounts, Path::new("/s/raft")), None);
    }
}
