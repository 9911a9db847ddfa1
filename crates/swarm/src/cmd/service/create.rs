//! `swarm service create [OPTIONS] IMAGE [COMMAND] [ARG...]`
//!
//! Prints the new service's id, then waits until it runs unless `--detach`.

use anyhow::Context;
use swarm_client::Client;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};

use super::image::Resolve;
use super::wait::{self, Wait};
use crate::flags::choices::one_of;
use crate::flags::downgrade::Downgrade;
use crate::flags::grammar;
use crate::flags::lists::Lists;
use crate::flags::payloads::{PayloadFlags, look_up};
use crate::flags::port_conflict::PortConflict;
use crate::flags::rolling::Rolling;
use crate::flags::schedule::ScheduleFlags;
use crate::flags::settings::Settings;
use crate::flags::{container, look_up_networks};
use crate::output::Printer;
use crate::remote::binds;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm service create --name web --replicas 3 --env LEVEL=info nginx:alpine
  swarm service create --name web --network back --publish 8080:80 nginx
  swarm service create --name db --mount type=volume,source=data,target=/data --constraint \
node.labels.disk==ssd postgres
  swarm service create --name backup --schedule \"0 3 * * *\" backup:1")]
pub(crate) struct Create {
    /// Name of the service [default: a random name]
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// replicated, global, replicated-job or global-job [default: replicated; with --schedule:
    /// replicated-job]
    #[arg(long, value_name = "MODE", value_parser = one_of(&MODES), hide_possible_values = true)]
    mode: Option<Mode>,
    /// Number of tasks to run; for a replicated-job, number of tasks that have to complete
    /// [default: 1]
    #[arg(long, value_name = "N", value_parser = grammar::count::<u64>, allow_hyphen_values = true)]
    replicas: Option<u64>,
    /// Maximum number of tasks of a replicated-job that run at the same time [default: --replicas]
    #[arg(long, value_name = "N", value_parser = grammar::count::<u64>, allow_hyphen_values = true)]
    max_concurrent: Option<u64>,
    #[command(flatten)]
    lists: Lists,
    #[command(flatten)]
    payloads: PayloadFlags,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    rolling: Rolling,
    #[command(flatten)]
    schedule: ScheduleFlags,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    resolve: Resolve,
    #[command(flatten)]
    port_conflict: PortConflict,
    #[command(flatten)]
    downgrade: Downgrade,
    /// Image, and the command that replaces its own. Options end here
    #[arg(required = true, trailing_var_arg = true, num_args = 1.., value_names = ["IMAGE", "COMMAND"])]
    words: Vec<String>,
}

/// The mode of a service, without its numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mode {
    Replicated,
    Global,
    ReplicatedJob,
    GlobalJob,
}

pub(crate) async fn run(
    mut args: Create,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let wait = args.wait;
    let resolve = args.resolve;
    wait.check()?;
    let client = &args.downgrade.apply(&args.port_conflict.apply(client));
    look_up_networks("--network", &mut args.lists.network, client).await?;
    let mut spec = spec(args)?;
    binds::check(
        client,
        spec.task.container().into_iter().flat_map(|it| binds::sources(&it.mounts)),
        &[],
    )?;
    look_up(&mut spec, client).await?;
    resolve.login(&mut spec).await?;
    let warnings = resolve.pin(&mut spec, client).await?;
    let mounts = spec.task.container().map_or(&[][..], |it| &it.mounts);
    let volumes = wait::volumes_before(mounts, client).await?;
    let created = client.create_service(&spec).await.context("create service")?;

    for warning in warnings.iter().chain(&created.warnings) {
        out.warn(warning);
    }
    out.line(created.service.id)?;
    wait::converged(wait, &created, client, out).await?;
    wait::converted(wait, &created, volumes.as_deref(), client, out).await
}

/// Builds the service's spec from the flags.
fn spec(args: Create) -> anyhow::Result<ServiceSpec> {
    let mut spec = ServiceSpec { mode: service_mode(&args)?, ..ServiceSpec::default() };
    let is_job = spec.mode.is_job();
    anyhow::ensure!(
        !is_job || !args.rolling.is_given(),
        "--update-* and --rollback-* are not for jobs: jobs have no rolling updates"
    );
    spec.annotations.name = args.name;
    args.lists.apply(&mut spec)?;
    args.payloads.apply(&mut spec)?;
    args.settings.apply(&mut spec)?;
    args.rolling.apply(&mut spec);
    args.schedule.apply(&mut spec)?;
    let it = container(&mut spec)?;
    let mut words = args.words.into_iter();
    it.image = words.next().unwrap_or_default();
    it.args = words.collect();
    Ok(spec)
}

fn service_mode(args: &Create) -> anyhow::Result<ServiceMode> {
    let default = if args.schedule.is_given() { Mode::ReplicatedJob } else { Mode::Replicated };
    let mode = args.mode.unwrap_or(default);
    let counted = matches!(mode, Mode::Replicated | Mode::ReplicatedJob);
    anyhow::ensure!(
        counted || args.replicas.is_none(),
        "--replicas can only be used with replicated or replicated-job mode"
    );
    anyhow::ensure!(
        mode == Mode::ReplicatedJob || args.max_concurrent.is_none(),
        "--max-concurrent can only be used with replicated-job mode"
    );
    let replicas = args.replicas.unwrap_or(1);
    anyhow::ensure!(
        mode != Mode::ReplicatedJob || replicas > 0 && args.max_concurrent != Some(0),
        "a job needs at least one task: --replicas and --max-concurrent cannot be 0"
    );
    Ok(match mode {
        Mode::Replicated => ServiceMode::Replicated { replicas },
        Mode::Global => ServiceMode::Global,
        Mode::ReplicatedJob => ServiceMode::ReplicatedJob {
            max_concurrent: args.max_concurrent.unwrap_or(replicas),
            total_completions: replicas,
        },
        Mode::GlobalJob => ServiceMode::GlobalJob,
    })
}

const MODES: [(&str, Mode); 4] = [
    ("replicated", Mode::Replicated),
    ("global", Mode::Global),
    ("replicated-job", Mode::ReplicatedJob),
    ("global-job", Mode::GlobalJob),
];

#[cfg(test)]
mod tests;
