//! `swarm stack start [--detach | --timeout DURATION] [STACK]`
//!
//! Returns when the servers of the stack are healthy, and its routes are served.

use std::sync::{Mutex, PoisonError};

use futures::future::try_join_all;
use swarm_client::{Changed, Client, ServiceRow};
use swarm_types::convergence::{ConvergenceState, ServiceProgress};
use swarm_types::{Service, ServiceKind, defaults};

use super::follow::await_routes;
use super::name;
use crate::cmd::folder;
use crate::cmd::service::wait::Wait;
use crate::cmd::waiting::{self, Timeout};
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Jobs that have finished don't run again. Without --timeout, the command waits \
                        for 10 minutes.\n\n\
                        Examples:\n  swarm stack start\n  swarm stack start staging"
)]
pub(crate) struct Start {
    #[command(flatten)]
    wait: Wait,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Start, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.wait.check()?;
    let stack = &folder::stack_or_default(args.stack)?;
    let rows = client.stack_services(stack).await?;
    out.warn_once(&client.start_stack(stack).await?);
    if rows.iter().any(|row| row.service.is_stopped()) {
        return conclude(stack, args.wait, client, out).await;
    }
    out.note(format_args!("Stack {stack} is not stopped."));
    if args.wait.detach {
        return Ok(());
    }
    // An interrupted command may be repeated, and must wait again.
    await_start(stack, args.wait, client, out).await?;
    await_routes(stack, args.wait, client, out).await
}

/// Waits for a stack that was told to start, unless `--detach` is given.
pub(super) async fn conclude(
    stack: &str,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    if wait.detach {
        out.note(format_args!("Stack {stack} is starting: see `swarm stack ps {stack}`"));
        return Ok(());
    }
    let rows = await_start(stack, wait, client, out).await?;
    if rows.iter().any(|row| row.service.is_stopped()) {
        out.note(format_args!("A part of stack {stack} has started."));
    } else {
        out.note(format_args!("Stack {stack} has started."));
    }
    await_routes(stack, wait, client, out).await
}

/// Waits for the servers that aren't stopped. Returns the stack's services afterwards.
pub(super) async fn await_start(
    stack: &str,
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<ServiceRow>> {
    let rows = client.stack_services(stack).await?;
    let is_server =
        |it: &Service| it.job.is_none() && it.kind != ServiceKind::OneShot && !it.is_stopped();
    let servers = Vec::from_iter(rows.into_iter().map(|row| row.service).filter(is_server));
    let timeout = match wait.timeout.left() {
        Some(_) => wait.timeout,
        None => Timeout::after(defaults::PROGRESS_DEADLINE),
    };
    await_servers(&servers, timeout, client, out).await?;
    let rows = client.stack_services(stack).await?;
    let is_stopped_again = |server: &Service| {
        rows.iter().any(|it| it.service.id == server.id && it.service.is_stopped())
    };
    anyhow::ensure!(
        !servers.iter().any(is_stopped_again),
        "stack {stack} was stopped again meanwhile"
    );
    Ok(rows)
}

/// Watches all servers at once, so that the first failure ends the wait for its dependents too.
async fn await_servers(
    servers: &[Service],
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let shared = Mutex::new((out, vec![None::<ServiceProgress>; servers.len()]));
    let lock = || shared.lock().unwrap_or_else(PoisonError::into_inner);
    let waits = servers.iter().enumerate().map(|(index, service)| {
        await_server(service, client, move |progress| {
            let (out, seen) = &mut *lock();
            seen[index] = Some(progress.clone());
            if seen.iter().all(Option::is_some) {
                out.progress(
                    servers.iter().zip(seen.iter().flatten()).map(|(a, b)| line(a, b)).collect(),
                );
            }
        })
    });
    let after = tokio::select! {
        done = try_join_all(waits) => return done.map(drop),
        after = timeout.over() => after,
    };
    let seen = lock().1.clone();
    let is_late = |it: &Option<ServiceProgress>| {
        it.as_ref().is_none_or(|it| it.state == ConvergenceState::Pending)
    };
    let mut errors = Vec::new();
    for (service, progress) in servers.iter().zip(&seen).filter(|(_, it)| is_late(it)) {
        let name = &service.spec.annotations.name;
        errors.push(waiting::late(name, &after, progress.as_ref(), client).await.to_string());
    }
    crate::cmd::all_done(&errors)
}

async fn await_server(
    service: &Service,
    client: &Client,
    show: impl FnMut(&ServiceProgress),
) -> anyhow::Result<()> {
    let revision = service.current_revision().map_or(0, |it| it.number);
    let changed = Changed { service: service.clone(), warnings: Vec::new(), revision };
    let verdict = client.wait_converged(&changed, show).await?;
    if verdict.state == ConvergenceState::Failed {
        return Err(waiting::failed(&service.spec.annotations.name, &verdict, client).await);
    }
    Ok(())
}

fn line(service: &Service, progress: &ServiceProgress) -> String {
    let name = &service.spec.annotations.name;
    let reason = progress.reason().map(|it| format!(", {it}")).unwrap_or_default();
    format!("{name}: {}/{} running{reason}", progress.running, progress.wanted)
}
