//! `swarm image load [-i FILE [--all-nodes]] [--name NAME]`
//!
//! Reads standard input when no file is given. Prints one line per image.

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
        return everywhere(path, name, client, out).await;
    }
    let source: Box<dyn AsyncRead + Send + Unpin> = match &args.input {
        Some(path) => Box::new(open(path).await?),
        None => Box::new(tokio::io::stdin()),
    };
    for image in client.load_images(source, name).await.context("load images")? {
        if out.quiet() {
            out.line(&image.digest)?;
        } else if image.has_tag() {
            out.line(format_args!("Loaded image: {}", short_name(&image.name)))?;
        } else {
            out.line(format_args!("Loaded image ID: {}", image.digest))?;
        }
    }
    Ok(())
}

/// Loads the archive on every node. Fails if a node does not have the images afterwards, and names
/// it.
pub(in crate::cmd) async fn everywhere(
    path: &Path,
    name: Option<&str>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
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
    let mut failed = Vec::new();
    while let Some((host, loaded)) = loads.next().await {
        match loaded {
            Ok(images) => {
                for image in images {
                    let name = short_name(&image.name);
                    match out.quiet() {
                        true => out.line(&image.digest)?,
                        false => out.line(format_args!("Loaded image on {host}: {name}"))?,
                    }
                }
            }
            Err(error) => failed.push(format!("{host}: {error:#}")),
        }
    }
    crate::cmd::all_done(&failed)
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
