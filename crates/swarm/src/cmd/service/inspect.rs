//! `swarm service inspect [-f TEMPLATE] [--pretty] [--stale] SERVICE...`
//!
//! Prints a JSON array in the format of Docker's API, with each service's kind and revisions.

use swarm_client::Client;
use swarm_types::Timestamp;

use crate::output::Printer;
use crate::view::{ReadArgs, pretty, revisions};

#[derive(clap::Args, Debug)]
pub(crate) struct Inspect {
    /// Print readable text instead of JSON
    #[arg(long)]
    pretty: bool,
    #[command(flatten)]
    read: ReadArgs,
    /// Services by id, name or unique start of the id
    #[arg(required = true, value_name = "SERVICE")]
    pub(super) services: Vec<String>,
}

pub(crate) async fn run(args: Inspect, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let find = async |name: &str| {
        let service = client.service_with_revisions(name, args.read.consistency()).await;
        service.map(|service| args.read.unwrap(service, out))
    };
    let (found, missing) = crate::cmd::look_up(&args.services, find).await;
    if args.pretty {
        let now = Timestamp::now();
        let networks = client.networks(args.read.consistency()).await?.value;
        let networks = networks.into_iter().map(|it| (it.id, it.spec.annotations.name)).collect();
        for (at, service) in found.iter().enumerate() {
            let gap = if at > 0 { "\n" } else { "" };
            out.pretty(gap.to_owned() + &pretty::service(service, now, &networks))?;
            out.pretty(revisions::lines(service, now).join("\n"))?;
        }
    } else {
        let views: Vec<_> = found.iter().map(revisions::service_json).collect();
        out.inspect(&views)?;
    }
    crate::cmd::all_done(&missing)
}
