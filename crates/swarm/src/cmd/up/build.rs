//! `swarm up --build`: builds the images of a project, on the node or with `docker buildx`.
//!
//! Nodes get the images from each other, so a cluster needs no registry. Services name the digest of their
//! build, so a later build of the same name cannot change what they run.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context, bail};
use swarm_client::Client;
use swarm_compose::{Build, Stack};
use tokio::process::Command;

use super::images::{BUILDER_LABEL, pin_build};
use crate::cmd::image::load;
use crate::cmd::stack::files::Environment;
use crate::cmd::stack::provenance;
use crate::output::Printer;

/// Makes a builder for `docker buildx`; once is enough.
const SETUP: &str = "docker buildx create --use";

/// Digests of builds, by the name of the image in the compose file.
pub(super) type Digests = BTreeMap<String, String>;

/// Builds each image on the node if that is possible, and otherwise on this machine. Gives the results to
/// the services of `stack`.
pub(super) async fn all(
    stack: &mut Stack,
    builds: &[Build],
    host: &Environment,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    // Read before the builds, during which the user may commit.
    let mut commits = BTreeMap::new();
    for build in builds {
        let Some(context) = build.local_context() else { continue };
        commits.insert(&build.image, provenance::commit(context).await);
    }
    let (mut digests, others) =
        super::on_node::build(&host.folder, builds, host, client, out).await?;
    if !others.is_empty() {
        digests.extend(build(host, &others, client, out).await?);
    }
    for service in &mut stack.services {
        let image = service.spec.image().to_owned();
        let Some(digest) = digests.get(&image) else { continue };
        pin_build(&mut service.spec, digest);
        service.spec.set_build_commit(commits.get(&image).cloned().flatten());
    }
    Ok(())
}

/// Without the plugin, `docker buildx bake` only prints the usage of `docker`.
async fn check_plugin() -> anyhow::Result<()> {
    let mut version = Command::new("docker");
    version.args(["buildx", "version"]).stdin(Stdio::null()).kill_on_drop(true);
    if !version.output().await.is_ok_and(|it| it.status.success()) {
        bail!(
            "this machine has no docker buildx: install the packages docker-cli and docker-buildx, \
             or remove the key of `build` that the node cannot serve, if one is named above"
        );
    }
    Ok(())
}

/// Builds the images and loads them on the node.
async fn build(
    host: &Environment,
    builds: &[Build],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Digests> {
    check_plugin().await?;
    let dir = tempfile::tempdir().context("make a directory for the images")?;
    let archive = |build: &Build| dir.path().join(format!("{}.tar", build.service));
    let mut bake = Command::new("docker");
    bake.args(["buildx", "bake"]);
    for file in &host.files {
        bake.arg("--file").arg(std::path::absolute(file).context("find the compose file")?);
    }
    for build in builds {
        let Build { service, image, .. } = build;
        let output = format!("type=docker,dest={}", archive(build).display());
        bake.arg("--set").arg(format!("{service}.tags={image}"));
        bake.arg("--set").arg(format!("{service}.labels.{}={}", BUILDER_LABEL.0, BUILDER_LABEL.1));
        bake.arg("--set").arg(format!("{service}.output={output}"));
    }
    bake.args(builds.iter().map(|build| &build.service)).stdin(Stdio::null());
    // Paths in the files start from the folder of the project.
    bake.current_dir(&host.folder).envs(host.exported());
    // The build prints its progress to stderr.
    let built = bake.kill_on_drop(true).stdout(Stdio::null()).status().await;
    let built = built.context("run docker: install the packages docker-cli and docker-buildx")?;
    if !built.success() {
        bail!("docker buildx built nothing ({built}): if it has no builder yet, run `{SETUP}`");
    }
    let mut digests = Digests::new();
    for build in builds {
        let loaded = load::file(&archive(build), None, client, out).await?.into_iter().next();
        let image =
            loaded.with_context(|| format!("the build of {} has no image", build.service))?;
        digests.insert(build.image.clone(), image.digest);
    }
    Ok(digests)
}
