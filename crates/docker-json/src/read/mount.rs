//! Mounts of a container.

use swarm_types::spec::mount::{
    BindOptions, Consistency, Mount, MountKind, Propagation, TmpfsOptions, VolumeOptions,
};

use super::{Object, ReadError, driver};
use crate::view::json::words;

pub(super) fn mount(spec: &Object<'_>) -> Result<Mount, ReadError> {
    let kinds = [
        MountKind::Bind,
        MountKind::Volume,
        MountKind::Tmpfs,
        MountKind::NamedPipe,
        MountKind::Cluster,
        MountKind::Image,
    ];
    let consistencies = [Consistency::Full, Consistency::Cached, Consistency::Delegated];
    let consistency = match spec.text("Consistency")?.as_str() {
        "default" => None,
        _ => spec.word("Consistency", &consistencies, words::consistency)?,
    };
    Ok(Mount {
        kind: spec.word("Type", &kinds, words::mount_kind)?.unwrap_or_default(),
        source: spec.text("Source")?,
        target: spec.text("Target")?,
        read_only: spec.flag("ReadOnly")?,
        consistency: consistency.unwrap_or_default(),
        bind: spec.some_object("BindOptions")?.as_ref().map(bind).transpose()?,
        volume: spec.some_object("VolumeOptions")?.as_ref().map(volume).transpose()?,
        image_subpath: spec.object("ImageOptions")?.text("Subpath")?,
        tmpfs: spec.some_object("TmpfsOptions")?.as_ref().map(tmpfs).transpose()?,
    })
}

fn bind(spec: &Object<'_>) -> Result<BindOptions, ReadError> {
    let all = [
        Propagation::RPrivate,
        Propagation::Private,
        Propagation::RShared,
        Propagation::Shared,
        Propagation::RSlave,
        Propagation::Slave,
    ];
    Ok(BindOptions {
        propagation: spec.word("Propagation", &all, words::propagation)?.unwrap_or_default(),
        non_recursive: spec.flag("NonRecursive")?,
        create_mountpoint: spec.flag("CreateMountpoint")?,
        read_only_non_recursive: spec.flag("ReadOnlyNonRecursive")?,
        read_only_force_recursive: spec.flag("ReadOnlyForceRecursive")?,
    })
}

fn volume(spec: &Object<'_>) -> Result<VolumeOptions, ReadError> {
    Ok(VolumeOptions {
        no_copy: spec.flag("NoCopy")?,
        labels: spec.map("Labels")?,
        subpath: spec.text("Subpath")?,
        driver: driver(spec, "DriverConfig")?,
    })
}

fn tmpfs(spec: &Object<'_>) -> Result<TmpfsOptions, ReadError> {
    Ok(TmpfsOptions {
        size_bytes: spec.integer("SizeBytes")?,
        mode: spec.integer("Mode")?,
        options: spec.text_lists("Options")?,
    })
}
