//! Makes a container: root file system, specification, record.

use std::path::{Path, PathBuf};

use containerd_client::services::v1::container::Runtime as Shim;
use containerd_client::services::v1::snapshots::{MountsRequest, PrepareSnapshotRequest};
use containerd_client::services::v1::{Container, CreateContainerRequest};
use containerd_client::types::Mount;
use futures::future::BoxFuture;
use prost::Message;

use super::prepare_mounts::{self, Plan};
use super::spec::{self, HostFeatures, Parts};
use super::storage::MountOwner;
use super::{ContainerConfig, EXTENSION_KEY, IMAGE, NAME, RecordExtension, user};
use crate::content::Labels;
use crate::error::Tolerate;
use crate::image::Unpacked;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime, Signal};
use swarm_storage::volumes::Held;

const SPEC: &str = "types.containerd.io/opencontainers/runtime-spec/1/Spec";
pub(super) const SHIM: &str = "io.containerd.runc.v2";

/// Options of containerd's runc shim, as far as we set them.
#[derive(Clone, PartialEq, Eq, Message)]
struct RuncOptions {
    #[prost(string, tag = "7")]
    root: String,
}

impl Runtime {
    /// Creates a container without starting it. Does not change an existing container with this id.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`] and [`Error::BadConfig`].
    pub fn create<'a>(&'a self, config: &'a ContainerConfig) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            check_id(&config.id)?;
            if self.is_made(&config.id).await? {
                return Ok(());
            }
            self.resize_ballasts(swarm_disk::Ballast::fill).await;
            crate::apparmor::load_if_missing().await;
            let image = self.unpacked(&config.image).await?;
            let mut plan = prepare_mounts::plan(config, image.config(), &self.options)?;
            let points = self.mount_points(&config.id, &config.files, &plan.mounts).await?;
            let (mount_points, _points_held) = points;
            plan.mount_points = mount_points;
            let rootfs = self.prepare(&config.id, &image).await?;
            let supplied = self.supplied(config, &image, &plan, &rootfs).await;
            if supplied.is_err() {
                self.remove_snapshot(&config.id).await?;
                let extension = RecordExtension {
                    volumes: plan.stored_volumes(),
                    ..RecordExtension::default()
                };
                self.release_volumes(&config.id, Some(&extension)).await?;
            }
            // Held until the container's record lists the volumes as in use.
            let (record, _held) = supplied?;
            let request = CreateContainerRequest { container: Some(record) };
            let created =
                rpc("create container", RPC_TIMEOUT, self.link.containers().create(request)).await;
            created.or_present()?;
            // containerd's garbage collector may have removed the snapshot before the record was created.
            if self.mounts(&config.id).await?.is_none() {
                self.prepare(&config.id, &image).await?;
            }
            Ok(())
        })
    }

    /// Prepares everything except the root file system. Returns the record without storing it.
    async fn supplied(
        &self,
        config: &ContainerConfig,
        image: &Unpacked,
        plan: &Plan,
        rootfs: &[Mount],
    ) -> Result<(Container, Option<Held>), Error> {
        let record = self.record_of(config, image, plan, rootfs)?;
        let held = self.prepare_mounts(config, plan, rootfs).await?;
        self.prepare_logs(config, image)?;
        Ok((record, held))
    }

    /// Whether the container has its record and its root file system. Its image may have been
    /// removed since.
    async fn is_made(&self, id: &str) -> Result<bool, Error> {
        match self.container(id).await {
            Ok(_) => Ok(self.mounts(id).await?.is_some()),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// The container's own root file system, on top of the image.
    async fn prepare(&self, id: &str, image: &Unpacked) -> Result<Vec<Mount>, Error> {
        let request = PrepareSnapshotRequest {
            snapshotter: self.options.snapshotter.clone(),
            key: id.into(),
            parent: image.top.clone(),
            labels: Labels::new(),
        };
        let prepared = self.link.prepare_snapshot(request).await;
        let missing = || self.lost(image);
        match prepared.or_present() {
            Ok(Some(prepared)) => Ok(prepared.mounts),
            Ok(None) => self.mounts(id).await?.ok_or_else(missing),
            Err(refused) => Err(refused).or_absent()?.ok_or_else(missing),
        }
    }

    /// How to mount the root file system; `None` when there is none.
    pub(crate) async fn mounts(&self, id: &str) -> Result<Option<Vec<Mount>>, Error> {
        let snapshotter = self.options.snapshotter.clone();
        let key = id.to_owned();
        let request = MountsRequest { snapshotter, key };
        let found = rpc("get mounts", RPC_TIMEOUT, self.link.snapshots().mounts(request)).await;
        Ok(found.or_absent()?.map(|found| found.mounts))
    }

    fn record_of(
        &self,
        config: &ContainerConfig,
        image: &Unpacked,
        plan: &Plan,
        rootfs: &[Mount],
    ) -> Result<Container, Error> {
        let process = image.config();
        let wanted = if config.user.is_empty() { &process.user } else { &config.user };
        let identity = user::resolve(wanted, &config.groups, rootfs)?;
        let mut spec = spec::build(&Parts {
            config,
            image: process,
            identity: &identity,
            cgroup: &self.cgroup(&config.id),
            init: &self.options.init,
            mounts: &plan.mounts,
            host: &HostFeatures::read(spec::root_propagation(&plan.mounts).is_some()),
        })?;
        crate::cdi::add_devices(&mut spec, config, &self.options.cdi_dirs)?;
        let owner = MountOwner { config, image: &process.metadata() };
        let writable = plan.writable(&owner, &self.options.volume_dir);
        let ipc_peer =
            if writable.is_empty() { None } else { self.plan_ipc_peer(config, &mut spec) };
        let extension = RecordExtension {
            name: config.name.clone(),
            stack: config.stack.clone(),
            labels: config.labels.clone(),
            stop_signal: stop_signal(config, &process.stop_signal)?.number().to_string(),
            tty: config.tty,
            volumes: plan.stored_volumes(),
            binds: plan.bind_sources(),
            mount_points: plan.mount_points.clone(),
            sockets: plan.sockets.clone(),
            pid_of: config.pid_of.clone(),
            ipc: self.plan_ipc(config, &mut spec),
            writable,
            exposed: owner.image.ports.clone(),
            ipc_peer,
        };
        let any = |type_url: &str, value| prost_types::Any { type_url: type_url.into(), value };
        let encoded =
            |why: serde_json::Error| Error::BadConfig { field: "spec", why: why.to_string() };
        let extension = any(EXTENSION_KEY, serde_json::to_vec(&extension).map_err(encoded)?);
        let spec = any(SPEC, serde_json::to_vec(&spec).map_err(encoded)?);
        Ok(Container {
            id: config.id.clone(),
            labels: [(NAME.into(), config.name.clone()), (IMAGE.into(), image.digest.clone())]
                .into(),
            image: image.name.clone(),
            runtime: Some(match &config.shim {
                Some(name) => Shim { name: name.clone(), options: None },
                None => Shim { name: SHIM.into(), options: self.shim_options() },
            }),
            spec: Some(spec),
            snapshotter: self.options.snapshotter.clone(),
            snapshot_key: config.id.clone(),
            extensions: [(EXTENSION_KEY.to_owned(), extension)].into(),
            ..Container::default()
        })
    }

    /// The container's cgroup path, absolute within each hierarchy.
    pub(crate) fn cgroup(&self, id: &str) -> PathBuf {
        Path::new(&self.options.cgroup_parent).join(id)
    }

    fn shim_options(&self) -> Option<prost_types::Any> {
        let root = self.options.runc_root.as_ref()?.to_string_lossy().into_owned();
        let value = RuncOptions { root }.encode_to_vec();
        Some(prost_types::Any { type_url: "containerd.runc.v1.Options".into(), value })
    }
}

/// Ids become names of directories, cgroups and log files.
pub(crate) fn check_id(id: &str) -> Result<(), Error> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    let begins_well = id.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
    if begins_well && id.len() <= 76 && id.bytes().all(allowed) {
        return Ok(());
    }
    let why =
        "must be 1 to 76 letters, digits, `_`, `.` or `-`, beginning with one of the first two";
    Err(Error::BadConfig { field: "id", why: why.into() })
}

fn stop_signal(config: &ContainerConfig, image: &str) -> Result<Signal, Error> {
    match config.stop_signal {
        Some(signal) => Ok(signal),
        None if image.is_empty() => Ok(Signal::TERM),
        None => image.parse().map_err(|unknown: crate::UnknownSignal| Error::BadConfig {
            field: "stop_signal",
            why: format!("of the image: {unknown}"),
        }),
    }
}
