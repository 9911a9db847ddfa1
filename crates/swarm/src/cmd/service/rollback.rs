//! `swarm service rollback SERVICE`
//!
//! Returns to the spec before the last update, then waits as `update` does. A repeat only waits.

use anyhow::Context;
use swarm_client::{Changed, Client, Consistency};

use super::wait::{self, Wait};
use crate::flags::downgrade::Downgrade;
use crate::flags::port_conflict::PortConflict;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Rollback {
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    port_conflict: PortConflict,
    #[command(flatten)]
    downgrade: Downgrade,
    /// Service by id, name or unique start of the id
    pub(super) service: String,
}

pub(crate) async fn run(args: Rollback, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    back(&args.service, args.wait, &args.downgrade.apply(&args.port_conflict.apply(client)), out)
        .await
}

/// Rolls the service back. Waits until it runs unless `--detach` is given.
pub(super) async fn back(
    name: &str,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    wait.check()?;
    let service = client.service(name, Consistency::Linearizable).await?.value;
    let before = client.cluster_volumes(Consistency::Linearizable).await?.value;
    let changed = if service.is_rolled_back() {
        out.warn(format_args!(
            "the last update of service {name} is already rolled back; to apply it again, use \
             `swarm service update`"
        ));
        let mut running = Changed::from(service);
        running.include_earlier_update();
        running
    } else {
        let changed = client.rollback_service(&service).await;
        changed.with_context(|| format!("roll service {name} back"))?
    };

    for warning in &changed.warnings {
        out.warn(warning);
    }
    out.line(name)?;
    if changed.service.job.is_some() {
        out.note(format_args!(
            "a rollback does not run the job; to run it: `swarm service run {name}`"
        ));
        return Ok(());
    }
    wait::converged(wait, &changed, client, out).await?;
    wait::converted(wait, &changed, Some(before.as_slice()), client, out).await
}
