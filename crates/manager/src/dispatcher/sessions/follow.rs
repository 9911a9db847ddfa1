//! Follows the replicated state for all sessions.

use std::sync::Arc;

use swarm_raft::WatchError;

use crate::Core;

/// Queues the changes of each batch, until the manager stops.
pub(crate) async fn run(core: Arc<Core>) {
    let mut members = core.raft.members();
    loop {
        let (snapshot, mut watch) = core.raft.watch();
        core.sessions.resync(&snapshot);
        loop {
            let batch = tokio::select! {
                batch = watch.next() => batch,
                changed = members.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    core.sessions.about_all_changed();
                    continue;
                }
                () = core.stopping.cancelled() => return,
            };
            match batch {
                Ok(batch) => {
                    core.sessions.note(&batch);
                    core.sessions.follow_networks(&batch, &core.raft.snapshot());
                }
                // Batches were missed. Start again from a new snapshot.
                Err(WatchError::Lagged) => break,
                Err(WatchError::Stopped(_)) => return,
            }
        }
    }
}
