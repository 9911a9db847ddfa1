//! Streams between pools on loop devices.

mod honest;
mod hostile;

use std::path::{Path, PathBuf};

use swarm_storage::transfer::{Error, Progress, btrfs};
use tokio::io::AsyncRead;

use crate::transfer::fixture::{DEADLINE, Disk, assert_equal, sh};

const MAX_BYTES: u64 = 8 << 20;

struct Pool {
    root: PathBuf,
    _disk: Disk,
}

impl Pool {
    /// A file system of its own.
    fn new() -> Self {
        let disk = Disk::btrfs("noatime,nodatacow");
        Self { root: disk.path.clone(), _disk: disk }
    }

    /// A subvolume deep in a host's file system.
    fn nested() -> Self {
        let disk = Disk::btrfs("defaults");
        sh(&disk.path, "btrfs subvolume create @; mkdir @/v; btrfs subvolume create @/v/.pool");
        Self { root: disk.path.join("@/v/.pool"), _disk: disk }
    }

    fn path(&self, key: &str) -> PathBuf {
        self.root.join(key).join("data")
    }

    /// Runs `btrfs subvolume` with the path of a new key as its last argument.
    fn add(&self, key: &str, command: &str) -> PathBuf {
        sh(&self.root, &format!("mkdir {key}; btrfs subvolume {command} {key}/data"));
        self.path(key)
    }

    fn fork(&self, source: &str, key: &str) -> PathBuf {
        self.add(key, &format!("snapshot {source}/data"))
    }

    fn snapshot(&self, source: &Path, key: &str) {
        self.add(key, &format!("snapshot -r {}", source.display()));
    }

    async fn send(&self, key: &str, parent: Option<&str>) -> Vec<u8> {
        let snapshot = self.path(key);
        let parent = parent.map(|key| self.path(key));
        let progress = Progress::default();
        let mut stream = Vec::new();
        let sent =
            btrfs::send(&self.root, &snapshot, parent.as_deref(), &mut stream, None, &progress);
        assert_eq!([in_time(sent).await.unwrap(), progress.bytes()], [stream.len() as u64; 2]);
        stream
    }

    async fn receive(
        &self,
        key: &str,
        parent: Option<&str>,
        stream: impl AsyncRead + Unpin + Send,
    ) -> Result<(), Error> {
        let parent = parent.map(|key| self.path(key));
        let target = self.path(key);
        in_time(btrfs::receive(&self.root, &target, parent.as_deref(), stream, MAX_BYTES)).await
    }

    /// Copies a snapshot, compares the copy, and returns the bytes sent. Each pair has the key in
    /// this pool, then the key in the other pool.
    async fn copy(&self, to: &Self, keys: [&str; 2], parents: Option<[&str; 2]>) -> usize {
        println!("copying {keys:?}");
        let stream = self.send(keys[0], parents.map(|keys| keys[0])).await;
        to.receive(keys[1], parents.map(|keys| keys[1]), &stream[..]).await.unwrap();
        assert_equal(&self.path(keys[0]), &to.path(keys[1]));
        assert_eq!(
            sh(&to.path(keys[1]), "ls -A ..; btrfs property get -ts . ro"),
            b"data\nro=true\n"
        );
        stream.len()
    }
}

async fn in_time<T>(work: impl Future<Output = T> + Send) -> T {
    tokio::time::timeout(DEADLINE, work).await.unwrap()
}
