//! Opens the root directory of a container, with everything that is mounted below it.
//!
//! A running container has its own mount namespace. For any other container, a thread mounts its root
//! file system, volumes and binds in a new one. Its memory file systems are gone with its last run.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use oci_spec::runtime::Spec;
use rustix::fs::{Mode, OFlags, ResolveFlags, mkdirat, open, openat, readlink};
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount_bind_recursive, mount_remount};
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::timeout;

use super::super::{Status, list};
use crate::rootfs::Layers;
use crate::{Error, Runtime};

/// Maximum wait for a container that is being started or copied from.
const TURN: Duration = Duration::from_secs(60);

/// The root directory of a container, for as long as it is used.
#[derive(Debug)]
pub(super) struct Root {
    pub(super) top: Top,
    /// The container's first process; `None` if it didn't run when this was opened.
    pub(super) pid: Option<u32>,
    /// The mounts last as long as their namespace.
    _mounts: OwnedFd,
    /// Keeps a container that does not run from being started or removed.
    _turn: Option<OwnedRwLockWriteGuard<()>>,
}

/// An opened directory. The kernel resolves every path within it: neither `..` nor a symbolic link leads
/// out of it.
#[derive(Debug)]
pub(super) struct Top(pub(super) OwnedFd);

impl Top {
    /// Opens a file. `flags` say whether a link at the end of the path is followed.
    pub(super) fn open(&self, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        Ok(crate::resolve::open_within(&self.0, path, flags | OFlags::CLOEXEC, resolve)?)
    }

    /// Opens a directory, and makes it and those above it if they are missing.
    pub(super) fn directory(&self, path: &Path) -> io::Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        match (self.open(path, flags), path.parent(), path.file_name()) {
            (Err(missing), Some(parent), Some(name))
                if missing.kind() == io::ErrorKind::NotFound =>
            {
                let parent = self.directory(parent)?;
                match mkdirat(&parent, name, Mode::from_raw_mode(0o755)) {
                    Err(Errno::EXIST) => {}
                    made => made?,
                }
                let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                Ok(openat(&parent, name, flags, Mode::empty())?)
            }
            (opened, ..) => opened,
        }
    }

    /// Opens a file that something is mounted on, and makes it if it is missing.
    fn file(&self, path: &Path) -> io::Result<OwnedFd> {
        match (self.open(path, OFlags::PATH), path.parent(), path.file_name()) {
            (Err(missing), Some(parent), Some(name))
                if missing.kind() == io::ErrorKind::NotFound =>
            {
                let flags = OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let mode = Mode::from_raw_mode(0o644);
                Ok(openat(self.directory(parent)?, name, flags | OFlags::WRONLY, mode)?)
            }
            (opened, ..) => opened,
        }
    }

    /// The path of an opened file in the container.
    pub(super) fn path_of(&self, file: &OwnedFd) -> io::Result<String> {
        let file = readlink(proc(file), Vec::new())?;
        let top = readlink(proc(&self.0), Vec::new())?;
        let file = OsStr::from_bytes(file.as_bytes());
        let top = OsStr::from_bytes(top.as_bytes());
        let inside = Path::new(file).strip_prefix(top).map_err(io::Error::other)?;
        Ok(Path::new("/").join(inside).to_string_lossy().into_owned())
    }
}

/// An opened file as a path, for calls that take no descriptor.
pub(super) fn proc(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

impl Runtime {
    /// The root directory of a container as its processes see it.
    pub(super) async fn root(&self, id: &str) -> Result<Root, Error> {
        if let Some(root) = self.running_root(id).await? {
            return Ok(root);
        }
        let late =
            |_| Error::TimedOut { call: "another use of the container's files", waited: TURN };
        let turn = timeout(TURN, self.lives.lock(id)).await.map_err(late)?;
        // It may have been started meanwhile.
        if let Some(root) = self.running_root(id).await? {
            return Ok(root);
        }
        let record = self.container(id).await?;
        let extension = list::extension(&record);
        let spec = list::spec(&record)?;
        let layers = self.layers(id).await?;
        self.mount_subpaths(id, &extension).await?;
        let mounted = self.mounted(move |dir| {
            let top = Top(layers.mount(dir)?);
            binds(&spec).try_for_each(|bind| bind.mount(&top))?;
            let is_read_only = spec.root().as_ref().and_then(oci_spec::runtime::Root::readonly);
            if is_read_only.unwrap_or_default() {
                forbid_writing(&top.0)?;
            }
            Ok(top)
        });
        let mounted = mounted.await;
        self.unmount_subpaths(id, &extension).await?;
        Ok(Root { _turn: Some(turn), ..mounted? })
    }

    /// The root file system of a container without its mounts, read-only.
    pub(super) async fn own_files(&self, layers: Layers) -> Result<Root, Error> {
        self.mounted(move |dir| layers.mount(dir).map(Top)).await
    }

    /// The directories of a container's root file system.
    pub(crate) async fn layers(&self, id: &str) -> Result<Layers, Error> {
        let mounts = self.mounts(id).await?.unwrap_or_default();
        Layers::of(&mounts).ok_or_else(|| Error::NotFound { id: id.into() })
    }

    /// `None` when it does not run.
    async fn running_root(&self, id: &str) -> Result<Option<Root>, Error> {
        let Some(first) = self.running_pid(id).await? else { return Ok(None) };
        let path = |name: &str| format!("/proc/{first}/{name}");
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let dir = open(path("root"), flags, Mode::empty());
        let mounts = open(path("ns/mnt"), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
        // Check the pid again: if the process ended before the open, the kernel may have reused its
        // pid.
        if self.running_pid(id).await? != Some(first) {
            return Ok(None);
        }
        let opened = dir.ok().zip(mounts.ok());
        Ok(opened.map(|(dir, _mounts)| Root {
            top: Top(dir),
            pid: Some(first),
            _mounts,
            _turn: None,
        }))
    }

    /// The container's first process; `None` when it does not run.
    pub(super) async fn running_pid(&self, id: &str) -> Result<Option<u32>, Error> {
        match self.status(id).await? {
            Status::Running { pid } | Status::Paused { pid } => Ok(Some(pid)),
            _ => Ok(None),
        }
    }

    /// Performs mounts on a thread that has its own mount namespace.
    async fn mounted(
        &self,
        work: impl FnOnce(&Path) -> io::Result<Top> + Send + 'static,
    ) -> Result<Root, Error> {
        const CALL: &str = "mount the files of a container";
        let run = |dir: &Path| {
            let dir = dir.to_owned();
            // Use a dedicated thread, because it never returns to the original mount namespace.
            let thread = std::thread::Builder::new().name("files".into()).spawn(move || {
                let top = work(&dir)?;
                let flags = OFlags::RDONLY | OFlags::CLOEXEC;
                let mounts = open("/proc/thread-self/ns/mnt", flags, Mode::empty())?;
                Ok(Root { top, pid: None, _mounts: mounts, _turn: None })
            });
            thread?.join().map_err(|_| io::Error::other("the thread broke off"))?
        };
        self.on_disk(CALL, move |dir| run(dir).map_err(Error::io(CALL))).await
    }
}

/// A file or directory of the host that a container sees.
struct Bind {
    source: PathBuf,
    target: PathBuf,
    read_only: bool,
    /// The mounts below it are read-only too, such as a volume's log.
    is_recursive: bool,
}

/// The binds and volumes of a container, outer ones first.
fn binds(spec: &Spec) -> impl Iterator<Item = Bind> {
    spec.mounts().iter().flatten().filter_map(|mount| {
        let has = |wanted: &[&str]| {
            mount.options().iter().flatten().any(|option| wanted.contains(&option.as_str()))
        };
        if !has(&["bind", "rbind"]) {
            return None;
        }
        Some(Bind {
            source: mount.source().clone()?,
            target: mount.destination().clone(),
            read_only: has(&["ro", "rro"]),
            is_recursive: has(&["rro"]),
        })
    })
}

impl Bind {
    fn mount(&self, top: &Top) -> io::Result<()> {
        let target = match self.source.metadata() {
            // The next start makes it again, or fails.
            Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(failure) => return Err(failure),
            Ok(found) if found.is_dir() => top.directory(&self.target)?,
            Ok(_) => top.file(&self.target)?,
        };
        mount_bind_recursive(&self.source, proc(&target))?;
        if self.read_only {
            // Reopen the target: the first descriptor refers to the file that the mount now hides.
            let mounted = top.open(&self.target, OFlags::PATH)?;
            forbid_writing(&mounted)?;
            if self.is_recursive {
                swarm_storage::transfer::forbid_writing_below(proc(&mounted).as_ref())?;
            }
        }
        Ok(())
    }
}

fn forbid_writing(at: &OwnedFd) -> io::Result<()> {
    Ok(mount_remount(proc(at), MountFlags::BIND | MountFlags::RDONLY, "")?)
}
