//! `swarm volume move | backup | failover | cancel`, and the code that starts and follows any operation.
//!
//! Progress goes to stderr, and the result to stdout. After a switch to another copy, the command also
//! waits until the services of the volume run.

use anyhow::{Context, bail};
use swarm_client::{
    Client, ClusterVolume, Consistency, EndedOperation, StartedOperation, VolumeOperation,
};
use swarm_types::object::volume_operation::{Operation, OperationKind};

use super::change::{find, holder, print};
use super::report;
use super::switch::{self, Until};
use crate::cmd::backup::repository::wait_for_images;
use crate::output::{Exit, Meter, Printer};

/// Exit code after Ctrl-C, the same as for a program killed by SIGINT.
const INTERRUPTED: u8 = 130;

#[derive(clap::Args, Debug, Clone, Copy, Default)]
pub(crate) struct Wait {
    /// Return as soon as the managers have accepted the operation
    #[arg(long, short)]
    detach: bool,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "The services run during the first copy, and stop for the last changes.
Volumes that a task mounts together move together. The old copy stays for 7 days, or three more moves.

Examples:
  swarm volume move pg w2
  swarm volume move --detach pg")]
pub(crate) struct Move {
    /// Stop a member even if that exceeds the disruption budget of its service
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
    /// Node that gets the volume; `self` is this one [default: the managers choose]
    #[arg(value_name = "NODE")]
    node: Option<String>,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Volumes that a task mounts together are saved at the same moment.
A volume with the label swarm.volume.history is saved from a snapshot, at any size.
For other volumes, the tasks are frozen while the last changes are copied, for at most 20 s by default.
To avoid that pause, add the label, or save only a dump: see swarm.backup.path in `swarm volume update --help`.

Examples:
  swarm volume backup pg
  swarm volume update --label-add swarm.backup.schedule='0 3 * * *' pg")]
pub(crate) struct Backup {
    /// Freeze a member even if that exceeds the disruption budget of its service
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "While the node of the volume is ready, this is a move to the standby node, and loses no write.
Otherwise, writes after the standby copy was taken are only in the old copy, which stays if it has any.

Examples:
  swarm volume failover pg
  swarm volume failover --force pg"
)]
pub(crate) struct Failover {
    /// Continue although a task on a node that is down may still write to the old copy
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "The volume stays on its node with its data.

Examples:
  swarm volume cancel pg")]
pub(crate) struct Cancel {
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

pub(super) async fn move_to(args: &Move, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let mut wanted = VolumeOperation::new(OperationKind::Move, &args.volume);
    wanted.force = args.force;
    if let Some(name) = &args.node {
        wanted.node = Some(holder(name, client).await?);
    }
    args.wait.run(client, &wanted, out).await
}

pub(super) async fn backup(
    args: &Backup,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let wanted = VolumeOperation::new(OperationKind::Backup, &args.volume);
    args.wait.run(client, &VolumeOperation { force: args.force, ..wanted }, out).await
}

pub(super) async fn failover(
    args: &Failover,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let wanted = VolumeOperation::new(OperationKind::Failover, &args.volume);
    args.wait.run(client, &VolumeOperation { force: args.force, ..wanted }, out).await
}

pub(super) async fn cancel(
    args: &Cancel,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let id = find(&args.volume, client).await?;
    print(&args.volume, &client.cancel_volume_operation(id).await?, out)
}

/// Starts an operation, follows it, and prints its result.
pub(crate) async fn run(
    client: &Client,
    wanted: &VolumeOperation,
    out: &mut Printer,
) -> anyhow::Result<()> {
    Wait::default().run(client, wanted, out).await
}

impl Wait {
    pub(crate) async fn run(
        self,
        client: &Client,
        wanted: &VolumeOperation,
        out: &mut Printer,
    ) -> anyhow::Result<()> {
        let before = client.cluster_volumes(Consistency::Linearizable).await?.value;
        let started = client.start_volume_operation(wanted).await?;
        self.finish(client, wanted, &started, &before, out).await
    }

    /// Follows an operation that has started, unless `--detach` is given. `before` are the volumes
    /// before its start.
    pub(super) async fn finish(
        self,
        client: &Client,
        wanted: &VolumeOperation,
        started: &StartedOperation,
        before: &[ClusterVolume],
        out: &mut Printer,
    ) -> anyhow::Result<()> {
        started.warnings.iter().for_each(|warning| out.warn(warning));
        if self.detach {
            let what = report::subject(wanted);
            let name = name_in_advice(wanted);
            let line = format!("{what} started: `swarm volume inspect {name}` shows its progress");
            return Ok(out.line(line)?);
        }
        let ended = follow(client, wanted, started, out).await?;
        let old_host = report::old_host(wanted, before);
        report::success(wanted, &ended, old_host.as_deref())
            .iter()
            .try_for_each(|it| out.line(it))?;
        for warning in &ended.outcome.warnings {
            let what = report::subject(wanted);
            out.warn(format_args!("the {what} succeeded, but {}", warning.with_advice()));
        }
        // The restored files may need an image that only this cluster has. Only an admin sees that status.
        if wanted.kind == OperationKind::Backup
            && let Ok(cluster) = client.cluster().await
            && cluster.backup.is_some_and(|it| !it.snapshot.is_empty() && it.images.is_none())
        {
            wait_for_images(client, out).await;
        }
        let usable = async {
            if wanted.kind == OperationKind::RestoreAs {
                switch::wait_for_adoption(client, &wanted.new_volume, out).await?;
            } else if wanted.kind.switches_copy() {
                let names = ended.group().flat_map(|it| &it.services).collect();
                switch::wait_for_services(client, names, &ended.volumes, Until::Running, out)
                    .await?;
                switch::wait_for_adoption(client, &wanted.volume, out).await?;
            }
            Ok(())
        };
        tokio::select! {
            result = usable => result,
            _ = tokio::signal::ctrl_c() => {
                Err(interrupted("the services are still starting: see `swarm service ls`".to_owned()))
            }
        }
    }
}

/// An operation on a stack shows in each of its volumes.
fn name_in_advice(wanted: &VolumeOperation) -> &str {
    if wanted.volume.is_empty() { "VOLUME" } else { &wanted.volume }
}

pub(crate) fn interrupted(why: String) -> anyhow::Error {
    Exit { code: INTERRUPTED, why }.into()
}

/// Shows the progress until the operation has ended. Fails if the operation has failed.
pub(crate) async fn follow(
    client: &Client,
    wanted: &VolumeOperation,
    started: &StartedOperation,
    out: &mut Printer,
) -> anyhow::Result<EndedOperation> {
    let what = report::subject(wanted);
    let name = name_in_advice(wanted);
    let goes_on = format!(
        "the {what} continues: `swarm volume inspect {name}` shows its progress, and `swarm volume \
         cancel {name}` ends it"
    );
    let mut meter = Meter::default();
    let mut phase = None;
    let show = |operation: &Operation| {
        if phase.replace(operation.phase) != Some(operation.phase) {
            meter = Meter::default();
        }
        meter.show(vec![format!("{what}: {}", report::progress(operation))], out);
    };
    let ended = tokio::select! {
        ended = client.follow_volume_operation(started.id, show) => ended,
        _ = tokio::signal::ctrl_c() => return Err(interrupted(goes_on)),
    };
    let ended =
        ended.with_context(|| format!("cannot follow the {what}, which may still be running"))?;
    let Some(ended) = ended else {
        bail!(
            "the result of the {what} is unknown: the volume was removed, or a later operation has \
             ended; see `swarm volume inspect {name}`"
        );
    };
    if ended.outcome.fault.is_some() {
        bail!(report::failure(wanted, &ended));
    }
    Ok(ended)
}
