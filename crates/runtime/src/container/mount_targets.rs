//! Refuses mounts that would cover the root file system of a container.
//!
//! runc follows links in the target of a mount. A mount on `/` hides the container's top layer, and its
//! `dev` can be a link to a folder of the host, in which runc then deletes files (CVE-2026-41579).

use std::io;
use std::path::{Component, Path, PathBuf};

use oci_spec::runtime::Mount;

use crate::Error;
use crate::rootfs::{Layers, links};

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
        mounted.push(Mounted { target, source: mount.source().as_deref().filter(|_| is_bind) });
    }
    Ok(())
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
        let inner =
            mounted.iter().rev().find_map(|it| Some((it, at.strip_prefix(&it.target).ok()?)));
        let link = match inner {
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
