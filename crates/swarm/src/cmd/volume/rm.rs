//! `swarm volume rm [--force] [--yes] [--node NODE | --purge] VOLUME...`
//!
//! A manager removes a `single` volume on its node. Other nodes remove their own volumes.

use anyhow::{bail, ensure};
use swarm_client::{
    Client, ClientError, ClusterVolume, Consistency, Missing, RefusalCode, VolumeState,
};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::{NodeId, VolumeId};

use super::change::print;
use super::expire::purge_remains;
use super::target;
use crate::output::Printer;
use crate::prompt;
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
    /// Don't ask before deleting a last copy, or a volume that earlier revisions need
    #[arg(long, short)]
    yes: bool,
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
    let cluster = ClusterVolumes::read(client).await?;
    let node = match args.node.as_deref() {
        None | Some("self") => None,
        Some(_) if cluster.is_none() => bail!(super::NEEDS_MANAGER),
        Some(name) => Some(client.node(name, Consistency::Stale).await?.value.id),
    };
    let mut failed = Vec::new();
    for name in &args.volumes {
        match remove(name, node, cluster.as_ref(), args, client, out).await {
            Ok(warnings) => print(name, &warnings, out)?,
            Err(error) => failed.push(format!("{error:#}")),
        }
    }
    crate::cmd::all_done(&failed)
}

/// Removes a volume, or with `--node` one copy. Returns warnings.
async fn remove(
    name: &str,
    node: Option<NodeId>,
    cluster: Option<&ClusterVolumes>,
    args: &Rm,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<String>> {
    let mut chosen = node.map_or(Removal::Here, |node| Removal::On(node, name.to_owned()));
    if let Some(cluster) = cluster
        && let Some(tracked) = cluster.volume(name)
    {
        if args.node.is_none() {
            chosen = removal(cluster, tracked, args.force)?;
        } else if is_unused_current_copy(tracked, node.unwrap_or(cluster.here)) {
            // The node can't tell this from the removal of the volume, but the user may mean an old copy.
            let why = format!(
                "that is the current copy of volume {name}: remove the volume with `swarm volume rm \
                 {name}`"
            );
            confirm(&why, args, out)?;
        }
    }
    let missing = if args.force { Missing::Ignore } else { Missing::Refuse };
    match carry_out(&chosen, name, missing, client).await {
        Err(refusal) if refusal.refusal_code() == Some(RefusalCode::Unconfirmed) => {
            confirm(&refusal.to_string(), args, out)?;
            let (node, copy) = match &chosen {
                Removal::On(node, copy) => (Some(*node), copy.as_str()),
                Removal::Here | Removal::Forget(_) => (None, name),
            };
            Ok(client.remove_last_copy(node, copy).await?)
        }
        removed => Ok(removed?),
    }
}

/// The managers refuse to remove the current copy of a volume that is in use.
fn is_unused_current_copy(tracked: &ClusterVolume, node: NodeId) -> bool {
    tracked.services.is_empty() && tracked.node == Some(node) && tracked.copies.contains(&node)
}

/// Asks before a last copy is deleted. Without a terminal or `--yes`, fails with `why`.
fn confirm(why: &str, args: &Rm, out: &mut Printer) -> anyhow::Result<()> {
    if args.yes {
        return Ok(());
    }
    ensure!(prompt::can_confirm(args.yes), "{why}");
    out.warn(why);
    let is_agreed = prompt::agreed("Delete this copy? [y/N] ", out)?;
    ensure!(is_agreed, "nothing was deleted: that was not confirmed");
    Ok(())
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
        return Ok(
            carry_out(&removal(cluster, tracked, false)?, name, Missing::Ignore, client).await?
        );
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
    removal: &Removal,
    name: &str,
    missing: Missing,
    client: &Client,
) -> Result<Vec<String>, ClientError> {
    match removal {
        Removal::Here => client.remove_volume(name, missing).await,
        Removal::On(node, copy) => client.remove_volume_of(*node, copy, missing).await,
        Removal::Forget(id) => client.forget_volume(*id).await,
    }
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
    // The option itself gives up a last copy. Of a tracked volume, the managers ask only about revisions.
    let is_confirmed = args.yes || removal.is_none();
    let removed = match removal.unwrap_or(Removal::Here) {
        Removal::Here => client.purge_volume_of(None, name, Missing::Refuse, is_confirmed).await,
        Removal::On(node, copy) => {
            client.purge_volume_of(Some(node), &copy, Missing::Refuse, is_confirmed).await
        }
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
