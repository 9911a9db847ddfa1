//! `swarm service update [OPTIONS] SERVICE`
//!
//! Changes only what the flags name. Prints the service as it was typed, then waits until the
//! update has completed unless `--detach` is given.

use swarm_client::Client;
use swarm_types::Service;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};

use super::image::Resolve;
use super::rollback;
use super::wait::{self, Wait};
use crate::cmd::edits;
use crate::flags::downgrade::Downgrade;
use crate::flags::edit::Edits;
use crate::flags::grammar::{self, Words};
use crate::flags::payloads::{PayloadEdits, look_up};
use crate::flags::port_conflict::PortConflict;
use crate::flags::rolling::Rolling;
use crate::flags::schedule::ScheduleFlags;
use crate::flags::settings::Settings;
use crate::flags::{container, look_up_networks};
use crate::output::Printer;
use crate::remote::binds;

#[derive(clap::Args, Clone, PartialEq, Debug)]
#[command(after_help = "Examples:
  swarm service update --image nginx:1.28 web
  swarm service update --env-add LEVEL=debug --update-parallelism 2 web
  swarm service update --rollback web")]
pub(crate) struct Update {
    /// Image of the containers
    #[arg(long)]
    image: Option<String>,
    /// Arguments of the command, words split as by a shell
    #[arg(long, value_name = "COMMAND", value_parser = grammar::words, allow_hyphen_values = true)]
    args: Option<Words>,
    /// Number of tasks of a replicated service
    #[arg(long, value_name = "N", value_parser = grammar::count::<u64>, allow_hyphen_values = true)]
    replicas: Option<u64>,
    /// Maximum number of tasks of a replicated-job that run at the same time
    #[arg(long, value_name = "N", value_parser = grammar::count::<u64>, allow_hyphen_values = true)]
    max_concurrent: Option<u64>,
    #[command(flatten)]
    edits: Edits,
    #[command(flatten)]
    payloads: PayloadEdits,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    rolling: Rolling,
    #[command(flatten)]
    schedule: ScheduleFlags,
    /// Replace all tasks even if nothing else changes; for a job: run it again
    #[arg(long)]
    force: bool,
    /// Return to the last spec whose update completed; cannot be combined with other changes
    #[arg(long)]
    rollback: bool,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    resolve: Resolve,
    #[command(flatten)]
    port_conflict: PortConflict,
    #[command(flatten)]
    downgrade: Downgrade,
    /// Service by id, name or unique start of the id
    pub(super) service: String,
}

pub(crate) async fn run(
    mut args: Update,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let client = &args.downgrade.apply(&args.port_conflict.apply(client));
    if args.rollback {
        alone(&args)?;
        return rollback::back(&args.service, args.wait, client, out).await;
    }
    let name = args.service.clone();
    let wait = args.wait;
    let resolve = args.resolve;
    wait.check()?;
    binds::check(client, binds::sources(&args.edits.mount_add), &[])?;
    let is_new_image = args.image.is_some();
    let is_forced = args.force;
    let client = &client.allowing_older_image(is_new_image);
    look_up_networks("--network-add", &mut args.edits.network_add, client).await?;
    look_up_networks("--network-rm", &mut args.edits.network_rm, client).await?;
    let volumes = wait::volumes_before(&args.edits.mount_add, client).await?;
    let mut warnings = Vec::new();
    let mut is_repeated = false;
    let edit = async |service: &Service| {
        warnings = args.edits.missing(&service.spec);
        warnings.extend(args.payloads.missing(&service.spec));
        let mut spec = edited(args.clone(), service)?;
        look_up(&mut spec, client).await?;
        resolve.login(&mut spec).await?;
        // Without --image the service keeps its digest, so a forced update runs the same image.
        if is_new_image {
            warnings.extend(resolve.pin(&mut spec, client).await?);
        } else if is_forced {
            warnings.extend(resolve.check_tag(&mut spec, client).await?);
        }
        is_repeated = repeats_paused_update(&args, service);
        Ok(spec)
    };
    let mut changed = edits::service(&name, client, edit).await?;

    if is_repeated && changed.service.is_paused() {
        changed.include_earlier_update();
        warnings.push(format!(
            "service {name} already has this spec, and its update is paused: try it again with \
             `swarm service update --force {name}`, or undo it with `swarm service rollback {name}`"
        ));
    }
    for warning in warnings.iter().chain(&changed.warnings) {
        out.warn(warning);
    }
    out.line(&name)?;
    if is_forced {
        wait::until_done(wait, &changed, client, out).await?;
    } else {
        wait::converged(wait, &changed, client, out).await?;
    }
    wait::converted(wait, &changed, volumes.as_deref(), client, out).await
}

/// Whether the flags repeat part of a paused update, so that they would replace the tasks it has not reached.
/// The command then reports that update's failure.
fn repeats_paused_update(args: &Update, service: &Service) -> bool {
    if !service.is_paused() || args.force {
        return false;
    }
    let Some(previous) = service.previous_spec() else { return false };
    let before = Service { spec: previous.clone(), ..service.clone() };
    !edited(args.clone(), &before).is_ok_and(|spec| before.runs_alike(&before.spec, &spec))
}

/// Fails if `--rollback` is combined with other changes: it restores a complete spec.
fn alone(args: &Update) -> anyhow::Result<()> {
    let untouched = Update {
        rollback: true,
        wait: args.wait,
        port_conflict: args.port_conflict,
        downgrade: args.downgrade,
        ..bare(args.service.clone())
    };
    anyhow::ensure!(
        *args == untouched,
        "other flags may not be combined with --rollback, besides --detach and --quiet"
    );
    Ok(())
}

/// Returns the service's spec with the changes of the flags.
fn edited(args: Update, service: &Service) -> anyhow::Result<ServiceSpec> {
    let mut spec = service.spec.clone();
    if let Some(wanted) = args.replicas {
        match &mut spec.mode {
            ServiceMode::Replicated { replicas } => *replicas = wanted,
            _ => anyhow::bail!("--replicas can only be used with replicated mode"),
        }
    }
    if let Some(wanted) = args.max_concurrent {
        match &mut spec.mode {
            ServiceMode::ReplicatedJob { .. } if wanted == 0 => {
                anyhow::bail!("a job needs at least one task: --max-concurrent cannot be 0")
            }
            ServiceMode::ReplicatedJob { max_concurrent, .. } => *max_concurrent = wanted,
            _ => anyhow::bail!("--max-concurrent can only be used with replicated-job mode"),
        }
    }
    let it = container(&mut spec)?;
    if let Some(image) = args.image {
        it.image = image;
    }
    if let Some(words) = args.args {
        it.args = words.0;
    }
    args.edits.apply(&mut spec)?;
    args.payloads.apply(&mut spec)?;
    args.settings.apply(&mut spec)?;
    args.rolling.apply(&mut spec);
    args.schedule.apply(&mut spec)?;
    spec.task.force_update += u64::from(args.force);
    Ok(spec)
}

/// Returns the arguments of an update without changes.
fn bare(service: String) -> Update {
    Update {
        image: None,
        args: None,
        replicas: None,
        max_concurrent: None,
        edits: Edits::default(),
        payloads: PayloadEdits::default(),
        settings: Settings::default(),
        rolling: Rolling::default(),
        schedule: ScheduleFlags::default(),
        force: false,
        rollback: false,
        wait: Wait::default(),
        resolve: Resolve::default(),
        port_conflict: PortConflict::default(),
        downgrade: Downgrade::default(),
        service,
    }
}

#[cfg(test)]
mod tests;
