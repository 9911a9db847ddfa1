//! Autolock: keeps the keys of a manager's store under the unlock key of the cluster.
//!
//! When the unlock key changes, every manager encrypts its key file with the new one and begins a
//! new data key. After a restart a manager needs the unlock key. Until then its node is locked: it
//! keeps its tasks and networks and works as a worker, with a key that gives no other rights
//! ([`super::own_key`]).

use std::path::Path;
use std::time::{Duration, Instant};

use swarm_agent::AgentState;
use swarm_crypto::{KeyFile, UnlockKey};
use swarm_raft::{Raft, Watch, WatchError};
use swarm_types::text::with_causes;
use swarm_types::{Cluster, Node, ObjectId};
use tokio::sync::watch;
use tokio::time::sleep;

use super::own_key::{LOOK, LOOK_UNSETTLED, OwnKey};
use crate::role_change::node_of;

/// How long a quorum may take to confirm the unlock key.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the user to receive a new unlock key, before the file needs it.
const ADOPTION_DELAY: Duration = Duration::from_secs(1);
/// Pause after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Keeps the key file, and the manager's own key, under the cluster's unlock key. `index` gets
/// the log index of the file's unlock key.
pub(crate) async fn follow(
    raft: &Raft,
    file: &mut KeyFile,
    path: &Path,
    own_key: &mut OwnKey,
    index: &watch::Sender<u64>,
    agent: &mut watch::Receiver<AgentState>,
) {
    let mut was_current = false;
    loop {
        let (snapshot, mut watch) = raft.watch();
        let is_current = is_right(file, snapshot.cluster().map(AsRef::as_ref));
        if is_current {
            index.send_replace(snapshot.applied());
            was_current = snapshot.cluster().is_some();
        } else {
            if std::mem::take(&mut was_current) {
                sleep(ADOPTION_DELAY).await;
            }
            let Err(why) = settled(raft, file, path).await else { continue };
            // The quorum may refuse the key that this manager presents, so `own_key` must still run.
            tracing::warn!(why, "the key file is not encrypted with the cluster's unlock key yet");
        }
        let node = node_of(&agent.borrow()).cloned();
        let followed = own_key.follow(&file.sealer(), !file.is_under(None), node.as_ref()).await;
        let is_settled = match followed {
            Ok(is_settled) => is_settled,
            Err(why) => {
                tracing::warn!(
                    why,
                    "the manager's key is not encrypted with the cluster's unlock key yet"
                );
                sleep(RETRY_DELAY).await;
                continue;
            }
        };
        if !is_current {
            sleep(RETRY_DELAY).await;
            continue;
        }
        let resealed = async {
            // The manager's key may still be sealed with the older one.
            if is_settled && file.is_rotating() {
                raft.reseal(&file.sealer()).await
            } else {
                std::future::pending().await
            }
        };
        tokio::select! {
            goes_on = cluster_changed(&mut watch) => if !goes_on { return },
            goes_on = role_or_key_changed(agent, node.as_ref()) => if !goes_on { return },
            () = sleep(if is_settled { LOOK } else { LOOK_UNSETTLED }) => {}
            done = resealed => {
                if done.is_err() {
                    return;
                }
                match file.finish(path) {
                    Ok(()) => tracing::info!("the store has another key; the older one is gone"),
                    Err(error) => {
                        let why = with_causes(&error);
                        tracing::warn!(why, "the key file keeps the store's older key for now");
                        sleep(RETRY_DELAY).await;
                    }
                }
            }
        }
    }
}

/// Waits until the session reports another role or manager's key; `false` when the agent stopped.
async fn role_or_key_changed(
    agent: &mut watch::Receiver<AgentState>,
    before: Option<&Node>,
) -> bool {
    agent.wait_for(|state| is_other(node_of(state), before)).await.is_ok()
}

fn is_other(node: Option<&Node>, before: Option<&Node>) -> bool {
    let part = |node: &Node| (node.role, node.manager_key.clone());
    node.map(part) != before.map(part)
}

/// Waits until the cluster's settings change; `false` when the store has stopped.
async fn cluster_changed(watch: &mut Watch) -> bool {
    loop {
        match watch.next().await {
            Ok(batch) => {
                let about_cluster = |object| matches!(object, ObjectId::Cluster(_));
                if batch.events.iter().any(|event| about_cluster(event.object())) {
                    return true;
                }
            }
            Err(WatchError::Lagged) => return true,
            Err(WatchError::Stopped(_)) => return false,
        }
    }
}

/// Encrypts the file with the unlock key that a quorum confirms. A replica that has just started may
/// have an older key, which users may have deleted.
async fn settled(raft: &Raft, file: &mut KeyFile, path: &Path) -> Result<(), String> {
    let snapshot =
        raft.read(Instant::now() + QUORUM_TIMEOUT).await.map_err(|error| error.to_string())?;
    let Some(lock) = wanted(snapshot.cluster().map(AsRef::as_ref)) else { return Ok(()) };
    let done = match lock? {
        // With a new unlock key, replace the data key too: the old unlock key must not open later
        // data.
        Some(lock) => file.rotate(path, lock),
        None => file.relock(path, None),
    };
    done.map_err(|error| with_causes(&error))?;
    tracing::info!("the key file follows the cluster's unlock key");
    Ok(())
}

fn is_right(file: &KeyFile, cluster: Option<&Cluster>) -> bool {
    match wanted(cluster) {
        None => true,
        Some(Ok(lock)) => file.is_under(lock.as_ref()),
        Some(Err(_)) => false,
    }
}

/// The cluster's unlock key, if it has one; `None` before the replica has the cluster.
fn wanted(cluster: Option<&Cluster>) -> Option<Result<Option<UnlockKey>, String>> {
    let key = &cluster?.unlock_key;
    Some(if key.expose().is_empty() {
        Ok(None)
    } else {
        UnlockKey::parse(key).map(Some).map_err(|error| error.to_string())
    })
}
