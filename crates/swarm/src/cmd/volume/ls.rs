//! `swarm volume ls [--node NODE]`
//!
//! A manager lists the volumes of the cluster, and those of its node that the cluster does not track.
//! Other nodes list their own volumes, as Docker does.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use futures::{StreamExt, stream};
use swarm_client::{
    Client, ClusterVolume, Consistency, CopyRole, LocalVolume, Sizes, copy_role, is_stale_copy,
    pool_of, pool_use,
};
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope, is_volume_option};
use swarm_types::text::{decimal_size, natural_cmp};
use swarm_types::{NodeId, Timestamp, Volume};

use super::report;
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
        ("History", "HISTORY"),
        ("Standby", "STANDBY"),
        ("Pool", "POOL"),
        ("Progress", "PROGRESS"),
        ("Left", "LEFT"),
        ("ForkOf", "FORK OF"),
        ("Folder", "FOLDER"),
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
/// Columns that appear only if a volume has a value for them.
const OPTIONAL: &[&str] = &["History", "Standby", "Pool", "Progress", "Left", "ForkOf", "Folder"];
const BLANK: &str = "-";

#[derive(clap::Args, Debug)]
#[command(
    after_help = "HISTORY is how long snapshots are kept; `swarm volume snapshots` lists them.
STANDBY is the age of the standby copy. POOL is the use of the node's whole pool, out of the size
to which it can grow. PROGRESS shows a running operation. FORK OF is the source of a fork's data.
FOLDER is the path of a host folder. These columns appear only when needed.

Examples:
  swarm volume ls
  swarm volume ls --node w1
  swarm volume ls --quiet --filter dangling=true"
)]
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
    /// `None` without history.
    history: Option<String>,
    /// Age and node of the standby copy; `None` if the volume neither has nor needs one.
    standby: Option<String>,
    /// Use of the node's pool; `None` for a plain directory.
    pool: Option<String>,
    /// The running operation.
    progress: Option<String>,
    /// Why and when an old copy was left; `None` for other volumes.
    left: Option<String>,
    /// The source of the fork that has or had the volume.
    fork_of: Option<String>,
    /// The path of a host folder.
    folder: Option<String>,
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
        size: if holders.is_empty() { None } else { size },
        ..LocalVolume::default()
    };
    Entry {
        volume,
        scope: tracked.volume.scope.as_str(),
        state: state(tracked.state),
        node: tracked.node.map_or_else(|| cluster.hosts(holders), |_| tracked.hostname.clone()),
        services: tracked.services.clone(),
        backup: backup_age(&tracked.volume, Timestamp::now()),
        history: tracked.history_summary(),
        standby: standby_age(cluster, &tracked.volume, Timestamp::now()),
        pool: tracked.pool(&cluster.nodes).map(pool_use),
        progress: progress(tracked),
        left: None,
        fork_of: fork_of(tracked),
        folder: folder(tracked),
    }
}

fn fork_of(tracked: &ClusterVolume) -> Option<String> {
    tracked.volume.annotations.fields.fork.as_ref().map(|fork| fork.source.clone())
}

fn folder(tracked: &ClusterVolume) -> Option<String> {
    tracked.volume.folder.as_ref().map(|it| it.path.clone())
}

fn backup_age(volume: &Volume, now: Timestamp) -> Option<String> {
    if volume.scope != VolumeScope::Single {
        return None;
    }
    let last = volume.activity.last_backup.as_ref();
    Some(last.map_or_else(|| "never".to_owned(), |it| ago(it.taken_at, now)))
}

fn standby_age(cluster: &ClusterVolumes, volume: &Volume, now: Timestamp) -> Option<String> {
    match &volume.activity.standby {
        Some(it) => Some(format!("{} on {}", ago(it.wall_taken_at(), now), cluster.host(it.node))),
        None => {
            let copy = volume.node.and_then(|id| cluster.node(id)?.volume(volume.name()));
            let is_plain = copy.is_some_and(|it| !it.is_pooled);
            let text = if is_plain { "after its conversion" } else { "none yet" };
            volume.policy().standby.map(|_| text.to_owned())
        }
    }
}

fn progress(tracked: &ClusterVolume) -> Option<String> {
    let operation = tracked.notable_operation()?;
    Some(format!("{}: {}", operation.kind.as_str(), report::progress(operation)))
}

/// A volume of one node.
fn copy(cluster: &ClusterVolumes, node: NodeId, volume: LocalVolume) -> Entry {
    let is_stale = is_stale_copy(&cluster.volumes, node, &volume.name, volume.mark);
    let tracked = cluster.volume(&volume.name);
    let role = copy_role(&cluster.volumes, node, &volume.name, volume.mark);
    let used = if is_stale || role.is_some() { None } else { tracked };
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
        fork_of: owner.or(tracked).and_then(fork_of),
        folder: used.and_then(folder),
        pool: cluster.node(node).and_then(|it| pool_of(it, &volume.name)).map(pool_use),
        volume,
        scope: tracked.map_or("local", |it| it.volume.scope.as_str()),
        state,
        backup: used.and_then(|it| backup_age(&it.volume, Timestamp::now())),
        history: used.and_then(ClusterVolume::history_summary),
        standby: used.and_then(|it| standby_age(cluster, &it.volume, Timestamp::now())),
        progress: used.and_then(progress),
        node: cluster.host(node),
        services: used.map(|it| it.services.clone()).unwrap_or_default(),
    }
}

fn local(volume: LocalVolume) -> Entry {
    Entry { volume, scope: "local", ..Entry::default() }
}

fn list(kind: &'static ListKind, mut entries: Vec<Entry>) -> List {
    entries.sort_by(|a, b| natural_cmp(&a.volume.name, &b.volume.name));
    let cell = |value: Option<String>| value.unwrap_or_else(|| BLANK.to_owned());
    let row = |entry: Entry| {
        let volume = entry.volume;
        let row = Row::new([
            ("Driver", volume.driver),
            ("Name", volume.name),
            ("Mountpoint", volume.mountpoint),
            ("Scope", entry.scope.to_owned()),
            ("State", entry.state.to_owned()),
            ("Node", entry.node),
            ("Size", volume.size.map_or_else(|| "N/A".to_owned(), decimal_size)),
            ("Services", entry.services.join(", ")),
            ("Backup", cell(entry.backup)),
            ("History", cell(entry.history)),
            ("Standby", cell(entry.standby)),
            ("Pool", cell(entry.pool)),
            ("Progress", cell(entry.progress)),
            ("Left", cell(entry.left)),
            ("ForkOf", cell(entry.fork_of)),
            ("Folder", cell(entry.folder)),
            ("Links", volume.containers.to_string()),
        ]);
        row.labels(&volume.labels)
    };
    List::new(kind, entries.into_iter().map(row).collect()).with_optional_columns(OPTIONAL, BLANK)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_types::fault::{CopyFault, JobFault, OperationFault, ProtectionFault};
    use swarm_types::object::spare_copy::{SpareCopy, SpareRole};
    use swarm_types::object::volume::CopyMark;
    use swarm_types::object::volume_operation::OperationKind;
    use testkit::objects::operation;

    use super::*;
    use crate::output::tests::render_list;
    use crate::view::json;
    use crate::view::volumes::tests::{cluster, pooled_cluster};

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

    fn render(cluster: &ClusterVolumes, format: &str) -> String {
        render_list(&list(&CLUSTER, of_cluster(cluster, &Listings::new())), format)
    }

    #[test]
    fn optional_columns_appear_only_with_a_value() {
        for (cluster, expected) in
            [(cluster(), "BACKUP"), (pooled_cluster(), "BACKUP STANDBY POOL")]
        {
            let table = render(&cluster, "table");

            let headers = Vec::from_iter(table.lines().next().unwrap().split_whitespace());
            assert!(headers.join(" ").ends_with(expected), "{table}");
        }
    }

    #[test]
    fn pool_column_shows_the_use_or_the_fault_of_a_pooled_volume() {
        let mut cluster = pooled_cluster();
        assert_eq!(render(&cluster, "{{.Pool}}"), "1MB of 5MB\n");

        cluster.nodes[1].pool.as_mut().unwrap().is_full = true;
        assert_eq!(render(&cluster, "{{.Pool}}"), "1MB of 5MB, full\n");

        cluster.nodes[1].volumes[0].is_pooled = false;
        assert_eq!(render(&cluster, "{{.Pool}}"), "-\n");

        cluster.nodes[1].volumes.clear();
        let pool = cluster.nodes[1].pool.as_mut().unwrap();
        pool.fault = Some(CopyFault::PoolMissing { path: "/pool".into() });
        pool.unavailable = vec!["pg".to_owned()];
        assert_eq!(render(&cluster, "{{.Pool}}"), "unavailable\n");
    }

    #[test]
    fn history_column_shows_the_period_only_while_it_holds() {
        let period = Duration::from_secs(24 * 3600);
        let cut = |reach| ProtectionFault::HistoryCutShort {
            volume: "pg".into(),
            node: "w1".into(),
            period,
            reach,
        };
        let cause = Box::new(OperationFault::Job(JobFault::WriterStarted));
        for (fault, expected) in [
            (None, "24 hours\n"),
            (Some(cut(Some(period / 8))), "3 hours of 24 hours\n"),
            (Some(cut(None)), "none of 24 hours\n"),
            (Some(ProtectionFault::HistoryFailing { volume: "pg".into(), cause }), "failing\n"),
        ] {
            let mut cluster = pooled_cluster();
            cluster.volumes[0].history = Some(period);
            cluster.volumes[0].history_fault = fault;

            assert_eq!(render(&cluster, "{{.History}}"), expected);
            assert!(render(&cluster, "table").contains("HISTORY"));
        }
    }

    #[test]
    fn standby_column_shows_the_age_or_that_the_copy_is_missing() {
        let mut cluster = pooled_cluster();
        let mut volume = cluster.volumes[0].volume.clone();
        let now = Timestamp(8_000_000_000);
        assert_eq!(standby_age(&cluster, &volume, now).unwrap(), "8 seconds ago on w2");

        volume.activity.standby = None;
        volume.annotations.fields.policy.standby = Some(Duration::from_secs(10));
        assert_eq!(standby_age(&cluster, &volume, now).unwrap(), "none yet");

        cluster.nodes[1].volumes[0].is_pooled = false;
        assert_eq!(standby_age(&cluster, &volume, now).unwrap(), "after its conversion");
    }

    #[test]
    fn progress_column_leaves_out_only_routine_rounds() {
        for (kind, node, bytes, expected) in [
            (OperationKind::Convert, 1, 1_000, "conversion: 1kB of 4kB\n"),
            (OperationKind::Standby, 0, 0, "standby copy: 0B of 4kB\n"),
            (OperationKind::Standby, 2, 1_000, "standby copy: 1kB of 4kB\n"),
            (OperationKind::Standby, 2, 0, "-\n"),
        ] {
            let mut cluster = pooled_cluster();
            let mut running = operation(kind, cluster.nodes[node].id);
            running.progress.bytes = bytes;
            *cluster.volumes[0].volume.activity.running_mut(kind) = Some(running);

            assert_eq!(render(&cluster, "{{.Progress}}"), expected);
        }
    }

    #[test]
    fn standby_copies_are_not_stale() {
        let mut cluster = pooled_cluster();
        let node = cluster.nodes[2].id;
        let mark = cluster.nodes[2].volumes[0].mark.map(|it| CopyMark { generation: 0, ..it });
        let role = SpareRole::Unused("pg.standby-a".to_owned());
        cluster.volumes[0].volume.activity.spare.add(SpareCopy::new(node, role));

        let states = ["pg.standby-b", "pg.standby-a", "pg.stale-1"]
            .map(|name| copy(&cluster, node, LocalVolume { mark, ..volume(name) }).state);

        assert_eq!(states, ["standby", "obsolete", "stale"]);
        assert!(!is_stale_copy(&cluster.volumes, node, "pg.standby-b", mark));
        assert!(!cluster.volumes[0].has_left(node, "pg.standby-a", mark));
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
