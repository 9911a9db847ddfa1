//! `swarm stack deploy -c FILE [-c FILE] [--prune] [--rehearse] [--dry-run | --detach] [--yes] STACK`
//!
//! Prints the plan, and a line for each object that it creates, changes or removes. Then follows the deployment.

use std::time::{Duration, Instant};

use swarm_client::{Client, ClusterVolume, Consistency, DeployOutcome, RefusalCode, WriteMode};
use swarm_compose::Stack;
use swarm_types::object::deployment::DeployAction;
use swarm_types::problem::{Incident, Problem, Severity, Subject};
use swarm_types::spec::service::FailureAction;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::text::format_duration;

use super::diff::{dry_run_result, preview};
use super::follow::{await_routes, follow};
use super::fork::ForkArgs;
use super::fork_routes::ForkRouteArgs;
use super::input::{Files, Images, prepare};
use super::plan::{Plan, PlanArgs};
use super::provenance::Message;
use super::rehearsal::{RehearsalArgs, rehearse_and_submit};
use super::{files, start};
use crate::cmd::service::wait::Wait;
use crate::cmd::volume::conversion::{self, Cause};
use crate::cmd::waiting::Timeout;
use crate::flags::choices::one_of;
use crate::flags::downgrade::{self, Downgrade};
use crate::flags::grammar;
use crate::flags::port_conflict::PortConflict;
use crate::output::{Event, Printer};
use crate::remote::binds;
use crate::view::incidents;

/// Maximum number of plans for a stack that others change meanwhile.
const MAX_PLANS: usize = 5;
/// Interval between two attempts while a migration runs.
const RETRY: Duration = Duration::from_millis(500);

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm stack deploy -c compose.yaml --dry-run shop
  swarm stack deploy -c compose.yaml --rehearse shop
  swarm stack deploy -c compose.yaml --with-registry-auth shop")]
pub(crate) struct Deploy {
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    images: Images,
    #[command(flatten)]
    port_conflict: PortConflict,
    #[command(flatten)]
    downgrade: Downgrade,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    message: Message,
    #[command(flatten)]
    on_failure: OnFailure,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    rehearsal: RehearsalArgs,
    #[command(flatten)]
    fork: ForkArgs,
    #[command(flatten)]
    fork_routes: ForkRouteArgs,
}

/// Flags that say when a deployment fails, and what happens then.
#[derive(clap::Args, Debug)]
pub(crate) struct OnFailure {
    /// If a service fails, return the whole stack (rollback) or stop where it is (pause). A
    /// `failure_action` of pause or continue in the file holds instead
    #[arg(
        long,
        value_name = "ACTION",
        default_value = "rollback",
        value_parser = one_of(&FAILURE_ACTIONS),
        hide_possible_values = true
    )]
    failure_action: FailureAction,
    /// Run migrations even if a volume with history gets no restore point
    #[arg(long)]
    without_restore_point: bool,
    #[command(flatten)]
    deadline: Deadline,
}

#[derive(clap::Args, Debug)]
pub(super) struct Deadline {
    /// Fail the deployment after this time without progress
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = grammar::duration)]
    pub(super) progress_deadline: Duration,
}

impl OnFailure {
    pub(crate) fn options(&self) -> DeployOptions {
        DeployOptions {
            failure_action: self.failure_action,
            waives_restore_point: self.without_restore_point,
            progress_deadline: self.deadline.progress_deadline,
            ..DeployOptions::default()
        }
    }
}

const FAILURE_ACTIONS: [(&str, FailureAction); 2] =
    [("rollback", FailureAction::Rollback), ("pause", FailureAction::Pause)];

pub(crate) async fn run(args: Deploy, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.wait.check()?;
    let client = &args.downgrade.apply(&args.port_conflict.apply(client));
    let stack = args.files.load(out)?;
    binds::check_stack(client, &stack, &args.files.files)?;
    let mut stack = prepare(stack, &args.images, client, out).await?;
    stack.provenance = args.message.provenance(&files::folder(&args.files.files)?, out).await;
    stack.fork_routes = args.fork_routes.request(&stack);
    let options = DeployOptions { prune: args.files.prune, ..args.on_failure.options() };
    let specs = Vec::from_iter(stack.services.iter().map(|service| &service.spec));
    stack.data_from = args.fork.request(&stack.name, &specs, client, out).await?;
    let timeout = args.wait.timeout;
    let outcome = if args.rehearsal.rehearse {
        let submitted =
            rehearse_and_submit(&stack, &options, args.rehearsal, args.plan, timeout, client, out);
        let Some(outcome) = Box::pin(submitted).await? else { return Ok(()) };
        outcome
    } else if args.plan.dry_run {
        return dry_run_result(
            preview(&stack, &options, &[], args.plan.values, client, out).await?,
        );
    } else {
        submit(&stack, &options, args.plan, timeout, client, out).await?
    };
    conclude(&stack, &outcome, args.wait, client, out).await
}

/// A deploy that the managers have accepted.
pub(crate) struct Submitted {
    outcome: DeployOutcome,
    /// All volumes from before it.
    volumes: Vec<ClusterVolume>,
    /// Whether the stack had a route with a certificate from the cluster before it.
    had_internal_route: bool,
}

/// Whether the cluster signs the certificate of one of the service's routes.
fn has_internal_route(spec: &ServiceSpec) -> bool {
    spec.routes().iter().any(|route| route.host.is_internal() && route.certificate.is_none())
}

/// Prints the plan, submits the stack, and prints the changes. If the stack changes between a confirmed
/// plan and the write, the user gets a new plan.
pub(crate) async fn submit(
    stack: &StackSpec,
    options: &DeployOptions,
    args: PlanArgs,
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Submitted> {
    for _ in 0..MAX_PLANS {
        let plan = Plan::of(stack, options, client).await?;
        let mode = plan.confirm(&stack.name, args, client, out).await?;
        if let Some(submitted) = commit(stack, options, &plan, mode, timeout, client, out).await? {
            return Ok(submitted);
        }
        out.warn(format_args!("This plan for stack {} is out of date.", stack.name));
    }
    anyhow::bail!(
        "nothing was deployed: the plan for stack {} keeps changing; try again",
        stack.name
    )
}

/// Writes the deploy of a confirmed plan, and prints the changes. `None` if the plan is out of date.
pub(super) async fn commit(
    stack: &StackSpec,
    options: &DeployOptions,
    plan: &Plan,
    mode: WriteMode,
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Option<Submitted>> {
    let volumes = client.cluster_volumes(Consistency::Linearizable).await?.value;
    let Some(mut outcome) = write(stack, options, plan, mode, timeout, client, out).await? else {
        return Ok(None);
    };
    outcome.warnings.retain(|it| !plan.outcome.warnings.contains(it));
    print_changes(&outcome, out);
    let had_internal_route = plan.present.iter().any(|service| has_internal_route(&service.spec));
    Ok(Some(Submitted { outcome, volumes, had_internal_route }))
}

/// Waits until no earlier migration blocks the plan, and writes nothing.
pub(super) async fn await_migration(
    stack: &StackSpec,
    options: &DeployOptions,
    plan: &Plan,
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    write(stack, options, plan, WriteMode::DryRun, timeout, client, out).await?;
    Ok(())
}

/// Returns `None` if the stack no longer has the version of `mode`, or if the `confirmed` plan has missed
/// a loss. The managers reject the write while an earlier migration runs, so this function retries until
/// the progress deadline.
async fn write(
    stack: &StackSpec,
    options: &DeployOptions,
    confirmed: &Plan,
    mode: WriteMode,
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Option<DeployOutcome>> {
    let started = Instant::now();
    let deadline = options.progress_deadline;
    let limit = format_duration(deadline);
    let mut is_blocked = confirmed.outcome.blocked_by.is_some();
    loop {
        // Each refused write takes a log entry, so the wait polls with dry runs.
        let mode = if is_blocked { WriteMode::DryRun } else { mode };
        let blocked_by =
            match client.deploy_planned_stack(stack, options, mode, &confirmed.outcome).await {
                Err(error) if error.refusal_code() == Some(RefusalCode::OutOfSequence) => {
                    return Ok(None);
                }
                Err(error) if error.refusal_code() == Some(RefusalCode::Blocked) => {
                    Some(error.to_string())
                }
                Ok(plan) if is_blocked => plan.blocked_by,
                other => return Ok(Some(other?)),
            };
        is_blocked = blocked_by.is_some();
        let Some(migration) = blocked_by else { continue };
        anyhow::ensure!(
            started.elapsed() < deadline,
            "nothing was deployed within {limit} (--progress-deadline): {migration}"
        );
        out.progress(vec![
            format!("Waiting to deploy: {migration}"),
            format!(
                "The deploy is not queued: it needs this command, which waits at most {limit}."
            ),
        ]);
        tokio::select! {
            () = tokio::time::sleep(RETRY) => {}
            after = timeout.over() => anyhow::bail!("nothing was deployed within {after}: {migration}"),
        }
    }
}

/// Follows the deployment, and then the conversions that it causes, unless `--detach` is given.
pub(crate) async fn conclude(
    stack: &StackSpec,
    submitted: &Submitted,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let released = conclude_release(stack, &submitted.outcome, wait, client, out).await;
    // A failed deploy may stay in place, and the next one would then say nothing.
    if !submitted.had_internal_route
        && stack.services.iter().any(|service| has_internal_route(&service.spec))
    {
        out.note("Clients must trust the root certificate that `swarm ca --https` prints.");
    }
    downgrade::conclude(&submitted.outcome.objects, released)?;
    if wait.detach {
        return Ok(());
    }
    let names = Vec::from_iter(stack.services.iter().map(|it| it.spec.annotations.name.clone()));
    let subject = conversion::Subject::Services(&names);
    conversion::follow(&Cause { subject, before: &submitted.volumes }, wait.timeout, client, out)
        .await
}

async fn conclude_release(
    stack: &StackSpec,
    outcome: &DeployOutcome,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let Some(deployment) = &outcome.deployment else {
        if outcome.objects.iter().any(|it| it.starts) {
            return start::conclude(&stack.name, wait, client, out).await;
        }
        let is_unchanged = outcome
            .objects
            .iter()
            .all(|it| it.action == DeployAction::Keep && it.held_back.is_empty());
        let is_broken = is_unchanged && report_unchanged(stack, client, out).await?;
        if wait.detach {
            return Ok(());
        }
        await_routes(&stack.name, wait, client, out).await?;
        anyhow::ensure!(!is_broken, "stack {} has a fault that a deploy doesn't fix", stack.name);
        return Ok(());
    };
    follow(deployment, wait, client, out).await
}

/// A stack that matches its files may still be broken, and the user may be deploying it to fix that.
/// Returns whether a fault concerns a service of the request. A job's failed run doesn't count.
async fn report_unchanged(
    request: &StackSpec,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<bool> {
    let stack = request.name.as_str();
    let problems = client.problems().await?;
    let is_own_fault = |it: &Problem| it.stack == stack && it.severity == Severity::Fault;
    let mut faults = Incident::group(&problems);
    faults.retain(|it| it.problems().any(is_own_fault));
    if faults.is_empty() {
        out.note(format_args!("Stack {stack} is up to date."));
    } else {
        out.warn(format_args!("Stack {stack} is up to date, but something is wrong:"));
        faults.iter().flat_map(Incident::problems).for_each(|it| out.event(Event::Problem(it)));
        faults.iter().flat_map(incidents::lines).for_each(|line| out.stderr_line(line));
    }
    let servers = request.services.iter().filter(|it| !it.spec.mode.is_job());
    let names = Vec::from_iter(servers.map(|it| &it.spec.annotations.name));
    let mut of_services = problems.iter().filter(|it| it.kind.subject() == Subject::Service);
    Ok(of_services.any(|it| is_own_fault(it) && names.contains(&&it.object)))
}

/// Makes a dry run of `swarm stack deploy --with-registry-auth`. Prints only its warnings.
pub(crate) async fn dry_run(
    stack: Stack,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let images = Images { with_registry_auth: true, resolve_image: None };
    let stack = prepare(stack, &images, client, out).await?;
    let outcome = client.deploy_stack(&stack, &DeployOptions::default(), WriteMode::DryRun).await?;
    out.warn_once(&outcome.warnings);
    Ok(())
}

/// Prints the warnings, and a line for each object that changes. Ignores a closed stdout, which must not
/// end the wait.
pub(super) fn print_changes(outcome: &DeployOutcome, out: &mut Printer) {
    out.warn_once(&outcome.warnings);
    for object in &outcome.objects {
        let verb = match object.action {
            _ if out.quiet() => return,
            DeployAction::Create => "Creating",
            DeployAction::Update => "Updating",
            DeployAction::Remove => "Removing",
            _ if object.starts => "Starting",
            DeployAction::Keep | DeployAction::Await => continue,
        };
        let _ = out.line(format_args!("{verb} {} {}", object.kind, object.name));
    }
}
