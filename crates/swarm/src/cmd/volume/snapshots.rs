//! `swarm volume snapshots VOLUME`, `swarm volume restore [--at TIME | --snapshot ID] [--as NAME] [--dry-run] VOLUME`
//!
//! Both work for a volume that the cluster does not know, because its history and its repository outlive it.

use std::collections::BTreeSet;
use std::io;

use anyhow::{Context, ensure};
use swarm_client::timeline::{
    Backups, IdError, SavedState, Subject, Target, Timeline, leaving_old_copies, set_aside_period,
    set_aside_text, space_warnings,
};
use swarm_client::{Client, ClusterVolume, VolumeOperation};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::text::short_id;
use swarm_types::timeline::Lineage;
use swarm_types::{IdSource, NodeId, Timestamp};

use super::change::holder;
use super::operation::Wait;
use super::report::{has_copy, undo_command};
use super::target::{self, IfDown};
use crate::output::Printer;
use crate::prompt;
use crate::view::moment::{self, Moment};
use crate::view::volumes::ClusterVolumes;
use crate::view::{ago, timeline};

#[derive(clap::Args, Debug)]
#[command(after_help = format!("{}

PATH is the only folder that a backup has; it is empty for the whole volume.
ORIGIN changes when a volume is reset, imported or created again. CLUSTER changes with `swarm restore`.

Examples:
  swarm volume snapshots pg
  swarm volume snapshots --no-backups --format json pg", timeline::KINDS))]
pub(crate) struct Snapshots {
    /// Node that reads the repository; `self` is this one [default: the volume's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Don't read the backup repository
    #[arg(long, conflicts_with = "node")]
    no_backups: bool,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "A restore overwrites nothing. The current data is kept, and the plan prints the command that returns to it.
Volumes that a task mounts together are restored together, from one moment.
`swarm stack restore` takes back all volumes of a stack, and its code.

Examples:
  swarm volume restore pg
  swarm volume restore --at '10 minutes ago' --dry-run pg
  swarm volume restore --node w2 --force pg
  swarm volume restore --snapshot 4f1c09ab --as pg-copy pg"
)]
pub(crate) struct Restore {
    /// Use the last snapshot before this time: '10 minutes ago', 14:05, or a date and time
    #[arg(long, value_name = "TIME", value_parser = moment::parse, conflicts_with = "snapshot")]
    at: Option<Moment>,
    /// Use this snapshot of `swarm volume snapshots`; latest is the newest backup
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
    /// Continue although a task on a node that is down may still write to the old copy
    #[arg(long, short)]
    force: bool,
    /// Only print the plan
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before replacing data; needed without a terminal
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

pub(super) async fn run(
    args: &Snapshots,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    target::cluster("snapshots", client).await?;
    let backups = match &args.node {
        Some(name) => Backups::ReadOn(holder(name, client).await?),
        None if args.no_backups => Backups::Skip,
        None => Backups::Read,
    };
    let found = out
        .during(
            "reading the snapshots",
            client.timeline(&Subject::Volume(args.volume.clone()), backups),
        )
        .await?;
    timeline::report_gaps(&found, out)?;
    out.list(&timeline::of_volume(&found.states, Timestamp::now()))
}

pub(super) async fn restore(
    args: &Restore,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let cluster = target::cluster("restore", client).await?;
    let name = &args.volume;
    let kind =
        if args.new_volume.is_some() { OperationKind::RestoreAs } else { OperationKind::Restore };
    let mut state = args.choose(&cluster, client, out).await?;
    let node = match state.node {
        Some(node) => node,
        None => args.backup_node(&cluster, client).await?,
    };
    state.node = Some(node);
    state.host = cluster.host(node);
    let is_removed = cluster.volume(name).is_none() && state.kind.is_history();
    let wanted = VolumeOperation {
        node: Some(node),
        source: Some(state.source()),
        stack: if is_removed { state.stack.clone() } else { String::new() },
        new_volume: args.new_volume.clone().unwrap_or_default(),
        force: args.force,
        with_group: !args.only,
        request: Some(IdSource::system().draw()),
        ..VolumeOperation::new(kind, name)
    };
    let plan = client.plan_volume_operation(&wanted).await?;
    let volumes = Vec::from_iter(plan.volumes.iter().filter_map(|it| cluster.volume(it)));
    let replaces_data = kind == OperationKind::Restore && volumes.iter().any(|it| has_copy(it));
    let age = ago(state.from, Timestamp::now());
    let source = format!("{} ({age}), from {state}", moment::with_zone(state.from));
    if replaces_data {
        // A later restore would get another id.
        let id =
            if !args.dry_run && prompt::can_confirm(args.yes) { plan.id.as_str() } else { "ID" };
        let period = volumes.iter().filter_map(|it| set_aside_period(&cluster.nodes, it)).min();
        let set_aside = set_aside_text(period, &leaving_old_copies(&cluster.nodes, &volumes));
        print_plan(&wanted, id, &volumes, &source, set_aside, out)?;
        let names = Vec::from_iter(volumes.iter().map(|it| it.volume.name()));
        out.warn_once(&space_warnings(&cluster.nodes, node, &names, short_id(id)));
    } else if args.dry_run {
        let copy = args.new_volume.as_ref().map(|it| format!(", as the new volume {it}"));
        let names = if plan.volumes.is_empty() { name.clone() } else { plan.volumes.join(", ") };
        let object = format!("volume {names} to {source}{}", copy.unwrap_or_default());
        print_rows(name, &[("restores", object)], out)?;
    } else {
        out.note(format_args!("restoring volume {name} to {source}"));
    }
    out.warn_once(&plan.warnings);
    if args.dry_run {
        return Ok(());
    }
    if replaces_data && !args.yes {
        prompt::confirm_restore(format_args!("volume {name}"), out)?;
    }
    let mut started = client.start_volume_operation(&wanted).await?;
    started.warnings.retain(|it| !plan.warnings.contains(it));
    args.wait.finish(client, &wanted, &started, &cluster.volumes, out).await
}

/// `source` is the time and the snapshot to which the volumes return.
fn print_plan(
    wanted: &VolumeOperation,
    id: &str,
    volumes: &[&ClusterVolume],
    source: &str,
    set_aside: String,
    out: &mut Printer,
) -> io::Result<()> {
    let names = Vec::from_iter(volumes.iter().map(|it| it.volume.name())).join(", ");
    let services = BTreeSet::from_iter(volumes.iter().flat_map(|it| it.services.clone()));
    let services = Vec::from_iter(services).join(", ");
    let mut rows = vec![("restores", format!("volume {names} to {source}"))];
    if !services.is_empty() {
        rows.push(("restarts", format!("service {services}, with its current spec")));
    }
    rows.push(("sets aside", set_aside));
    rows.push(("to undo", undo_command(wanted, id)));
    print_rows(&wanted.volume, &rows, out)
}

fn print_rows(volume: &str, rows: &[(&str, String)], out: &mut Printer) -> io::Result<()> {
    out.line(format_args!("Plan for volume {volume}:"))?;
    rows.iter().try_for_each(|(verb, object)| out.line(format_args!("  {verb:<12} {object}")))
}

impl Restore {
    async fn choose(
        &self,
        cluster: &ClusterVolumes,
        client: &Client,
        out: &mut Printer,
    ) -> anyhow::Result<SavedState> {
        let subject = Subject::Volume(self.volume.clone());
        let node = match &self.node {
            Some(name) => Some(holder(name, client).await?),
            None => None,
        };
        let mut choice = if let Some(at) = self.at {
            out.during(
                "reading the snapshots",
                client.choose_states(&subject, &at.target(Timestamp::now()), node),
            )
            .await?
        } else {
            let local = client.timeline(&subject, Backups::Skip).await?;
            if matches!(local.find(&self.snapshot), Err(IdError::Unknown { .. })) {
                return out
                    .during("reading the snapshots", self.backup(&local, cluster, client))
                    .await;
            }
            client.choose_among(&local, &Target::Id(self.snapshot.clone()), node).await?
        };
        choice.gaps.iter().for_each(|gap| out.warn(gap));
        out.warn_once(&choice.warnings);
        choice.states.pop().context("no such snapshot")
    }

    /// The node selects the backup, because only it can tell when `latest` is in doubt.
    async fn backup(
        &self,
        local: &Timeline,
        cluster: &ClusterVolumes,
        client: &Client,
    ) -> anyhow::Result<SavedState> {
        let name = &self.volume;
        let node = self.backup_node(cluster, client).await?;
        let found = client.volume_snapshots(node, name, Some(&self.snapshot)).await;
        let found = found.map_err(|error| target::not_a_backup(local, &self.snapshot, error));
        let found = found.with_context(|| format!("restore of volume {name} failed"))?.pop();
        let snapshot = found.with_context(|| format!("no such snapshot: {}", self.snapshot))?;
        ensure!(
            snapshot.path.is_empty() || self.new_volume.is_some(),
            "snapshot {} cannot replace volume {name}: it has only the folder {}; restore it as a new \
             volume with --as NAME, or choose another one with --snapshot",
            short_id(&snapshot.id),
            snapshot.path
        );
        let state = SavedState::of_backup(name, snapshot);
        if self.snapshot == "latest" && self.new_volume.is_none() {
            let lineage = cluster.volume(name).map(|listed| Lineage::of(&listed.volume));
            ensure!(
                !lineage.unwrap_or_default().has_abandoned(state.stamp()),
                "\"latest\" is in doubt: a restore or failover has taken volume {name} back before its \
                 newest backup; add --at now for the newest state of its present data, or --snapshot {} \
                 for that backup",
                short_id(&state.id)
            );
        }
        Ok(state)
    }

    async fn backup_node(
        &self,
        cluster: &ClusterVolumes,
        client: &Client,
    ) -> anyhow::Result<NodeId> {
        let if_down = if self.new_volume.is_some() { IfDown::UseThisNode } else { IfDown::Refuse };
        target::node(cluster, &self.volume, self.node.as_deref(), if_down, client).await
    }
}
