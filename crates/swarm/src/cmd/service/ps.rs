//! `swarm service ps [--filter KEY=VALUE] [--no-trunc] [--no-resolve] [--stale] SERVICE...`

use swarm_client::Client;

use crate::cmd::ps::{self, DisplayArgs};
use crate::output::Printer;
use crate::view::task_filter::TaskFilters;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm service ps web
  swarm service ps --format 'table {{.Name}}\\t{{.Image}}\\t{{.Verdict}}' web")]
pub(crate) struct Ps {
    #[command(flatten)]
    display: DisplayArgs,
    /// Services by id, name or unique start of the id
    #[arg(required = true, value_name = "SERVICE")]
    pub(super) services: Vec<String>,
}

pub(crate) async fn run(args: Ps, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let display = &args.display;
    let keys = TaskFilters::OF_SERVICES;
    ps::of_services(display, keys, &args.services, |_| true, client, out).await
}
