//! Mounts root file systems of containers for threads of this process.
//!
//! The thread that mounts one gets a mount namespace of its own. So the mounts disappear with the last
//! descriptor of that namespace, even if the daemon is killed.

pub(crate) mod links;

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use containerd_client::types::Mount;
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{Mode, OFlags, open};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change};

/// Mount point of a root file system, visible only to the thread that mounted it.
const PLACE: &str = ".image";

/// The directories of a snapshot, as overlayfs stacks them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Layers {
    /// The upper directory and the work directory of overlayfs.
    own: Option<(PathBuf, PathBuf)>,
    /// Topmost first.
    below: Vec<PathBuf>,
    /// Further options of overlayfs.
    options: Vec<String>,
}

impl Layers {
    /// `None` for mounts without a directory.
    pub(crate) fn of(rootfs: &[Mount]) -> Option<Self> {
        let rootfs = rootfs.first()?;
        if rootfs.r#type != "overlay" {
            let below = vec![rootfs.source.clone().into()];
            return Some(Self { own: None, below, options: Vec::new() });
        }
        let value = |key: &str| rootfs.options.iter().find_map(|option| option.strip_prefix(key));
        let below = value("lowerdir=")?.split(':').filter(|dir| !dir.is_empty());
        let own = value("upperdir=").zip(value("workdir="));
        let is_further = |option: &&String| *option == "userxattr" || option.starts_with("index=");
        Some(Self {
            own: own.map(|(upper, work)| (upper.into(), work.into())),
            below: below.map(PathBuf::from).collect(),
            options: rootfs.options.iter().filter(is_further).cloned().collect(),
        })
    }

    /// Only the layers of the image, without the container's changes.
    pub(crate) fn image(self) -> Self {
        Self { own: None, ..self }
    }

    /// The image with the container's changes, read-only. This is safe while the container runs.
    pub(crate) fn read_only(mut self) -> Self {
        self.below.splice(0..0, self.own.take().map(|(upper, _)| upper));
        self
    }

    /// The directory that the container writes to.
    pub(crate) fn written(&self) -> Option<&Path> {
        self.own.as_ref().map(|(upper, _)| upper.as_path())
    }

    /// The directories of the image, topmost first.
    pub(crate) fn below(&self) -> &[PathBuf] {
        &self.below
    }

    /// Mounts the layers in a new mount namespace of the calling thread. Do not reuse the thread
    /// afterwards. `dir` must exist, or it must be possible to create it.
    pub(crate) fn mount(&self, dir: &Path) -> io::Result<OwnedFd> {
        let place = dir.join(PLACE);
        fs::create_dir_all(&place)?;
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_FS)?;
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        if let (None, [only]) = (&self.own, &self.below[..]) {
            mount_bind(only, &place)?;
        } else {
            let (base, names) = relative(&self.below);
            // The kernel limits mount options to one page. Paths relative to the directory of most
            // layers are shorter.
            std::env::set_current_dir(base)?;
            let mut options = self.options.clone();
            options.push(format!("lowerdir={}", names.join(":")));
            let mut flags = MountFlags::RDONLY;
            if let Some((upper, work)) = &self.own {
                let own = format!("upperdir={},workdir={}", upper.display(), work.display());
                options.push(own);
                flags = MountFlags::empty();
            }
            let options = CString::new(options.join(","))?;
            mount("overlay", &place, "overlay", flags, options.as_c_str())?;
        }
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::PATH;
        Ok(open(&place, flags, Mode::empty())?)
    }
}

/// A common parent, and the paths from there.
fn relative(layers: &[PathBuf]) -> (PathBuf, Vec<String>) {
    let first = layers.first().map(PathBuf::as_path).unwrap_or(Path::new("/"));
    let shared = |base: &&Path| layers.iter().all(|layer| layer.starts_with(base));
    let base = first.ancestors().skip(1).find(shared).unwrap_or(Path::new("/"));
    let name =
        |layer: &PathBuf| layer.strip_prefix(base).unwrap_or(layer).to_string_lossy().into_owned();
    (base.to_owned(), layers.iter().map(name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_are_read_and_stacked_anew() {
        let options =
            ["index=off", "workdir=/s/3/work", "upperdir=/s/3/fs", "lowerdir=/s/2/fs:/s/1/fs"];
        let options = options.map(str::to_owned).to_vec();
        let overlay = Mount { r#type: "overlay".into(), options, ..Mount::default() };
        let layers = Layers::of(&[overlay]).unwrap();
        let dirs =
            |ids: &[u8]| Vec::from_iter(ids.iter().map(|id| PathBuf::from(format!("/s/{id}/fs"))));

        assert_eq!(layers.written(), Some(Path::new("/s/3/fs")));
        assert_eq!(layers.options, ["index=off"]);
        assert_eq!(layers.clone().image().below(), dirs(&[2, 1]));
        assert_eq!(layers.read_only().below(), dirs(&[3, 2, 1]));
        assert_eq!(Layers::of(&[]), None);
    }

    #[test]
    fn names_are_relative_to_common_parent() {
        let layers = ["/s/12/fs", "/s/3/fs"].map(PathBuf::from);
        assert_eq!(relative(&layers), ("/s".into(), vec!["12/fs".into(), "3/fs".into()]));
    }
}
