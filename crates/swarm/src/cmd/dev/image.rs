//! `swarm dev image load FILE`
//!
//! Loads the images of an archive into every node that is not paused. Prints one line per node and
//! image.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Subcommand;
use swarm_client::{Client, Image};
use swarm_dev::{Cluster, NodeState, NodeStatus};
use tokio::fs::File;
use tokio::task::JoinSet;

use crate::cmd::all_done;
use crate::output::{Printer, Quiet, With};

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Load images from an archive of `docker save` or of an OCI layout
    Load(With<Load, Quiet>),
}

#[derive(clap::Args, Debug)]
pub(crate) struct Load {
    /// The archive
    file: PathBuf,
}

pub(crate) async fn run(
    command: Command,
    name: &str,
    cluster: &Cluster,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let Command::Load(args) = command;
    let Load { file } = args.apply(out);
    // Open the file once, so that a missing file is reported once and not for every node.
    open(&file).await?;
    let mut loads = JoinSet::new();
    let mut loaded = Vec::new();
    let mut failed = Vec::new();
    for node in cluster.status()? {
        if node.state == NodeState::Paused {
            // The process of a paused node accepts the connection but never answers.
            let start = format!("`swarm dev start --name {name} {}`", node.name);
            failed.push(format!("{} is paused: {start} first", node.name));
        } else {
            loads.spawn(load(node, file.clone()));
        }
    }
    while let Some(done) = loads.join_next().await {
        match done? {
            Ok(images) => loaded.extend(images),
            Err(error) => failed.push(format!("{error:#}")),
        }
    }
    loaded.sort_by(|(one, _), (other, _)| one.cmp(other));
    for (node, image) in loaded {
        if out.quiet() {
            out.line(image.digest)?
        } else {
            out.line(format_args!("Loaded image on {node}: {}", image.name))?
        }
    }
    failed.sort();
    all_done(&failed)
}

async fn load(node: NodeStatus, file: PathBuf) -> anyhow::Result<Vec<(String, Image)>> {
    let source = open(&file).await?;
    let images = Client::unix(&node.socket).load_images(source, None).await;
    let images = images.with_context(|| format!("load images on {}", node.name))?;
    Ok(images.into_iter().map(|image| (node.name.clone(), image)).collect())
}

async fn open(file: &Path) -> anyhow::Result<File> {
    let opened = File::open(file).await;
    opened.with_context(|| format!("open {}", file.display()))
}
