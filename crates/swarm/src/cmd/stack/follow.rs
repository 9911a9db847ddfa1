//! Follows a deployment to its end. A terminal redraws one table; other outputs get each new row.
//!
//! The managers judge the deployment. The exit code is 0 only if it has completed.

use swarm_client::deployment_report::{result, table};
use swarm_client::{Client, StackError};
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::deployment::{
    DeployAction, DeploymentState, DeploymentView, ReleaseStage,
};
use swarm_types::spec::service::ServiceSpec;

use super::serving::Serving;
use super::volumes;
use crate::cmd::service::wait::Wait;
use crate::cmd::{route, waiting};
use crate::credentials;
use crate::output::{Event, Printer};

/// Waits until the deployment that this command has started has ended, unless `--detach` is given.
///
/// # Errors
///
/// The deployment did not complete, or the wait ended before it. The deployment then goes on.
pub(super) async fn follow(
    deployment: &DeploymentView,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    watch(deployment, Serving::NotYet, wait, client, out).await
}

/// [`follow`] for any deployment.
pub(super) async fn watch(
    deployment: &DeploymentView,
    mut serving: Serving,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    out.event(Event::Deployment(deployment));
    let stack = &deployment.stack;
    let revision = deployment.revision;
    let goes_on = format!(
        "revision {revision} of stack {stack} continues: follow it with `swarm stack status --wait \
         {stack}`"
    );
    if wait.detach {
        if deployment.state == DeploymentState::Completed {
            locate_volumes(&specs(deployment, client).await, client, out).await;
        }
        out.note(format_args!("Accepted; {goes_on}"));
        return Ok(());
    }
    let show = |view: &DeploymentView, stage| {
        out.event(Event::Deployment(view));
        let mut lines = table(view);
        lines.extend(serving.observe(view, stage, out));
        out.progress(lines);
    };
    let ended = tokio::select! {
        ended = client.follow_deployment(deployment, show) => {
            ended.map_err(|error| anyhow::Error::from(error).context(goes_on.clone()))?
        }
        after = wait.timeout.over() => anyhow::bail!("not complete after {after}; {goes_on}"),
        _ = tokio::signal::ctrl_c() => anyhow::bail!("stopped waiting; {goes_on}"),
    };
    let Some(ended) = ended else {
        anyhow::bail!("stack {stack} was removed before revision {revision} completed");
    };
    if ended.state == DeploymentState::Completed {
        locate_volumes(&specs(&ended, client).await, client, out).await;
    }
    conclusion(&ended, client, out).await?;
    await_routes(stack, wait, client, out).await?;
    // A new route may get its certificate only after the deployment has completed.
    if serving == Serving::NotYet
        && let Ok(stage) = client.release_stage(&ended).await
        && stage != ReleaseStage::Pending
    {
        let lines = serving.observe(&ended, stage, out);
        out.progress(lines);
    }
    if ended.services.iter().any(|it| it.action == DeployAction::Remove) {
        await_removed_services(stack, wait, client, out).await?;
    }
    Ok(())
}

/// The managers don't wait for the tasks of removed services. A script may need their ports or their files next.
async fn await_removed_services(
    stack: &str,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let ending = client.await_removed_services(stack);
    let ended = tokio::select! {
        ended = out.during("waiting for the tasks of the removed services to stop", ending) => ended,
        after = wait.timeout.over() => anyhow::bail!("tasks of removed services still run after {after}"),
        _ = tokio::signal::ctrl_c() => anyhow::bail!("stopped waiting; the removed services still stop"),
    };
    if let Err(StackError::StillRunning { seconds, tasks }) = &ended {
        out.warn(format_args!(
            "removed tasks have not stopped within {seconds} s: {tasks}; check the daemons of their nodes"
        ));
        return Ok(());
    }
    Ok(ended?)
}

/// Waits until the routes of a stack are served, and prints their addresses.
pub(super) async fn await_routes(
    stack: &str,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let rows = client.stack_services(stack).await?;
    let started = rows.into_iter().map(|row| row.service).filter(|it| !it.is_stopped());
    let specs: Vec<_> = started.map(|it| it.spec).collect();
    let width = specs.iter().map(|it| it.annotations.name.len()).max().unwrap_or(0);
    let routes = route::served(&specs, wait.timeout, client, out).await?;
    for route in &routes {
        let service = &route.service_name;
        let address = &format!("https://{}", route.address);
        out.event(Event::Address { service, address });
        if !out.quiet() {
            out.line(format_args!("{service:<width$}   {address}"))?;
        }
    }
    Ok(())
}

/// The services of the deployment's stack. They only serve for notes, so a failed request gives none.
async fn specs(deployment: &DeploymentView, client: &Client) -> Vec<ServiceSpec> {
    let rows = client.stack_services(&deployment.stack).await.unwrap_or_default();
    rows.into_iter().map(|row| row.service.spec).collect()
}

async fn locate_volumes(specs: &[ServiceSpec], client: &Client, out: &mut Printer) {
    let locations = volumes::locations(&Vec::from_iter(specs), client).await.unwrap_or_default();
    locations.iter().for_each(|location| out.note(location));
}

/// Prints the result of a deployment, or returns it as the error if it has failed.
pub(super) async fn conclusion(
    deployment: &DeploymentView,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let warned = deployment.services.iter().filter(|it| !it.warning.is_empty());
    let warnings =
        warned.map(|it| Notice::about(&it.name, |name| format!("service {name}: {}", it.warning)));
    Notices::from_iter(warnings).lines().iter().for_each(|line| out.warn(line));
    let mut lines = result(deployment);
    if matches!(deployment.state, DeploymentState::Running | DeploymentState::Completed) {
        lines.iter().for_each(|line| out.note(line));
        return Ok(());
    }
    if let (Some(task), Some(first)) =
        (deployment.failures.first().and_then(|it| it.task), lines.first_mut())
    {
        first.push_str(&waiting::last_output(task, client).await);
    }
    let advice = deployment.failures.first().map(|it| credentials::advice(&it.fault.to_fault()));
    anyhow::bail!(lines.join("\n") + &advice.unwrap_or_default())
}
