//! Keeps a reserve of process ids for the host. Each thread takes one too.
//!
//! As with memory, the reserve is a limit on the parent cgroup of all containers. But the kernel kills no
//! process at that limit, so one leak would keep all other containers from forking. A container without a
//! limit of its own therefore gets a share. Both versions of cgroups have the same `pids.max`.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use futures::future::BoxFuture;
use swarm_types::TaskId;
use tracing::{info, warn};

use crate::Runtime;
use crate::stats::cgroup::{Hierarchies, limit};

const MAX: &str = "pids.max";
const KERNEL_LIMITS: [&str; 2] = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"];
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Runtime {
    /// Keeps the reserve until it is dropped, also when the host's limits change.
    ///
    /// `record` is a file that a reboot deletes. It tells this function's limit from an operator's.
    pub fn watch_pids(&self, record: PathBuf) -> BoxFuture<'static, ()> {
        let mut reserve = self.pids_cgroup().map(|parent| Reserve { parent, record, share: None });
        Box::pin(async move {
            let mut is_failing = false;
            loop {
                let kept =
                    reserve.as_mut().map_or(Err(io::ErrorKind::NotFound.into()), Reserve::keep);
                if let (Err(error), false) = (&kept, is_failing) {
                    warn!(%error, "no process ids are reserved yet: cannot limit the parent cgroup");
                }
                is_failing = kept.is_err();
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        })
    }

    /// Limits a container to its share, unless it has a limit. Its cgroup must exist.
    pub(crate) fn limit_pids(&self, id: &str) {
        let Some(parent) = self.pids_cgroup() else { return };
        if let Some(share) = share(&parent) {
            limit_container(&parent.join(id), share, None);
        }
    }

    fn pids_cgroup(&self) -> Option<PathBuf> {
        let root = Hierarchies::of_host().ok()?.pids()?;
        Some(root.join(self.options.cgroup_parent.trim_start_matches('/')))
    }
}

struct Reserve {
    parent: PathBuf,
    record: PathBuf,
    /// The share that the running containers have. Those of an earlier version have none.
    share: Option<u64>,
}

impl Reserve {
    fn keep(&mut self) -> io::Result<()> {
        self.limit_parent()?;
        let Some(share) = share(&self.parent).filter(|it| Some(*it) != self.share) else {
            return Ok(());
        };
        for entry in fs::read_dir(&self.parent)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().parse::<TaskId>().is_ok() {
                limit_container(&entry.path(), share, self.share);
            }
        }
        self.share = Some(share);
        Ok(())
    }

    fn limit_parent(&self) -> io::Result<()> {
        let wanted = common_limit(&self.parent).ok_or(io::ErrorKind::NotFound)?;
        let present = read(&self.parent.join(MAX));
        let own = fs::read_to_string(&self.record).unwrap_or_default();
        let is_foreign = present.is_some_and(|it| own.lines().all(|line| line.parse() != Ok(it)));
        if present == Some(wanted) || is_foreign {
            return Ok(());
        }
        // The record has both limits, because the daemon may die between the two writes.
        self.record.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&self.record, format!("{}\n{wanted}", present.unwrap_or(wanted)))?;
        fs::create_dir_all(&self.parent)?;
        fs::write(self.parent.join(MAX), wanted.to_string())?;
        info!(processes = wanted, "set the process limit of all containers");
        Ok(())
    }
}

/// What all containers may use together. The rest also pays for their shims and log writers.
///
/// A cgroup above `parent` has a limit if the node runs in a container, or in a slice with `TasksMax`.
fn common_limit(parent: &Path) -> Option<u64> {
    let inherited = parent.ancestors().skip(1).map(|dir| dir.join(MAX));
    let files = inherited.chain(KERNEL_LIMITS.map(PathBuf::from));
    let total = files.filter_map(|file| read(&file)).min()?;
    Some(total - total / 4)
}

/// What one container may use.
fn share(parent: &Path) -> Option<u64> {
    let limits = [read(&parent.join(MAX)), common_limit(parent)];
    limits.into_iter().flatten().min().map(|common| common.div_ceil(2))
}

/// Replaces no limit but the `earlier` share.
fn limit_container(cgroup: &Path, share: u64, earlier: Option<u64>) {
    let file = cgroup.join(MAX);
    if read(&file).is_none_or(|present| Some(present) == earlier) {
        // The container may have exited. A host without the controller has already got a warning.
        let _ = fs::write(file, share.to_string());
    }
}

/// `None` without a limit.
fn read(file: &Path) -> Option<u64> {
    limit(&fs::read_to_string(file).ok()?)
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    fn reserve(host: &Path) -> Reserve {
        Reserve { parent: host.join("swarm"), record: host.join("record"), share: None }
    }

    fn set(cgroup: &Path, limit: &str) {
        fs::create_dir_all(cgroup).unwrap();
        fs::write(cgroup.join(MAX), limit).unwrap();
    }

    #[test]
    fn limits_follow_the_host_and_explicit_ones_stay() {
        let host = tempfile::tempdir().unwrap();
        let mut reserve = reserve(host.path());
        let parent = reserve.parent.clone();
        let mut ids = IdSource::seeded(1);
        let [plain, explicit] = [(); 2].map(|()| parent.join(ids.draw::<TaskId>().as_str()));
        let foreign = parent.join("cron.service");
        set(&plain, "max\n");
        set(&explicit, "20\n");
        set(&foreign, "max\n");

        for (total, common, share) in [("400", 300, 150), ("80", 60, 30), ("800", 600, 300)] {
            set(host.path(), total);
            reserve.keep().unwrap();

            let found = [&parent, &plain, &explicit, &foreign].map(|it| read(&it.join(MAX)));
            assert_eq!(found, [Some(common), Some(share), Some(20), None], "{total}");
        }
    }

    #[test]
    fn restarted_daemon_tells_its_limit_from_an_operators() {
        let host = tempfile::tempdir().unwrap();
        let parent = reserve(host.path()).parent;
        let restart_with = |total| {
            set(host.path(), total);
            reserve(host.path()).keep().unwrap();
            read(&parent.join(MAX))
        };

        assert_eq!(restart_with("400"), Some(300));
        assert_eq!(restart_with("800"), Some(600));
        set(&parent, "100");
        assert_eq!(restart_with("800"), Some(100));
        assert_eq!(share(&parent), Some(50));
    }

    #[test]
    fn host_without_a_cgroup_limit_keeps_a_quarter_of_the_kernels() {
        let total = KERNEL_LIMITS.map(|file| read(Path::new(file)).unwrap()).into_iter().min();

        let common = common_limit(Path::new("/nowhere/swarm"));

        assert_eq!(common, total.map(|total| total - total / 4));
    }
}
