//! `swarm up --build`: builds the images of a project, on the node or with `docker buildx`.
//!
//! Nodes get the images from each other, so a cluster needs no registry. Services name the digest of their
//! build, so a later build of the same name cannot change what they run.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use swarm_client::Client;
use swarm_compose::{Build, Project, Stack};
use swarm_types::host::go_architecture;
use swarm_types::image::ImageRef;
use swarm_types::notice::{Notice, Notices};

use super::images::pin_build;
use super::targets::{self, Target};
use super::{bake, on_node};
use crate::cmd::stack::files::Environment;
use crate::cmd::stack::provenance;
use crate::output::Printer;

/// Digests of builds, by the name of the image in the compose file.
pub(super) type Digests = BTreeMap<String, String>;

/// What all builds of one command have in common.
pub(super) struct Inputs<'a> {
    pub(super) project: &'a Project,
    pub(super) host: &'a Environment,
    /// All builds of the files, also those that the command has not chosen.
    pub(super) declared: Vec<Build>,
    pub(super) no_cache: bool,
    pub(super) pull: bool,
}

/// Builds the images on the node if that is possible, and otherwise on this machine. Gives the results to
/// the services of `stack`.
pub(super) async fn all(
    stack: &mut Stack,
    builds: &[Build],
    inputs: &Inputs<'_>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    // Read before the builds, during which the user may commit.
    let mut commits = BTreeMap::new();
    for build in builds {
        let Some(context) = build.local_context() else { continue };
        commits.insert(&build.image, provenance::commit(context).await);
    }
    let node = client.build_info().await?;
    let targets = targets::resolve(builds, &node.platform, inputs)?;
    check_architectures(stack, builds, &node.platform)?;
    let mut blocker = Some(node.refusal).filter(|it| !it.is_empty());
    let mut warnings = Notices::default();
    for Target { service, definition, .. } in &targets {
        let platform = &node.platform;
        ensure!(
            definition.allows(platform),
            "build.platforms of {service} lacks {platform}, the platform of the node: add it"
        );
        if definition.platforms.len() > 1 {
            warnings.push(Notice::about(service, |service| {
                format!("{service} is built only for {platform}, the platform of the node")
            }));
        }
        if let Some(key) = definition.unsupported() {
            blocker.get_or_insert(format!("the node does not support build.{key} of {service}"));
        }
    }
    warnings.lines().iter().for_each(|line| out.warn(line));
    let digests = match blocker {
        None => on_node::build(&stack.name, &targets, inputs, client, out).await?,
        Some(blocker) => {
            let driver =
                bake::driver().await.with_context(|| format!("cannot build: {blocker}"))?;
            out.note(format_args!("Building with docker buildx on this machine ({blocker})."));
            bake::build(driver, &targets, &node.platform, inputs, client, out).await?
        }
    };
    for service in &mut stack.services {
        let image = service.spec.image().to_owned();
        let is_chosen = builds.iter().any(|it| it.image == image);
        if is_chosen && let Some(digest) = digests.get(&image) {
            pin_build(&mut service.spec, digest);
            service.spec.set_build_commit(commits.get(&image).cloned().flatten());
        }
    }
    warn_of_missing_tags(&targets, &digests, client, out).await
}

/// The key `platform` of a service is a constraint by now. Its tasks would get an image for another processor.
fn check_architectures(stack: &Stack, builds: &[Build], platform: &str) -> anyhow::Result<()> {
    let specs = stack.services.iter().map(|it| &it.spec);
    for spec in specs.filter(|spec| builds.iter().any(|it| it.image == spec.image())) {
        for constraint in spec.task.placement.constraints.iter().map(|it| it.replace(' ', "")) {
            let Some(wanted) = constraint.strip_prefix("node.platform.arch==") else { continue };
            ensure!(
                platform.split('/').nth(1) == Some(go_architecture(wanted)),
                "service {} needs the platform {wanted}, and this node builds for {platform}: \
                 connect to a manager on that platform, or push the image to a registry",
                spec.annotations.name
            );
        }
    }
    Ok(())
}

async fn warn_of_missing_tags(
    targets: &[Target],
    digests: &Digests,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let mut warnings = Notices::default();
    for target in targets.iter().filter(|it| !it.definition.tags.is_empty()) {
        let mut images = client.images().await?;
        images.retain(|it| target.images.iter().any(|name| digests.get(name) == Some(&it.digest)));
        let mut tags = target.definition.tags.iter().flat_map(|it| it.parse::<ImageRef>());
        if tags.any(|tag| images.iter().all(|it| it.name != tag.canonical())) {
            warnings.push(Notice::about(&target.service, |service| {
                format!("build.tags of {service} are not set: only the images of admins get tags")
            }));
        }
    }
    warnings.lines().iter().for_each(|line| out.warn(line));
    Ok(())
}
