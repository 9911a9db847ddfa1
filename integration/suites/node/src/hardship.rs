//! Faults that a daemon must survive without a restart.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::until;

/// Longer than the 5 s after which the agent reads its host again, for which it needs a thread and descriptors.
const SHORTEST: Duration = Duration::from_secs(7);

/// A fault of one daemon, which ends when this value is dropped.
#[derive(Debug)]
pub struct Hardship {
    kind: Kind,
    began: Instant,
}

#[derive(Debug)]
enum Kind {
    NoThreads { pid: u32, cgroup: PathBuf, former: PathBuf },
    NoDescriptors { pid: Option<Pid>, former: Rlimit },
    Panics { file: PathBuf },
}

impl Hardship {
    /// Moves the process into a cgroup of its own, in which it can start no thread and no process.
    ///
    /// # Panics
    ///
    /// When the cgroup cannot be made.
    #[must_use]
    pub fn no_threads(pid: u32) -> Self {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let path = |prefix| groups.lines().find_map(|it| Some(it.split_once(prefix)?.1));
        let (root, former) = match path(":pids:/") {
            Some(former) => (Path::new("/sys/fs/cgroup/pids"), former),
            None => (Path::new("/sys/fs/cgroup"), path("0::/").unwrap_or_default()),
        };
        let cgroup = root.join(format!("swarm-test-no-threads-{pid}"));
        fs::create_dir(&cgroup).unwrap_or_else(|why| panic!("make {cgroup:?}: {why}"));
        let this =
            Self::of(Kind::NoThreads { pid, cgroup: cgroup.clone(), former: root.join(former) });
        write(&cgroup.join("pids.max"), "0");
        write(&cgroup.join("cgroup.procs"), &pid.to_string());
        this
    }

    /// The process keeps its descriptors, but gets no new one.
    ///
    /// # Panics
    ///
    /// When the limit cannot be set.
    #[must_use]
    pub fn no_descriptors(pid: u32) -> Self {
        let pid = Pid::from_raw(pid.cast_signed());
        assert!(pid.is_some(), "0 stands for this process");
        // The daemon has inherited the hard limit of this process.
        let only_standard = Rlimit { current: Some(3), ..getrlimit(Resource::Nofile) };
        let former = prlimit(pid, Resource::Nofile, only_standard);
        let former = former.unwrap_or_else(|why| panic!("limit the descriptors: {why}"));
        Self::of(Kind::NoDescriptors { pid, former })
    }

    /// The part panics whenever it runs. Only a daemon with debug assertions obeys.
    #[must_use]
    pub fn panics(run_dir: &Path, part: &str) -> Self {
        let file = run_dir.join("panic");
        write(&file, part);
        Self::of(Kind::Panics { file })
    }

    /// The names of the parts that run in such a daemon.
    #[must_use]
    pub fn parts(run_dir: &Path) -> Vec<String> {
        let list = run_dir.join("parts");
        let _ = fs::remove_file(&list);
        let _none = Self::panics(run_dir, "");
        let names = until("the daemon lists its parts", || {
            fs::read_to_string(&list).map_err(|why| why.to_string())
        });
        names.lines().map(str::to_owned).collect()
    }

    /// Waits until the fault has lasted for 7 s.
    pub fn endure(&self) {
        until("the fault has lasted", || match self.began.elapsed() {
            lasted if lasted < SHORTEST => Err(format!("{lasted:?}")),
            _ => Ok(()),
        });
    }

    /// Whether the kernel has refused a thread or process.
    #[must_use]
    pub fn has_refused_thread(&self) -> bool {
        let Kind::NoThreads { cgroup, .. } = &self.kind else { return false };
        fs::read_to_string(cgroup.join("pids.events")).is_ok_and(|it| !it.starts_with("max 0"))
    }

    fn of(kind: Kind) -> Self {
        Self { kind, began: Instant::now() }
    }
}

impl Drop for Hardship {
    fn drop(&mut self) {
        // The daemon may have exited.
        match &self.kind {
            Kind::NoThreads { pid, cgroup, former } => {
                let _ = fs::write(former.join("cgroup.procs"), pid.to_string());
                let _ = fs::remove_dir(cgroup);
            }
            Kind::NoDescriptors { pid, former } => _ = prlimit(*pid, Resource::Nofile, *former),
            Kind::Panics { file } => _ = fs::remove_file(file),
        }
    }
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|why| panic!("write {path:?}: {why}"));
}
