//! Finds the cgroups of containers, and the files that their processes have mapped.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use procfs_core::process::MountInfo;
use rustix::fs::{major, makedev};

use crate::transfer::Error;

/// The containers that write to the volumes: the id of the first process of each.
#[derive(Clone, Default, Debug)]
pub struct Writers(pub Vec<u32>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Version {
    V1,
    V2,
}

/// The cgroup of a container in a hierarchy that can freeze.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Cgroup {
    folder: PathBuf,
    version: Version,
}

/// The file that controls a freezer, and the values to write to it.
pub(crate) struct Control {
    pub(crate) file: PathBuf,
    pub(crate) freeze: &'static str,
    pub(crate) thaw: &'static str,
}

/// The files `cgroup` and `mountinfo` of a process. They are empty after it has exited.
struct ProcessInfo {
    cgroups: String,
    mounts: String,
}

impl Writers {
    /// The cgroups of the writers that still run.
    pub(crate) fn cgroups(&self) -> Result<BTreeSet<Cgroup>, Error> {
        let daemon = ProcessInfo::read("self")?;
        let mut cgroups = BTreeSet::new();
        for pid in &self.0 {
            let writer = ProcessInfo::read(&pid.to_string())?;
            let find = |version| Cgroup::find(version, &writer, &daemon);
            if let Some(cgroup) = find(Version::V1).or_else(|| find(Version::V2)) {
                cgroups.insert(cgroup);
            } else if !writer.mounts.is_empty() {
                let cause = io::Error::other(format!("process {pid} has no cgroup of its own"));
                return Err(Error::io("find the cgroup of a container")(cause));
            }
        }
        Ok(cgroups)
    }

    /// The inodes on the file system of `folder` that a writer can change through a mapping.
    pub(crate) fn mapped_inodes(&self, folder: &Path) -> Result<BTreeSet<u64>, Error> {
        let device = fs::metadata(folder).map_err(Error::io("open the volume"))?.dev();
        let mut inodes = BTreeSet::new();
        let mut folders: Vec<_> = self.cgroups()?.into_iter().map(|found| found.folder).collect();
        while let Some(folder) = folders.pop() {
            for pid in read(&folder.join("cgroup.procs"))?.lines() {
                let maps = read(Path::new(&format!("/proc/{pid}/maps")))?;
                inodes.extend(maps.lines().filter_map(|line| writable_inode(pid, line, device)));
            }
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            let children =
                entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            folders.extend(children.map(|entry| entry.path()));
        }
        Ok(inodes)
    }
}

/// The inode in a line of `/proc/PID/maps`, if writes to the mapping can reach a file on `device`.
fn writable_inode(pid: &str, line: &str, device: u64) -> Option<u64> {
    let hex = |text| u64::from_str_radix(text, 16).ok();
    let mut fields = line.split(' ');
    let (start, end) = fields.next()?.split_once('-')?;
    let mode = fields.next().filter(|mode| mode.ends_with('s'))?;
    let (high, low) = fields.nth(1)?.split_once(':')?;
    let mapped = makedev(hex(high)?.try_into().ok()?, hex(low)?.try_into().ok()?);
    // On btrfs, `stat` and `maps` show different device numbers, both with major number 0.
    if mapped != device && (major(mapped), major(device)) != (0, 0) {
        return None;
    }
    // `mprotect` can make a mapping writable if the file was opened for writing. The mode of this
    // link shows how the file was opened.
    let link = format!("/proc/{pid}/map_files/{:x}-{:x}", hex(start)?, hex(end)?);
    let is_read_only = !mode.contains('w')
        && fs::symlink_metadata(link).is_ok_and(|link| link.permissions().readonly());
    if is_read_only {
        return None;
    }
    fields.next()?.parse().ok()
}

impl Cgroup {
    /// Never returns a cgroup that contains the daemon.
    fn find(version: Version, writer: &ProcessInfo, daemon: &ProcessInfo) -> Option<Self> {
        let path = writer.cgroup(version)?;
        let own = daemon.cgroup(version)?;
        // An init system in a container moves itself to a child cgroup. The container's own mount
        // of the hierarchy still begins at the container's cgroup.
        let roots = writer.mounts(version).map(|mount| PathBuf::from(mount.root));
        let top = roots.filter(|root| path.starts_with(root) && !own.starts_with(root)).max();
        let path = Some(top.as_deref().unwrap_or(path)).filter(|path| !own.starts_with(path))?;
        daemon.mounts(version).find_map(|mount| {
            let folder = mount.mount_point.join(path.strip_prefix(&mount.root).ok()?);
            Some(Self { folder, version })
        })
    }

    pub(crate) fn control(&self) -> Control {
        let (file, freeze, thaw) = match self.version {
            Version::V1 => ("freezer.state", "FROZEN", "THAWED"),
            Version::V2 => ("cgroup.freeze", "1", "0"),
        };
        Control { file: self.folder.join(file), freeze, thaw }
    }

    /// Whether the cgroup exists and no freeze was requested for it.
    pub(crate) fn is_thawed(&self) -> Result<bool, Error> {
        let control = self.control();
        Ok(read(&control.file)?.trim_end() == control.thaw)
    }

    /// Whether all processes have stopped. That is also true for a removed cgroup.
    pub(crate) fn is_frozen(&self) -> Result<bool, Error> {
        let (file, frozen) = match self.version {
            Version::V1 => ("freezer.state", "FROZEN"),
            Version::V2 => ("cgroup.events", "frozen 1"),
        };
        let state = read(&self.folder.join(file))?;
        Ok(state.is_empty() || state.lines().any(|line| line == frozen))
    }
}

impl ProcessInfo {
    fn read(pid: &str) -> Result<Self, Error> {
        let folder = Path::new("/proc").join(pid);
        Ok(Self {
            cgroups: read(&folder.join("cgroup"))?,
            mounts: read(&folder.join("mountinfo"))?,
        })
    }

    fn cgroup(&self, version: Version) -> Option<&Path> {
        self.cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let matches = match version {
                Version::V1 => controllers.split(',').any(|name| name == "freezer"),
                Version::V2 => controllers.is_empty(),
            };
            matches.then(|| Path::new(path))
        })
    }

    fn mounts(&self, version: Version) -> impl Iterator<Item = MountInfo> {
        let lines = self.mounts.lines().filter(|line| line.contains(" - cgroup"));
        lines.filter_map(|line| MountInfo::from_line(line).ok()).filter(
            move |mount| match version {
                Version::V1 => mount.super_options.contains_key("freezer"),
                Version::V2 => mount.fs_type == "cgroup2",
            },
        )
    }
}

/// Reads a file of a process or cgroup. The text is empty if that process or cgroup is gone.
fn read(path: &Path) -> Result<String, Error> {
    use rustix::io::Errno;
    match fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(cause) => match Errno::from_io_error(&cause) {
            // A zombie's `mountinfo` gives EINVAL, a threaded cgroup's `cgroup.procs` EOPNOTSUPP.
            Some(Errno::NOENT | Errno::SRCH | Errno::NODEV | Errno::INVAL | Errno::OPNOTSUPP) => {
                Ok(String::new())
            }
            _ => Err(Error::io("inspect a container")(cause)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn find_returns_whole_container_and_never_the_daemon() {
        let process = |cgroup, root| ProcessInfo {
            cgroups: format!("0::{cgroup}\n"),
            mounts: format!("46 36 0:42 {root} /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n"),
        };
        let cases = [
            ("/swarm/db", "/", Some("/sys/fs/cgroup/swarm/db")),
            ("/swarm/db/init.scope", "/swarm/db", Some("/sys/fs/cgroup/swarm/db")),
            ("/system/daemon", "/", None),
            ("/system", "/", None),
        ];

        for (cgroup, root, expected) in cases {
            let daemon = process("/system/daemon", "/");
            let found = Cgroup::find(Version::V2, &process(cgroup, root), &daemon);

            assert_eq!(found.map(|found| found.folder), expected.map(PathBuf::from), "{cgroup}");
        }
    }
}
