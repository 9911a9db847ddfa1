//! `swarm image inspect [-f TEMPLATE] IMAGE...`

use swarm_client::{Client, Image};
use swarm_docker_json::schema::{decode, encode};
use swarm_types::Timestamp;

use super::filter;
use crate::output::Printer;
use crate::view::json;

/// The last version of Docker's API that shows empty fields, which templates may name.
const VERSION: u16 = 51;

#[derive(clap::Args, Debug)]
pub(crate) struct Inspect {
    /// Names of images, or starts of their ids
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
}

pub(crate) async fn run(args: Inspect, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let images = client.images().await?;
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for name in &args.images {
        match filter::named(&images, name) {
            Ok(image) => found.push(view(client, image, &images).await?),
            Err(error) => missing.push(error),
        }
    }
    out.inspect(&found)?;
    crate::cmd::all_done(&missing)
}

async fn view(
    client: &Client,
    image: &Image,
    images: &[Image],
) -> anyhow::Result<serde_json::Value> {
    let found = client.inspect_image(&image.name).await?;
    let document = decode(&serde_json::from_slice(&found.document)?)?;
    Ok(encode(&json::image(image, images, document, found.tagged_at_ns.map(Timestamp), VERSION)))
}
