//! Says where the volumes of a deploy are, and which removed ones can still be restored.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_client::timeline::{Backups, Subject};
use swarm_client::{Client, ClientError, Consistency};
use swarm_types::notice::Notices;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::StackSpec;
use swarm_types::text::short_id;
use swarm_types::volume_names::overlap;
use tokio::time::timeout;

use crate::view::volumes::ClusterVolumes;

/// How long a deploy waits for the nodes to list their history.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(2);

/// Says where the volumes of the services are. Volumes in the same place share a line.
pub(super) async fn locations(
    specs: &[&ServiceSpec],
    client: &Client,
) -> Result<Vec<String>, ClientError> {
    let Some(cluster) = ClusterVolumes::read(client).await? else { return Ok(Vec::new()) };
    let is_own = |service: &String| specs.iter().any(|spec| spec.annotations.name == *service);
    let tracked = cluster.volumes.iter().filter(|it| it.services.iter().any(is_own));
    let mounts = specs.iter().filter_map(|spec| spec.task.container()).flat_map(|it| &it.mounts);
    let named = mounts.filter(|mount| has_fixed_name(mount)).map(|mount| mount.source.as_str());
    let names: BTreeSet<&str> = tracked.map(|it| it.volume.name()).chain(named).collect();
    Ok(Notices::from_iter(names.into_iter().map(|name| cluster.location(name))).lines())
}

/// True for a volume with data on nodes, and with a name that has no placeholders.
fn has_fixed_name(mount: &Mount) -> bool {
    let driver = mount.volume.as_ref().and_then(|options| options.driver.as_ref());
    mount.kind == MountKind::Volume
        && !mount.source.is_empty()
        && !mount.source.contains("{{")
        && driver.is_none_or(|driver| driver.options.is_empty())
}

/// A warning for each volume that the deploy creates again, although the history still has its data. The
/// deploy doesn't depend on these warnings, so a failure to list the history is ignored.
pub(super) async fn restorable(stack: &StackSpec, client: &Client) -> Vec<String> {
    let subject = Subject::Stack(stack.name.clone());
    let listed = timeout(HISTORY_TIMEOUT, client.timeline(&subject, Backups::Skip)).await;
    let Ok(Ok(timeline)) = listed else { return Vec::new() };
    let mut removals = timeline.last_removals();
    removals.retain(|state| {
        let mut sources = stack.services.iter().flat_map(|it| it.spec.task.volume_sources());
        sources.any(|source| overlap(source, &state.volume))
    });
    if removals.is_empty() {
        return Vec::new();
    }
    // The timeline lacks a volume of another stack that has taken the name.
    let Ok(tracked) = client.cluster_volumes(Consistency::Stale).await else { return Vec::new() };
    let mut warnings = Vec::new();
    for state in removals {
        let name = state.volume.as_str();
        if tracked.value.iter().all(|it| it.volume.name() != name) {
            warnings.push(format!(
                "volume {name} was removed, but its history still has the data: to get it back, run \
                 `swarm volume restore --snapshot {} {name}`",
                short_id(&state.id)
            ));
        }
    }
    warnings
}
