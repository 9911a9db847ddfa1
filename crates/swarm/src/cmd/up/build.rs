//! `swarm up --build`: builds the images of a project, on the node or with `docker buildx`.
//!
//! Nodes get the images from each other, so a cluster needs no registry. Services get the digest of
//! their build as a label: another build of the same name replaces their tasks. The build of a deployer
//! gets no tag on the nodes, so its services name the digest too.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, bail};
use swarm_client::{BUILD_LABEL, Client, Image};
use swarm_compose::{Build, IMAGE_LABEL, Stack, StackService};
use swarm_types::host_access::{gains_host_access, service_host_access};
use swarm_types::image::ImageRef;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;
use tokio::process::Command;

use crate::cmd::image::load;
use crate::output::Printer;

/// Makes a builder for `docker buildx`; once is enough.
const SETUP: &str = "docker buildx create --use";

/// Digests of builds, by the name of the image in the compose file.
type Digests = BTreeMap<String, String>;

/// Builds each image on the node if that is possible, and otherwise on this machine. Returns as [`build`].
pub(super) async fn all(
    files: &[String],
    builds: &[Build],
    host: &(impl swarm_compose::ClientHost + Sync),
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Digests> {
    let others = super::on_node::build(files, builds, host, client, out).await?;
    if others.is_empty() { Ok(Digests::new()) } else { build(files, &others, client, out).await }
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

/// Builds the images and loads them on the node. Returns the builds that got no tag there.
async fn build(
    files: &[String],
    builds: &[Build],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Digests> {
    check_plugin().await?;
    let dir = tempfile::tempdir().context("make a directory for the images")?;
    let archive = |build: &Build| dir.path().join(format!("{}.tar", build.service));
    let mut bake = Command::new("docker");
    bake.args(["buildx", "bake"]);
    for file in files {
        bake.arg("--file").arg(std::path::absolute(file).context("find the compose file")?);
    }
    for build in builds {
        let Build { service, image, .. } = build;
        let output = format!("type=docker,dest={}", archive(build).display());
        bake.arg("--set").arg(format!("{service}.tags={image}"));
        bake.arg("--set").arg(format!("{service}.output={output}"));
    }
    bake.args(builds.iter().map(|build| &build.service)).stdin(Stdio::null());
    // Paths in the file start from its folder.
    let folder = files.first().and_then(|file| Path::new(file).parent());
    if let Some(folder) = folder.filter(|folder| !folder.as_os_str().is_empty()) {
        bake.current_dir(folder);
    }
    // The build prints its progress to stderr.
    let built = bake.kill_on_drop(true).stdout(Stdio::null()).status().await;
    let built = built.context("run docker: install the packages docker-cli and docker-buildx")?;
    if !built.success() {
        bail!("docker buildx built nothing ({built}): if it has no builder yet, run `{SETUP}`");
    }
    let mut untagged = Digests::new();
    for build in builds {
        let loaded = load::file(&archive(build), None, client, out).await?;
        if let Some(image) = loaded.into_iter().find(|it| !it.has_tag()) {
            untagged.insert(build.image.clone(), image.digest);
        }
    }
    Ok(untagged)
}

/// Labels the services of images that were built, and refuses those whose image is missing. `untagged`
/// is the result of [`build`]; `None` without `--build`.
pub(super) async fn mark(
    stack: &mut Stack,
    builds: &[Build],
    untagged: Option<Digests>,
    client: &Client,
) -> anyhow::Result<()> {
    if builds.is_empty() {
        return Ok(());
    }
    let rows = client.stack_services(&stack.name).await?;
    let images = client.images().await?;
    for service in &mut stack.services {
        let Some(build) = builds.iter().find(|it| it.image == service.spec.image()) else {
            continue;
        };
        let name = &service.spec.annotations.name;
        let own = rows.iter().find(|row| row.service.spec.annotations.name == *name);
        // An admin's image comes first. A new sidecar has the host access of its primary.
        let is_open = own.is_none() && digest(&images, &build.image).is_none();
        let others = rows.iter().filter(|_| is_open && service.spec.task.primary().is_none());
        let pinned = match &untagged {
            Some(built) => built.get(&build.image).map(String::as_str),
            None => {
                own.into_iter().chain(others).find_map(|row| kept_build(service, &row.service.spec))
            }
        };
        // The node that has the tag may be gone, or this command may reach another manager.
        let deployed = || rows.iter().find_map(|row| deployed_build(service, &row.service.spec));
        let Some(digest) = pinned.or_else(|| digest(&images, &build.image)).or_else(deployed)
        else {
            if build.is_named {
                continue;
            }
            bail!(
                "service {}: there is no image {} yet: build it with `swarm up --build`",
                build.service,
                build.image
            );
        };
        let TaskRuntime::Container(container) = &mut service.spec.task.runtime else { continue };
        container.labels.insert(BUILD_LABEL.to_owned(), digest.to_owned());
        if pinned.is_some() {
            container.image = format!("{}@{digest}", build.image);
            // `--resolve-image changed` compares this label, and would keep the last build.
            let labels = &mut service.spec.annotations.labels;
            labels.insert(IMAGE_LABEL.to_owned(), container.image.clone());
        }
    }
    Ok(())
}

/// The digest of the build without a tag that `service` takes over from `stored`. A deployer made that
/// build, so it goes to no service with host access.
fn kept_build<'a>(service: &StackService, stored: &'a ServiceSpec) -> Option<&'a str> {
    // The image of an admin's build has a digest too, but its label has only the tag.
    if !stored.annotations.labels.get(IMAGE_LABEL)?.contains('@')
        || service.networks.iter().any(|it| it.network == "host")
        || !service_host_access(&service.spec).is_empty()
        || gains_host_access(stored, &service.spec)
    {
        return None;
    }
    let stored = stored.task.container()?;
    let digest = stored.labels.get(BUILD_LABEL)?;
    let expected: ImageRef = format!("{}@{digest}", service.spec.image()).parse().ok()?;
    (stored.image.parse() == Ok(expected)).then_some(digest.as_str())
}

/// The digest of the admin's build that `stored` runs under the image name of `service`.
fn deployed_build<'a>(service: &StackService, stored: &'a ServiceSpec) -> Option<&'a str> {
    let is_same = stored.annotations.name == service.spec.annotations.name
        && stored.annotations.labels.get(IMAGE_LABEL)? == service.spec.image();
    stored.task.container()?.labels.get(BUILD_LABEL).map(String::as_str).filter(|_| is_same)
}

/// The digest of an image that was loaded. One from a registry is looked up there.
fn digest<'a>(images: &'a [Image], name: &str) -> Option<&'a str> {
    let name = name.parse::<ImageRef>().ok()?.canonical();
    let mut images = images.iter().filter(|image| image.repo_digests.is_empty());
    images.find(|image| image.name == name).map(|image| image.digest.as_str())
}
