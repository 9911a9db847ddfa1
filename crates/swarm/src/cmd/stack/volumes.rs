//! Says where the volumes of a deploy are.

use std::collections::BTreeSet;

use swarm_client::{Client, ClientError};
use swarm_types::notice::Notices;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceSpec;

use crate::view::volumes::ClusterVolumes;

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
