//! `swarm service rm SERVICE...`
//!
//! Prints the name of each service. The tasks end in the background.

use swarm_client::{Client, ClientError, Consistency};

use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Rm {
    /// Services by id, name or unique start of the id
    #[arg(required = true, value_name = "SERVICE")]
    pub(super) services: Vec<String>,
}

pub(crate) async fn run(args: Rm, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let remove = async |name: &str| {
        let found = client.service(name, Consistency::Linearizable).await;
        let service = found.map_err(ClientError::without_suggestion)?.value;
        anyhow::Ok(client.remove_service(service.id).await?)
    };
    crate::cmd::each_with_warnings(&args.services, out, remove).await
}
