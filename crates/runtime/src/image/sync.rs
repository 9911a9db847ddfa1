//! Writes the files of an unpacked layer to disk, before its snapshot is committed.
//!
//! containerd syncs the record of a snapshot, but not its files, and never unpacks a committed layer again.
//! Newer versions can call `syncfs` after unpacking, but that also waits for every other writer on the disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use containerd_client::types::Mount;
use futures::future::try_join_all;
use rustix::fs::{Advice, fadvise, syncfs};

use crate::rootfs::Layers;
use crate::rpc::UNPACK_TIMEOUT;
use crate::{Error, blocking};

const ACTION: &str = "write a layer to disk";
/// Concurrent calls of `fsync` share the flushes of the disk's cache.
const THREADS: usize = 16;
/// A disk writes about this many bytes in the time of one `fsync`.
const FSYNC_COST: u64 = 64 << 10;

/// Returns once the files that were written to the snapshot with these mounts are on disk.
pub(super) async fn layer(mounts: &[Mount]) -> Result<(), Error> {
    let Some(dir) = directory(mounts) else { return Ok(()) };
    let late = Error::TimedOut { call: ACTION, waited: UNPACK_TIMEOUT };
    tokio::time::timeout(UNPACK_TIMEOUT, sync_tree(dir)).await.unwrap_or(Err(late))
}

/// `None` for snapshotters such as btrfs and devmapper, which write a snapshot when they commit it.
fn directory(mounts: &[Mount]) -> Option<PathBuf> {
    let mount = mounts.first()?;
    if mount.r#type == "bind" {
        return Some(mount.source.clone().into());
    }
    Layers::of(mounts)?.written().map(Path::to_owned)
}

async fn sync_tree(dir: PathBuf) -> Result<(), Error> {
    let unsynced = blocking::run(ACTION, move |_| begin(&dir).map_err(Error::io(ACTION))).await?;
    let batches = unsynced.chunks(unsynced.len().div_ceil(THREADS).max(1)).map(<[_]>::to_vec);
    let threads = batches.map(|batch| {
        blocking::run(ACTION, move |_| {
            batch
                .iter()
                .try_for_each(|path| File::open(path)?.sync_all())
                .map_err(Error::io(ACTION))
        })
    });
    try_join_all(threads).await.map(drop)
}

/// Starts to write the layer, and returns the paths that still need an `fsync`.
fn begin(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let tree = Tree::list(dir)?;
    if tree.prefers_syncfs(&fs::read_to_string("/proc/meminfo")?) {
        syncfs(File::open(dir)?)?;
        return Ok(Vec::new());
    }
    for path in &tree.files {
        // Linux starts to write dirty pages on this advice, so one journal commit serves many files.
        let _ = fadvise(File::open(path)?, 0, None, Advice::DontNeed);
    }
    // The layer is in `snapshots/ID/fs`, and both names are new.
    let parents = dir.ancestors().skip(1).take(2).map(Path::to_owned);
    Ok(tree.files.into_iter().chain(tree.directories).chain(parents).collect())
}

/// The contents of a layer. Links and devices cannot be opened, and are synced with their directory.
#[derive(Default)]
struct Tree {
    files: Vec<PathBuf>,
    directories: Vec<PathBuf>,
    bytes: u64,
}

impl Tree {
    fn list(top: &Path) -> io::Result<Self> {
        let mut tree = Self::default();
        let mut unlisted = vec![top.to_owned()];
        while let Some(dir) = unlisted.pop() {
            for entry in fs::read_dir(&dir)? {
                let entry = entry?;
                let metadata = entry.metadata()?;
                if metadata.is_dir() {
                    unlisted.push(entry.path());
                } else if metadata.is_file() {
                    tree.bytes = tree.bytes.saturating_add(metadata.len());
                    tree.files.push(entry.path());
                }
            }
            tree.directories.push(dir);
        }
        Ok(tree)
    }

    /// Whether the host's other unwritten data takes less time than an `fsync` of each file.
    fn prefers_syncfs(&self, meminfo: &str) -> bool {
        let kib = |line: &str| match line.split_once(':')? {
            ("Dirty" | "Writeback", value) => value.split_whitespace().next()?.parse::<u64>().ok(),
            _ => None,
        };
        let unwritten = meminfo.lines().filter_map(kib).sum::<u64>() * 1024;
        let calls = (self.files.len() + self.directories.len()) as u64;
        unwritten.saturating_sub(self.bytes) < calls * FSYNC_COST
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    #[test]
    fn layer_waits_for_other_writers_only_if_that_is_faster() {
        for (case, files, dirty_mib, expected) in [
            ("idle host", 5000, 101, true),
            ("busy database", 5000, 2000, false),
            ("few files beside a light writer", 3, 110, false),
        ] {
            let files = vec![PathBuf::new(); files];
            let tree = Tree { files, bytes: 100 << 20, ..Tree::default() };
            let meminfo = format!("Dirty:  {} kB\nWriteback:  0 kB\n", dirty_mib << 10);

            assert_eq!(tree.prefers_syncfs(&meminfo), expected, "{case}");
        }
    }

    #[test]
    fn links_and_special_files_are_not_opened() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path();
        fs::create_dir(top.join("etc")).unwrap();
        fs::write(top.join("etc/file"), "text").unwrap();
        symlink("/", top.join("link")).unwrap();
        mknodat(CWD, top.join("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();

        let tree = Tree::list(top).unwrap();

        assert_eq!(tree.files, [top.join("etc/file")]);
        assert_eq!(tree.directories, [top.to_owned(), top.join("etc")]);
    }
}
