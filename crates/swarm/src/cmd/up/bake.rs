//! Builds images with `docker buildx bake` on this machine, and loads them on the node.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use swarm_client::Client;
use swarm_types::provenance::BUILDER_LABEL;
use swarm_types::text::format_duration;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

use super::build::{Digests, Inputs};
use super::targets::Target;
use super::{dockerfile, grants};
use crate::cmd::image::load;
use crate::credentials;
use crate::output::Printer;

/// Longest time for the build, and for the export of each image.
const BUILD_DEADLINE: Duration = Duration::from_secs(6 * 3600);
/// Longest time for other commands of `docker`.
const CALL_DEADLINE: Duration = Duration::from_secs(60);

/// Where the builder of `docker buildx` runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Driver {
    /// In a Docker Engine. With the classic image store, it cannot export an archive.
    Engine,
    Other,
}

pub(super) async fn driver() -> anyhow::Result<Driver> {
    let missing = "this machine cannot build either, because `docker buildx inspect` fails";
    let text = docker(&["buildx", "inspect"], CALL_DEADLINE).await.context(missing)?;
    // The exit code is 0 also without a Docker Engine.
    if let Some(error) = text.lines().find_map(|it| it.strip_prefix("Error:")) {
        anyhow::bail!("{missing}: {}", error.trim());
    }
    let is_engine = text.lines().any(|it| it.split_whitespace().eq(["Driver:", "docker"]));
    Ok(if is_engine { Driver::Engine } else { Driver::Other })
}

/// Builds for the node's `platform`.
pub(super) async fn build(
    driver: Driver,
    targets: &[Target],
    platform: &str,
    inputs: &Inputs<'_>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Digests> {
    let dir = tempfile::tempdir().context("make a directory for the images")?;
    let archive = |at: usize| format!("{}/{at}.tar", dir.path().display());
    // Another command on the same Engine could move the image's own tag before it is saved.
    let random = dir.path().file_name().unwrap_or_default().to_string_lossy();
    let tags = Vec::from_iter((0..targets.len()).map(|at| format!("swarm-build:{at}{random}")));
    let mut bake = command(inputs)?;
    // bake refuses to write to a granted folder that doesn't exist.
    for folder in targets.iter().flat_map(grants::cache_folders) {
        std::fs::create_dir_all(inputs.host.folder.join(folder))
            .with_context(|| format!("create the cache folder {folder}"))?;
    }
    // Before version 0.17, bake has no such flag, and asks for no grants.
    if docker(&["buildx", "bake", "--help"], CALL_DEADLINE).await?.contains("--allow") {
        let mut all = BTreeSet::from([format!("fs.write={}", dir.path().display())]);
        all.extend(targets.iter().flat_map(|it| grants::of(it, inputs.project)));
        bake.args(all.iter().map(|it| format!("--allow={it}")));
    }
    for (at, target) in targets.iter().enumerate() {
        let name = name(target);
        let file =
            if driver == Driver::Engine { String::new() } else { format!(",dest={}", archive(at)) };
        let settings = [
            format!("tags={}", tags[at]),
            format!("labels.{}={}", BUILDER_LABEL.0, BUILDER_LABEL.1),
            format!("platform={platform}"),
            format!("output=type=docker{file}"),
        ];
        let settings = settings.into_iter().chain(contexts(target, &targets[..at])?);
        // bake reads neither `entitlements` nor `privileged` from a compose file.
        let entitlements = target.definition.entitlements().into_iter();
        let settings = settings.chain(entitlements.map(|it| format!("entitlements={it}")));
        bake.args(settings.map(|it| format!("--set={name}.{it}"))).arg(&name);
    }
    let config = usable_config(targets).await?;
    bake.envs(config.as_ref().map(|it| ("DOCKER_CONFIG", it.path())));
    let built = async {
        let status = within(BUILD_DEADLINE, bake.status()).await?;
        ensure!(status.success(), "docker buildx built nothing ({status})");
        if driver == Driver::Engine {
            for (at, tag) in tags.iter().enumerate() {
                docker(&["save", "--output", &archive(at), tag], BUILD_DEADLINE).await?;
            }
        }
        Ok(())
    };
    let built = built.await;
    if driver == Driver::Engine {
        for tag in &tags {
            // After a failure, some of the tags do not exist.
            let _ = docker(&["rmi", tag], CALL_DEADLINE).await;
        }
    }
    built?;
    let mut digests = Digests::new();
    for (at, target) in targets.iter().enumerate() {
        // From the second name on, the node has all layers, and only the documents are sent.
        for image in target.tags() {
            let loaded = load::file(archive(at).as_ref(), Some(image), client, out).await?.pop();
            let loaded =
                loaded.with_context(|| format!("the build of {} has no image", target.service))?;
            digests.extend(target.images.contains(image).then(|| (image.clone(), loaded.digest)));
        }
    }
    Ok(digests)
}

/// A replacement for Docker's settings, if a credential helper fails for a base image.
async fn usable_config(targets: &[Target]) -> anyhow::Result<Option<TempDir>> {
    for base in targets.iter().flat_map(|it| it.bases.values()) {
        credentials::of_image(&base.to_string()).await?;
    }
    credentials::config_without_failed_helpers()
}

/// bake replaces the dots in the name of a service.
fn name(target: &Target) -> String {
    target.service.replace('.', "_")
}

/// bake builds all targets at once, so `FROM` would find an old image of another service, or that of a registry.
fn contexts(target: &Target, earlier: &[Target]) -> anyhow::Result<Vec<String>> {
    let mut settings = Vec::new();
    for (key, base) in &target.bases {
        let Some(other) = earlier.iter().find(|it| it.yields(base)) else { continue };
        // A context replaces the stage of its name with all of its steps.
        ensure!(
            target.contexts.contains_key(key) || !dockerfile::has_stage(&target.text(), key),
            "the Dockerfile of {} has a stage with the name of the image {key}: rename the stage",
            target.service
        );
        settings.push(format!("contexts.{key}=target:{}", name(other)));
    }
    Ok(settings)
}

fn command(inputs: &Inputs<'_>) -> anyhow::Result<Command> {
    let mut bake = Command::new("docker");
    bake.args(["buildx", "bake"]);
    bake.args(inputs.no_cache.then_some("--no-cache")).args(inputs.pull.then_some("--pull"));
    for file in &inputs.host.files {
        bake.arg("--file").arg(std::path::absolute(file).context("find the compose file")?);
    }
    // Paths in the files start from the folder of the project.
    bake.current_dir(&inputs.host.folder).envs(inputs.host.exported());
    // The build prints its progress to stderr.
    bake.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
    Ok(bake)
}

async fn within<T>(
    deadline: Duration,
    docker: impl Future<Output = std::io::Result<T>>,
) -> anyhow::Result<T> {
    let late = || format!("docker has not finished within {}", format_duration(deadline));
    timeout(deadline, docker).await.with_context(late)?.context("run docker")
}

async fn docker(args: &[&str], deadline: Duration) -> anyhow::Result<String> {
    let mut docker = Command::new("docker");
    let output = docker.args(args).stdin(Stdio::null()).kill_on_drop(true).output();
    let output = within(deadline, output).await?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "docker {}: {}",
        args[0],
        error.lines().next().unwrap_or_default()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
