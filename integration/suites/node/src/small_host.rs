//! A cgroup above all containers of a node, which stands for a host with little memory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Node;

/// The cgroup. Dropping it removes it, so it must outlive its node.
#[derive(Debug)]
pub struct SmallHost {
    name: String,
    dir: PathBuf,
    limit_file: &'static str,
}

impl SmallHost {
    /// A host with `mib` MiB of memory, and without swap.
    ///
    /// # Panics
    ///
    /// When the cgroup cannot be created.
    #[must_use]
    pub fn new(test: &str, mib: u64) -> Self {
        let name = format!("swarm-{test}-{}", std::process::id());
        let (root, limit_file) = match Path::new("/sys/fs/cgroup/memory") {
            legacy if legacy.exists() => (legacy, "memory.limit_in_bytes"),
            _ => (Path::new("/sys/fs/cgroup"), "memory.max"),
        };
        let dir = root.join(&name);
        fs::create_dir(&dir)
            .and_then(|()| fs::write(dir.join(limit_file), format!("{mib}M")))
            .unwrap_or_else(|why| panic!("create {dir:?}: {why}"));
        // Each version of cgroups has only some of these files.
        for (file, value) in [
            ("memory.swappiness", "0"),
            ("memory.swap.max", "0"),
            ("cgroup.subtree_control", "+memory"),
        ] {
            let _ = fs::write(dir.join(file), value);
        }
        Self { name, dir, limit_file }
    }

    /// Starts a [ready](Node::ready) node with these flags on this host.
    #[must_use]
    pub fn node(&self, flags: &[&str]) -> Node {
        Node::ready_with(&[&["--cgroup-parent", &format!("/{}/all", self.name)], flags].concat())
    }

    /// The file with the memory limit of all containers.
    #[must_use]
    pub fn limit(&self) -> PathBuf {
        self.dir.join("all").join(self.limit_file)
    }

    /// That limit; `None` without one.
    #[must_use]
    pub fn limit_mib(&self) -> Option<u64> {
        Some(fs::read_to_string(self.limit()).ok()?.trim().parse::<u64>().ok()? >> 20)
    }
}

impl Drop for SmallHost {
    fn drop(&mut self) {
        let script =
            format!("find /sys/fs/cgroup/{0} /sys/fs/cgroup/*/{0} -type d -delete", self.name);
        let _ = Command::new("sh").args(["-c", &script]).output();
    }
}
