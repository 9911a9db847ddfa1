//! `swarm stack restore --at TIME | --snapshot ID [STACK]`, and the steps of `stack rollback --data`.
//!
//! Prints the plan, asks, and follows the restore until the services run. The managers drive it, so it
//! doesn't depend on this command once it has started.

use anyhow::{Context, bail};
use serde_json::json;
use swarm_client::timeline::{RestoreOptions, RestorePlan, Target};
use swarm_client::{Client, Consistency, StartedOperation, VolumeOperation};
use swarm_types::Timestamp;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::object::volume_restore::deployment_id;

use super::{follow, name, plan, start};
use crate::cmd::folder;
use crate::cmd::service::wait::Wait;
use crate::cmd::volume::{holder, operation, wait_for_adoption};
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
    pub(super) yes: bool,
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
    let at = args.at.map(|it| Target::At(it.at(Timestamp::now())));
    let target = at.or(args.snapshot.map(Target::Id)).context("add --at or --snapshot")?;
    let plan =
        out.during("reading the snapshots", args.flags.plan(&stack, &target, client)).await?;
    args.flags.carry_out(&plan, args.wait, client, out).await
}

impl RestoreFlags {
    pub(super) async fn plan(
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
    pub(super) async fn carry_out(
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
        if wait.detach {
            out.note("Accepted; the restore continues: see `swarm volume ls`");
            return Ok(());
        }
        await_switch(plan, &started, wait, client, out).await?;
        tokio::select! {
            result = await_services(plan, wait, client, out) => result.with_context(|| {
                format!("the data of stack {stack} is restored, but its services are not ready")
            }),
            _ = tokio::signal::ctrl_c() => Err(operation::interrupted(format!(
                "the services are still starting: see `swarm stack ps {stack}`"
            ))),
        }
    }
}

/// Follows the operation until the volumes have their restored copies.
async fn await_switch(
    plan: &RestorePlan,
    started: &StartedOperation,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let stack = &plan.request.stack;
    let wanted = VolumeOperation::of_stack(OperationKind::Restore, stack);
    let ended = tokio::select! {
        ended = operation::follow(client, &wanted, started, out) => ended?,
        after = wait.timeout.over() => {
            bail!("not complete after {after}; the restore continues: see `swarm volume ls`")
        }
    };
    ended.outcome.warnings.iter().for_each(|warning| out.warn(warning.with_advice()));
    out.event(Event::Restored(json!({ "Stack": stack, "Undo": plan.undo_id() })));
    let undo = plan.undo_command().map(|it| format!(" To undo that, run `{it}`"));
    Ok(out.line(format_args!("Stack {stack} is restored.{}", undo.unwrap_or_default()))?)
}

async fn await_services(
    plan: &RestorePlan,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let stack = &plan.request.stack;
    for state in &plan.choice.states {
        wait_for_adoption(client, &state.volume, out).await?;
    }
    let rows = client.stack_services(stack).await?;
    if rows.iter().all(|row| row.service.is_stopped()) {
        return Ok(());
    }
    // The restore records a deployment only if the specs change. That one doesn't watch the other services.
    let id = plan.request.operation_id();
    let deployments = client.deployments(stack, Consistency::Linearizable).await?.value;
    match deployments.iter().find(|it| it.id == deployment_id(id)) {
        Some(deployment) => {
            follow::follow(deployment, wait, client, out).await?;
            start::await_start(stack, wait, client, out).await.map(drop)
        }
        None => start::conclude(stack, wait, client, out).await,
    }
}
