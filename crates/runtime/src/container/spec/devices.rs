//! Devices of the host that appear in a container, and the rules that let it use them.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use oci_spec::runtime::{
    LinuxDevice, LinuxDeviceBuilder, LinuxDeviceCgroup, LinuxDeviceCgroupBuilder, LinuxDeviceType,
};

use super::{bad, built};
use crate::Error;
use crate::container::{ContainerConfig, Device};

const DEV: &str = "/dev";
/// Entries of `/dev` that every container has of its own, as in Docker.
const OWN: [&str; 8] = ["console", "pts", "shm", "fd", "mqueue", ".lxc", ".lxd-mounts", ".udev"];
/// Most devices that one container gets.
const MAX_DEVICES: usize = 10_000;

/// Devices of a container.
#[derive(Default)]
pub(super) struct Devices {
    /// Nodes to make in the container.
    pub(super) nodes: Vec<LinuxDevice>,
    /// Rules of the device cgroup. The rule before them denies all devices.
    pub(super) rules: Vec<LinuxDeviceCgroup>,
}

/// Reads the devices from the host. A privileged container gets all of them.
pub(super) fn devices(config: &ContainerConfig) -> Result<Devices, Error> {
    let mut devices = Devices::default();
    if config.privileged && !config.without_host_devices {
        find(Path::new(DEV), Path::new(DEV), &mut devices.nodes)?;
        for device in config.devices.iter().filter(|it| it.source != it.target) {
            let mut renamed = Vec::new();
            find(device.source.as_ref(), device.target.as_ref(), &mut renamed)?;
            // As in Docker, the host's device keeps its path.
            renamed.retain(|new| devices.nodes.iter().all(|it| it.path() != new.path()));
            devices.nodes.extend(renamed);
        }
        let all = LinuxDeviceCgroupBuilder::default().allow(true).access("rwm");
        devices.rules.push(all.build().map_err(built)?);
        return Ok(devices);
    }
    for device in &config.devices {
        let first = devices.nodes.len();
        find(device.source.as_ref(), device.target.as_ref(), &mut devices.nodes)?;
        if devices.nodes.len() == first {
            return Err(bad("devices", format!("{} is not a device of this host", device.source)));
        }
        for node in &devices.nodes[first..] {
            devices.rules.push(rule(node, device)?);
        }
    }
    for text in &config.device_rules {
        let invalid = || bad("devices", format!("invalid device cgroup rule format: '{text}'"));
        devices.rules.push(written_rule(text).ok_or_else(invalid)?);
    }
    Ok(devices)
}

/// `TYPE MAJOR:MINOR ACCESS`, such as `c 188:* rwm`.
fn written_rule(text: &str) -> Option<LinuxDeviceCgroup> {
    let [kind, major, minor, access] = text.split([' ', ':']).collect::<Vec<_>>()[..] else {
        return None;
    };
    let kind = match kind {
        "a" => LinuxDeviceType::A,
        "b" => LinuxDeviceType::B,
        "c" => LinuxDeviceType::C,
        _ => return None,
    };
    let number = |text: &str| match text {
        "*" => Some(None),
        digits => digits.parse::<u32>().ok().map(|it| Some(i64::from(it))),
    };
    let is_access = (1..=3).contains(&access.len()) && access.chars().all(|it| "rwm".contains(it));
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(true).set_typ(Some(kind)).set_access(Some(access.to_owned()));
    rule.set_major(number(major)?).set_minor(number(minor)?);
    is_access.then_some(rule)
}

/// Adds the device `from` as `to`, or every device below it.
fn find(from: &Path, to: &Path, found: &mut Vec<LinuxDevice>) -> Result<(), Error> {
    let failed = |why| bad("devices", format!("{}: {why}", from.display()));
    let named = fs::metadata(from).map_err(failed)?;
    if !named.is_dir() {
        return add(to.to_owned(), &named, found);
    }
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(from.join(&folder)).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name();
            if from == Path::new(DEV) && OWN.iter().any(|own| *own == name) {
                continue;
            }
            // Skips symbolic links, and devices that were removed in the meantime.
            let Ok(metadata) = entry.metadata() else { continue };
            let inside = folder.join(name);
            if metadata.is_dir() {
                folders.push(inside)
            } else {
                add(to.join(inside), &metadata, found)?
            }
            if found.len() + folders.len() > MAX_DEVICES {
                return Err(bad(
                    "devices",
                    format!("more than {MAX_DEVICES} in {}", from.display()),
                ));
            }
        }
    }
    Ok(())
}

fn add(path: PathBuf, metadata: &fs::Metadata, to: &mut Vec<LinuxDevice>) -> Result<(), Error> {
    let kind = metadata.file_type();
    let typ = match () {
        () if kind.is_char_device() => LinuxDeviceType::C,
        () if kind.is_block_device() => LinuxDeviceType::B,
        () => return Ok(()),
    };
    let device = LinuxDeviceBuilder::default()
        .path(path)
        .typ(typ)
        .major(i64::from(rustix::fs::major(metadata.rdev())))
        .minor(i64::from(rustix::fs::minor(metadata.rdev())))
        .file_mode(metadata.mode() & 0o7777)
        .uid(metadata.uid())
        .gid(metadata.gid());
    to.push(device.build().map_err(built)?);
    Ok(())
}

fn rule(node: &LinuxDevice, device: &Device) -> Result<LinuxDeviceCgroup, Error> {
    let rule = LinuxDeviceCgroupBuilder::default()
        .allow(true)
        .typ(node.typ())
        .major(node.major())
        .minor(node.minor())
        .access(device.permissions.as_str());
    rule.build().map_err(built)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(source: &str) -> ContainerConfig {
        let device = Device {
            source: source.to_owned(),
            target: "/dev/x".to_owned(),
            permissions: "r".to_owned(),
        };
        ContainerConfig { devices: vec![device], ..ContainerConfig::default() }
    }

    #[test]
    fn a_device_appears_under_its_new_name_with_its_own_rule() {
        let found = devices(&device("/dev/null")).unwrap();

        assert_eq!(found.nodes[0].path(), Path::new("/dev/x"));
        let expected =
            serde_json::json!({"allow": true, "type": "c", "major": 1, "minor": 3, "access": "r"});
        assert_eq!(serde_json::to_value(&found.rules[0]).unwrap(), expected);
        for other in ["/nowhere", "/etc/passwd"] {
            assert!(devices(&device(other)).is_err(), "{other}");
        }
    }

    #[test]
    fn privileged_container_gets_a_device_under_another_name_too() {
        let config = ContainerConfig { privileged: true, ..device("/dev/null") };

        let found = devices(&config).unwrap();

        let renamed = found.nodes.iter().find(|it| it.path() == Path::new("/dev/x")).unwrap();
        assert_eq!((renamed.major(), renamed.minor()), (1, 3));
    }

    #[test]
    fn privileged_container_gets_host_devices_except_its_own() {
        let config = ContainerConfig { privileged: true, ..ContainerConfig::default() };

        let found = devices(&config).unwrap();

        let has = |path: &str| found.nodes.iter().any(|it| it.path() == Path::new(path));
        assert!(has("/dev/null") && !has("/dev/pts/ptmx") && !has("/dev/console"));
        assert_eq!(found.rules.len(), 1);
    }
}
