//! `swarm image load [-i FILE] [--name NAME]`
//!
//! Reads standard input when no file is given. Prints one line per image. The images of a deployer
//! get their digest in place of a tag.

mod thin;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use swarm_client::{Client, Image};
use swarm_types::text::decimal_size;
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

use crate::output::Printer;
use crate::view::short_name;

#[derive(clap::Args, Debug)]
pub(crate) struct Load {
    /// Read from this file instead of standard input
    #[arg(long, short, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Name for the image, instead of the one in the archive
    #[arg(long)]
    name: Option<String>,
}

pub(crate) async fn run(args: Load, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let name = args.name.as_deref();
    let images = match &args.input {
        Some(path) => file(path, name, client, out).await?,
        None => stream(tokio::io::stdin(), name, client).await?,
    };
    for image in &images {
        if out.quiet() {
            out.line(&image.digest)?;
        } else if image.has_repository() {
            out.line(format_args!("Loaded image: {}", short_name(&image.name)))?;
        } else {
            out.line(format_args!("Loaded image ID: {}", image.digest))?;
        }
    }
    explain_digests(&images, out);
    Ok(())
}

/// A service that names the tag would get another image.
fn explain_digests(images: &[Image], out: &mut Printer) {
    if images.iter().any(|it| it.has_repository() && !it.has_tag()) {
        out.note("Give services this name with its digest: only the images of admins get a tag.");
    }
}

/// Loads an archive on the node. A remote node gets only the layers that it lacks.
pub(in crate::cmd) async fn file(
    path: &Path,
    name: Option<&str>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<Image>> {
    let open = || format!("open {}", path.display());
    // A pipe can be read only once.
    if client.is_remote() && path.is_file() {
        let layers = client.images().await?.into_iter().flat_map(|image| image.layers);
        let layers: BTreeSet<_> = layers.map(|layer| (layer.size_bytes, layer.digest)).collect();
        let archive = std::fs::File::open(path).with_context(open)?;
        let thinned = tokio::task::spawn_blocking(move || thin::without(&archive, &layers)).await?;
        if let Some((rest, omitted)) = thinned.context("copy the missing layers")? {
            let saved = decimal_size(omitted.iter().map(|it| it.size_bytes).sum::<u64>());
            let images = client.load_images_without(File::from_std(rest), name, omitted).await;
            let images = images.context("load images")?;
            out.note(format_args!("Skipped {saved} of layers that the node has."));
            return Ok(images);
        }
    }
    let archive = File::open(path).await.with_context(open)?;
    stream(archive, name, client).await
}

async fn stream(
    source: impl AsyncRead + Send + Unpin,
    name: Option<&str>,
    client: &Client,
) -> anyhow::Result<Vec<Image>> {
    let archive = wait_for_data(source).await.context("read the archive")?;
    client.load_images(archive, name).await.context("load images")
}

/// Returns the whole source once it has data or has ended.
///
/// The node gives up after a minute without data, but `docker save` writes nothing until it has
/// copied all layers, which can take longer.
async fn wait_for_data<S: AsyncRead + Unpin>(source: S) -> std::io::Result<BufReader<S>> {
    let mut source = BufReader::new(source);
    source.fill_buf().await?;
    Ok(source)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::wait_for_data;

    #[tokio::test]
    async fn load_waits_for_a_silent_pipe_and_keeps_its_first_bytes() {
        let (mut sender, pipe) = tokio::io::duplex(64);
        let mut waiting = std::pin::pin!(wait_for_data(pipe));
        assert!(waiting.as_mut().now_or_never().is_none());

        sender.write_all(b"first").await.unwrap();
        let mut archive = waiting.await.unwrap();
        sender.write_all(b" last").await.unwrap();
        drop(sender);

        let mut text = String::new();
        archive.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "first last");
    }
}
