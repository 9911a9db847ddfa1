//! `swarm stack status [--wait | --all] [--revision N] [STACK]`
//!
//! Shows a deployment of a stack, with the exit code of the command that started it.

use anyhow::Context;
use swarm_client::Client;
use swarm_client::deployment_report::{
    lost_images, outage, release_name, state_name, stopped, summary, table,
};
use swarm_types::Timestamp;
use swarm_types::object::deployment::DeploymentView;

use super::follow::{conclusion, watch};
use super::name;
use super::serving::Serving;
use crate::cmd::folder;
use crate::cmd::service::wait::Wait;
use crate::cmd::waiting::Timeout;
use crate::output::{List, ListKind, Printer, Row};
use crate::view::{ReadArgs, ago};

static KIND: ListKind = ListKind {
    table: "{{.Revision}}\t{{.State}}\t{{.Created}}\t{{.Caller}}\t{{.Changes}}\t{{.Release}}",
    headers: &[
        ("Revision", "REVISION"),
        ("State", "STATE"),
        ("Created", "CREATED"),
        ("Caller", "BY"),
        ("Changes", "CHANGES"),
        ("Release", "RELEASE"),
        ("Commit", "COMMIT"),
        ("Subject", "SUBJECT"),
        ("Message", "MESSAGE"),
    ],
    raw: &[("revision", "{{.Revision}}"), ("state", "{{.State}}"), ("caller", "{{.Caller}}")],
    quiet: "{{.Revision}}",
    config_key: "deploymentsFormat",
};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "The exit code is 1 if the deployment has failed or was superseded, or if a service is down.\n\nExamples:\n  \
                  swarm stack status --wait shop\n  swarm stack status --all shop"
)]
pub(crate) struct Status {
    /// Follow the deployment until it has finished
    #[arg(long, conflicts_with = "stale")]
    wait: bool,
    /// List all revisions in the history, the newest first
    #[arg(long, short, conflicts_with_all = ["wait", "revision"])]
    all: bool,
    /// Show this revision [default: the newest]
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    #[command(flatten)]
    timeout: Timeout,
    #[command(flatten)]
    read: ReadArgs,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Status, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.timeout.check(!args.wait, "add --wait")?;
    let stack = &folder::stack_or_default(args.stack)?;
    let all = args.read.unwrap(client.deployments(stack, args.read.consistency()).await?, out);
    anyhow::ensure!(
        !all.is_empty(),
        "stack {stack} has no deployment: `swarm stack deploy` and `swarm up` record one, \
         and `swarm stack ls` lists the stacks"
    );
    if args.all {
        return out.list(&List::new(&KIND, all.iter().map(row).collect()));
    }
    let found = all.iter().find(|it| args.revision.is_none_or(|revision| revision == it.revision));
    let deployment = found.with_context(|| {
        format!("that revision is not in the history: see `swarm stack status --all {stack}`")
    })?;
    if args.revision.is_none() && !deployment.drifted_services.is_empty() {
        out.warn(format_args!(
            "Revision {} does not cover these services, which were changed later without a \
             deployment: {}. See `swarm stack services {stack}`.",
            deployment.revision,
            deployment.drifted_services.join(", ")
        ));
    }
    stopped(deployment).into_iter().for_each(|line| out.warn(line));
    warn_of_lost_images(&all, args.revision, out);
    let template = out.row_template()?;
    if args.wait {
        anyhow::ensure!(template.is_none(), "--format cannot be combined with --wait");
        let wait = Wait { detach: false, timeout: args.timeout };
        return watch(deployment, Serving::Untimed, wait, client, out).await;
    }
    match template {
        Some(template) => out.row(&row(deployment), &template)?,
        None if out.quiet() => out.line(deployment.revision)?,
        None => {
            let name = Some(release_name(deployment)).filter(|it| !it.is_empty());
            let name = name.map(|name| format!("Release: {name}"));
            name.into_iter().chain(table(deployment)).try_for_each(|line| out.line(line))?;
        }
    }
    if let Some(message) = outage(deployment) {
        anyhow::bail!(message);
    }
    conclusion(deployment, client, out).await
}

/// Says why the chosen `revision` cannot be restored, or without one, which revisions cannot.
fn warn_of_lost_images(all: &[DeploymentView], revision: Option<u64>, out: &mut Printer) {
    let mut lost = Vec::from_iter(all.iter().rev().filter(|it| !it.lost_images.is_empty()));
    lost.retain(|it| revision.is_none_or(|revision| revision == it.revision));
    if lost.len() > 1 {
        let numbers = Vec::from_iter(lost.iter().map(|it| it.revision.to_string()));
        out.warn(format_args!(
            "Revisions {} cannot be restored: no running node and no registry has their images.",
            numbers.join(", ")
        ));
    } else if let Some(reason) = lost.first().and_then(|it| lost_images(it)) {
        out.warn(reason);
    }
}

fn row(deployment: &DeploymentView) -> Row {
    let provenance = &deployment.provenance;
    Row::new([
        ("Revision", deployment.revision.to_string()),
        ("State", state_name(deployment)),
        ("Created", ago(deployment.created_at, Timestamp::now())),
        ("Caller", deployment.caller.clone()),
        ("Changes", summary(deployment)),
        ("Release", release_name(deployment)),
        ("Commit", provenance.commit.as_ref().map(ToString::to_string).unwrap_or_default()),
        ("Subject", provenance.subject.clone()),
        ("Message", provenance.message.clone()),
    ])
}
