//! Builds images on the node, so that this machine needs no other program.

use std::path::{Path, PathBuf};

use anyhow::Context;
use swarm_client::{BuildStep, Client};
use swarm_proto::v1;
use swarm_types::image::ImageRef;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::build::{Digests, Inputs};
use super::context::{self, Ignore};
use super::targets::Target;
use crate::credentials;
use crate::output::Printer;

/// Builds the targets in their order.
pub(super) async fn build(
    stack: &str,
    targets: &[Target],
    inputs: &Inputs<'_>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Digests> {
    let failed = |target: &Target| format!("build service {}", target.service);
    // A missing secret of the last build stops the command before the first one.
    let mut requests = Vec::new();
    for target in targets {
        requests.push(options(stack, target, inputs).await.with_context(|| failed(target))?);
    }
    let mut built = Vec::<(&Target, String)>::new();
    let mut digests = Digests::new();
    for (target, mut options) in targets.iter().zip(requests) {
        for base in target.bases.values() {
            let earlier = built.iter().find(|it| it.0.yields(base));
            options.pinned_images.extend(earlier.map(|it| (base.to_string(), it.1.clone())));
        }
        let digest = run(target, options, client, out).await.with_context(|| failed(target))?;
        digests.extend(target.images.iter().map(|image| (image.clone(), digest.clone())));
        built.push((target, digest));
    }
    Ok(digests)
}

async fn options(
    stack: &str,
    target: &Target,
    inputs: &Inputs<'_>,
) -> anyhow::Result<v1::BuildOptions> {
    let mut options = v1::BuildOptions {
        stack: stack.to_owned(),
        tags: target.tags().cloned().collect(),
        dockerfile_text: target.dockerfile.clone(),
        ..target.definition.options(inputs)?
    };
    if target.folder.is_none() {
        options.context_url.clone_from(&target.definition.context);
        options.dockerfile = target.definition.dockerfile.clone().unwrap_or_default();
    }
    let caches = options.cache_from.iter().chain(&options.cache_to).flat_map(|it| it.split(','));
    let caches = caches.flat_map(|it| it.trim_start_matches("ref=").parse::<ImageRef>());
    for image in Vec::from_iter(target.bases.values().cloned().chain(caches)) {
        if !options.logins.contains_key(image.domain()) {
            let login = credentials::of_image(&image.to_string()).await?;
            options.logins.insert(image.domain().to_owned(), (&login).into());
        }
    }
    Ok(options)
}

/// Returns the digest of the image.
async fn run(
    target: &Target,
    mut options: v1::BuildOptions,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<String> {
    out.note(format_args!("Building {}", target.service));
    let mut tars: Box<dyn AsyncRead + Send + Unpin> = Box::new(tokio::io::empty());
    for (name, source) in target.contexts.clone() {
        if Path::new(&source).is_absolute() {
            let tar = pack(source.into(), None).await?;
            options.local_contexts.insert(name, tar.metadata().await?.len());
            tars = Box::new(tars.chain(tar));
        } else {
            options.remote_contexts.insert(name, source);
        }
    }
    if let Some(folder) = target.folder.clone() {
        tars = Box::new(tars.chain(pack(folder, target.dockerfile_path.as_deref()).await?));
    }
    let mut running = client.build_image(options, tars).await?;
    loop {
        match running.step().await? {
            BuildStep::Digest(digest) => return Ok(digest),
            BuildStep::Output(_) if out.quiet() => {}
            // The steps of a build print colors. A closed stderr must not fail the build.
            BuildStep::Output(line) => {
                let _ = out.error_bytes(format!("{}\n", line.trim_end()).as_bytes());
            }
        }
    }
}

async fn pack(folder: PathBuf, dockerfile: Option<&Path>) -> anyhow::Result<tokio::fs::File> {
    let ignore = Ignore::of(&folder, dockerfile)?;
    Ok(tokio::task::spawn_blocking(move || context::pack(&folder, &ignore)).await??.into())
}
