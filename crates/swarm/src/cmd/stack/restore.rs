//! `swarm stack restore --at TIME | --snapshot ID [STACK]`, and the steps of `stack rollback --data`.
//!
//! Prints the plan, asks, and follows the restore until the services run. The managers drive it, so it
//! doesn't depend on this command once it has started.

use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::json;
use swarm_client::timeline::{RestoreError, RestoreOptions, RestorePlan, Target};
use swarm_client::{Client, Consistency, StartedOperation, VolumeOperation};
use swarm_types::object::deployment::DeploymentView;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::object::volume_restore::deployment_id;
use swarm_types::{OperationId, Timestamp};

use super::{follow, name, plan, start};
use crate::cmd::folder;
use crate::cmd::service::wait::Wait;
use crate::cmd::volume::{holder, operation, wait_for_adoption};
use crate::flags::downgrade;
use crate::output::{Event, Printer};
use crate::prompt;
use crate::view::moment::{self, Moment};
use crate::view::timeline;

#[derive(clap::Args, Debug)]
#[command(group(clap::ArgGroup::new("target").required(true)))]
#[command(
    after_help = "Code and data go back together. The current data is kept, and the plan prints the command that returns to it.
A time without a zone is local. The tasks of the stack stop briefly.

Examples:
  swarm stack restore shop --at '10 minutes ago'
  swarm stack restore shop --at 14:05 --dry-run
  swarm stack restore shop --snapshot k3f09xq2m1ab --yes"
)]
pub(crate) struct Restore {
    /// Use the last snapshots before this time: '10 minutes ago', 14:05, or a date and time
    #[arg(long, value_name = "TIME", value_parser = moment::parse, group = "target")]
    at: Option<Moment>,
    /// Use this snapshot of `swarm stack snapshots`
    #[arg(long, value_name = "ID", group = "target")]
    snapshot: Option<String>,
    #[command(flatten)]
    flags: RestoreFlags,
    #[command(flatten)]
    wait: Wait,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

#[derive(clap::Args, Debug)]
pub(super) struct RestoreFlags {
    /// Only print the plan
    #[arg(long)]
    dry_run: bool,
    /// Do not ask; needed without a terminal
    #[arg(long, short)]
    yes: bool,
    /// Leave volumes as they are if their snapshot from that time is missing
    #[arg(long)]
    partial: bool,
    /// Node that gets the volumes whose own node is lost
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Interrupt a migration, and accept that a task on a node that is down may still write to the old copy
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(args: Restore, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.wait.check()?;
    let stack = folder::stack_or_default(args.stack)?;
    let at = args.at.map(|it| it.target(Timestamp::now()));
    let target = at.or(args.snapshot.map(Target::Id)).context("add --at or --snapshot")?;
    let plan =
        out.during("reading the snapshots", args.flags.plan(&stack, &target, client)).await?;
    args.flags.carry_out(&plan, args.wait, client, out).await
}

impl RestoreFlags {
    /// `swarm stack rollback --data`. A repeat follows the first run, and restores nothing.
    pub(super) async fn undo_release(
        &self,
        stack: &str,
        revision: Option<u64>,
        progress_deadline: Duration,
        wait: Wait,
        client: &Client,
        out: &mut Printer,
    ) -> anyhow::Result<()> {
        let may_join = revision.is_none() && !self.dry_run;
        if may_join && let Some(running) = running_rollback(stack, client).await? {
            out.note(format_args!("Stack {stack} is already being restored."));
            if wait.detach {
                return Ok(());
            }
            follow_switch(stack, &running, wait, client, out).await?;
            return await_services(stack, running.id, wait, client, out).await;
        }
        let target = Target::BeforeRelease(revision);
        let error =
            match out.during("reading the snapshots", self.plan(stack, &target, client)).await {
                Ok(mut plan) => {
                    plan.request.progress_deadline = progress_deadline;
                    return self.carry_out(&plan, wait, client, out).await;
                }
                Err(error) => error,
            };
        if !matches!(error.downcast_ref(), Some(RestoreError::Restored { .. })) {
            return Err(error);
        }
        // Another restore may have left the release in place, or brought it back.
        let deployments = client.deployments(stack, Consistency::Linearizable).await?.value;
        let Some(rollback) = undoing_last_release(&deployments) else { return Err(error) };
        out.warn(&error);
        if self.dry_run { Ok(()) } else { follow::follow(rollback, wait, client, out).await }
    }

    async fn plan(
        &self,
        stack: &str,
        target: &Target,
        client: &Client,
    ) -> anyhow::Result<RestorePlan> {
        let node = match &self.node {
            Some(name) => Some(holder(name, client).await?),
            None => None,
        };
        let options = RestoreOptions {
            force: self.force,
            partial: self.partial,
            node,
            request: None,
            is_preview: self.dry_run || !prompt::can_confirm(self.yes),
        };
        Ok(client.plan_restore(stack, target, options).await?)
    }

    /// Prints the plan, and runs it if the user agrees.
    async fn carry_out(
        &self,
        plan: &RestorePlan,
        wait: Wait,
        client: &Client,
        out: &mut Printer,
    ) -> anyhow::Result<()> {
        let stack = &plan.request.stack;
        out.event(Event::RestorePlan(timeline::plan_json(plan)));
        let cluster = plan::cluster_name(client).await?;
        out.line(format_args!("Plan for stack {stack} on {cluster}:"))?;
        for line in plan.lines(&moment::with_zone) {
            out.line(format_args!("  {line}"))?;
        }
        out.warn_once(&plan.warnings);
        if self.dry_run {
            return Ok(());
        }
        if !self.yes {
            prompt::confirm_restore(format_args!("stack {stack}"), out)?;
        }
        let started = client.start_restore(plan).await?;
        out.warn_once(&started.warnings);
        let objects = &plan.outcome.objects;
        if wait.detach {
            out.note("Accepted; the restore continues: see `swarm volume ls`");
            return downgrade::conclude(objects, Ok(()));
        }
        await_switch(plan, &started, wait, client, out).await?;
        let starting = async {
            for state in &plan.choice.states {
                wait_for_adoption(client, &state.volume, out).await?;
            }
            await_services(stack, started.id, wait, client, out).await
        };
        let result = tokio::select! {
            result = starting => result.with_context(|| {
                format!("the data of stack {stack} is restored, but its services are not ready")
            }),
            _ = tokio::signal::ctrl_c() => Err(operation::interrupted(format!(
                "the services are still starting: see `swarm stack ps {stack}`"
            ))),
        };
        downgrade::conclude(objects, result)
    }
}

/// The operation of a `swarm stack rollback --data` that has not switched the volumes yet.
async fn running_rollback(
    stack: &str,
    client: &Client,
) -> anyhow::Result<Option<StartedOperation>> {
    let volumes = client.cluster_volumes(Consistency::Linearizable).await?.value;
    let mut operations = volumes.iter().filter_map(|listed| listed.volume.operation());
    let running = operations.find(|operation| {
        operation.stack_restore().is_some_and(|it| it.name == stack && it.is_before_release)
    });
    Ok(running.map(|it| StartedOperation { id: it.id, warnings: Vec::new() }))
}

/// The newest deployment, if it is a rollback to before the last release.
fn undoing_last_release(newest_first: &[DeploymentView]) -> Option<&DeploymentView> {
    let release = newest_first.iter().find(|it| !it.is_rollback)?;
    newest_first.first().filter(|it| it.is_rollback && it.target_revision < release.revision)
}

/// [`follow_switch`], and the line that says how to undo the restore.
async fn await_switch(
    plan: &RestorePlan,
    started: &StartedOperation,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let stack = &plan.request.stack;
    follow_switch(stack, started, wait, client, out).await?;
    out.event(Event::Restored(json!({ "Stack": stack, "Undo": plan.undo_id() })));
    let undo = plan.undo_command().map(|it| format!(" To undo that, run `{it}`"));
    Ok(out.line(format_args!("Stack {stack} is restored.{}", undo.unwrap_or_default()))?)
}

/// Follows the operation until the volumes have their restored copies.
async fn follow_switch(
    stack: &str,
    started: &StartedOperation,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let wanted = VolumeOperation::of_stack(OperationKind::Restore, stack);
    let ended = tokio::select! {
        ended = operation::follow(client, &wanted, started, out) => ended?,
        after = wait.timeout.over() => {
            bail!("not complete after {after}; the restore continues: see `swarm volume ls`")
        }
    };
    ended.outcome.warnings.iter().for_each(|warning| out.warn(warning.with_advice()));
    Ok(())
}

async fn await_services(
    stack: &str,
    id: OperationId,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let rows = client.stack_services(stack).await?;
    if rows.iter().all(|row| row.service.is_stopped()) {
        return Ok(());
    }
    // The restore records a deployment only if the specs change. That one doesn't watch the other services.
    let deployments = client.deployments(stack, Consistency::Linearizable).await?.value;
    match deployments.iter().find(|it| it.id == deployment_id(id)) {
        Some(deployment) => {
            follow::follow(deployment, wait, client, out).await?;
            start::await_start(stack, wait, client, out).await.map(drop)
        }
        None => start::conclude(stack, wait, client, out).await,
    }
}
