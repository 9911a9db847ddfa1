//! Network namespaces that exist as long as they are mounted on a file.
//!
//! A thread cannot safely return from a namespace. So work in a namespace runs on a new thread
//! ([`on_thread`]) that ends afterwards.

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddrV4, TcpListener};
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use rustix::fs::{FlockOperation, FsWord, flock, fstatfs};
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use swarm_disk::mountinfo;
use tracing::warn;

use crate::error::NetError;
use crate::{names, private};

/// Directory of the namespace files, below the run directory.
pub(crate) const DIR: &str = "netns";
const NSFS: FsWord = 0x6e73_6673;
/// Name of the threads that work here. The kernel reports it with each change of nftables, so our
/// own changes can be recognised.
pub(crate) const THREAD: &str = "swarm-net";
const OWN: &str = "/proc/thread-self/ns/net";

/// Runs `work` on a new thread, which starts in the namespace of the caller.
pub(crate) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, NetError> + Send + 'static,
) -> Result<T, NetError> {
    let (send, receive) = tokio::sync::oneshot::channel();
    let run = move || drop(send.send(work()));
    std::thread::Builder::new()
        .name(THREAD.to_owned())
        .spawn(run)
        .map_err(|source| NetError::kernel("start a thread", source))?;
    let lost = |_| NetError::kernel("wait for a thread", io::ErrorKind::BrokenPipe.into());
    receive.await.map_err(lost)?
}

/// Runs `work` on a new thread, and blocks until it ends. Unlike `thread::spawn`, it doesn't panic if the host
/// refuses the thread.
pub(crate) fn wait_for_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let thread = std::thread::Builder::new().spawn(work)?;
    thread.join().unwrap_or_else(|_| Err(io::ErrorKind::Other.into()))
}

/// Creates a namespace, moves the calling thread into it, and mounts it on `path`.
///
/// # Errors
///
/// An error of the kernel. The thread may be in the new namespace then.
pub fn make(path: &Path) -> io::Result<File> {
    remove(path)?;
    unshare(CloneFlags::CLONE_NEWNET)?;
    File::create(path)?;
    mount_bind(OWN, path)?;
    File::open(path)
}

/// Opens the namespace at `path`; `None` if it does not exist, for example after a reboot.
///
/// # Errors
///
/// The file cannot be read.
pub fn find(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Ok(file) => Ok((fstatfs(&file)?.f_type == NSFS).then_some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The file of a task's namespace, which exists while the task is attached.
#[must_use]
pub fn of_task(run_dir: &Path, id: &str) -> PathBuf {
    run_dir.join(DIR).join(names::netns(id))
}

/// The inode number of the namespace at `path`; `None` if it does not exist. Namespaces that exist
/// at the same time have different numbers.
#[must_use]
pub fn number(path: &Path) -> Option<u64> {
    Some(find(path).ok()??.metadata().ok()?.ino())
}

/// Opens the calling thread's namespace.
pub(crate) fn own() -> io::Result<File> {
    File::open(OWN)
}

/// The number of the calling thread's namespace.
pub(crate) fn own_number() -> Option<u64> {
    number(Path::new(OWN))
}

/// Mounts a namespace on an additional file.
pub(crate) fn bind(netns: &File, path: &Path) -> io::Result<()> {
    remove(path)?;
    File::create(path)?;
    let source = format!("/proc/thread-self/fd/{}", netns.as_raw_fd());
    Ok(mount_bind(source.as_str(), path)?)
}

/// Moves the calling thread into a namespace.
///
/// # Errors
///
/// An error of the kernel.
pub fn enter(netns: &File) -> io::Result<()> {
    Ok(move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?)
}

/// Opens a TCP listener in the namespace at `path`; `None` if there is no namespace.
///
/// # Errors
///
/// The namespace cannot be entered, or the address is in use there.
pub fn listen(path: &Path, address: SocketAddrV4) -> io::Result<Option<TcpListener>> {
    find(path)?.map(|netns| visit(&netns, || TcpListener::bind(address))).transpose()
}

/// Opens a TCP socket for IPv4 in the namespace at `path`.
///
/// # Errors
///
/// There is no namespace, or it cannot be entered.
pub fn tcp_socket(path: &Path) -> io::Result<tokio::net::TcpSocket> {
    visit(&File::open(path)?, tokio::net::TcpSocket::new_v4)
}

/// Runs `work` in a namespace, then moves the calling thread back.
pub(crate) fn visit<T>(netns: &File, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let back = File::open(OWN)?;
    enter(netns)?;
    let done = work();
    enter(&back)?;
    done
}

/// Creates a namespace and mounts it on `path`, as [`make`] does, but the calling thread stays
/// here. `settle` prepares the namespace before any other program can use it.
pub(crate) fn make_elsewhere(
    path: &Path,
    settle: impl FnOnce() -> io::Result<()>,
) -> io::Result<File> {
    let back = File::open(OWN)?;
    let made = make(path).and_then(|netns| settle().map(|()| netns));
    enter(&back)?;
    made
}

/// Unmounts and removes `path`. The kernel deletes the namespace after its last process has ended.
///
/// # Errors
///
/// The file cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    while unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok() {}
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Names of the files in `dir`; empty if the directory does not exist.
pub(crate) fn list(dir: &Path) -> Result<Vec<String>, NetError> {
    let failed = |source| NetError::file("read", dir, source);
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(failed)?,
    };
    let names = entries.map(|entry| Ok(entry.map_err(failed)?.file_name().into_string().ok()));
    Ok(names.collect::<Result<Vec<_>, NetError>>()?.into_iter().flatten().collect())
}

/// Creates the directory of namespace files and makes it a shared mount, so that containerd sees
/// the mounts in it.
///
/// Fails if this process has a private mount namespace: the mounts would vanish with the process,
/// and no other program would see them.
pub(crate) fn prepare(dir: &Path) -> Result<(), NetError> {
    private::create_dir(dir)?;
    let table = Path::new("/proc/self/mountinfo");
    let mounts =
        fs::read_to_string(table).map_err(|source| NetError::file("read", table, source))?;
    let real = dir.canonicalize().map_err(|source| NetError::file("find", dir, source))?;
    match propagation(&mounts, &real) {
        Propagation::Shared => Ok(()),
        _ if !is_lasting() => Err(NetError::PrivateMount { path: dir.to_owned() }),
        Propagation::Follower | Propagation::Private => {
            share(dir).map_err(|source| NetError::file("make a shared mount of", dir, source))
        }
    }
}

/// Locks the directory of namespace files for as long as the returned file is open. Others may lock it
/// too.
pub(crate) fn mark_in_use(dir: &Path) -> Result<File, NetError> {
    let locked = File::open(dir).and_then(|file| {
        flock(&file, FlockOperation::LockShared)?;
        Ok(file)
    });
    locked.map_err(|source| NetError::file("lock", dir, source))
}

/// Waits until no lock of [`mark_in_use`] is left, for 10 s at most.
pub(crate) fn await_unused(dir: &Path) -> Result<(), NetError> {
    let failed = |source| NetError::file("lock", dir, source);
    let file = match File::open(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other.map_err(failed)?,
    };
    for _ in 0..1000 {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) => std::thread::sleep(Duration::from_millis(10)),
            other => return other.map_err(|error| failed(error.into())),
        }
    }
    warn!(dir = %dir.display(), "the network is still in use: some of it may come back");
    Ok(())
}

/// Undoes [`prepare`]: removes the directory, which must be empty.
pub(crate) fn unprepare(dir: &Path) -> Result<(), NetError> {
    while unmount(dir, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok() {}
    match fs::remove_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(NetError::file("remove", dir, error))
        }
        _ => Ok(()),
    }
}

fn share(dir: &Path) -> io::Result<()> {
    mount_bind(dir, dir)?;
    Ok(mount_change(dir, MountPropagationFlags::SHARED)?)
}

/// Whether this mount namespace outlives this process, because the init process or another process
/// uses it.
pub(crate) fn is_lasting() -> bool {
    let of = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    let Some(own) = of("self") else { return false };
    if of("1").as_ref() == Some(&own) {
        return true;
    }
    let me = std::process::id().to_string();
    let Ok(processes) = fs::read_dir("/proc") else { return false };
    let names = processes.flatten().filter_map(|process| process.file_name().into_string().ok());
    let mut others = names.filter(|name| name.parse::<u32>().is_ok() && *name != me);
    others.any(|process| of(&process).as_ref() == Some(&own))
}

/// Propagation of a mount to other namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Propagation {
    /// Mounts appear in every mount namespace that shares it.
    Shared,
    /// Mounts only appear here and in copies of this namespace. Mounts of the original appear here
    /// too.
    Follower,
    /// Mounts only appear here.
    Private,
}

/// Propagation of the mount that contains `path`, from the text of `/proc/self/mountinfo`.
pub(crate) fn propagation(table: &str, path: &Path) -> Propagation {
    let above = mountinfo::mounts(table).filter(|mount| path.starts_with(&mount.point));
    match above.max_by_key(|mount| mount.point.as_os_str().len()) {
        Some(mount) if mount.slave => Propagation::Follower,
        Some(mount) if mount.shared => Propagation::Shared,
        _ => Propagation::Private,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
22 27 0:21 / /proc rw,relatime - proc proc rw
27 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
28 27 0:25 / /run rw shared:5 master:1 - tmpfs tmpfs rw
29 28 0:26 / /run/own rw - tmpfs tmpfs rw
";

    #[test]
    fn the_innermost_mount_decides() {
        let of = |path| propagation(MOUNTS, Path::new(path));

        assert_eq!(of("/var/lib"), Propagation::Shared);
        assert_eq!(of("/run/swarm"), Propagation::Follower);
        assert_eq!(of("/run/own/netns"), Propagation::Private);
    }
}
