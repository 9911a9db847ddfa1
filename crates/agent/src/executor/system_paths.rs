//! Leaves out the mounts of system files that this host lacks, such as `/etc/timezone`.
//!
//! Docker creates a folder for each missing source. That breaks the host's own programs, and the container
//! then fails if its image has a file at the target.

use std::path::Path;

use swarm_runtime::{ContainerConfig, Mount};
use swarm_types::Task;
use swarm_types::fault::TaskWarning;
use swarm_types::isolation::TIME_ZONE_FILES;
use swarm_types::object::folder::{HostFolder, is_system_path};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::{self, MountKind, clean_target};

/// Containers exchange sockets and certificates in these folders, so a reader may start before its writer has
/// created the folder. The runtime also stands in for the paths of a Docker Engine there.
const EXCHANGED: [&str; 4] = ["/run", "/var/run", "/var/lib/docker", "/etc/letsencrypt"];
/// Like the time zone, these are files, which users often mount without `:ro`.
const FILES: [&str; 3] = ["/etc/machine-id", "/etc/os-release", "/etc/resolv.conf"];

/// Removes those mounts from `config`, and returns a warning for each.
pub(super) fn skip_missing(task: &Task, config: &mut ContainerConfig) -> Vec<TaskWarning> {
    let mut warnings = Vec::new();
    for missing in task.spec().container().into_iter().flat_map(missing) {
        config
            .mounts
            .retain(|it| !matches!(it, Mount::Bind { target, .. } if *target == missing.target));
        warnings.push(TaskWarning::SystemPathMissing { path: missing.source.clone() });
    }
    warnings
}

/// The mounts that a container doesn't get on this host.
pub(crate) fn missing(spec: &ContainerSpec) -> impl Iterator<Item = &mount::Mount> {
    spec.mounts
        .iter()
        .filter(|it| is_optional(it) && matches!(Path::new(&it.source).try_exists(), Ok(false)))
}

fn is_optional(mount: &mount::Mount) -> bool {
    // Without this option, the user has asked for an error.
    let would_be_created = mount.bind.as_ref().is_some_and(|it| it.create_mountpoint);
    if mount.kind != MountKind::Bind || !would_be_created || mount.source.contains("{{") {
        return false;
    }
    let Some(source) = clean_target(&mount.source) else { return false };
    if !is_system_path(&source) || EXCHANGED.iter().any(|it| Path::new(&source).starts_with(it)) {
        return false;
    }
    // Another service of a project in `/usr/src` or the like may fill `./conf`.
    if HostFolder::of(&mount::Mount { read_only: false, ..mount.clone() }).is_some() {
        return false;
    }
    // A writable folder gets data, which would be lost without its mount.
    mount.read_only || TIME_ZONE_FILES.iter().chain(&FILES).any(|it| *it == source.as_str())
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::mount::BindOptions;

    use super::*;

    #[test]
    fn only_system_files_that_a_container_reads_are_optional() {
        let bind = |source: &str, read_only| mount::Mount {
            kind: MountKind::Bind,
            source: source.into(),
            target: source.into(),
            read_only,
            bind: Some(BindOptions { create_mountpoint: true, ..BindOptions::default() }),
            ..mount::Mount::default()
        };
        for (mount, expected) in [
            (bind("/etc/timezone", true), true),
            (bind("/etc/timezone", false), true),
            (bind("/lib/modules/", true), true),
            (mount::Mount { bind: None, ..bind("/etc/timezone", true) }, false),
            (bind("/etc/machine-id", false), true),
            (bind("/etc/app", false), false),
            (bind("/etc/letsencrypt", true), false),
            (mount::Mount { target: "/conf".into(), ..bind("/usr/src/shop/conf", true) }, false),
            (bind("/var/run/docker.sock", true), false),
            (bind("/srv/media", true), false),
        ] {
            assert_eq!(is_optional(&mount), expected, "{mount:?}");
        }
    }
}
