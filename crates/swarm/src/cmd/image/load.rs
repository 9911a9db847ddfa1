//! `swarm image load [-i FILE [--all-nodes]] [--name NAME]`
//!
//! Reads standard input when no file is given. Prints one line per image. The images of a deployer
//! get their digest in place of a tag.

use std::path::{Path, PathBuf};

use anyhow::Context;
use futures::{StreamExt, stream};
use swarm_client::{Client, Consistency, Image};
use swarm_types::Node;
use swarm_types::object::node::NodeState;
use tokio::fs::File;
use tokio::io::AsyncRead;

use crate::output::Printer;
use crate::view::{short_name, task_table};

/// Number of nodes that load at the same time. This host sends the archive to each of them.
const MAX_CONCURRENT_LOADS: usize = 4;

#[derive(clap::Args, Debug)]
pub(crate) struct Load {
    /// Read from this file instead of standard input
    #[arg(long, short, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Name for the image, instead of the one in the archive
    #[arg(long)]
    name: Option<String>,
    /// Load the images on all nodes of the swarm; useful without a registry
    #[arg(long, requires = "input")]
    all_nodes: bool,
}

pub(crate) async fn run(args: Load, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let name = args.name.as_deref();
    if let Some(path) = args.input.as_ref().filter(|_| args.all_nodes) {
        explain_digests(&everywhere(path, name, client, out).await?, out);
        return Ok(());
    }
    let source: Box<dyn AsyncRead + Send + Unpin> = match &args.input {
        Some(path) => Box::new(open(path).await?),
        None => Box::new(tokio::io::stdin()),
    };
    let images = client.load_images(source, name).await.context("load images")?;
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

/// Loads the archive on every node, and returns the images of all nodes. Fails if a node does not have
/// the images afterwards, and names it.
pub(in crate::cmd) async fn everywhere(
    path: &Path,
    name: Option<&str>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<Image>> {
    // Open the file once, so that a missing file is reported once and not for every node.
    open(path).await?;
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    let load = async |node: Node| {
        let host = task_table::host(&node).to_owned();
        let loaded = on(&node, path, name, client).await;
        (host, loaded)
    };
    let mut loads =
        std::pin::pin!(stream::iter(nodes.into_iter().map(load)).buffered(MAX_CONCURRENT_LOADS));
    let (mut all, mut failed) = (Vec::new(), Vec::new());
    while let Some((host, loaded)) = loads.next().await {
        match loaded {
            Ok(images) => {
                for image in images {
                    let name = short_name(&image.name);
                    match out.quiet() {
                        true => out.line(&image.digest)?,
                        false => out.line(format_args!("Loaded image on {host}: {name}"))?,
                    }
                    all.push(image);
                }
            }
            Err(error) => failed.push(format!("{host}: {error:#}")),
        }
    }
    crate::cmd::all_done(&failed).map(|()| all)
}

async fn on(
    node: &Node,
    path: &Path,
    name: Option<&str>,
    client: &Client,
) -> anyhow::Result<Vec<Image>> {
    let state = node.status.state;
    anyhow::ensure!(
        state == NodeState::Ready,
        "the node is {}: run the command again when it is back",
        state.as_str()
    );
    Ok(client.load_images_on(node.id, open(path).await?, name).await?)
}

async fn open(path: &Path) -> anyhow::Result<File> {
    File::open(path).await.with_context(|| format!("open {}", path.display()))
}
