//! Refuses mounts that would cover the root file system of a container.
//!
//! runc follows links in the target of a mount. A mount on `/` hides the container's top layer, and its
//! `dev` can be a link to a folder of the host, in which runc then deletes files (CVE-2026-41579).
//!
//! Also refuses user databases that runc would read without end, such as a FIFO.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use oci_spec::runtime::Mount;

use crate::Error;
use crate::rootfs::{Layers, links};

/// Largest `/etc/passwd` and `/etc/group`.
const MAX_DATABASE_MIB: u64 = 16;

/// A mount that runc has made before the one that is checked.
struct Mounted<'a> {
    /// Without links.
    target: PathBuf,
    /// Its files on the host; `None` for a new file system.
    source: Option<&'a Path>,
}

/// Follows the target of each mount through the layers and through the mounts before it.
pub(super) fn check(layers: &Layers, mounts: &[Mount]) -> Result<(), Error> {
    let mut mounted = Vec::new();
    for mount in mounts {
        let wanted = mount.destination();
        let refuse = |why: &dyn std::fmt::Display| Error::BadConfig {
            field: "mounts",
            why: format!("cannot mount on {}: {why}; mount it elsewhere", wanted.display()),
        };
        let target = follow(layers, &mounted, wanted).map_err(|why| refuse(&why))?;
        if target == Path::new("/") {
            return Err(refuse(&"it is a link to /"));
        }
        let is_bind = mount.typ().as_deref() == Some("bind");
        let source = if is_bind { mount.source().as_deref() } else { None };
        mounted.push(Mounted { target, source });
    }
    for path in ["/etc/passwd", "/etc/group"] {
        let why = match has_end(layers, &mounted, Path::new(path)) {
            Ok(true) => continue,
            Ok(false) => format!("it is not a regular file of at most {MAX_DATABASE_MIB} MiB"),
            Err(error) => error.to_string(),
        };
        let why = format!("cannot read {path}: {why}; fix the image or the mount");
        return Err(Error::BadConfig { field: "user", why });
    }
    Ok(())
}

/// Whether a read of the container's file ends soon. That includes a read that fails.
fn has_end(layers: &Layers, mounted: &[Mounted<'_>], path: &Path) -> io::Result<bool> {
    let path = follow(layers, mounted, path)?;
    let found = match innermost(mounted, &path) {
        Some((Mounted { source: Some(source), .. }, rest)) => {
            PathBuf::from_iter(source.iter().chain(rest)).metadata().ok()
        }
        Some(_) => {
            let is_of_kernel = ["/dev", "/proc", "/sys"].iter().any(|it| path.starts_with(it));
            return Ok(!is_of_kernel || path == Path::new("/dev/null"));
        }
        None => layers.open(&path)?.map(|it| File::from(it).metadata()).transpose()?,
    };
    // The whiteout of a deleted file, and /dev/null.
    let empty_devices = [0, rustix::fs::makedev(1, 3)];
    Ok(found.is_none_or(|it| {
        it.is_dir()
            || it.is_file() && it.len() <= MAX_DATABASE_MIB << 20
            || it.file_type().is_char_device() && empty_devices.contains(&it.rdev())
    }))
}

/// The mount that has `path`, and the path within it.
fn innermost<'a>(
    mounted: &'a [Mounted<'a>],
    path: &'a Path,
) -> Option<(&'a Mounted<'a>, &'a Path)> {
    mounted.iter().rev().find_map(|it| Some((it, path.strip_prefix(&it.target).ok()?)))
}

fn follow(layers: &Layers, mounted: &[Mounted<'_>], wanted: &Path) -> io::Result<PathBuf> {
    let mut is_direct = !wanted.components().any(|part| part == Component::ParentDir);
    links::follow(wanted, |at| {
        // These file systems do not exist yet, and have links of their own: /proc/self/root is one to /.
        if is_of_process(at)
            || (!is_direct && (at == Path::new("/proc") || at == Path::new("/sys")))
        {
            return Err(io::Error::other(format!("it leads through {}", at.display())));
        }
        let link = match innermost(mounted, at) {
            Some((_, rest)) if rest.as_os_str().is_empty() => None,
            Some((mount, rest)) => mount.source.and_then(|it| it.join(rest).read_link().ok()),
            None => layers.link_at(at)?,
        };
        is_direct &= link.is_none();
        Ok(link)
    })
}

/// Whether a path is the directory of a process in `/proc`.
fn is_of_process(path: &Path) -> bool {
    let name = path.strip_prefix("/proc").ok().and_then(Path::to_str).unwrap_or_default();
    matches!(name, "self" | "thread-self") || name.parse::<u32>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_database_without_an_end_is_refused() {
        for (script, is_refused) in [
            ("touch etc/group", false),
            ("ln -s /dev/null etc/group", false),
            ("mkfifo etc/group", true),
            ("mkfifo etc/passwd", true),
            ("truncate -s 1G etc/group", true),
            ("ln -s /dev/zero etc/group", true),
            ("ln -s /proc/self/fd/1 etc/group", true),
            ("mkfifo volume/pipe; ln -s /data/pipe etc/group", true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let mut shell = std::process::Command::new("sh");
            shell.args(["-ec", &format!("mkdir etc volume; {script}")]).current_dir(&dir);
            assert!(shell.status().unwrap().success());
            let source = dir.path().display().to_string();
            let rootfs = containerd_client::types::Mount { source, ..Default::default() };
            let mounts = serde_json::json!([
                { "destination": "/dev", "type": "tmpfs" },
                { "destination": "/data", "type": "bind", "source": dir.path().join("volume") },
            ]);
            let mounts: Vec<Mount> = serde_json::from_value(mounts).unwrap();

            let checked = check(&Layers::of(&[rootfs]).unwrap(), &mounts);

            assert_eq!(checked.is_err(), is_refused, "{script}: {checked:?}");
        }
    }
}
