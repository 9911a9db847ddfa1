//! Looks up users and groups in the image's `/etc/passwd` and `/etc/group`.
//!
//! The files are read from the directories of the snapshot, without mounting it. Symbolic links are
//! followed within the root file system.

use std::fs::File;
use std::io::Read;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use containerd_client::types::Mount;
use rustix::fs::{FileType, fstat};

use crate::Error;
use crate::rootfs::Layers;

/// Largest user database read.
const MAX_DATABASE_BYTES: u64 = 1 << 20;

/// User and groups of a process.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Identity {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Includes the primary group, so that a process cannot gain access by dropping that group.
    pub(crate) groups: Vec<u32>,
}

/// Resolves `USER[:GROUP]` as Docker does. Without a group, the user gets its primary group and all groups
/// that list it. `more` has additional groups, by name or number.
pub(crate) fn resolve(wanted: &str, more: &[String], mounts: &[Mount]) -> Result<Identity, Error> {
    let layers = Layers::of(mounts);
    let read = |name| read(layers.as_ref(), name).map_err(Error::io("read the image's users"));
    let group = read("group")?;
    let mut identity = identity(wanted, &read("passwd")?, &group)?;
    for name in more {
        let gid = gid(name, &group).ok_or_else(|| missing("groups", "group", name))?;
        if !identity.groups.contains(&gid) {
            identity.groups.push(gid);
        }
    }
    Ok(identity)
}

fn gid(name: &str, group: &str) -> Option<u32> {
    let found = lines(group).find(|line| named(line, name));
    found.and_then(|line| number(&line, 2)).or_else(|| name.parse().ok())
}

fn number(line: &[&str], at: usize) -> Option<u32> {
    line.get(at).and_then(|field| field.parse().ok())
}

fn missing(field: &'static str, what: &str, name: &str) -> Error {
    Error::BadConfig { field, why: format!("no {what} {name:?} in the image") }
}

fn identity(wanted: &str, passwd: &str, group: &str) -> Result<Identity, Error> {
    let (user, wanted_group) = wanted.split_once(':').unwrap_or((wanted, ""));
    let user = if user.is_empty() { "0" } else { user };
    let found = lines(passwd).find(|line| named(line, user));
    let uid = found.as_ref().and_then(|line| number(line, 2)).or_else(|| user.parse().ok());
    let uid = uid.ok_or_else(|| missing("user", "user", user))?;
    if !wanted_group.is_empty() {
        let gid = gid(wanted_group, group).ok_or_else(|| missing("user", "group", wanted_group))?;
        return Ok(Identity { uid, gid, groups: vec![gid] });
    }
    let gid = found.as_ref().and_then(|line| number(line, 3)).unwrap_or(0);
    let name = found.as_ref().and_then(|line| line.first().copied()).unwrap_or(user);
    let member = |line: &Vec<&str>| {
        line.get(3).is_some_and(|members| members.split(',').any(|member| member == name))
    };
    let others = lines(group).filter(member).filter_map(|line| number(&line, 2));
    let groups = std::iter::once(gid).chain(others.filter(|other| *other != gid)).collect();
    Ok(Identity { uid, gid, groups })
}

fn lines(database: &str) -> impl Iterator<Item = Vec<&str>> {
    database.lines().map(|line| line.trim().split(':').collect())
}

/// Whether an entry matches by name or by numeric id.
fn named(line: &[&str], wanted: &str) -> bool {
    let number = wanted.parse::<u32>().is_ok() && line.get(2) == Some(&wanted);
    line.first() == Some(&wanted) || number
}

/// A file of `/etc`; empty when the image has none.
fn read(layers: Option<&Layers>, name: &str) -> std::io::Result<String> {
    let found = layers.map(|it| it.open(&Path::new("/etc").join(name))).transpose()?;
    found.flatten().map_or(Ok(String::new()), |found| contents(&found))
}

/// Reads a regular file. Its type is checked first: a running container may have replaced the file
/// by a pipe, and opening a pipe can block for ever.
fn contents(found: &OwnedFd) -> std::io::Result<String> {
    if FileType::from_raw_mode(fstat(found)?.st_mode) != FileType::RegularFile {
        return Ok(String::new());
    }
    let mut bytes = Vec::new();
    File::open(format!("/proc/self/fd/{}", found.as_raw_fd()))?
        .take(MAX_DATABASE_BYTES)
        .read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, Mode, mkfifoat};

    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/srv:/bin/false\n";
    const GROUP: &str = "root:x:0:\nwww:x:34:\nlogs:x:40:other,web\nssl:x:41:web\n";

    fn found(wanted: &str) -> Option<(u32, u32, Vec<u32>)> {
        let identity = identity(wanted, PASSWD, GROUP).ok()?;
        Some((identity.uid, identity.gid, identity.groups))
    }

    #[test]
    fn users_are_found_as_docker_finds_them() {
        assert_eq!(found(""), Some((0, 0, vec![0])));
        assert_eq!(found("web"), Some((33, 34, vec![34, 40, 41])));
        assert_eq!(found("33"), Some((33, 34, vec![34, 40, 41])));
        assert_eq!(found("web:ssl"), Some((33, 41, vec![41])));
        assert_eq!(found("1000"), Some((1000, 0, vec![0])));
        assert_eq!(found("1000:1001"), Some((1000, 1001, vec![1001])));
        assert_eq!(found("nobody"), None);
        assert_eq!(found("web:nogroup"), None);
        assert_eq!(found("-1"), None);
        assert_eq!(found("4294967296"), None);
    }

    #[test]
    fn more_groups_are_found_by_name_or_number() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        std::fs::write(dir.path().join("etc/passwd"), PASSWD).unwrap();
        std::fs::write(dir.path().join("etc/group"), GROUP).unwrap();
        let source = dir.path().display().to_string();
        let rootfs = [Mount { r#type: "bind".into(), source, ..Mount::default() }];
        let groups = |more: &[&str]| {
            let more: Vec<String> = more.iter().map(|name| (*name).to_owned()).collect();
            resolve("web", &more, &rootfs).map(|identity| identity.groups).ok()
        };

        assert_eq!(groups(&[]), Some(vec![34, 40, 41]));
        assert_eq!(groups(&["root", "777", "logs"]), Some(vec![34, 40, 41, 0, 777]));
        assert_eq!(groups(&["nothing"]), None);
    }

    #[test]
    fn links_are_followed_through_all_layers_and_never_to_the_host() {
        let dir = tempfile::tempdir().unwrap();
        let [top, bottom] = ["top", "bottom"].map(|name| dir.path().join(name));
        for path in [top.join("etc"), top.join("nix"), bottom.join("etc"), bottom.join("store")] {
            std::fs::create_dir_all(path).unwrap();
        }
        for name in ["etc/both", "etc/pipe", "store/passwd"] {
            std::fs::write(bottom.join(name), "below").unwrap();
        }
        std::fs::write(top.join("etc/both"), "above").unwrap();
        mkfifoat(CWD, top.join("etc/pipe"), Mode::RUSR).unwrap();
        for (link, target) in [
            ("nix/store", "../store"),
            ("etc/absolute", "/nix/store/passwd"),
            ("etc/relative", "../../../../store/passwd"),
            ("etc/host", "/etc/passwd"),
            ("etc/loop", "loop"),
        ] {
            std::os::unix::fs::symlink(target, top.join(link)).unwrap();
        }
        let option = format!("lowerdir={}:{}", top.display(), bottom.display());
        let overlay = Mount { r#type: "overlay".into(), options: vec![option], ..Mount::default() };
        let layers = Layers::of(&[overlay]);

        for (name, expected) in [
            ("both", Some("above")),
            ("absolute", Some("below")),
            ("relative", Some("below")),
            ("host", Some("")),
            ("pipe", Some("")),
            ("loop", None),
        ] {
            assert_eq!(read(layers.as_ref(), name).ok().as_deref(), expected, "{name}");
        }
    }
}
