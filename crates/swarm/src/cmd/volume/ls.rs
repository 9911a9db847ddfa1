//! `swarm volume ls [--node NODE]`
//!
//! A manager lists the volumes of the cluster, and those of its node that the cluster does not track.
//! Other nodes list their own volumes, as Docker does.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use futures::{StreamExt, stream};
use swarm_client::{
    Client, ClusterVolume, Consistency, CopyRole, LocalVolume, Sizes, copy_role, is_stale_copy,
};
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope, is_volume_option};
use swarm_types::text::{decimal_size, natural_cmp};
use swarm_types::{NodeId, Timestamp, Volume};

use crate::output::{List, ListKind, Printer, Row};
use crate::view::ago;
use crate::view::filter::FilterArgs;
use crate::view::volumes::{ClusterVolumes, state};

/// Number of nodes that are asked at the same time.
const PARALLEL_NODES: usize = 64;

const LOCAL: ListKind = ListKind {
    table: "{{.Driver}}\t{{.Name}}",
    headers: &[
        ("Driver", "DRIVER"),
        ("Name", "VOLUME NAME"),
        ("Mountpoint", "MOUNTPOINT"),
        ("Scope", "SCOPE"),
        ("State", "STATE"),
        ("Node", "NODE"),
        ("Size", "SIZE"),
        ("Services", "SERVICES"),
        ("Backup", "BACKUP"),
        ("Left", "LEFT"),
        ("Links", "LINKS"),
        ("Labels", "LABELS"),
    ],
    raw: &[("name", "{{.Name}}"), ("driver", "{{.Driver}}")],
    quiet: "{{.Name}}",
    config_key: "volumesFormat",
};
const CLUSTER: ListKind = ListKind {
    table: "{{.Name}}\t{{.Scope}}\t{{.State}}\t{{.Node}}\t{{.Size}}\t{{.Services}}\t{{.Backup}}",
    ..LOCAL
};
const WITH_OLD_COPIES: ListKind = ListKind {
    table: "{{.Name}}\t{{.Scope}}\t{{.State}}\t{{.Node}}\t{{.Size}}\t{{.Services}}\t{{.Backup}}\t{{.Left}}",
    ..LOCAL
};

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm volume ls
  swarm volume ls --node w1
  swarm volume ls --quiet --filter dangling=true")]
pub(crate) struct Ls {
    #[command(flatten)]
    filter: FilterArgs,
    /// List the volumes of this node, with stale and standby copies; `self` is this one
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

/// A volume with its location in the cluster.
#[derive(Default)]
struct Entry {
    volume: LocalVolume,
    scope: &'static str,
    state: &'static str,
    node: String,
    services: Vec<String>,
    /// Age of the last backup; `None` if the volume cannot have one.
    backup: Option<String>,
    /// Why and when an old copy was left; `None` for other volumes.
    left: Option<String>,
}

/// The volumes of the nodes that have answered.
type Listings = BTreeMap<NodeId, Vec<LocalVolume>>;

pub(super) async fn run(args: &Ls, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let filters = args.filter.of(&["dangling", "driver", "label", "name"])?;
    let dangling = filters.flag("dangling")?;
    let names = filters.expressions("name")?;
    let sizes = if out.quiet() { Sizes::Skip } else { Sizes::Measure };
    let (kind, mut entries) = match (ClusterVolumes::read(client).await?, args.node.as_deref()) {
        (None, None | Some("self")) => {
            (&LOCAL, client.volumes().await?.into_iter().map(local).collect::<Vec<_>>())
        }
        (None, Some(_)) => anyhow::bail!(super::NEEDS_MANAGER),
        (Some(cluster), Some(name)) => {
            let node = client.node(name, Consistency::Stale).await?.value.id;
            let volumes = client.volumes_of(node, sizes).await.context("list volumes")?;
            (&CLUSTER, volumes.into_iter().map(|it| copy(&cluster, node, it)).collect())
        }
        (Some(cluster), None) => {
            (&CLUSTER, of_cluster(&cluster, &listings(&cluster, sizes, client).await?))
        }
    };
    entries.retain(|Entry { volume, services, .. }| {
        dangling.is_none_or(|it| it == (volume.containers == 0 && services.is_empty()))
            && filters.any("driver", |driver| volume.driver == driver)
            && names.matches(&volume.name)
            && filters.labels("label", &volume.labels)
    });
    let kind = if entries.iter().any(|it| it.left.is_some()) { &WITH_OLD_COPIES } else { kind };
    out.list(&list(kind, entries))
}

/// Asks this node, and the ready nodes that have data of the cluster's volumes.
async fn listings(
    cluster: &ClusterVolumes,
    sizes: Sizes,
    client: &Client,
) -> anyhow::Result<Listings> {
    let others = cluster.volumes.iter().flat_map(holders).copied();
    let others: BTreeSet<NodeId> =
        others.filter(|id| *id != cluster.here && cluster.is_ready(*id)).collect();
    let ask = |node| async move { Some((node, client.volumes_of(node, sizes).await.ok()?)) };
    let others = stream::iter(others).map(ask).buffer_unordered(PARALLEL_NODES).collect::<Vec<_>>();
    let (own, others) = tokio::join!(client.volumes_of(cluster.here, sizes), others);
    Ok(others.into_iter().flatten().chain([(cluster.here, own?)]).collect())
}

/// The node of a `single` volume; all nodes with a copy if the volume has no such node.
fn holders(tracked: &ClusterVolume) -> &[NodeId] {
    if tracked.node.is_some() { tracked.node.as_slice() } else { &tracked.copies }
}

fn of_cluster(cluster: &ClusterVolumes, listings: &Listings) -> Vec<Entry> {
    let own = listings.get(&cluster.here).into_iter().flatten();
    let untracked = own.filter(|volume| cluster.volume(&volume.name).is_none());
    let untracked = untracked.map(|volume| copy(cluster, cluster.here, volume.clone()));
    cluster.volumes.iter().map(|it| tracked(cluster, it, listings)).chain(untracked).collect()
}

fn tracked(cluster: &ClusterVolumes, tracked: &ClusterVolume, listings: &Listings) -> Entry {
    let name = tracked.volume.name();
    let holders = holders(tracked);
    let on = |node: &NodeId| listings.get(node)?.iter().find(|volume| volume.name == name);
    let copies = || holders.iter().filter_map(on);
    let size = holders.iter().try_fold(0, |sum, node| Some(on(node)?.size?.saturating_add(sum)));
    let mut labels = tracked.volume.annotations.labels.clone();
    // A copy keeps the options that it was created with; the managers have the present ones.
    let own_labels = copies().flat_map(|copy| copy.labels.clone());
    labels.extend(own_labels.filter(|(key, _)| !is_volume_option(key) || key == SCOPE_LABEL));
    let volume = LocalVolume {
        name: name.to_owned(),
        driver: "local".to_owned(),
        mountpoint: copies().next().map(|copy| copy.mountpoint.clone()).unwrap_or_default(),
        labels,
        containers: copies().fold(0, |sum, copy| sum.saturating_add(copy.containers)),
        size: size.filter(|_| !holders.is_empty()),
        ..LocalVolume::default()
    };
    Entry {
        volume,
        scope: tracked.volume.scope.as_str(),
        state: state(tracked.state),
        node: tracked.node.map_or_else(|| cluster.hosts(holders), |_| tracked.hostname.clone()),
        services: tracked.services.clone(),
        backup: backup_age(&tracked.volume, Timestamp::now()),
        left: None,
    }
}

fn backup_age(volume: &Volume, now: Timestamp) -> Option<String> {
    let last = volume.activity.last_backup.as_ref();
    let age = last.map_or_else(|| "never".to_owned(), |it| ago(it.taken_at, now));
    Some(age).filter(|_| volume.scope == VolumeScope::Single)
}

/// A volume of one node.
fn copy(cluster: &ClusterVolumes, node: NodeId, volume: LocalVolume) -> Entry {
    let is_stale = is_stale_copy(&cluster.volumes, node, &volume.name, volume.mark);
    let tracked = cluster.volume(&volume.name);
    let role = copy_role(&cluster.volumes, node, &volume.name, volume.mark);
    let used = tracked.filter(|_| !is_stale && role.is_none());
    let state = match role {
        Some(CopyRole::Moved) => "moved",
        Some(CopyRole::Standby) => "standby",
        Some(CopyRole::Incoming) => "incoming",
        Some(CopyRole::Obsolete) => "obsolete",
        None if is_stale => "stale",
        None => used.map_or("untracked", |it| state(it.state)),
    };
    let owner = cluster.volumes.iter().find(|it| it.has_left(node, &volume.name, volume.mark));
    Entry {
        left: owner.map(|it| it.volume.why_left(&volume.name, volume.mark)),
        volume,
        scope: tracked.map_or("local", |it| it.volume.scope.as_str()),
        state,
        backup: used.and_then(|it| backup_age(&it.volume, Timestamp::now())),
        node: cluster.host(node),
        services: used.map(|it| it.services.clone()).unwrap_or_default(),
    }
}

fn local(volume: LocalVolume) -> Entry {
    Entry { volume, scope: "local", ..Entry::default() }
}

fn list(kind: &'static ListKind, mut entries: Vec<Entry>) -> List {
    entries.sort_by(|a, b| natural_cmp(&a.volume.name, &b.volume.name));
    let row = |Entry { volume, scope, state, node, services, backup, left }| {
        let row = Row::new([
            ("Driver", volume.driver),
            ("Name", volume.name),
            ("Mountpoint", volume.mountpoint),
            ("Scope", scope.to_owned()),
            ("State", state.to_owned()),
            ("Node", node),
            ("Size", volume.size.map_or_else(|| "N/A".to_owned(), decimal_size)),
            ("Services", services.join(", ")),
            ("Backup", backup.unwrap_or_else(|| "-".to_owned())),
            ("Left", left.unwrap_or_else(|| "-".to_owned())),
            ("Links", volume.containers.to_string()),
        ]);
        row.labels(&volume.labels)
    };
    List::new(kind, entries.into_iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use swarm_types::ClusterTime;
    use swarm_types::object::volume_operation::StandbyCopy;

    use super::*;
    use crate::output::tests::render_list;
    use crate::view::json;
    use crate::view::volumes::tests::cluster;

    const COLUMNS: &str =
        "{{.Name}} {{.Scope}} {{.State}} {{.Node}} {{.Size}} {{.Services}} {{.Backup}}";

    fn volume(name: &str) -> LocalVolume {
        LocalVolume {
            name: name.into(),
            driver: "local".into(),
            labels: [("a".to_owned(), "1".to_owned())].into(),
            ..LocalVolume::default()
        }
    }

    #[test]
    fn volumes_look_as_dockers_do() {
        let list = list(&LOCAL, vec![local(volume("data-10")), local(volume("data-2"))]);

        assert_eq!(
            render_list(&list, "table"),
            "DRIVER    VOLUME NAME\nlocal     data-2\nlocal     data-10\n"
        );
        assert_eq!(render_list(&list, "{{.Label \"a\"}}{{.Labels}}").lines().next(), Some("1a=1"));
        assert!(json::volume(&volume("x"))["Options"].is_null());
    }

    #[test]
    fn manager_lists_tracked_volumes_of_silent_nodes_and_its_own() {
        let cluster = cluster();
        let listings = [(cluster.here, vec![volume("own")])].into();

        let list = list(&CLUSTER, of_cluster(&cluster, &listings));

        assert_eq!(
            render_list(&list, COLUMNS),
            "own local untracked m1 N/A  -\npg single ready w1 N/A db never\n"
        );
    }

    #[test]
    fn recorded_standby_copy_is_not_stale() {
        let mut cluster = cluster();
        let node = cluster.nodes[2].id;
        let mark = cluster.nodes[2].volumes[0].mark;
        let name = "pg.standby-b".to_owned();
        let spare = "pg.standby-a".to_owned();
        let standby = StandbyCopy {
            node,
            name,
            spare,
            taken_at: ClusterTime::default(),
            clock_ahead: std::time::Duration::ZERO,
        };
        cluster.volumes[0].volume.activity.standby = Some(standby);

        let states = ["pg.standby-b", "pg.standby-a", "pg.standby-0"]
            .map(|name| copy(&cluster, node, LocalVolume { mark, ..volume(name) }).state);

        assert_eq!(states, ["standby", "standby", "stale"]);
        assert!(!is_stale_copy(&cluster.volumes, node, "pg.standby-b", mark));
    }

    #[test]
    fn copy_of_an_earlier_generation_is_stale() {
        let cluster = cluster();
        let states = [1, 2].map(|index| {
            let node = &cluster.nodes[index];
            copy(&cluster, node.id, LocalVolume { mark: node.volumes[0].mark, ..volume("pg") })
                .state
        });

        assert_eq!(states, ["ready", "stale"]);
    }
}
