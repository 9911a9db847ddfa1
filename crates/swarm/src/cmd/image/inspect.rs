//! `swarm image inspect [-f TEMPLATE] IMAGE...`

use serde_json::{Value, json as object};
use swarm_client::{Client, Image};
use swarm_docker_json::schema::{decode, encode};
use swarm_template::UNSET;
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
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for name in &args.images {
        match filter::named(&images, name) {
            Ok(image) => found.push(view(client, image, &images).await?),
            Err(error) => missing.push(error),
        }
    }
    out.inspect(&found)?;
    crate::cmd::all_done(&missing)
}

async fn view(client: &Client, image: &Image, images: &[Image]) -> anyhow::Result<Value> {
    let found = client.inspect_image(&image.name).await?;
    let document = decode(&serde_json::from_slice(&found.document)?)?;
    let tagged_at = found.tagged_at_ns.map(Timestamp);
    Ok(with_hidden_fields(encode(&json::image(image, images, document, tagged_at, VERSION))))
}

/// Adds the fields that Docker's templates know, although the JSON may lack them.
fn with_hidden_fields(mut view: Value) -> Value {
    view[UNSET]["ID"] = view["Id"].clone();
    view["Config"][UNSET] = object!({
        "ArgsEscaped": false,
        "ExposedPorts": {},
        "Healthcheck": null,
        "Shell": [],
        "StopSignal": "",
    });
    view
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::render_object;

    #[test]
    fn image_has_id_alias_and_config_refuses_unknown_fields() {
        let view = with_hidden_fields(object!({ "Id": "a", "Config": { "StopSignal": "9" } }));

        let known = "{{.ID}}{{.Config.StopSignal}}{{if .Config.Healthcheck}}x{{end}}";
        assert_eq!(render_object(&view, known), Ok("a9\n".to_owned()));
        let refusal = render_object(&view, "{{.Config.Nope}}").unwrap_err();
        assert!(refusal.ends_with("Healthcheck, Shell, StopSignal"), "{refusal}");
    }
}
