//! `swarm service run SERVICE`
//!
//! Starts a new run of a job, also if it has completed or has a schedule. Waits until the run has
//! completed unless `--detach` is given.

use swarm_client::Client;
use swarm_types::Service;

use super::wait::{self, Wait};
use crate::cmd::edits;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Run {
    #[command(flatten)]
    wait: Wait,
    /// Job by id, name or unique start of the id
    pub(super) service: String,
}

pub(crate) async fn run(args: Run, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.wait.check()?;
    let name = &args.service;
    let run = async |service: &Service| {
        anyhow::ensure!(
            service.spec.mode.is_job(),
            "service {name} is not a job, its tasks run already: restart them with `swarm service \
             update --force {name}`"
        );
        anyhow::ensure!(
            !client.is_job_running(service).await?,
            "job {name} is running: wait until it has finished, or replace the run with `swarm service \
             update --force {name}`"
        );
        let mut spec = service.spec.clone();
        spec.task.force_update += 1;
        Ok(spec)
    };
    let changed = edits::service(name, client, run).await?;

    out.line(name)?;
    wait::until_done(args.wait, &changed, client, out).await
}
