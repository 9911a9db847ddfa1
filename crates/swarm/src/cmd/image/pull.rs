//! `swarm image pull NAME[:TAG|@DIGEST]`
//!
//! Prints the progress of each layer to stderr and the image's full name to stdout. Uses the
//! credentials of `docker login`. After an interruption the next pull continues with the layers
//! that were already downloaded.

use anyhow::Context;
use swarm_client::Client;
use swarm_proto::v1::PullProgress;
use swarm_proto::v1::pull_progress::Phase;
use swarm_types::text::{decimal_size, short_id};

use crate::credentials;
use crate::output::{Printer, bar};

/// Without a terminal, a download is shown after every quarter.
const PARTS: u64 = 4;
/// Minimum width of a terminal that shows bars.
const BAR_TERMINAL: u16 = 100;

#[derive(clap::Args, Debug)]
pub(crate) struct Pull {
    /// Image, with a tag or digest
    #[arg(value_name = "NAME[:TAG|@DIGEST]")]
    image: String,
}

pub(crate) async fn run(args: Pull, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let name = pull(&args.image, client, out).await?;
    Ok(out.line(&name)?)
}

/// Downloads an image, prints the progress, and returns the image's full name.
pub(in crate::cmd) async fn pull(
    image: &str,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<String> {
    let auth = credentials::of_image(image).await?;
    let mut layers: Vec<PullProgress> = Vec::new();
    let pulled = client.pull_image(image, "", &auth, |step| show(&mut layers, step, out));
    let pulled =
        pulled.await.with_context(|| format!("pull {image}")).map_err(credentials::explain)?;
    out.note(format_args!("Digest: {}", pulled.digest));
    Ok(pulled.name)
}

/// Shows a step of a pull or push, together with the latest step of every other layer.
pub(super) fn show(layers: &mut Vec<PullProgress>, step: PullProgress, out: &mut Printer) {
    match layers.iter_mut().find(|layer| layer.digest == step.digest) {
        Some(layer) => *layer = step,
        None => layers.push(step),
    }
    let width = out.terminal().map(|size| size.columns);
    out.progress(layers.iter().map(|layer| line(layer, width)).collect());
}

/// Formats the progress of a layer. `width` is that of the terminal, if there is one.
fn line(layer: &PullProgress, width: Option<u16>) -> String {
    let done = layer.done_bytes;
    let total = layer.total_bytes;
    let phase = match layer.phase() {
        Phase::Waiting | Phase::Unspecified => "Waiting".to_owned(),
        Phase::Downloading | Phase::Uploading => {
            let size = decimal_size(total);
            let what = if layer.phase() == Phase::Uploading { "Pushing" } else { "Downloading" };
            match width {
                None => {
                    let part = done.saturating_mul(PARTS).checked_div(total).unwrap_or(0);
                    format!("{what} {}% of {size}", part * 100 / PARTS)
                }
                Some(width) if width < BAR_TERMINAL => {
                    format!("{what} {}/{size}", decimal_size(done))
                }
                Some(_) => {
                    format!("{what} {} {}/{size}", bar(done, total), decimal_size(done))
                }
            }
        }
        Phase::Downloaded => "Download complete".to_owned(),
        Phase::Unpacking => "Extracting".to_owned(),
        Phase::Done => "Pull complete".to_owned(),
        Phase::Present => "Already exists".to_owned(),
        Phase::Uploaded => "Pushed".to_owned(),
        Phase::Mounted => "Mounted from another repository".to_owned(),
    };
    format!("{}: {phase}", short_id(&layer.digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_shows_layer_progress() {
        let digest = format!("sha256:{}", "ab".repeat(32));
        let layer = |phase: Phase, done_bytes| PullProgress {
            digest: digest.clone(),
            phase: phase.into(),
            done_bytes,
            total_bytes: 1000,
        };
        let downloading = |done| layer(Phase::Downloading, done);

        assert_eq!(line(&layer(Phase::Done, 1000), None), "abababababab: Pull complete");
        // Equal lines are printed once.
        assert_eq!(line(&downloading(600), None), "abababababab: Downloading 50% of 1kB");
        assert_eq!(line(&downloading(700), None), line(&downloading(600), None));
        assert_eq!(line(&downloading(700), Some(80)), "abababababab: Downloading 700B/1kB");
        assert!(line(&downloading(700), Some(120)).contains("[====="));
    }
}
