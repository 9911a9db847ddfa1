//! `swarm volume snapshots VOLUME`, `swarm volume restore [--snapshot ID] [--as NAME] VOLUME`,
//! `swarm volume expire VOLUME ID|ORIGIN`
//!
//! All work for a volume that the cluster does not know, because its repository outlives it.

use anyhow::{Context, ensure};
use swarm_client::{Client, VolumeOperation, VolumeSnapshot};
use swarm_types::Timestamp;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::text::{decimal_size, short_id};

use super::operation::Wait;
use super::target::{self, IfDown};
use crate::output::{List, ListKind, Printer, Row};
use crate::view::{ago, json};

const SNAPSHOTS: ListKind = ListKind {
    table: "{{.ID}}\t{{.Time}}\t{{.Created}}\t{{.Size}}\t{{.Origin}}\t{{.Cluster}}\t{{.Path}}",
    headers: &[
        ("ID", "ID"),
        ("Time", "TIME"),
        ("Created", "CREATED"),
        ("Size", "SIZE"),
        ("Origin", "ORIGIN"),
        ("Cluster", "CLUSTER"),
        ("Images", "IMAGES"),
        ("Path", "PATH"),
        ("Backup", "BACKUP"),
    ],
    raw: &[("id", "{{.ID}}"), ("time", "{{.Time}}"), ("size", "{{.Size}}"), ("path", "{{.Path}}")],
    quiet: "{{.ID}}",
    config_key: "snapshotsFormat",
};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "PATH is the only folder that a snapshot has; it is empty for the whole volume.
ORIGIN changes when a volume is reset, imported or created again. CLUSTER changes with `swarm restore`.

Examples:
  swarm volume snapshots pg
  swarm volume snapshots --format '{{.ID}} {{.Backup}}' pg"
)]
pub(crate) struct Snapshots {
    /// Node that reads the repository; `self` is this one [default: the volume's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "A restore makes a new copy, and overwrites nothing. The old copy stays.
Volumes that a task mounts together are restored together, from one backup.

Examples:
  swarm volume restore pg
  swarm volume restore --node w2 --force pg
  swarm volume restore --snapshot 4f1c09ab --as pg-copy pg")]
pub(crate) struct Restore {
    /// Snapshot to restore: latest, the start of its id, or the id of its backup
    #[arg(long, value_name = "ID", default_value = "latest")]
    snapshot: String,
    /// Node that gets the copy; `self` is this one [default: the volume's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Restore as a new volume with this name, and leave VOLUME as it is
    #[arg(long = "as", value_name = "NAME")]
    new_volume: Option<String>,
    /// Leave the other volumes of its services as they are
    #[arg(long, conflicts_with = "new_volume")]
    only: bool,
    /// Go on although a task on a node that is down may still write to the old copy
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Snapshots from before a reset, an import or a removal never expire by themselves.

Examples:
  swarm volume expire pg 4f1c09ab
  swarm volume expire shop_pg shop/k3f09xq2.0"
)]
pub(crate) struct Expire {
    /// Node that deletes them; `self` is this one [default: the volume's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
    /// One snapshot, or all snapshots of an origin, as `swarm volume snapshots` shows them
    #[arg(value_name = "ID|ORIGIN")]
    snapshots: String,
}

pub(super) async fn run(
    args: &Snapshots,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let cluster = target::cluster("snapshots", client).await?;
    let name = &args.volume;
    let node =
        target::node(&cluster, name, args.node.as_deref(), IfDown::UseThisNode, client).await?;
    let snapshots = client.volume_snapshots(node, name, None).await;
    let snapshots = snapshots.with_context(|| format!("list the snapshots of volume {name}"))?;
    if snapshots.is_empty() {
        let warning = format!(
            "the repository has no snapshots of volume {name}: it was never saved there, or they \
             were deleted"
        );
        out.warn(&warning);
    }
    out.list(&list(snapshots, Timestamp::now()))
}

fn list(snapshots: Vec<VolumeSnapshot>, now: Timestamp) -> List {
    let row = |it: VolumeSnapshot| {
        Row::new([
            ("ID", short_id(&it.id).to_owned()),
            ("Time", time(it.time)),
            ("Created", ago(it.time, now)),
            ("Size", decimal_size(it.bytes)),
            ("Origin", it.origin),
            ("Cluster", format!("{:.8}", it.cluster)),
            ("Images", it.images.join(",")),
            ("Path", it.path),
            ("Backup", it.backup),
        ])
    };
    List::new(&SNAPSHOTS, snapshots.into_iter().map(row).collect())
}

/// RFC 3339 in UTC, without fractions of a second.
fn time(at: Timestamp) -> String {
    let at = Timestamp(at.0 - at.0.rem_euclid(1_000_000_000));
    json::time(at).as_str().unwrap_or_default().to_owned()
}

pub(super) async fn restore(
    args: &Restore,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let cluster = target::cluster("restore", client).await?;
    let name = &args.volume;
    let (kind, if_down) = match args.new_volume {
        Some(_) => (OperationKind::RestoreAs, IfDown::UseThisNode),
        None => (OperationKind::Restore, IfDown::Refuse),
    };
    let node = target::node(&cluster, name, args.node.as_deref(), if_down, client).await?;
    let found = client.volume_snapshots(node, name, Some(&args.snapshot)).await;
    let found = found.with_context(|| format!("restore of volume {name} failed"))?.pop();
    let snapshot = found.with_context(|| format!("no such snapshot: {}", args.snapshot))?;
    let id = short_id(&snapshot.id);
    ensure!(
        snapshot.path.is_empty() || kind == OperationKind::RestoreAs,
        "snapshot {id} cannot replace volume {name}: it has only the folder {}; restore it as a new \
         volume with --as NAME, or choose another one with --snapshot",
        snapshot.path
    );
    let time = time(snapshot.time);
    let age = ago(snapshot.time, Timestamp::now());
    out.note(format_args!("restoring snapshot {id} of {time} ({age}) on {}", cluster.host(node)));
    let wanted = VolumeOperation {
        node: Some(node),
        snapshot: snapshot.id,
        new_volume: args.new_volume.clone().unwrap_or_default(),
        force: args.force,
        with_group: !args.only,
        ..VolumeOperation::new(kind, name)
    };
    args.wait.run(client, &wanted, out).await
}

pub(super) async fn expire(
    args: &Expire,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let cluster = target::cluster("expire", client).await?;
    let name = &args.volume;
    let node =
        target::node(&cluster, name, args.node.as_deref(), IfDown::UseThisNode, client).await?;
    let mut snapshot = args.snapshots.clone();
    let all = client.volume_snapshots(node, name, None).await?;
    if let Some(newest) = all.last().filter(|_| snapshot == "latest") {
        snapshot.clone_from(&newest.id);
    } else if all.iter().all(|it| it.origin != snapshot) {
        let found = client.volume_snapshots(node, name, Some(&snapshot)).await?.pop();
        snapshot = found.with_context(|| format!("no such snapshot: {snapshot}"))?.id;
    }
    let wanted = VolumeOperation::new(OperationKind::Expire, name);
    args.wait.run(client, &VolumeOperation { node: Some(node), snapshot, ..wanted }, out).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::render_list;

    #[test]
    fn snapshot_row_has_short_id_and_whole_seconds() {
        let id = "0123456789abcdef".to_owned();
        let time = Timestamp(1_500_000_000);
        let snapshot = VolumeSnapshot { id, time, bytes: 2000, ..VolumeSnapshot::default() };

        let list = list(vec![snapshot], Timestamp(11_500_000_000));

        assert_eq!(
            render_list(&list, "{{.ID}} {{.Time}} {{.Created}} {{.Size}}"),
            "0123456789ab 1970-01-01T00:00:01Z 10 seconds ago 2kB\n"
        );
    }
}
