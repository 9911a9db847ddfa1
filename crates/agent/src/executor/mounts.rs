//! The mounts of a task, with its placeholders filled in. Pure.

use std::collections::BTreeMap;

use swarm_runtime::Mount;
use swarm_types::object::volume::TaskVolume;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::{self, MountKind, TmpfsOptions};

use super::ExecError;
use super::template::Placeholders;

const SHARED_MEMORY: &str = "/dev/shm";

/// Every mount of the container.
pub(super) fn of(
    spec: &ContainerSpec,
    volumes: &[TaskVolume],
    fill: &Placeholders,
) -> Result<Vec<Mount>, ExecError> {
    let mut mounts: Vec<Mount> =
        spec.mounts.iter().map(|mount| one(mount, volumes, fill)).collect::<Result<_, _>>()?;
    let is_mounted = spec.mounts.iter().any(|mount| mount.target == SHARED_MEMORY);
    if spec.shm_size_bytes > 0 && !is_mounted {
        let options = TmpfsOptions { size_bytes: spec.shm_size_bytes, ..TmpfsOptions::default() };
        let target = SHARED_MEMORY.to_owned();
        mounts.push(Mount::Tmpfs { target, read_only: false, options });
    }
    Ok(mounts)
}

/// Makes a bind fail if its source is missing. An empty folder would hide that the data is gone.
pub(super) fn require_sources(mounts: &mut [Mount]) {
    for mount in mounts {
        if let Mount::Bind { options, .. } = mount {
            options.create_mountpoint = false;
        }
    }
}

fn one(
    mount: &mount::Mount,
    volumes: &[TaskVolume],
    fill: &Placeholders,
) -> Result<Mount, ExecError> {
    let field = "Mounts";
    let source = fill.fill(field, &mount.source)?;
    let target = fill.fill(field, &mount.target)?;
    let read_only = mount.read_only;
    Ok(match mount.kind {
        MountKind::Bind => {
            let options = mount.bind.clone().unwrap_or_default();
            Mount::Bind { source: source.into(), target, read_only, options }
        }
        MountKind::Volume => {
            let options = mount.volume.clone().unwrap_or_default();
            let driver = options.driver.unwrap_or_default();
            // The managers name the anonymous volumes that outlive their tasks.
            let tracked = volumes.iter().find(|it| it.mount.target == mount.target);
            Mount::Volume {
                name: tracked.map_or(source, |it| it.mount.name.clone()),
                target,
                read_only,
                no_copy: options.no_copy,
                subpath: options.subpath,
                driver: driver.name,
                labels: values(&options.labels, fill)?,
                options: values(&driver.options, fill)?,
            }
        }
        MountKind::Tmpfs => {
            Mount::Tmpfs { target, read_only, options: mount.tmpfs.clone().unwrap_or_default() }
        }
        MountKind::NamedPipe | MountKind::Cluster | MountKind::Image => {
            return Err(ExecError::Unsupported { field: "TaskTemplate.ContainerSpec.Mounts.Type" });
        }
    })
}

fn values(
    map: &BTreeMap<String, String>,
    fill: &Placeholders,
) -> Result<BTreeMap<String, String>, ExecError> {
    let filled = map.iter().map(|(key, value)| Ok((key.clone(), fill.fill("Mounts", value)?)));
    filled.collect()
}
