//! The node's rule of one writer. Every start passes it, whatever the managers have admitted.
//!
//! A starting container claims all its [storage](super::storage) at once, under one lock:
//!
//! 1. A task doesn't start while a container that is giving up that storage still writes to it.
//! 2. A database server doesn't start on the data of [another one](super::servers).
//! 3. If the storage is at a `VOLUME` of its image, the container joins the IPC namespace of a container
//!    that already writes there. That stops a PostgreSQL behind a script, which rule 2 doesn't recognize: it
//!    looks for the System V shared memory of the first server, which a private namespace hides.
//!
//! A claim and its namespace are files in the run directory, so they outlast the daemon but not a reboot. A
//! claim counts only while its container has a process or is getting one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use containerd_client::services::v1::Container;
use containerd_client::types::v1::Status as TaskStatus;
use futures::future::BoxFuture;
use nix::sched::{CloneFlags, unshare};
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use serde::{Deserialize, Serialize};
use swarm_disk::{AtomicWrite, Durability};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout, timeout_at};

use super::storage::{Storage, WritableMount};
use super::{IpcPeer, RecordExtension, list};
use crate::{Error, Runtime};

/// File extension of a claim. The file of the namespace has [`IPC`].
const CLAIM: &str = "claim";
const IPC: &str = "ipc";
/// How long a start may ask for the state of another container. It holds the lock of all claims meanwhile.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Tells from a container's id and the target of one of its mounts whether it is giving up that storage.
pub type GivesUp<'a> = &'a (dyn Fn(&str, &str) -> bool + Sync);

/// The claims by container id; `None` until they are read from the run directory.
pub(crate) type Claims = Option<BTreeMap<String, Claim>>;

/// The storage that a container got at its last start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The container's human-readable name.
    pub(super) name: String,
    /// Orders the claims, oldest first.
    number: u64,
    pub(super) storage: Vec<Storage>,
    /// The TCP ports that its image exposes. They tell another server from a helper.
    pub(super) exposed: Vec<u16>,
    /// `None` if no other container may join its namespace.
    ipc: Option<Membership>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Membership {
    /// The inode number of the namespace.
    namespace: u64,
    peer: IpcPeer,
}

impl IpcPeer {
    fn may_share_with(&self, other: &Self) -> bool {
        let are_apart =
            !self.stack.is_empty() && !other.stack.is_empty() && self.stack != other.stack;
        let gains_access = |one: &Self, other: &Self| one.has_deployer && other.has_host_access;
        !are_apart && !gains_access(self, other) && !gains_access(other, self)
    }
}

impl Runtime {
    /// Waits until no container that `gives_up` the storage of container `id` writes to it. Claims nothing.
    ///
    /// # Errors
    ///
    /// [`Error::StorageInUse`] after `limit`: call again.
    pub fn await_storage<'a>(
        &'a self,
        id: &'a str,
        gives_up: GivesUp<'a>,
        limit: Duration,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + limit;
            let own = self.storage_of(id).await?;
            if own.is_empty() {
                return Ok(());
            }
            let leaving = leaving(self.claims().await?.get_or_insert_default(), id, &own, gives_up);
            for (other, in_use) in leaving {
                match timeout_at(deadline, self.await_last_write(&other)).await {
                    Ok(ended) => ended?,
                    Err(_) => return Err(in_use),
                }
            }
            Ok(())
        })
    }

    /// The name of a volume or host path to which both containers write when they run, unless `id` declares
    /// it shared.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when one of them does not exist.
    pub fn common_storage<'a>(
        &'a self,
        id: &'a str,
        other: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async move {
            let own = self.storage_of(id).await?;
            if own.is_empty() {
                return Ok(None);
            }
            let theirs = self.storage_of(other).await?;
            Ok(common(&own, &theirs).next().map(|(own, _)| own.mount.name.clone()))
        })
    }

    /// Whether a call of [`Self::stop`] for the container is under way.
    #[must_use]
    pub fn is_stopping(&self, id: &str) -> bool {
        self.stopping.try_lock(id).is_none()
    }

    /// Applies the rules to a container that is about to get a process.
    pub(super) async fn claim_storage(
        &self,
        record: &Container,
        extension: &RecordExtension,
        gives_up: GivesUp<'_>,
    ) -> Result<(), Error> {
        if extension.writable.is_empty() {
            return Ok(());
        }
        // Before the lock: a slow NFS server must not block other starts.
        let storage = self.find_storage(extension.writable.clone()).await?;
        let mut server = None;
        if let Some(newcomer) = self.newcomer(record, extension, &storage).await? {
            server = Some((self.next_turn(&newcomer).await?, newcomer));
        }
        let id = record.id.as_str();
        let mut guard = self.claims().await?;
        let claims = guard.get_or_insert_default();
        // The claim of its previous run would count again, now that a start is pending.
        claims.remove(id);
        for (other, in_use) in leaving(claims, id, &storage, gives_up) {
            if self.may_write(&other).await {
                return Err(in_use);
            }
        }
        if let Some((turn, newcomer)) = server {
            self.refuse_beside_running(&newcomer, claims).await?;
            self.take_turn(id, turn).await?;
        }
        let number = claims.values().map(|it| it.number + 1).max().unwrap_or(0);
        let name = extension.name.clone();
        let claim = Claim { name, number, storage, exposed: extension.exposed.clone(), ipc: None };
        let mut joined = None;
        let candidates = extension.ipc_peer.as_ref().map(|it| hosts(claims, it, &claim));
        for other in candidates.unwrap_or_default() {
            if self.may_write(other).await {
                joined = Some(self.ipc_path(other));
                break;
            }
        }
        let peer = extension.ipc_peer.clone();
        let dir = self.claims_dir();
        let id = id.to_owned();
        // The thread keeps the lock, also if the caller stops waiting.
        let work = move |_: &Path| {
            let claim = store(&dir, &id, claim, peer, joined.as_deref());
            let claim = claim.map_err(Error::io("record the storage of a container"))?;
            guard.get_or_insert_default().insert(id, claim);
            Ok(())
        };
        self.on_disk("claim storage", work).await
    }

    /// Removes the claim of a container without a process. Other members keep its IPC namespace.
    pub(super) async fn release_storage(&self, id: &str) -> Result<(), Error> {
        let dir = self.claims_dir();
        if [CLAIM, IPC].iter().all(|kind| !file(&dir, id, kind).exists()) {
            return Ok(());
        }
        let mut guard = self.claims().await?;
        let id = id.to_owned();
        let work = move |_: &Path| {
            guard.get_or_insert_default().remove(&id);
            let removed = [CLAIM, IPC].iter().try_for_each(|kind| remove(&file(&dir, &id, kind)));
            removed.map_err(Error::io("release the storage of a container"))
        };
        self.on_disk("release storage", work).await
    }

    /// The file of a container's IPC namespace, from each start until its process is reaped.
    pub(super) fn ipc_path(&self, id: &str) -> PathBuf {
        file(&self.claims_dir(), id, IPC)
    }

    /// Whether the container is starting, running, paused or stopping. True if its shim doesn't answer.
    pub(super) async fn may_write(&self, id: &str) -> bool {
        // In this order, because a start ends only after its process exists.
        if self.has_pending_start(id) {
            return true;
        }
        match timeout(STATUS_TIMEOUT, self.process(id)).await {
            Ok(Ok(process)) => process.is_some_and(|it| it.status() != TaskStatus::Stopped),
            Ok(Err(_)) | Err(_) => true,
        }
    }

    async fn await_last_write(&self, id: &str) -> Result<(), Error> {
        self.await_pending_start(id).await?;
        if !self.may_write(id).await {
            return Ok(());
        }
        match self.wait(id).await {
            Ok(_) | Err(Error::NotFound { .. } | Error::NoProcess { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn storage_of(&self, id: &str) -> Result<Vec<Storage>, Error> {
        self.find_storage(list::extension(&self.container(id).await?).writable).await
    }

    pub(super) async fn find_storage(
        &self,
        mounts: Vec<WritableMount>,
    ) -> Result<Vec<Storage>, Error> {
        if mounts.is_empty() {
            return Ok(Vec::new());
        }
        let work = move |_: &Path| Ok(mounts.into_iter().filter_map(Storage::find).collect());
        self.on_disk("identify storage", work).await
    }

    /// Locks the claims. Each step under this lock has a deadline.
    pub(super) async fn claims(&self) -> Result<OwnedMutexGuard<Claims>, Error> {
        let mut claims = Arc::clone(&self.claims).lock_owned().await;
        if claims.is_none() {
            let dir = self.claims_dir();
            let work = move |_: &Path| load(&dir).map_err(Error::io("read the claims of storage"));
            *claims = Some(self.on_disk("read claims", work).await?);
        }
        Ok(claims)
    }

    fn claims_dir(&self) -> PathBuf {
        self.options.exec_dir.with_file_name("writers")
    }
}

/// The pairs of the same storage. Only the declaration of the starting container counts, because a running
/// one doesn't learn that a label has changed.
fn common<'s>(
    own: &'s [Storage],
    theirs: &'s [Storage],
) -> impl Iterator<Item = (&'s Storage, &'s Storage)> {
    let unshared = own.iter().filter(|it| !it.mount.is_shared);
    unshared.flat_map(move |own| {
        theirs.iter().filter(move |it| own.is_same(it)).map(move |it| (own, it))
    })
}

/// The ids of the containers that are giving up some of this storage, each with the error that names it.
fn leaving(
    claims: &BTreeMap<String, Claim>,
    id: &str,
    own: &[Storage],
    gives_up: GivesUp<'_>,
) -> Vec<(String, Error)> {
    let mut found = Vec::new();
    for (other, claim) in claims {
        let mut pairs = common(own, &claim.storage);
        if other != id
            && let Some((own, _)) = pairs.find(|(_, theirs)| gives_up(other, &theirs.mount.target))
        {
            let storage = own.mount.name.clone();
            found.push((
                other.clone(),
                Error::StorageInUse { container: claim.name.clone(), storage },
            ));
        }
    }
    found
}

/// What a container is to a starting server that writes to the same storage. The likeliest rival is first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// It has the storage at a `VOLUME` too, and its image exposes the same port, or neither image has one.
    SameServer,
    /// One of the two has the storage at another path, as a server for a repair does, but both expose a port.
    ServerAtOtherPath,
    /// It has the storage at a `VOLUME`.
    Server,
    /// It has the storage at another path, as a backup job does.
    Helper,
}

impl Claim {
    /// `None` unless `other` writes to storage that this container has at a `VOLUME`, or that a server with its
    /// port has there.
    fn role_of(&self, other: &Self) -> Option<Role> {
        let has_same_port = self.exposed.iter().any(|it| other.exposed.contains(it));
        let data = common(&self.storage, &other.storage)
            .filter(|(own, theirs)| own.mount.is_data || has_same_port && theirs.mount.is_data);
        let is_server =
            data.map(|(own, theirs)| own.mount.is_data && theirs.mount.is_data).max()?;
        if !is_server {
            return Some(if has_same_port { Role::ServerAtOtherPath } else { Role::Helper });
        }
        let is_same = has_same_port || self.exposed == other.exposed;
        Some(if is_same { Role::SameServer } else { Role::Server })
    }
}

/// The ids of the containers whose IPC namespace `peer` may join: by their role, and then the oldest first.
///
/// A namespace with a task of one stack is closed to all others. So only a likely rival draws a container across
/// the border of a stack. A bystander that mounts the data of two stacks would shut out one of their servers.
fn hosts<'c>(claims: &'c BTreeMap<String, Claim>, peer: &IpcPeer, own: &Claim) -> Vec<&'c str> {
    let mut closed = BTreeSet::new();
    let mut has_stranger = BTreeSet::new();
    for claim in claims.values() {
        let Some(ipc) = &claim.ipc else { continue };
        if !peer.may_share_with(&ipc.peer) {
            closed.insert(ipc.namespace);
        }
        if ipc.peer.stack != peer.stack && own.role_of(claim).is_none() {
            has_stranger.insert(ipc.namespace);
        }
    }
    let mut found = Vec::new();
    for (id, claim) in claims {
        let Some(ipc) = &claim.ipc else { continue };
        let Some(role) = own.role_of(claim) else { continue };
        let has_no_stack = ipc.peer.stack.is_empty() || peer.stack.is_empty();
        let is_repair = role == Role::ServerAtOtherPath && has_no_stack;
        let is_near = is_repair || ipc.peer.stack == peer.stack;
        let is_worth_joining =
            role == Role::SameServer || is_near && !has_stranger.contains(&ipc.namespace);
        if is_worth_joining && !closed.contains(&ipc.namespace) {
            found.push((role, claim.number, id.as_str()));
        }
    }
    found.sort_unstable();
    found.into_iter().map(|(.., id)| id).collect()
}

fn file(dir: &Path, id: &str, kind: &str) -> PathBuf {
    dir.join(format!("{id}.{kind}"))
}

fn load(dir: &Path) -> io::Result<BTreeMap<String, Claim>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries?,
    };
    let mut claims = BTreeMap::new();
    for entry in entries {
        let path = entry?.path();
        let Some(id) = path.file_stem().and_then(|it| it.to_str()) else { continue };
        if path != file(dir, id, CLAIM) {
            continue;
        }
        // A run directory on a disk keeps files through a reboot, perhaps damaged, but no namespace.
        let is_mounted = |ipc: &Membership| {
            fs::metadata(file(dir, id, IPC)).is_ok_and(|it| it.ino() == ipc.namespace)
        };
        if let Ok(claim) = serde_json::from_slice::<Claim>(&fs::read(&path)?)
            && claim.ipc.as_ref().is_none_or(is_mounted)
        {
            claims.insert(id.to_owned(), claim);
        }
    }
    Ok(claims)
}

/// Gives a `peer` the namespace in the file `joined`, or else a new one, and writes the claim.
fn store(
    dir: &Path,
    id: &str,
    mut claim: Claim,
    peer: Option<IpcPeer>,
    joined: Option<&Path>,
) -> io::Result<Claim> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    if let Some(peer) = peer {
        let path = file(dir, id, IPC);
        remove(&path)?;
        File::create(&path)?;
        match joined {
            Some(namespace) => bind(namespace, &path)?,
            None => bind_new_namespace(&path)?,
        }
        claim.ipc = Some(Membership { namespace: fs::metadata(&path)?.ino(), peer });
    }
    let draft = &dir.join(".draft");
    let write = AtomicWrite { draft, mode: 0o600, durability: Durability::None };
    write.replace(&file(dir, id, CLAIM), &serde_json::to_vec(&claim)?)?;
    Ok(claim)
}

/// Uses a thread of its own, because the thread stays in the namespace.
fn bind_new_namespace(path: &Path) -> io::Result<()> {
    let work = || {
        unshare(CloneFlags::CLONE_NEWIPC)?;
        bind(Path::new("/proc/thread-self/ns/ipc"), path)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn bind(namespace: &Path, path: &Path) -> io::Result<()> {
    Ok(mount_bind(namespace, path)?)
}

fn remove(path: &Path) -> io::Result<()> {
    while unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok() {}
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::image_metadata::ImageMetadata;

    use super::super::ContainerConfig;
    use super::super::storage::MountOwner;
    use super::*;

    /// Words such as `stack=a deployer host-access`.
    fn peer(text: &str) -> IpcPeer {
        let stack = text.split(' ').find_map(|it| it.strip_prefix("stack=")).unwrap_or_default();
        IpcPeer {
            stack: stack.to_owned(),
            has_deployer: text.contains("deployer"),
            has_host_access: text.contains("host-access"),
        }
    }

    /// A folder that is mounted at `target`, in an image with `VOLUME /data`.
    fn storage(folder: &Path, target: &str) -> Vec<Storage> {
        let image = ImageMetadata::new(&["/data".to_owned()], &[], false);
        let owner = MountOwner { config: &ContainerConfig::default(), image: &image };
        Vec::from_iter(Storage::find(owner.volume("v", folder.to_owned(), "", target)))
    }

    fn claim(number: u64, storage: Vec<Storage>, namespace: u64, of: &str) -> Claim {
        let ipc = Some(Membership { namespace, peer: peer(of) });
        Claim { name: String::new(), number, storage, exposed: Vec::new(), ipc }
    }

    #[test]
    fn namespace_is_closed_if_any_member_must_stay_apart() {
        let dir = tempfile::tempdir().unwrap();
        for (new, member, expected) in [
            ("stack=a", "stack=a host-access", true),
            ("", "stack=a deployer", true),
            ("stack=a deployer", "stack=a deployer", true),
            ("stack=a", "stack=b", false),
            ("stack=a deployer", "host-access", false),
            ("host-access", "stack=a deployer", false),
        ] {
            let data = storage(dir.path(), "/data");
            // The member has joined the writer for other storage.
            let claims = BTreeMap::from([
                ("writer".to_owned(), claim(0, data.clone(), 7, "")),
                ("member".to_owned(), claim(1, Vec::new(), 7, member)),
            ]);

            let found = hosts(&claims, &peer(new), &claim(2, data, 0, new));

            assert_eq!(found == ["writer"], expected, "{new} beside {member}");
        }
    }

    #[test]
    fn same_server_is_joined_first_and_a_bystander_of_another_stack_never() {
        let dir = tempfile::tempdir().unwrap();
        let writer = |number, target, of, exposed: &[u16]| Claim {
            exposed: exposed.to_vec(),
            ..claim(number, storage(dir.path(), target), number, of)
        };
        let claims = BTreeMap::from([
            ("agent".to_owned(), writer(0, "/data", "stack=ops", &[])),
            ("backup".to_owned(), writer(1, "/source", "", &[])),
            ("browser".to_owned(), writer(2, "/data", "", &[80])),
            ("db".to_owned(), writer(3, "/data", "stack=shop", &[5432])),
            ("copy".to_owned(), writer(4, "/data", "", &[5432, 8008])),
        ]);

        let of_server = hosts(&claims, &peer(""), &writer(5, "/data", "", &[5432]));
        let of_repair = hosts(&claims, &peer(""), &writer(5, "/mnt", "", &[5432]));
        let of_helper = hosts(&claims, &peer(""), &writer(5, "/source", "", &[]));

        assert_eq!(of_server, ["db", "copy", "browser", "backup"]);
        assert_eq!(of_repair, ["db", "copy"]);
        assert_eq!(of_helper, [""; 0]);
    }

    #[test]
    fn container_without_a_stack_bridges_no_two_stacks() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let server = |dir: usize, of: &str| Claim {
            exposed: vec![5432],
            ..claim(1, storage(dirs[dir].path(), "/data"), 7, of)
        };
        // The plain container mounts both folders. The member has joined it for the second one.
        for (port, member, new, expected) in [
            (80, None, "stack=a", false),
            (80, None, "", true),
            (5432, None, "stack=a", true),
            (5432, Some("stack=b"), "", false),
            (5432, Some(""), "stack=a", false),
        ] {
            let both = dirs.iter().flat_map(|it| storage(it.path(), "/mnt")).collect();
            let plain = Claim { exposed: vec![port], ..claim(0, both, 7, "") };
            let mut claims = BTreeMap::from([("plain".to_owned(), plain)]);
            claims.extend(member.map(|of| ("member".to_owned(), server(1, of))));

            let found = hosts(&claims, &peer(new), &server(0, new));

            assert_eq!(found == ["plain"], expected, "{new:?} beside {port} and {member:?}");
        }
    }

    #[test]
    fn container_is_awaited_only_for_the_storage_that_it_gives_up() {
        let kept = tempfile::tempdir().unwrap();
        let dropped = tempfile::tempdir().unwrap();
        let both = [storage(kept.path(), "/kept"), storage(dropped.path(), "/dropped")].concat();
        let claims = BTreeMap::from([("old".to_owned(), claim(0, both.clone(), 7, ""))]);
        let gives_up = |_: &str, target: &str| target == "/dropped";

        assert!(leaving(&claims, "new", &storage(kept.path(), "/data"), &gives_up).is_empty());
        assert_eq!(leaving(&claims, "new", &both, &gives_up).len(), 1);
    }
}
