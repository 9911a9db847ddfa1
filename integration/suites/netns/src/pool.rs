//! A node's btrfs pool, as its files and its daemon's log show it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node_test::DEADLINE;
use rustix::fs::statvfs;
use testkit::Wait;

use crate::{Cluster, Filler};

/// The pool of a node. It need not exist.
#[derive(Debug)]
pub struct Pool {
    volume_dir: PathBuf,
    log: PathBuf,
}

/// A snapshot that a node has sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sent {
    /// The stream's length.
    pub bytes: u64,
    /// Whether the stream had a parent.
    pub is_incremental: bool,
}

impl Pool {
    /// The pool of that node.
    #[must_use]
    pub fn of(cluster: &Cluster, node: &str) -> Self {
        let log = cluster.dir().join(node).join("daemon.log");
        Self { volume_dir: cluster.volume_dir(node), log }
    }

    /// Its mount point.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        self.volume_dir.join(".pool")
    }

    /// Its backing file.
    #[must_use]
    pub fn file(&self) -> PathBuf {
        self.volume_dir.join(".pool.img")
    }

    /// The backing file's length; 0 without one.
    #[must_use]
    pub fn file_size(&self) -> u64 {
        fs::metadata(self.file()).map_or(0, |it| it.len())
    }

    /// The size of the file system at the mount point.
    #[must_use]
    pub fn size(&self) -> u64 {
        statvfs(self.root()).map_or(0, |it| it.f_blocks * it.f_frsize)
    }

    /// The free bytes on the disk below it.
    #[must_use]
    pub fn disk_free(&self) -> u64 {
        let space = statvfs(&self.volume_dir);
        space.map_or(0, |it| it.f_bavail * it.f_frsize)
    }

    /// Whether a local volume is stored in the pool.
    #[must_use]
    pub fn contains(&self, volume: &str) -> bool {
        self.volume_dir.join(volume).join("_data").is_symlink()
    }

    /// The keys of its subvolumes, including snapshots and incomplete copies.
    #[must_use]
    pub fn subvolumes(&self) -> BTreeSet<String> {
        names(&self.root()).filter(|it| !it.starts_with('.')).collect()
    }

    /// The names of the node's standby copies of a volume.
    #[must_use]
    pub fn standbys(&self, volume: &str) -> BTreeSet<String> {
        let prefix = format!("{volume}.standby-");
        names(&self.volume_dir).filter(|it| it.starts_with(&prefix)).collect()
    }

    /// The folder of each snapshot in the history of any volume, by the snapshot's id.
    #[must_use]
    pub fn history(&self) -> Vec<(String, PathBuf)> {
        let entries = self.histories().into_iter().flat_map(fs::read_dir).flatten().flatten();
        let snapshot = |entry: fs::DirEntry| {
            let link = fs::read_link(entry.path()).ok()?;
            let files = self.volume_dir.join(link.strip_prefix("..").ok()?);
            Some((entry.file_name().into_string().ok()?, files))
        };
        entries.filter_map(snapshot).collect()
    }

    fn histories(&self) -> Vec<PathBuf> {
        let top = self.volume_dir.join(".history");
        names(&top).map(|it| top.join(it)).collect()
    }

    /// Waits until each subvolume belongs to a volume or a history, and nothing links to a missing one.
    #[track_caller]
    pub fn await_no_leak(&self) {
        // A snapshot that was being sent cannot be deleted, and the daemon tries again every five minutes.
        let wait =
            Wait::at_most(Duration::from_secs(300) + DEADLINE).every(Duration::from_millis(100));
        wait.until(&format!("the links in {:?} match its pool", self.volume_dir), || {
            let volumes = names(&self.volume_dir).filter(|it| !it.starts_with('.'));
            let owners = volumes.map(|it| self.volume_dir.join(it)).chain(self.histories());
            let folders = owners.flat_map(fs::read_dir);
            let links = folders.flatten().flatten().flat_map(|it| fs::read_link(it.path()));
            let key = |link: PathBuf| Some(link.parent()?.file_name()?.to_str()?.to_owned());
            let linked = BTreeSet::from_iter(links.filter_map(key));
            let found = self.subvolumes();
            (linked == found).then_some(()).ok_or_else(|| {
                format!("leaked: {:?}, missing: {:?}", &found - &linked, &linked - &found)
            })
        });
    }

    /// Takes all free space with a file in a volume. The pool must be on a [`Disk`](crate::Disk).
    ///
    /// # Panics
    ///
    /// When the volume is not in such a pool.
    #[must_use]
    pub fn fill(&self, volume: &str) -> Filler {
        assert!(
            self.volume_dir.is_symlink() && self.contains(volume),
            "{volume} has no small pool"
        );
        Filler::take_all(self.volume_dir.join(volume).join("_data/filler"))
    }

    /// How many chunks the node has begun to move, in order to shrink the file.
    #[must_use]
    pub fn moved_chunks(&self) -> usize {
        fs::read_to_string(&self.log).unwrap_or_default().matches("moving a chunk").count()
    }

    /// The snapshots that the node has sent, oldest first.
    ///
    /// # Panics
    ///
    /// When the log has another format.
    #[must_use]
    pub fn sent(&self) -> Vec<Sent> {
        let parse = |line: &str| {
            let field = |name| line.split(' ').find_map(|it| it.strip_prefix(name));
            let bytes = field("bytes=")?.parse().ok()?;
            Some(Sent { bytes, is_incremental: field("is_incremental=")?.parse().ok()? })
        };
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines = log.lines().filter(|it| it.contains("sent a snapshot"));
        lines.map(|it| parse(it).unwrap_or_else(|| panic!("unknown format: {it}"))).collect()
    }
}

fn names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().flat_map(|it| it.file_name().into_string())
}
