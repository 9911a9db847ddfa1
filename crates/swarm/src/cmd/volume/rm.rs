//! `swarm volume rm [--force] [--node NODE | --purge] VOLUME...`
//!
//! A manager removes a `single` volume on its node. Other nodes remove their own volumes.

use anyhow::bail;
use swarm_client::{Client, ClusterVolume, Consistency, Missing, VolumeState};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::{NodeId, VolumeId};

use super::expire::purge_remains;
use super::target;
use crate::output::Printer;
use crate::view::volumes::ClusterVolumes;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "A volume with the label swarm.volume.history can be restored for that period. Backups always stay.

Examples:
  swarm volume rm pg
  swarm volume rm --purge pg
  swarm volume rm --node w1 pg.stale-1"
)]
pub(crate) struct Rm {
    /// Ignore missing volumes, and forget a volume whose node is down; its data stays there
    #[arg(long, short)]
    force: bool,
    /// Remove the copy on this node; `self` is this one
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Also delete its history and its other copies on all nodes, even of a volume that is already removed; only for admins
    #[arg(long, conflicts_with = "node")]
    purge: bool,
    #[arg(required = true, value_name = "VOLUME")]
    pub(super) volumes: Vec<String>,
}

/// How a volume is removed.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Removal {
    /// This node deletes its volume.
    Here,
    /// The node deletes its volume with that name.
    On(NodeId, String),
    /// The managers forget the volume, because no reachable node has its data.
    Forget(VolumeId),
}

pub(super) async fn run(args: &Rm, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    if args.purge {
        let cluster = target::cluster("rm --purge", client).await?;
        let remove = async |name: &str| purge(&cluster, name, args, client).await;
        return crate::cmd::each_with_warnings(&args.volumes, out, remove).await;
    }
    let missing = if args.force { Missing::Ignore } else { Missing::Refuse };
    let (cluster, node) = match (ClusterVolumes::read(client).await?, args.node.as_deref()) {
        (cluster, None) => (cluster, None),
        (_, Some("self")) => (None, None),
        (Some(_), Some(name)) => {
            (None, Some(client.node(name, Consistency::Stale).await?.value.id))
        }
        (None, Some(_)) => bail!(super::NEEDS_MANAGER),
    };
    let remove = async |name: &str| -> anyhow::Result<Vec<String>> {
        let tracked = cluster.as_ref().and_then(|it| Some((it, it.volume(name)?)));
        let removal = match tracked {
            Some((cluster, tracked)) => removal(cluster, tracked, args.force)?,
            None => node.map_or(Removal::Here, |node| Removal::On(node, name.to_owned())),
        };
        carry_out(removal, name, missing, client).await
    };
    crate::cmd::each_with_warnings(&args.volumes, out, remove).await
}

/// Removes a volume as `swarm volume rm` does. If each node has its own, it removes all of them.
/// Returns warnings.
pub(crate) async fn remove_everywhere(
    cluster: &ClusterVolumes,
    name: &str,
    client: &Client,
) -> anyhow::Result<Vec<String>> {
    let holders = Vec::from_iter(cluster.nodes.iter().filter(|node| node.volume(name).is_some()));
    if let Some(tracked) = cluster.volume(name)
        && (tracked.volume.scope == VolumeScope::Single || holders.is_empty())
    {
        return carry_out(removal(cluster, tracked, false)?, name, Missing::Ignore, client).await;
    }
    if let Some(down) = holders.iter().find(|node| !cluster.is_ready(node.id)) {
        let host = cluster.host(down.id);
        bail!(
            "volume {name} cannot be deleted: it has a copy on {host}, which is down; start the node"
        );
    }
    let mut warnings = Vec::new();
    for node in holders {
        warnings.extend(client.remove_volume_of(node.id, name, Missing::Ignore).await?);
    }
    Ok(warnings)
}

async fn carry_out(
    removal: Removal,
    name: &str,
    missing: Missing,
    client: &Client,
) -> anyhow::Result<Vec<String>> {
    Ok(match removal {
        Removal::Here => client.remove_volume(name, missing).await?,
        Removal::On(node, copy) => client.remove_volume_of(node, &copy, missing).await?,
        Removal::Forget(id) => client.forget_volume(id).await?,
    })
}

/// Removes a volume without a last snapshot, and then its other copies and its history. A volume in use
/// keeps them all.
async fn purge(
    cluster: &ClusterVolumes,
    name: &str,
    args: &Rm,
    client: &Client,
) -> anyhow::Result<Vec<String>> {
    let removal = cluster.volume(name).map(|it| removal(cluster, it, args.force)).transpose()?;
    let removed = match removal.unwrap_or(Removal::Here) {
        Removal::Here => client.purge_volume_of(None, name, Missing::Refuse).await,
        Removal::On(node, copy) => client.purge_volume_of(Some(node), &copy, Missing::Refuse).await,
        Removal::Forget(id) => client.forget_volume(id).await,
    };
    match removed {
        Ok(warnings) => purge_remains(cluster, name, client).await.map(|_| warnings),
        Err(error) if error.is_missing() => {
            let deleted = purge_remains(cluster, name, client).await?;
            if deleted > 0 || args.force { Ok(Vec::new()) } else { Err(error.into()) }
        }
        Err(error) => Err(error.into()),
    }
}

/// Decides how to remove a tracked volume if the user has named no node.
fn removal(
    cluster: &ClusterVolumes,
    tracked: &ClusterVolume,
    force: bool,
) -> anyhow::Result<Removal> {
    let volume = &tracked.volume;
    let name = tracked.volume.name();
    let is_here = tracked.copies.contains(&cluster.here);
    let (holders, copy) = match (volume.scope, &volume.copy) {
        (VolumeScope::PerNode, _) if is_here => return Ok(Removal::Here),
        (VolumeScope::PerNode, _) => (tracked.copies.as_slice(), name),
        _ if tracked.state == VolumeState::Conflict => (tracked.copies.as_slice(), name),
        _ if tracked.state == VolumeState::Lost => (&[][..], name),
        (_, CurrentCopy::Empty) => (&[][..], name),
        (_, CurrentCopy::Adopted(source)) => (tracked.node.as_slice(), source.as_str()),
        _ => (tracked.node.as_slice(), name),
    };
    let nodes = holders.iter().filter_map(|id| cluster.node(*id));
    let is_hidden = nodes.clone().any(|node| node.pool_fault(copy).is_some());
    let nodes: Vec<_> = nodes.filter(|node| node.volume(copy).is_some()).collect();
    let hosts = cluster.hosts(holders);
    let is_current = holders == tracked.node.as_slice();
    match nodes.iter().find(|node| node.status.state == NodeState::Ready) {
        None if is_hidden && !force => bail!(
            "volume {name} cannot be deleted: its data is on {hosts}, which cannot use its pool; see \
             `swarm doctor`, or add --force to forget the volume and leave its data there"
        ),
        None if force || nodes.is_empty() => Ok(Removal::Forget(volume.id)),
        None => bail!(
            "volume {name} cannot be deleted: its data is on {hosts}, which is down; start the node, \
             or add --force to forget the volume and leave its data there"
        ),
        // A user who means the stale copy on this node must not delete the current one by mistake.
        Some(node) if is_current && (node.id == cluster.here || !is_here) => {
            Ok(Removal::On(node.id, copy.to_owned()))
        }
        Some(_) => bail!(
            "volume {name} has copies on {}: choose one with `swarm volume rm --node NODE {name}`",
            cluster.hosts(&tracked.copies)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::volumes::tests::cluster;

    #[test]
    fn removal_deletes_only_the_copy_that_the_user_must_mean() {
        type Change = fn(&mut ClusterVolumes);
        fn per_node(it: &mut ClusterVolumes) {
            it.volumes[0].volume.scope = VolumeScope::PerNode;
            it.volumes[0].node = None;
        }
        fn lose_pool(it: &mut ClusterVolumes) {
            it.nodes[1].volumes.clear();
            let pool = it.nodes[1].pool.get_or_insert_default();
            pool.fault = Some(swarm_types::fault::CopyFault::PoolMissing { path: "/pool".into() });
            pool.unavailable = vec!["pg".to_owned()];
        }
        let on_w1 = Removal::On(cluster().nodes[1].id, "pg".to_owned());
        let forget = Removal::Forget(VolumeId::MIN);
        let down: Change = |it| it.nodes[1].status.state = NodeState::Down;
        let cases: [(Change, bool, Result<Removal, &str>); 10] = [
            (|_| {}, false, Ok(on_w1)),
            (down, false, Err("--force")),
            (down, true, Ok(forget.clone())),
            (lose_pool, false, Err("its pool")),
            (lose_pool, true, Ok(forget.clone())),
            (|it| it.volumes[0].state = VolumeState::Lost, false, Ok(forget)),
            (|it| it.volumes[0].state = VolumeState::Conflict, true, Err("--node")),
            (|it| it.here = it.nodes[2].id, true, Err("--node")),
            (per_node, false, Err("--node")),
            (
                |it| {
                    per_node(it);
                    it.here = it.nodes[2].id;
                },
                false,
                Ok(Removal::Here),
            ),
        ];
        for (change, force, expected) in cases {
            let mut cluster = cluster();
            change(&mut cluster);

            match (removal(&cluster, &cluster.volumes[0], force), expected) {
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
                (found, expected) => assert_eq!(found.ok(), expected.ok()),
            }
        }
    }
}
