//! Writes the mounts of a container.

use swarm_types::spec::mount::{Consistency, Mount, MountKind, Propagation};
use swarm_types::text::grammar::{CONSISTENCIES, MOUNT_KINDS, PROPAGATIONS};

use super::names::Named;
use super::{File, own_labels, word_of};
use crate::model::{Bind, ServiceVolume, Tmpfs, Volume, VolumeOptions};

impl File<'_> {
    pub(super) fn volume(&mut self, mount: &Mount) -> ServiceVolume {
        let source = match mount.kind {
            MountKind::Volume if !mount.source.is_empty() => self.declared(mount),
            _ => mount.source.clone(),
        };
        let consistency = match mount.consistency {
            Consistency::Default => String::new(),
            other => word_of(&other, &CONSISTENCIES),
        };
        let bind = mount.bind.as_ref().map(|it| Bind {
            propagation: match it.propagation {
                Propagation::RPrivate => String::new(),
                other => word_of(&other, &PROPAGATIONS),
            },
            create_host_path: it.create_mountpoint,
        });
        let volume = mount.volume.as_ref();
        let volume =
            volume.map(|it| VolumeOptions { nocopy: it.no_copy, subpath: it.subpath.clone() });
        let tmpfs = mount.tmpfs.as_ref().map(|it| Tmpfs { size: it.size_bytes, mode: it.mode });
        ServiceVolume {
            r#type: word_of(&mount.kind, &MOUNT_KINDS),
            source,
            target: mount.target.clone(),
            read_only: mount.read_only,
            consistency,
            bind: bind.filter(|it| *it != Bind::default()),
            volume: volume.filter(|it| *it != VolumeOptions::default()),
            tmpfs: tmpfs.filter(|it| *it != Tmpfs::default()),
        }
    }

    /// Declares the volume of a mount; returns its key.
    fn declared(&mut self, mount: &Mount) -> String {
        let Named { key, name, external } = self.volumes.named(&mount.source);
        let options = if external { None } else { mount.volume.clone() };
        let options = options.unwrap_or_default();
        let driver = options.driver.unwrap_or_default();
        let volume = Volume {
            name,
            external,
            driver: driver.name,
            driver_opts: driver.options,
            labels: own_labels(&options.labels),
            ..Volume::default()
        };
        self.config.volumes.insert(key.clone(), volume);
        key
    }
}
