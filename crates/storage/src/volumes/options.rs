//! Parses a volume's options as Docker's `local` driver does.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::read_to_string;
use std::io;
use std::net::ToSocketAddrs;
use std::path::Path;

use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount_change, mount_remount};
use swarm_disk::mountinfo;

/// File system to mount.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountSpec {
    kind: String,
    device: String,
    flags: MountFlags,
    propagation: MountPropagationFlags,
    /// Options that are passed to the file system.
    data: String,
}

/// Refuses what [`mount_spec`] could not read.
pub(super) fn check(options: &BTreeMap<String, String>) -> Result<(), String> {
    mount_spec(options).map(drop)
}

/// `None` for a volume that is a plain directory.
///
/// # Errors
///
/// The option that is invalid.
pub fn mount_spec(options: &BTreeMap<String, String>) -> Result<Option<MountSpec>, String> {
    for key in options.keys() {
        match key.as_str() {
            "type" | "device" | "o" => {}
            "size" => return Err("size needs quotas; mount a file system of that size".into()),
            other => return Err(format!("invalid option: {other:?}")),
        }
    }
    if options.is_empty() {
        return Ok(None);
    }
    let needed = |key: &str| {
        let value = options.get(key).filter(|value| !value.is_empty());
        value.cloned().ok_or_else(|| format!("missing required option: {key:?}"))
    };
    let kind = needed("type")?;
    let device = needed("device")?;
    if [&kind, &device].iter().any(|text| text.contains('\0')) {
        return Err("an option contains a NUL byte".into());
    }
    let mut mount_spec = MountSpec {
        kind,
        device,
        flags: MountFlags::empty(),
        propagation: MountPropagationFlags::empty(),
        data: String::new(),
    };
    let words = options.get("o").map(String::as_str).unwrap_or_default();
    for word in words.split(',').filter(|word| !word.is_empty()) {
        mount_spec.take(word);
    }
    Ok(Some(mount_spec))
}

/// Whether the volume is a directory that its user prepared.
#[must_use]
pub fn is_bind(options: &BTreeMap<String, String>) -> bool {
    let mount_spec = mount_spec(options).ok().flatten();
    mount_spec.is_some_and(|mount_spec| mount_spec.flags.contains(MountFlags::BIND))
}

impl MountSpec {
    fn take(&mut self, word: &str) {
        if let Some((_, flag, set)) = FLAGS.iter().find(|(name, ..)| *name == word) {
            self.flags.set(*flag, *set == Set::On);
        } else if let Some((_, flags)) = PROPAGATION.iter().find(|(name, _)| *name == word) {
            self.propagation = *flags;
        } else if word != "defaults" {
            let comma = if self.data.is_empty() { "" } else { "," };
            self.data = format!("{}{comma}{word}", self.data);
        }
    }
}

/// Whether a word sets a flag or takes it away.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Set {
    On,
    Off,
}

const FLAGS: [(&str, MountFlags, Set); 23] = [
    ("async", MountFlags::SYNCHRONOUS, Set::Off),
    ("atime", MountFlags::NOATIME, Set::Off),
    ("bind", MountFlags::BIND, Set::On),
    ("dev", MountFlags::NODEV, Set::Off),
    ("diratime", MountFlags::NODIRATIME, Set::Off),
    ("dirsync", MountFlags::DIRSYNC, Set::On),
    ("exec", MountFlags::NOEXEC, Set::Off),
    ("mand", MountFlags::PERMIT_MANDATORY_FILE_LOCKING, Set::On),
    ("noatime", MountFlags::NOATIME, Set::On),
    ("nodev", MountFlags::NODEV, Set::On),
    ("nodiratime", MountFlags::NODIRATIME, Set::On),
    ("noexec", MountFlags::NOEXEC, Set::On),
    ("nomand", MountFlags::PERMIT_MANDATORY_FILE_LOCKING, Set::Off),
    ("norelatime", MountFlags::RELATIME, Set::Off),
    ("nostrictatime", MountFlags::STRICTATIME, Set::Off),
    ("nosuid", MountFlags::NOSUID, Set::On),
    ("rbind", MountFlags::BIND.union(MountFlags::REC), Set::On),
    ("relatime", MountFlags::RELATIME, Set::On),
    ("ro", MountFlags::RDONLY, Set::On),
    ("rw", MountFlags::RDONLY, Set::Off),
    ("strictatime", MountFlags::STRICTATIME, Set::On),
    ("suid", MountFlags::NOSUID, Set::Off),
    ("sync", MountFlags::SYNCHRONOUS, Set::On),
];

const PROPAGATION: [(&str, MountPropagationFlags); 8] = [
    ("private", MountPropagationFlags::PRIVATE),
    ("rprivate", MountPropagationFlags::PRIVATE.union(MountPropagationFlags::REC)),
    ("rshared", MountPropagationFlags::SHARED.union(MountPropagationFlags::REC)),
    ("rslave", MountPropagationFlags::DOWNSTREAM.union(MountPropagationFlags::REC)),
    ("runbindable", MountPropagationFlags::UNBINDABLE.union(MountPropagationFlags::REC)),
    ("shared", MountPropagationFlags::SHARED),
    ("slave", MountPropagationFlags::DOWNSTREAM),
    ("unbindable", MountPropagationFlags::UNBINDABLE),
];

/// Mounts it unless something is mounted there already.
///
/// # Errors
///
/// The kernel's error.
pub fn mount(mount_spec: &MountSpec, place: &Path) -> io::Result<()> {
    if is_mounted(place)? {
        return Ok(());
    }
    let data = addressed(mount_spec)?;
    let MountSpec { kind, device, flags, propagation, .. } = mount_spec;
    rustix::mount::mount(device, place, kind, *flags, CString::new(data)?.as_c_str())?;
    let plain = MountFlags::BIND | MountFlags::REC;
    let rest = || -> io::Result<()> {
        // A bind mount needs a remount to apply its other flags.
        if flags.contains(MountFlags::BIND) && !plain.contains(*flags) {
            mount_remount(place, *flags, "")?;
        }
        if !propagation.is_empty() {
            mount_change(place, *propagation)?;
        }
        Ok(())
    };
    rest().inspect_err(|_| {
        let _ = rustix::mount::unmount(place, UnmountFlags::DETACH);
    })
}

/// Unmounts everything at a path, including stacked mounts.
///
/// # Errors
///
/// The kernel's error.
pub fn unmount(place: &Path) -> io::Result<()> {
    while is_mounted(place)? {
        rustix::mount::unmount(place, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    }
    Ok(())
}

fn is_mounted(place: &Path) -> io::Result<bool> {
    let mounts = read_to_string("/proc/self/mountinfo")?;
    Ok(mountinfo::mounts(&mounts).any(|mount| mount.point == place))
}

/// Resolves the server's host name in the options, because the kernel accepts only addresses.
fn addressed(mount_spec: &MountSpec) -> io::Result<String> {
    if !["nfs", "nfs4", "cifs", "smb3"].contains(&mount_spec.kind.as_str()) {
        return Ok(mount_spec.data.clone());
    }
    let word = |word: &str| match word.strip_prefix("addr=") {
        None => Ok(word.to_owned()),
        Some(host) => {
            let found = (host, 0).to_socket_addrs()?.next();
            let none = || io::Error::new(io::ErrorKind::NotFound, format!("no address of {host}"));
            Ok(format!("addr={}", found.ok_or_else(none)?.ip()))
        }
    };
    let words: io::Result<Vec<String>> = mount_spec.data.split(',').map(word).collect();
    Ok(words?.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(options: &[(&str, &str)]) -> Result<Option<MountSpec>, String> {
        mount_spec(&options.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect())
    }

    #[test]
    fn options_are_read_as_docker_s_driver_does() {
        assert_eq!(read(&[]), Ok(None));
        let o = "rw,nosuid,noexec,exec,size=1m,rshared,uid=7,defaults";
        let found = read(&[("type", "tmpfs"), ("device", "tmpfs"), ("o", o)]).unwrap().unwrap();
        assert_eq!(found.flags, MountFlags::NOSUID);
        assert_eq!(found.propagation, MountPropagationFlags::SHARED | MountPropagationFlags::REC);
        assert_eq!(found.data, "size=1m,uid=7");
        let bind = read(&[("type", "none"), ("device", "/srv"), ("o", "rbind,ro")]).unwrap();
        assert_eq!(bind.unwrap().flags, MountFlags::BIND | MountFlags::REC | MountFlags::RDONLY);
    }

    #[test]
    fn missing_or_unknown_option_is_named() {
        assert!(read(&[("type", "nfs")]).unwrap_err().contains("\"device\""));
        assert!(read(&[("device", "x")]).unwrap_err().contains("\"type\""));
        assert!(read(&[("o", "ro")]).unwrap_err().contains("\"type\""));
        assert!(read(&[("size", "1g")]).unwrap_err().contains("size"));
        assert!(read(&[("color", "red")]).unwrap_err().contains("color"));
    }

    #[test]
    fn servers_are_found_by_name() {
        let server = [("type", "nfs"), ("device", ":/x"), ("o", "addr=127.0.0.1,vers=4")];
        let found = read(&server).unwrap().unwrap();
        assert_eq!(addressed(&found).unwrap(), "addr=127.0.0.1,vers=4");
    }
}
