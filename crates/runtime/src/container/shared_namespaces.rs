//! Lets a container share the network, the process ids or the shared memory of another one.
//!
//! A mount cannot be bound from another container. So a container that others may join has its `/dev/shm`
//! on the host, from each start until its task is deleted.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use containerd_client::services::v1::Container;
use futures::future::BoxFuture;
use oci_spec::runtime::{LinuxNamespaceType, Mount, Spec};
use serde::{Deserialize, Serialize};

use super::spec::has_ipc_sysctl;
use super::{ContainerConfig, IpcPeer, RecordExtension, Status, list};
use crate::{Error, File, Network, Runtime};
use swarm_storage::volumes::options;

const SHM: &str = "/dev/shm";

/// How a container takes part in an IPC namespace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Ipc {
    /// The container whose namespace it joins.
    of: Option<String>,
    is_shareable: bool,
    /// Options of the tmpfs on the host that is its `/dev/shm`.
    tmpfs: Option<String>,
}

/// The network of a container, for another container that joins it.
#[derive(Clone, Debug)]
pub struct SharedNetwork {
    /// Its namespace.
    pub network: Network,
    /// `None` if it has the name of the host.
    pub hostname: Option<String>,
    /// Its mounts directly in `/etc`.
    pub files: Vec<File>,
}

impl Runtime {
    /// The network with which a container was created.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no container with this id.
    pub fn network_of<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<SharedNetwork, Error>> {
        Box::pin(async move {
            let spec = list::spec(&self.container(id).await?)?;
            let linux = spec.linux().as_ref();
            let mut all = linux.and_then(|it| it.namespaces().as_ref()).into_iter().flatten();
            let network = match all.find(|it| it.typ() == LinuxNamespaceType::Network) {
                Some(namespace) => Network::Netns(namespace.path().clone().unwrap_or_default()),
                None => Network::Host,
            };
            let file = |mount: &Mount| {
                let target = mount.destination().to_str()?.to_owned();
                if mount.destination().parent() != Some(Path::new("/etc")) {
                    return None;
                }
                mount.source().clone().map(|source| File { source, target })
            };
            let files = spec.mounts().iter().flatten().filter_map(file).collect();
            let hostname = spec.hostname().clone().filter(|name| !name.is_empty());
            Ok(SharedNetwork { network, hostname, files })
        })
    }

    /// The user of a container's first process, as `UID:GID`. Many images start as root and then switch. Without
    /// a process, it is the user with which the container was created.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no container with this id.
    pub fn user_of<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            if let Status::Running { pid } | Status::Paused { pid } = self.status(id).await?
                && let Some(user) = effective_user(pid)
            {
                return Ok(user);
            }
            let spec = list::spec(&self.container(id).await?)?;
            let user = spec.process().as_ref().map(|it| it.user().clone()).unwrap_or_default();
            Ok(format!("{}:{}", user.uid(), user.gid()))
        })
    }

    /// Moves the `/dev/shm` in the spec of a shareable container to the host.
    pub(super) fn plan_ipc(&self, config: &ContainerConfig, spec: &mut Spec) -> Ipc {
        let mut tmpfs = None;
        if config.shareable_ipc
            && let Some(mount) = own_shm(spec)
        {
            tmpfs = Some(mount.options().clone().unwrap_or_default().join(","));
            bind(mount, self.shm_path(&config.id));
        }
        let is_shareable = config.shareable_ipc || config.host_ipc;
        Ipc { of: config.ipc_of.clone(), is_shareable, tmpfs }
    }

    /// Points the spec at the namespace that [`super::claims`] provides at each start, unless the container has
    /// IPC settings of its own. Its `/dev/shm` stays private.
    pub(super) fn plan_ipc_peer(
        &self,
        config: &ContainerConfig,
        spec: &mut Spec,
    ) -> Option<IpcPeer> {
        let has_mode = config.host_ipc || config.shareable_ipc || config.ipc_of.is_some();
        // Another shim may run the container on a kernel of its own.
        if has_mode || has_ipc_sysctl(config) || config.shim.is_some() {
            return None;
        }
        let peer = config.ipc_peer.clone()?;
        join(spec, LinuxNamespaceType::Ipc, self.ipc_path(&config.id));
        Some(peer)
    }

    /// Points the container's next process at the namespaces that it shares. Each start of their owner
    /// makes new ones.
    pub(super) async fn share_namespaces(
        &self,
        record: &Container,
        extension: &RecordExtension,
    ) -> Result<(), Error> {
        if let Some(tmpfs) = extension.ipc.tmpfs.clone() {
            let place = self.shm_path(&record.id);
            let work =
                move |_: &Path| mount_shm(&place, tmpfs).map_err(Error::io("mount /dev/shm"));
            self.on_disk("mount /dev/shm", work).await?;
        }
        if extension.pid_of.is_none() && extension.ipc.of.is_none() {
            return Ok(());
        }
        let mut spec = list::spec(record)?;
        if let Some(other) = &extension.pid_of {
            let pid = self.pid_of_owner("pid", other).await?;
            join(&mut spec, LinuxNamespaceType::Pid, format!("/proc/{pid}/ns/pid").into());
        }
        if let Some(other) = &extension.ipc.of {
            self.join_ipc(&mut spec, other).await?;
        }
        self.store_spec(record, &spec).await
    }

    async fn join_ipc(&self, spec: &mut Spec, other: &str) -> Result<(), Error> {
        let pid = self.pid_of_owner("ipc", other).await?;
        let owner = self.container(other).await?;
        if !list::extension(&owner).ipc.is_shareable {
            let why = "non-shareable IPC: create the other container with --ipc shareable";
            return Err(Error::BadConfig { field: "ipc", why: why.to_owned() });
        }
        join(spec, LinuxNamespaceType::Ipc, format!("/proc/{pid}/ns/ipc").into());
        let mounts = list::spec(&owner)?.mounts().clone().unwrap_or_default();
        let theirs = mounts.iter().find(|it| it.destination() == Path::new(SHM));
        if let Some((own, source)) = own_shm(spec).zip(theirs.and_then(|it| it.source().clone())) {
            bind(own, source);
        }
        Ok(())
    }

    async fn pid_of_owner(&self, field: &'static str, other: &str) -> Result<u32, Error> {
        match self.status(other).await {
            Ok(Status::Running { pid } | Status::Paused { pid }) => Ok(pid),
            Ok(_) | Err(Error::NotFound { .. }) => {
                let kind = field.to_uppercase();
                let why = format!(
                    "the container whose {kind} namespace it shares is not running: start that one first"
                );
                Err(Error::BadConfig { field, why })
            }
            Err(failure) => Err(failure),
        }
    }

    /// Removes a container's `/dev/shm` from the host. Containers that have joined it keep its files.
    pub(super) async fn unmount_shm(&self, id: &str) -> Result<(), Error> {
        let place = self.shm_path(id);
        if !place.exists() {
            return Ok(());
        }
        let work = move |_: &Path| {
            let removed = fs::canonicalize(&place)
                .and_then(|place| options::unmount(&place))
                .and_then(|()| fs::remove_dir(&place));
            match removed {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.map_err(Error::io("unmount /dev/shm")),
            }
        };
        self.on_disk("unmount /dev/shm", work).await
    }

    fn shm_path(&self, id: &str) -> PathBuf {
        self.options.exec_dir.with_file_name("shm").join(id)
    }
}

/// The mount at `/dev/shm`, unless that is a bind.
fn own_shm(spec: &mut Spec) -> Option<&mut Mount> {
    let mut mounts = spec.mounts_mut().iter_mut().flatten();
    mounts.find(|it| it.destination() == Path::new(SHM) && it.typ().as_deref() == Some("tmpfs"))
}

fn bind(mount: &mut Mount, source: PathBuf) {
    mount.set_typ(Some("bind".to_owned()));
    mount.set_source(Some(source));
    mount.set_options(Some(vec!["rbind".to_owned(), "rprivate".to_owned()]));
}

fn join(spec: &mut Spec, kind: LinuxNamespaceType, path: PathBuf) {
    let all = spec.linux_mut().as_mut().and_then(|linux| linux.namespaces_mut().as_mut());
    if let Some(namespace) = all.into_iter().flatten().find(|it| it.typ() == kind) {
        namespace.set_path(Some(path));
    }
}

fn mount_shm(place: &Path, tmpfs: String) -> io::Result<()> {
    let wanted = [("type", "tmpfs".to_owned()), ("device", "shm".to_owned()), ("o", tmpfs)];
    let wanted = BTreeMap::from(wanted.map(|(key, value)| (key.to_owned(), value)));
    let Some(tmpfs) = options::mount_spec(&wanted).map_err(io::Error::other)? else {
        return Ok(());
    };
    fs::create_dir_all(place)?;
    // Every user may write to the tmpfs, but only containers may reach it.
    if let Some(parent) = place.parent() {
        fs::set_permissions(parent, fs::Permissions::from_mode(0o700))?;
    }
    options::mount(&tmpfs, &fs::canonicalize(place)?)
}

/// `None` if the process has ended. proc_pid_status(5) lists the real id first, then the effective one.
fn effective_user(pid: u32) -> Option<String> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let id = |key| status.lines().find_map(|it| it.strip_prefix(key)?.split_whitespace().nth(1));
    Some(format!("{}:{}", id("Uid:")?, id("Gid:")?))
}
