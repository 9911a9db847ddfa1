//! `swarm volume snapshots VOLUME`, `swarm volume restore [--snapshot ID] [--as NAME] VOLUME`
//!
//! Both work for a volume that the cluster does not know, because its repository outlives it.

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
    table: "{{.ID}}\t{{.Time}}\t{{.Created}}\t{{.Size}}\t{{.Path}}",
    headers: &[
        ("ID", "ID"),
        ("Time", "TIME"),
        ("Created", "CREATED"),
        ("Size", "SIZE"),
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

Examples:
  swarm volume snapshots pg
  swarm volume snapshots --format '{{.ID}} {{.Backup}}' pg"
)]
pub(crate) struct Snapshots {
    /// Node that reads the repository; `self` is this one [default: the volume's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[arg(value_name = "VOLUME")]
    volume: String,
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
    volume: String,
}

pub(super) async fn run(
    args: &Snapshots,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let (cluster, name) = (target::cluster("snapshots", client).await?, &args.volume);
    let node =
        target::node(&cluster, name, args.node.as_deref(), IfDown::UseThisNode, client).await?;
    let snapshots = client.volume_snapshots(node, name, None).await;
    let snapshots = snapshots.with_context(|| format!("list the snapshots of volume {name}"))?;
    out.list(&list(snapshots, Timestamp::now()))
}

fn list(snapshots: Vec<VolumeSnapshot>, now: Timestamp) -> List {
    let row = |it: VolumeSnapshot| {
        Row::new([
            ("ID", short_id(&it.id).to_owned()),
            ("Time", time(it.time)),
            ("Created", ago(it.time, now)),
            ("Size", if it.path.is_empty() { decimal_size(it.bytes) } else { "N/A".to_owned() }),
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
    let (cluster, name) = (target::cluster("restore", client).await?, &args.volume);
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
    let (time, age) = (time(snapshot.time), ago(snapshot.time, Timestamp::now()));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::render_list;

    #[test]
    fn snapshot_row_has_short_id_and_whole_seconds() {
        let (id, time) = ("0123456789abcdef".to_owned(), Timestamp(1_500_000_000));
        let snapshot = VolumeSnapshot { id, time, bytes: 2000, ..VolumeSnapshot::default() };

        let list = list(vec![snapshot], Timestamp(11_500_000_000));

        assert_eq!(
            render_list(&list, "{{.ID}} {{.Time}} {{.Created}} {{.Size}}"),
            "0123456789ab 1970-01-01T00:00:01Z 10 seconds ago 2kB\n"
        );
    }
}
