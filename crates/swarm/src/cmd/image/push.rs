//! `swarm image push NAME[:TAG]`
//!
//! Prints the progress of each layer to stderr and the digest to stdout. Uses the credentials of `swarm
//! login`.

use anyhow::Context;
use swarm_client::Client;

use super::pull::show;
use crate::credentials;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Push {
    /// Image of this node; its name begins with the registry
    #[arg(value_name = "NAME[:TAG]")]
    image: String,
}

pub(crate) async fn run(args: Push, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let auth = credentials::of_image(&args.image).await?;
    let mut layers = Vec::new();
    let pushed = client.push_image(&args.image, &auth, |step| show(&mut layers, step, out));
    let pushed = pushed
        .await
        .with_context(|| format!("push {}", args.image))
        .map_err(credentials::explain)?;
    Ok(out.line(&pushed.digest)?)
}
