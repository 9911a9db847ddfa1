//! Reads the times that an open page's stack can go back to.
//!
//! Nodes list their history at once, but a repository can take minutes. So the two are read separately.

use std::future::pending;
use std::time::Duration;

use swarm_client::timeline::{Backups, SavedMoment, Subject, Timeline};
use swarm_client::{Client, ClientError};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{OperationId, Role};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Clusters, Readings};
use crate::Visitor;
use crate::address::Address;
use crate::cluster::Cluster;

/// Periodic snapshots don't change the cluster's state, so the nodes are asked again at this interval.
const HISTORY_INTERVAL: Duration = Duration::from_secs(15);
/// Time until a repository that has failed is read again.
const REPOSITORY_RETRY: Duration = Duration::from_secs(60);
/// Shortest time between two reads of a place.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// What the nodes or the repositories have saved of a stack.
#[derive(Debug, Default)]
pub(crate) struct Saved {
    /// Oldest first.
    pub(crate) moments: Vec<SavedMoment>,
    /// What could not be read, one sentence each.
    pub(crate) gaps: Vec<String>,
}

impl From<Result<Timeline, ClientError>> for Saved {
    fn from(read: Result<Timeline, ClientError>) -> Self {
        match read {
            Ok(timeline) => Self {
                moments: timeline.moments(),
                gaps: timeline.gaps.iter().map(ToString::to_string).collect(),
            },
            Err(error) => Self {
                moments: Vec::new(),
                gaps: vec![format!("cannot list the snapshots: {error}")],
            },
        }
    }
}

/// The nodes refuse to list snapshots for a viewer.
pub(crate) fn may_read(visitor: &Visitor) -> bool {
    visitor.rights.role > Role::Viewer
}

/// Keeps the readings of a stack's page up to date. Never returns.
pub(super) async fn read(
    address: &Address,
    visitor: &Visitor,
    mut clusters: Clusters,
    readings: &watch::Sender<Readings>,
) {
    // The first value is a placeholder.
    if let Address::Stack(stack) = address
        && may_read(visitor)
        && clusters.changed().await.is_ok()
    {
        tokio::join!(
            follow_history(stack, &visitor.client, clusters.clone(), readings),
            follow_backups(stack, &visitor.client, clusters.clone(), readings),
        );
    }
    pending().await
}

async fn follow_history(
    stack: &str,
    client: &Client,
    mut clusters: Clusters,
    readings: &watch::Sender<Readings>,
) {
    let subject = Subject::Stack(stack.to_owned());
    let ended = |cluster: &Cluster| outcomes(cluster, stack, |it| it != OperationKind::Standby);
    loop {
        let known = ended(&clusters.borrow());
        let saved = Saved::from(client.timeline(&subject, Backups::Skip).await);
        readings.send_modify(|it| it.history = Some(saved));
        sleep(MIN_PAUSE).await;
        let _ = timeout(HISTORY_INTERVAL, clusters.wait_for(|it| ended(it) != known)).await;
    }
}

async fn follow_backups(
    stack: &str,
    client: &Client,
    mut clusters: Clusters,
    readings: &watch::Sender<Readings>,
) {
    let ended = |cluster: &Cluster| outcomes(cluster, stack, OperationKind::writes_repository);
    loop {
        let known = ended(&clusters.borrow());
        let saved = Saved::from(backups(stack, client).await);
        let retry_at = (!saved.gaps.is_empty()).then(|| Instant::now() + REPOSITORY_RETRY);
        readings.send_modify(|it| it.backups = Some(saved));
        sleep(MIN_PAUSE).await;
        let is_due = || retry_at.is_some_and(|at| at <= Instant::now());
        let _ = clusters.wait_for(|it| ended(it) != known || is_due()).await;
    }
}

/// A timeline with only the backups. The history is read too, because it names the removed volumes.
async fn backups(stack: &str, client: &Client) -> Result<Timeline, ClientError> {
    let mut timeline = client.timeline(&Subject::Stack(stack.to_owned()), Backups::Skip).await?;
    timeline.states.clear();
    timeline.gaps.clear();
    client.add_backups(&mut timeline, None).await?;
    Ok(timeline)
}

/// The stack's last operations of some kinds. The list changes when another one ends.
fn outcomes(
    cluster: &Cluster,
    stack: &str,
    is_wanted: fn(OperationKind) -> bool,
) -> Vec<OperationId> {
    let volumes = cluster.volumes.iter().filter(|it| it.volume.stack == stack);
    let all = volumes.flat_map(|it| &it.volume.activity.outcomes);
    all.filter(|it| is_wanted(it.kind)).map(|it| it.id).collect()
}
