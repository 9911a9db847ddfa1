//! `--rehearse [--allow-unrehearsed] [--keep-fork]` of `swarm up` and `swarm stack deploy`.
//!
//! The fork and production get the same request, whose tags are already looked up. The managers fill in
//! the remaining images, so the plan is made again after the verdict and must name the same ones.

use swarm_client::{Client, DeployOutcome, WriteMode};
use swarm_types::object::deployment::{DeployAction, PlannedObject};
use swarm_types::rehearsal::{Verdict, fork_name};
use swarm_types::spec::stack::{DeployOptions, StackSpec};

use super::{NotPassed, Subject, follow, report};
use crate::cmd::stack::deploy::{Submitted, await_migration, commit};
use crate::cmd::stack::diff::print_preview;
use crate::cmd::stack::plan::{Plan, PlanArgs};
use crate::cmd::waiting::Timeout;
use crate::output::{Event, Printer};
use crate::view::familiar;

const NOTHING_DEPLOYED: &str = "Nothing was deployed.";

// clap waives a `requires` whose flag would conflict, so each flag here excludes all flags of a fork.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct RehearsalArgs {
    /// Try the release on a copy of the stack's data first, and deploy it only if it passes. Also with
    /// --detach, wait for that verdict. With --dry-run, build, rehearse, and exit with 0 if it passes
    #[arg(long, conflicts_with_all = ["ForkArgs", "ForkRouteArgs"], help_heading = "Rehearsal")]
    pub(crate) rehearse: bool,
    /// Deploy also if the release cannot be rehearsed; a failed rehearsal still stops it
    #[arg(long, requires = "rehearse", conflicts_with_all = ["dry_run", "ForkArgs", "ForkRouteArgs"], help_heading = "Rehearsal")]
    allow_unrehearsed: bool,
    /// Keep the fork if the rehearsal doesn't pass
    #[arg(long, requires = "rehearse", conflicts_with_all = ["ForkArgs", "ForkRouteArgs"], help_heading = "Rehearsal")]
    keep_fork: bool,
}

impl RehearsalArgs {
    /// Call it on a node without a cluster, so that a deploy which will stop anyway creates none.
    ///
    /// # Errors
    ///
    /// The user has asked for a rehearsal, and doesn't allow a deploy without one.
    pub(crate) fn check_without_cluster(
        self,
        stack: &str,
        plan: PlanArgs,
        out: &mut Printer,
    ) -> anyhow::Result<()> {
        if self.rehearse && !self.allow_unrehearsed {
            return Err(stopped(&unstarted(stack, &first_deploy(stack), out), plan));
        }
        Ok(())
    }
}

/// Prints the plan, rehearses it, and submits the stack if that has passed. Returns `None` after a dry run.
///
/// # Errors
///
/// The plan was refused or declined, the rehearsal didn't pass, or its verdict no longer applies.
pub(crate) async fn rehearse_and_submit(
    stack: &StackSpec,
    options: &DeployOptions,
    args: RehearsalArgs,
    plan_args: PlanArgs,
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Option<Submitted>> {
    let name = stack.name.as_str();
    let mut plan = Plan::of(stack, options, client).await?;
    // A copy from the middle of an earlier migration isn't the data that this release will meet.
    if plan.outcome.blocked_by.is_some() {
        await_migration(stack, options, &plan, timeout, client, out).await?;
        plan = Plan::of(stack, options, client).await?;
    }
    let is_release = plan.outcome.objects.iter().any(is_changed);
    let obstacle = obstacle(name, &plan);
    if is_release && obstacle.is_none() {
        plan.rehearsal = Some(fork_name(name));
    }
    if plan_args.dry_run {
        print_preview(name, &plan, &[], plan_args.values, client, out).await?;
    } else {
        plan.confirm(name, plan_args, client, out).await?;
    }

    let result = if !is_release {
        out.note("The deploy changes nothing that could be rehearsed.");
        Ok(())
    } else if let Some(cause) = obstacle {
        Err(unstarted(name, &cause, out).into())
    } else {
        match plan.outcome.planned_revision {
            0 => out.note(format_args!("Rehearsing the changes on a copy of {name}'s data")),
            revision => {
                out.note(format_args!("Rehearsing revision {revision} on a copy of {name}'s data"));
            }
        }
        let subject = Subject::Release { stack, options, keeps_fork: args.keep_fork };
        follow(subject, timeout, client, out).await
    };
    decide(result, args, plan_args, out)?;
    if plan_args.dry_run {
        out.note(NOTHING_DEPLOYED);
        return Ok(None);
    }

    let current = client.deploy_stack(stack, options, WriteMode::DryRun).await?;
    if let Some(change) = change_since(name, &plan.outcome, &current) {
        return Err(outdated(&change));
    }
    let mode = WriteMode::IfVersion(plan.outcome.stack_version);
    match commit(stack, options, &plan, mode, timeout, client, out).await? {
        Some(submitted) => Ok(Some(submitted)),
        None => Err(outdated(&format!("the plan for stack {name} is out of date"))),
    }
}

/// Returns `Ok` if the deploy may continue after this result of its rehearsal.
fn decide(
    result: anyhow::Result<()>,
    args: RehearsalArgs,
    plan: PlanArgs,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let Err(error) = result else { return Ok(()) };
    // Without a verdict, the release may be one that fails.
    let Some(not_passed) = error.downcast_ref::<NotPassed>() else {
        return Err(error.context("nothing was deployed"));
    };
    if not_passed.verdict == Verdict::CannotRehearse && args.allow_unrehearsed {
        out.warn(not_passed);
        out.warn("Deploying without a rehearsal, because of --allow-unrehearsed.");
        return Ok(());
    }
    Err(stopped(not_passed, plan))
}

fn stopped(not_passed: &NotPassed, plan: PlanArgs) -> anyhow::Error {
    let may_override = not_passed.verdict == Verdict::CannotRehearse && !plan.dry_run;
    let advice = if may_override { " To deploy anyway, add --allow-unrehearsed." } else { "" };
    anyhow::anyhow!("{not_passed}\n{NOTHING_DEPLOYED}{advice}")
}

fn outdated(change: &str) -> anyhow::Error {
    anyhow::anyhow!("nothing was deployed: {change}; run the command again")
}

/// Reports a rehearsal that isn't worth requesting.
fn unstarted(stack: &str, cause: &str, out: &mut Printer) -> NotPassed {
    out.event(Event::Rehearsal(report::unstarted_json(stack, cause)));
    NotPassed { verdict: Verdict::CannotRehearse, text: report::cannot_rehearse(cause) }
}

/// False for a service that the deploy only starts or waits for.
fn is_changed(object: &PlannedObject) -> bool {
    let keeps_spec = matches!(object.action, DeployAction::Keep | DeployAction::Await);
    !keeps_spec || object.runs_job || !object.replaced_tasks.is_empty()
}

fn first_deploy(stack: &str) -> String {
    format!("stack {stack} isn't deployed yet, so there is nothing to copy")
}

/// Why a rehearsal would say nothing about this plan.
fn obstacle(stack: &str, plan: &Plan) -> Option<String> {
    if plan.present.is_empty() {
        return Some(first_deploy(stack));
    }
    let changed = plan.outcome.objects.iter().filter(|object| is_changed(object));
    let mut images = changed.filter_map(|object| Some((&object.name, image(object)?)));
    let (service, image) = images.find(|(_, image)| !image.contains('@'))?;
    Some(format!(
        "image {} of service {service} has no digest, so production might pull another build than \
         the fork",
        familiar(image)
    ))
}

/// The image that a service has after the plan; `None` for other objects.
fn image(object: &PlannedObject) -> Option<&str> {
    Some(object.spec.as_ref()?.task.container()?.image.as_str())
}

/// Why the `current` dry run of a request is no longer the one that was `planned`.
fn change_since(stack: &str, planned: &DeployOutcome, current: &DeployOutcome) -> Option<String> {
    if current.stack_version != planned.stack_version {
        return Some(format!("stack {stack} has changed since the plan"));
    }
    // Someone has run a migration by hand, so the data is no longer the copied one.
    if let Some(migration) = &current.blocked_by {
        return Some(migration.clone());
    }
    // With `--images-from`, the other stack may have got a new release.
    for object in &current.objects {
        let Some(current_image) = image(object) else { continue };
        let mut same_name = planned.objects.iter().filter(|before| before.name == object.name);
        if !same_name.any(|before| image(before) == Some(current_image)) {
            return Some(format!(
                "service {} would now get image {current_image}, which wasn't rehearsed",
                object.name
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use swarm_types::spec::task::TaskRuntime;

    use super::*;
    use crate::options::Cli;
    use crate::output::tests::printer;
    use crate::view::fixture;

    #[derive(Parser)]
    struct DryRun {
        #[command(flatten)]
        plan: PlanArgs,
    }

    fn outcome(action: DeployAction, image: &str) -> DeployOutcome {
        let mut spec = fixture::service("shop_web", 1).spec;
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!() };
        image.clone_into(&mut container.image);
        let service = PlannedObject::new("service", "shop_web", action);
        let objects = vec![PlannedObject { spec: Some(spec), ..service }];
        DeployOutcome { objects, stack_version: 7, ..DeployOutcome::default() }
    }

    #[test]
    fn flags_without_an_effect_are_refused() {
        for (flags, is_accepted) in [
            ("--rehearse --allow-unrehearsed --keep-fork --detach", true),
            ("--rehearse --dry-run --keep-fork", true),
            ("--allow-unrehearsed", false),
            ("--keep-fork", false),
            ("--rehearse --dry-run --allow-unrehearsed", false),
            ("--rehearse --data-from live", false),
            ("--rehearse --allow-outbound", false),
            ("--rehearse --route web=a.example --route-login users", false),
            ("--rehearse --route-login users", false),
            ("--rehearse --no-route", false),
            ("--keep-fork --no-route", false),
            ("--keep-fork --data-from live", false),
            ("--allow-unrehearsed --data-from live", false),
        ] {
            for command in ["swarm up", "swarm stack deploy -c compose.yaml shop"] {
                let line = format!("{command} {flags}");

                let parsed = Cli::read(line.split(' ').map(Into::into));

                assert_eq!(parsed.is_ok(), is_accepted, "{line}");
            }
        }
    }

    #[test]
    fn allow_unrehearsed_overrides_only_cannot_rehearse() {
        let plan = DryRun::parse_from(["swarm"]).plan;
        for (verdict, allow_unrehearsed, deploys) in [
            (Some(Verdict::CannotRehearse), true, true),
            (Some(Verdict::CannotRehearse), false, false),
            (Some(Verdict::Failed), true, false),
            (None, true, false),
        ] {
            let args = RehearsalArgs { rehearse: true, allow_unrehearsed, keep_fork: false };
            let error = match verdict {
                Some(verdict) => NotPassed { verdict, text: "why".to_owned() }.into(),
                None => anyhow::anyhow!("stopped waiting"),
            };

            let decision = decide(Err(error), args, plan, &mut printer(None, false).0);

            assert_eq!(decision.is_ok(), deploys, "{verdict:?} {allow_unrehearsed}");
        }
    }

    #[test]
    fn first_deploy_and_changed_service_without_a_digest_cannot_be_rehearsed() {
        for (exists, action, image, expected) in [
            (false, DeployAction::Create, "web:2@sha256:b", Some("isn't deployed yet")),
            (true, DeployAction::Update, "web:2", Some("has no digest")),
            (true, DeployAction::Update, "web:2@sha256:b", None),
            (true, DeployAction::Keep, "web:1", None),
        ] {
            let present = Vec::from_iter(exists.then(|| fixture::service("shop_web", 1)));
            let plan = Plan { outcome: outcome(action, image), present, rehearsal: None };

            let cause = obstacle("shop", &plan);

            assert_eq!(cause.is_some(), expected.is_some(), "{image}");
            assert!(cause.unwrap_or_default().contains(expected.unwrap_or_default()), "{image}");
        }
    }

    #[test]
    fn verdict_lapses_if_the_stack_or_an_image_changes() {
        let planned = outcome(DeployAction::Update, "web@sha256:a");
        let redeployed = DeployOutcome { stack_version: 8, ..planned.clone() };
        let migrating = DeployOutcome { blocked_by: Some("migrate".to_owned()), ..planned.clone() };
        let promoted = outcome(DeployAction::Update, "web@sha256:b");

        let change = |current| change_since("shop", &planned, current);

        assert_eq!(change(&planned), None);
        assert_eq!(change(&redeployed).unwrap(), "stack shop has changed since the plan");
        assert_eq!(change(&migrating).unwrap(), "migrate");
        assert!(change(&promoted).unwrap().contains("web@sha256:b, which wasn't rehearsed"));
    }
}
