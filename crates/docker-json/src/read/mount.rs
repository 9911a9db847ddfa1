//! Mounts of a container.

use swarm_types::spec::mount::{
    BindOptions, Consistency, Mount, MountKind, Propagation, TmpfsOptions, VolumeOptions,
};

use super::ReadError;
use super::service::word;
use crate::schema::mount as docker;
use crate::view::json::words;

/// `path` is the field that lists the mounts.
pub(super) fn mount(spec: &docker::Mount, path: &str) -> Result<Mount, ReadError> {
    let kinds = [
        MountKind::Bind,
        MountKind::Volume,
        MountKind::Tmpfs,
        MountKind::NamedPipe,
        MountKind::Cluster,
        MountKind::Image,
    ];
    let consistencies = [Consistency::Full, Consistency::Cached, Consistency::Delegated];
    let consistency = match spec.consistency.as_str() {
        "default" => Consistency::Default,
        other => word(path, "Consistency", other, &consistencies, words::consistency)?,
    };
    Ok(Mount {
        kind: word(path, "Type", &spec.kind, &kinds, words::mount_kind)?,
        source: spec.source.clone(),
        target: spec.target.clone(),
        read_only: spec.read_only,
        consistency,
        bind: spec.bind_options.as_ref().map(|it| bind(it, path)).transpose()?,
        volume: spec.volume_options.clone().map(volume),
        image_subpath: spec.image_options.clone().unwrap_or_default().subpath,
        tmpfs: spec.tmpfs_options.clone().map(tmpfs),
    })
}

fn bind(spec: &docker::BindOptions, path: &str) -> Result<BindOptions, ReadError> {
    let all = [
        Propagation::RPrivate,
        Propagation::Private,
        Propagation::RShared,
        Propagation::Shared,
        Propagation::RSlave,
        Propagation::Slave,
    ];
    let key = "BindOptions.Propagation";
    Ok(BindOptions {
        propagation: word(path, key, &spec.propagation, &all, Propagation::name)?,
        non_recursive: spec.non_recursive,
        create_mountpoint: spec.create_mountpoint,
        read_only_non_recursive: spec.read_only_non_recursive,
        read_only_force_recursive: spec.read_only_force_recursive,
    })
}

fn volume(spec: docker::VolumeOptions) -> VolumeOptions {
    let driver = spec.driver_config.map(Into::into);
    VolumeOptions {
        no_copy: spec.no_copy,
        labels: spec.labels,
        subpath: spec.subpath,
        driver,
        fields: Box::default(),
    }
}

fn tmpfs(spec: docker::TmpfsOptions) -> TmpfsOptions {
    TmpfsOptions { size_bytes: spec.size_bytes, mode: spec.mode, options: spec.options }
}
