//! The listening sockets of the node's APIs that containers mount.
//!
//! A container that mounts the socket of an API gets a socket file of its own in its place:
//! `RUN_DIR/api/CONTAINER/NAME`. The daemon knows the caller by the file that it has connected to.
//! Only root can enter `api`, so a `chmod` in the container opens the socket to no other user.
//!
//! A running container keeps the file that it has mounted. So the [`holder`] process keeps all
//! listening sockets while the daemon restarts. This module serves no connections: see
//! [`Sockets::subscribe`].

pub mod holder;
mod link;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::unistd::Group;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use link::{Entry, Link};

/// Directory of the containers' sockets, in the run directory.
pub const DIR: &str = "api";
/// The holder's own socket, in the run directory.
pub const HOLDER: &str = "holder.sock";
/// Members of this group may connect, if it exists.
const GROUP: &str = "swarm";
/// Owner and group may connect.
const MODE: u32 = 0o660;
/// Maximum length of a socket's address in bytes.
const MAX_ADDRESS: usize = 107;

/// The API that a socket speaks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Protocol {
    /// Docker's API.
    Docker,
    /// The node's gRPC services.
    Grpc,
}

/// The rights of a container at its sockets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ApiAccess {
    /// The same rights as at the host's socket.
    #[default]
    Admin,
    /// The rights of a viewer of all stacks.
    Read,
    /// The rights of a deployer.
    Deploy {
        /// The only stack that the container may see and change.
        stack: String,
    },
}

/// The callers of a socket.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Owner {
    /// Processes of the host.
    Host,
    /// One container.
    Container {
        /// Its name when it was created.
        name: String,
        /// Its rights.
        access: ApiAccess,
    },
}

/// What a socket is for. Later versions of the daemon read this as JSON, from the holder and from
/// the records of containers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Binding {
    /// The socket file.
    pub path: PathBuf,
    /// Its API.
    pub protocol: Protocol,
    /// Its callers.
    pub owner: Owner,
}

/// A listening socket.
#[derive(Debug)]
pub struct Socket {
    /// What it is for.
    pub binding: Binding,
    /// Does not block.
    pub listener: UnixListener,
    /// Cancelled when the socket is removed or replaced. Its connections must end then.
    pub closed: CancellationToken,
    /// Device and inode of the file.
    file: Option<(u64, u64)>,
}

/// The sockets by their paths.
pub type SocketTable = BTreeMap<PathBuf, Arc<Socket>>;

/// All such sockets of a daemon. Cheap to clone. The methods block, for seconds if the holder hangs.
#[derive(Clone, Debug)]
pub struct Sockets(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    run_dir: PathBuf,
    program: PathBuf,
    /// `None` while no holder runs. Its lock also orders the changes of `table`.
    holder: Mutex<Option<Link>>,
    table: watch::Sender<SocketTable>,
}

impl Sockets {
    /// Takes over the sockets of the previous daemon from the holder. `program` runs as a new holder:
    /// see [`holder::run`]. Needs a Tokio runtime.
    #[must_use]
    pub fn resume(run_dir: &Path, program: &Path) -> Self {
        let run_dir = run_dir.to_owned();
        let program = program.to_owned();
        let (holder, entries) = match Link::connect(&run_dir.join(HOLDER)) {
            Ok((link, entries)) => (Some(link), entries),
            Err(error) => {
                tracing::debug!(%error, "no process holds the API's sockets");
                (None, Vec::new())
            }
        };
        let sockets = entries.into_iter().filter_map(Socket::from_entry);
        let table = sockets.map(|it| (it.binding.path.clone(), Arc::new(it))).collect();
        let holder = Mutex::new(holder);
        let table = watch::Sender::new(table);
        Self(Arc::new(Shared { run_dir, program, holder, table }))
    }

    /// The present sockets and their changes.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<SocketTable> {
        self.0.table.subscribe()
    }

    /// Listens at the path of `binding`. A socket that listens there already stays.
    ///
    /// # Errors
    ///
    /// When the file cannot be created.
    pub fn open(&self, binding: &Binding) -> io::Result<()> {
        let mut holder = self.holder();
        let present = self.0.table.borrow().get(&binding.path).cloned();
        if present.is_some_and(|it| it.binding == *binding && it.file == file(&binding.path)) {
            return Ok(());
        }
        fs::create_dir_all(&self.0.run_dir)?;
        DirBuilder::new().recursive(true).mode(0o700).create(self.0.run_dir.join(DIR))?;
        let socket = Arc::new(Socket::new(binding.clone(), listen(&binding.path)?));
        self.0.table.send_modify(|table| {
            if let Some(replaced) = table.insert(binding.path.clone(), socket.clone()) {
                replaced.closed.cancel();
            }
        });
        if holder.as_ref().is_none_or(|link| socket.send(link).is_err()) {
            *holder = self.start_holder();
        }
        Ok(())
    }

    /// Starts another holder if the last one has ended.
    pub fn supervise(&self) {
        let mut holder = self.holder();
        if holder.as_ref().is_none_or(Link::is_closed) && !self.0.table.borrow().is_empty() {
            *holder = self.start_holder();
        }
    }

    /// The path of a container's socket.
    pub(crate) fn path(&self, container: &str, protocol: Protocol) -> PathBuf {
        self.dir(container).join(match protocol {
            Protocol::Docker => "docker.sock",
            Protocol::Grpc => "swarm.sock",
        })
    }

    /// Removes the sockets of a container. The holder drops a socket whose file is gone.
    pub(crate) fn close(&self, container: &str) -> io::Result<()> {
        let _holder = self.holder();
        let dir = self.dir(container);
        self.0.table.send_modify(|table| {
            table.retain(|path, socket| {
                let is_removed = path.starts_with(&dir);
                if is_removed {
                    socket.closed.cancel();
                }
                !is_removed
            });
        });
        or_missing(fs::remove_dir_all(dir))
    }

    fn dir(&self, container: &str) -> PathBuf {
        self.0.run_dir.join(DIR).join(container)
    }

    fn holder(&self) -> MutexGuard<'_, Option<Link>> {
        self.0.holder.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a holder and sends it all sockets. Without one, the sockets work until the daemon ends.
    fn start_holder(&self) -> Option<Link> {
        let table = self.0.table.borrow().clone();
        let started = holder::start(&self.0.program, &self.0.run_dir.join(HOLDER));
        let filled = started.and_then(|link| {
            table.values().try_for_each(|socket| socket.send(&link))?;
            Ok(link)
        });
        let effect = "containers lose the API when the daemon restarts";
        filled.inspect_err(|error| tracing::warn!(%error, "cannot hold sockets: {effect}")).ok()
    }
}

impl Socket {
    fn new(binding: Binding, listener: UnixListener) -> Self {
        Self { file: file(&binding.path), binding, listener, closed: CancellationToken::new() }
    }

    fn from_entry(entry: Entry) -> Option<Self> {
        let binding = serde_json::from_slice(&entry.data).inspect_err(|error| {
            tracing::warn!(%error, path = %entry.path.display(), "cannot resume a socket");
        });
        Some(Self::new(binding.ok()?, entry.listener))
    }

    fn send(&self, holder: &Link) -> io::Result<()> {
        holder.send(&self.binding.path, &serde_json::to_vec(&self.binding)?, &self.listener)
    }
}

/// Creates a socket file for root and the group `swarm`, in place of a file that no process listens
/// on. The listener does not block.
///
/// # Errors
///
/// When the file cannot be created.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    let (dir, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
    fs::create_dir_all(dir)?;
    or_missing(fs::remove_file(path))?;
    let listener = if path.as_os_str().len() <= MAX_ADDRESS {
        UnixListener::bind(path)?
    } else {
        let dir = File::open(dir)?;
        UnixListener::bind(Path::new(&format!("/proc/self/fd/{}", dir.as_raw_fd())).join(name))?
    };
    listener.set_nonblocking(true)?;
    fs::set_permissions(path, Permissions::from_mode(MODE))?;
    match Group::from_name(GROUP) {
        Ok(Some(group)) => std::os::unix::fs::chown(path, None, Some(group.gid.as_raw()))?,
        // glibc returns ENOENT on a host without `/etc/group`.
        Ok(None) | Err(nix::Error::ENOENT) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(listener)
}

fn or_missing(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Device and inode.
pub(crate) fn file(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).map(|it| (it.dev(), it.ino())).ok()
}
