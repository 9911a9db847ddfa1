//! Starts the loops of a manager. Each restarts on its own, so a bug in one costs neither the others nor the quorum.

use std::sync::Arc;

use swarm_crypto::Credentials;
use swarm_supervisor::{Part, spawn_until};

use crate::{Core, dispatcher, leader, requests};

/// The loops run until the manager stops, which it also does when its store stops.
pub(crate) fn start(core: &Arc<Core>, credentials: &Credentials) {
    keep(core, "store monitor", stop_with_store);
    keep(core, Part::main_loop("dispatcher"), dispatcher::sessions::follow::run);
    keep(core, Part::main_loop("control loop"), leader::control_loop::run);
    keep(core, Part::main_loop("node monitor"), leader::node_monitor::run);
    keep(core, "role manager", leader::role_manager::run);
    keep(core, "root rotation", leader::root_rotation::run);
    keep(core, "network key rotation", leader::network_keys::run);
    keep(core, "route certificate renewal", leader::certificates::run);
    keep(core, "backup repository check", leader::repository::run);
    keep(core, "backup verification", leader::verification::run);
    keep(core, "alert sender", leader::alerts::run);
    keep(core, "cluster upgrade", leader::cluster_level::run);
    let own = credentials.clone();
    keep(core, "cluster backup", move |core| leader::cluster_backup::run(core, own.clone()));
    let own = credentials.clone();
    keep(core, "heartbeat forwarder", move |core| {
        leader::heartbeat_forwarder::run(core, own.clone())
    });
    let own = credentials.clone();
    keep(core, "request statistics", move |core| requests::run(core, own.clone()));
}

async fn stop_with_store(core: Arc<Core>) {
    let _ = core.raft.stopped().wait_for(Option::is_some).await;
    core.stopping.cancel();
}

/// A loop that returns while the manager runs has failed too: the manager would look alive but not decide.
fn keep<W>(core: &Arc<Core>, part: impl Into<Part>, run: impl Fn(Arc<Core>) -> W + Send + 'static)
where
    W: Future<Output = ()> + Send + 'static,
{
    let own = core.clone();
    spawn_until(&core.tracker, &core.stopping, part, move || {
        let core = own.clone();
        let work = run(core.clone());
        async move {
            work.await;
            let stops = core.stopping.is_cancelled() || core.raft.stopped().borrow().is_some();
            if stops { Ok(()) } else { Err("it has ended early") }
        }
    });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::watch;
    use tokio::time::timeout;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(10);

    /// A core with a store of one member, in a temporary directory.
    async fn core() -> (tempfile::TempDir, Arc<Core>) {
        crate::testing::control_clock();
        let dir = tempfile::tempdir().unwrap();
        let mut ids = swarm_types::IdSource::seeded(1);
        let node = ids.draw();
        let options = swarm_raft::Options::new(dir.path().join("raft"), node, String::new());
        let sealer = swarm_crypto::Sealer::new(&swarm_crypto::Key::generate(), 1);
        let first =
            swarm_types::Group { request: ids.draw(), expect: Vec::new(), changes: Vec::new() };
        let raft = swarm_raft::Raft::bootstrap(options, sealer, first).await.unwrap();
        (dir, Arc::new(Core::new(node, raft)))
    }

    fn has_failed(part: &str) -> bool {
        swarm_supervisor::failures().iter().any(|it| it.part == part)
    }

    #[tokio::test]
    async fn loop_that_panics_or_returns_restarts_without_stopping_the_manager() {
        let (_dir, core) = core().await;
        let (count, mut runs) = watch::channel(0);

        keep(&core, "faulty loop", move |_| {
            count.send_modify(|runs| *runs += 1);
            let run = *count.borrow();
            async move { assert!(run > 1, "a bug") }
        });

        timeout(DEADLINE, runs.wait_for(|runs| *runs >= 3)).await.unwrap().unwrap();
        assert!(has_failed("faulty loop") && !core.stopping.is_cancelled());
    }

    #[tokio::test]
    async fn loops_that_end_with_the_store_are_no_failure() {
        let (_dir, core) = core().await;
        keep(&core, "first loop", leader::cluster_level::run);
        keep(&core, "second loop", stop_with_store);

        core.raft.shutdown().await;

        core.tracker.close();
        timeout(DEADLINE, core.tracker.wait()).await.unwrap();
        assert!(!has_failed("first loop") && !has_failed("second loop"));
    }
}
