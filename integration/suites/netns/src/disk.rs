//! A small disk of its own for the volumes or the images of a node.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use node_test::{Ran, until};
use rustix::fs::statvfs;

use crate::Cluster;

/// The file system of a [`Disk`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileSystem {
    /// Debian's default.
    Ext4,
    /// Red Hat's default.
    Xfs,
}

/// A file system on a sparse loop file. It ends with its cluster.
#[derive(Debug)]
pub struct Disk {
    mount: PathBuf,
}

impl Disk {
    /// Gives a node without volumes a disk of that size, and restarts its daemon.
    ///
    /// # Panics
    ///
    /// When the disk cannot be made, or the node has a volume.
    #[must_use]
    pub fn attach(cluster: &Cluster, node: &str, kind: FileSystem, bytes: u64) -> Self {
        let disk = Self::create(cluster, node, kind, bytes);
        let _ = cluster.dev(&["kill", node]).ok();
        disk.take_over(&cluster.volume_dir(node), "volumes");
        let _ = cluster.dev(&["start", node]).ok();
        disk
    }

    /// As [`Self::attach`], for the images of a node without tasks.
    #[must_use]
    pub fn for_images(cluster: &Cluster, node: &str, bytes: u64) -> Self {
        let disk = Self::create(cluster, node, FileSystem::Ext4, bytes);
        let _ = cluster.dev(&["kill", "--all", node]).ok();
        disk.take_over(&cluster.dir().join(node).join("containerd"), "containerd");
        let _ = cluster.dev(&["start", node]).ok();
        disk
    }

    /// Puts the volumes and the images of a stopped node on one disk, as on most hosts.
    #[must_use]
    pub fn for_stopped_host(cluster: &Cluster, node: &str, bytes: u64) -> Self {
        let disk = Self::create(cluster, node, FileSystem::Ext4, bytes);
        disk.take_over(&cluster.volume_dir(node), "volumes");
        disk.take_over(&cluster.dir().join(node).join("containerd"), "containerd");
        disk
    }

    /// Where it is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// The bytes that its file system can hold.
    #[must_use]
    pub fn size(&self) -> u64 {
        statvfs(&self.mount).map_or(0, |it| it.f_blocks * it.f_frsize)
    }

    /// The bytes that are free.
    #[must_use]
    pub fn free(&self) -> u64 {
        statvfs(&self.mount).map_or(0, |it| it.f_bfree * it.f_frsize)
    }

    fn create(cluster: &Cluster, node: &str, kind: FileSystem, bytes: u64) -> Self {
        // A power cut unmounts everything in the node's folder, so that folder has only a link.
        let mount = cluster.dir().join(format!("{node}-disk"));
        let image = mount.with_extension("img");
        let created = File::create(&image).and_then(|file| file.set_len(bytes));
        created.and_then(|()| fs::create_dir(&mount)).unwrap_or_else(|why| panic!("{why}"));
        let format: &[&str] = match kind {
            FileSystem::Ext4 => &["mkfs.ext4", "-q", "-m", "0"],
            FileSystem::Xfs => &["mkfs.xfs", "-q"],
        };
        run(Command::new(format[0]).args(&format[1..]).arg(&image));
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&mount));
        Self { mount }
    }

    /// Moves a folder to the disk, and leaves a link.
    fn take_over(&self, folder: &Path, name: &str) {
        let target = self.mount.join(name);
        run(Command::new("mv").arg(folder).arg(&target));
        symlink(&target, folder).unwrap_or_else(|why| panic!("link {folder:?}: {why}"));
    }

    /// Takes that many bytes.
    #[must_use]
    pub fn occupy(&self, bytes: u64) -> Filler {
        run(Command::new("mountpoint").arg(&self.mount));
        let path = self.mount.join("filler");
        run(Command::new("fallocate").arg(format!("--length={bytes}")).arg(&path));
        Filler(path)
    }

    /// Takes all free space.
    ///
    /// # Panics
    ///
    /// When the disk is not mounted.
    #[must_use]
    pub fn fill(&self) -> Filler {
        // Otherwise the filler would take the disk of this machine.
        run(Command::new("mountpoint").arg(&self.mount));
        Filler::take_all(self.mount.join("filler"))
    }

    /// Cuts the power of the disk's node. The disk and a pool on it lose what was not synced.
    ///
    /// # Panics
    ///
    /// When the disk cannot be mounted again.
    pub fn cut_power(&self, cluster: &Cluster, node: &str) {
        // No process may see the errors of the stopped file system.
        let _ = cluster.dev(&["kill", "--pause", node]).ok();
        run(Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(&self.mount));
        let _ = cluster.dev(&["kill", "--all", node]).ok();
        run(Command::new("umount").args(["--lazy", "--no-canonicalize"]).arg(&self.mount));
        // This also unmounts it in the mount namespaces of other tests.
        let renewed = fs::remove_dir(&self.mount).and_then(|()| fs::create_dir(&self.mount));
        renewed.unwrap_or_else(|why| panic!("renew {:?}: {why}", self.mount));
        let image = self.mount.with_extension("img");
        until("the disk is released", || {
            let devices = run(Command::new("losetup").arg("--associated").arg(&image));
            if devices.is_empty() { Ok(()) } else { Err(devices) }
        });
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&self.mount));
    }

    /// Makes all files on the disk durable.
    pub fn sync(&self) {
        run(Command::new("sync").arg("--file-system").arg(&self.mount));
    }
}

/// Keeps a [`Disk`] or a pool full until it is dropped.
#[derive(Debug)]
pub struct Filler(PathBuf);

impl Filler {
    pub(crate) fn take_all(path: PathBuf) -> Self {
        let file = File::options().create(true).append(true).open(&path);
        let mut file = file.unwrap_or_else(|why| panic!("fill the disk: {why}"));
        // Allocated space needs no writes, so the loop file stays sparse.
        for piece in [256_u64 << 20, 16 << 20, 1 << 20] {
            while let Ok(end) = file.metadata().map(|it| it.len()) {
                let range = [format!("--offset={end}"), format!("--length={piece}")];
                let allocated = Command::new("fallocate").args(range).arg(&path).output();
                if !allocated.is_ok_and(|it| it.status.success()) {
                    break;
                }
            }
        }
        while file.write_all(&[0; 4096]).is_ok() {}
        Self(path)
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        // A test that fails removes the whole disk.
        let _ = fs::remove_file(&self.0);
    }
}

/// Runs a program of this machine, and returns its output.
#[track_caller]
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|why| panic!("run {command:?}: {why}"));
    Ran::new(format!("{command:?}"), &output).ok().to_owned()
}
