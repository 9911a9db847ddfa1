//! `swarm volume adopt | reset | update`: change which copy of a volume its tasks use, or its labels.
//!
//! No command deletes data. Each prints the managers' warnings and the name of the volume. `adopt` and
//! `reset` then wait until the services use the new copy, and `update` waits for a conversion that it causes.

use anyhow::{Context, ensure};
use clap::builder::TypedValueParser;
use swarm_client::{Client, ClientError, Consistency, LeavingPool, RefusalCode, Writers};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::{Node, NodeId, VolumeId};

use super::conversion::{self, Cause, Subject};
use super::switch::Wait;
use crate::cmd::waiting::Timeout;
use crate::flags::{choices, grammar};
use crate::output::Printer;
use crate::prompt;

#[derive(clap::Args, Debug)]
#[command(after_help = "The old copy stays on its node.

Examples:
  swarm volume adopt pg w2
  swarm volume adopt --copy pg.stale-1 pg w1")]
pub(crate) struct Adopt {
    /// Name of the copy on that node [default: the name of the volume]
    #[arg(long, value_name = "LOCAL_NAME")]
    copy: Option<String>,
    /// Replace the tasks on the old copy; a task on a node that is down may still write to it
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
    /// Node that has the copy; `self` is this one
    #[arg(value_name = "NODE")]
    node: String,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "The old copy stays on its node; `swarm volume adopt` makes it current again.
For a member of a replicated database whose node is lost, this resets all volumes of that member.

Examples:
  swarm volume reset pg
  swarm volume reset --force pg"
)]
pub(crate) struct Reset {
    /// Replace the tasks on the old copy; a task on a node that is down may still write to it
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

#[derive(clap::Args, Debug)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true)))]
#[command(
    after_help = "No task restarts, except that history or a standby copy stops them once to move the volume into the
node's pool. Commits are slower there, but backups and standby copies read from snapshots.
Removing the last of these labels moves the volume out again, with another stop.

Labels:
  swarm.backup.schedule    Cron line of the backups, such as '0 3 * * *'
  swarm.backup.timezone    Time zone of that line, such as Europe/Berlin [default: UTC]
  swarm.backup.verify      Cron line at which the stack's newest backups are restored into a fork and started
  swarm.backup.keep        Backups to keep, or all [default: within=48h,daily=7,weekly=4]
  swarm.backup.before      Shell command that runs in a task before each backup, such as a dump
  swarm.backup.service     Service in whose task that command runs
  swarm.backup.path        Only folder that is saved; only swarm.volume.log still causes a pause
  swarm.volume.history     How far the volume can go back, such as 24h; this is not a backup
  swarm.volume.standby     Interval of the standby copies on another node, such as 10s
  swarm.volume.log         Folder that stays outside the pool for faster commits, such as pg_wal
  swarm.volume.max-pause   Longest time for which tasks are frozen [default: 2s, or 20s for most plain backups]
  swarm.volume.rate-limit  Maximum rate of copies in bytes per second, such as 50m
  swarm.volume.scope       single or per-node, in a compose file or a mount; here, use --scope

Examples:
  swarm volume update --label-add swarm.backup.schedule='0 3 * * *' pg
  swarm volume update --yes --label-rm swarm.volume.standby pg
  swarm volume update --scope per-node cache"
)]
pub(crate) struct Update {
    /// single (one copy; tasks run on its node) or per-node (each node has a copy of its own)
    #[arg(
        long,
        value_name = "SCOPE",
        value_parser = scope(),
        group = "change",
        hide_possible_values = true
    )]
    scope: Option<VolumeScope>,
    /// Add or change a label
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = grammar::label, group = "change")]
    label_add: Vec<(String, String)>,
    /// Remove a label
    #[arg(long, value_name = "KEY", group = "change")]
    label_rm: Vec<String>,
    /// Do not ask. Without a terminal, taking the volume out of the pool needs this
    #[arg(long, short)]
    yes: bool,
    /// Return before the volume has moved into the pool or out of it
    #[arg(long, short)]
    detach: bool,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

pub(super) async fn adopt(args: &Adopt, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let id = find(&args.volume, client).await?;
    let node = holder(&args.node, client).await?;
    let copy = args.copy.as_deref().unwrap_or(&args.volume);
    let writers = if args.force { Writers::Stop } else { Writers::Refuse };
    print(&args.volume, &client.adopt_volume(id, node, copy, writers).await?, out)?;
    args.wait.until_replaced(client, &args.volume, out).await
}

pub(super) async fn reset(args: &Reset, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let id = find(&args.volume, client).await?;
    let writers = if args.force { Writers::Stop } else { Writers::Refuse };
    print(&args.volume, &client.reset_volume(id, writers).await?, out)?;
    args.wait.until_replaced(client, &args.volume, out).await
}

pub(super) async fn update(
    args: &Update,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let id = find(&args.volume, client).await?;
    // Labels for backups need the scope `single`, so the order depends on the new scope.
    if args.scope == Some(VolumeScope::Single) {
        out.warn_once(&client.set_volume_scope(id, VolumeScope::Single).await?);
    }
    if !args.label_add.is_empty() || !args.label_rm.is_empty() {
        let before = client.cluster_volumes(Consistency::Linearizable).await?.value;
        change_labels(args, id, client, out).await?;
        if !args.detach {
            let cause = Cause { subject: Subject::Labels(&args.volume), before: &before };
            conversion::follow(&cause, Timeout::default(), client, out).await?;
        }
    }
    if args.scope == Some(VolumeScope::PerNode) {
        out.warn_once(&client.set_volume_scope(id, VolumeScope::PerNode).await?);
    }
    Ok(out.line(&args.volume)?)
}

/// Asks first if the change takes volumes out of their pool.
async fn change_labels(
    args: &Update,
    id: VolumeId,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let send = |leaving| {
        let set = args.label_add.iter().cloned().collect();
        client.update_volume_labels(id, set, args.label_rm.clone(), leaving)
    };
    let leaving = if args.yes { LeavingPool::Allow } else { LeavingPool::Refuse };
    let warnings = match send(leaving).await {
        Err(effect) if effect.refusal_code() == Some(RefusalCode::Unconfirmed) => {
            ensure!(
                prompt::can_confirm(args.yes),
                "no label was changed: with this change, {effect}; add --yes if you want that"
            );
            let question = format!("With this change, {effect}. Continue? [y/N] ");
            ensure!(prompt::agreed(question, out)?, "no label was changed: that was not confirmed");
            send(LeavingPool::Allow).await?
        }
        answer => answer?,
    };
    out.warn_once(&warnings);
    Ok(())
}

/// A host that has joined again is listed twice. Its present node has the copy.
pub(crate) async fn holder(name: &str, client: &Client) -> Result<NodeId, ClientError> {
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    let is_meant =
        |it: &&Node| it.status.state == NodeState::Ready && it.description.hostname == name;
    match Vec::from_iter(nodes.iter().filter(is_meant))[..] {
        [only] => Ok(only.id),
        _ => Ok(client.node(name, Consistency::Linearizable).await?.value.id),
    }
}

pub(super) async fn find(name: &str, client: &Client) -> anyhow::Result<VolumeId> {
    let volumes = client.cluster_volumes(Consistency::Linearizable).await?.value;
    let found = volumes.iter().find(|it| it.volume.name() == name).map(|it| it.volume.id);
    // Most callers replace data, so the error suggests no other volume.
    let missing = || ClientError::NotFound { kind: "volume", name: name.to_owned(), similar: None };
    let found = found.ok_or_else(missing);
    found.context("cannot find the volume among those that services mount or have mounted")
}

pub(super) fn print(name: &str, warnings: &[String], out: &mut Printer) -> anyhow::Result<()> {
    warnings.iter().for_each(|warning| out.warn(warning));
    Ok(out.line(name)?)
}

fn scope() -> impl TypedValueParser<Value = VolumeScope> {
    let words = [VolumeScope::Single, VolumeScope::PerNode].map(VolumeScope::as_str);
    choices::offering(&words, |text: &str| {
        VolumeScope::parse(text).ok_or("one of single, per-node")
    })
}
