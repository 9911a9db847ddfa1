//! `swarm up --build` for admins: the node builds, so this machine needs no other program.
//!
//! Deployers may not run builds on a node, and the node lacks some keys of `build`. Those images are left to
//! `docker buildx` on this machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::Deserialize;
use swarm_client::{BuildStep, Client};
use swarm_compose::{Build, ClientHost};
use swarm_proto::v1;
use swarm_types::dockerfile::Dockerfile;
use swarm_types::image::ImageRef;

use super::build::Digests;
use super::context::{self, Ignore};
use super::images::BUILDER_LABEL;
use crate::credentials;
use crate::output::Printer;

/// The key `build` of a service, in its long form.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Definition {
    context: String,
    dockerfile: Option<String>,
    dockerfile_inline: Option<String>,
    args: BTreeMap<String, Option<String>>,
    labels: BTreeMap<String, String>,
    target: String,
    network: String,
    extra_hosts: Vec<String>,
    tags: Vec<String>,
    no_cache: bool,
    pull: bool,
    platforms: Vec<String>,
    #[serde(flatten)]
    others: BTreeMap<String, serde_json::Value>,
}

/// A build that the node can run.
struct Plan {
    service: String,
    image: String,
    folder: PathBuf,
    ignore: Ignore,
    options: v1::BuildOptions,
    /// The images that its Dockerfile needs.
    bases: Vec<ImageRef>,
}

/// Builds images on the node. Also returns the builds that need `docker buildx` instead. Relative paths start
/// from `folder`.
pub(super) async fn build(
    folder: &Path,
    builds: &[Build],
    host: &(impl ClientHost + Sync),
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<(Digests, Vec<Build>)> {
    let platform = match client.build_platform().await {
        Err(error) if error.is_denied() => {
            out.note("Only admins build on a node: building with docker buildx on this machine.");
            return Ok((Digests::new(), builds.to_vec()));
        }
        other => other?,
    };
    let (mut plans, mut others) = (Vec::<Plan>::new(), Vec::<Build>::new());
    for build in builds {
        let service = &build.service;
        let definition: Definition = serde_json::from_value(build.definition.clone())
            .with_context(|| format!("read services.{service}.build"))?;
        if let Some(key) = definition.unsupported(&platform) {
            out.note(format_args!(
                "The node cannot serve build.{key} of {service}: building with docker buildx on this machine."
            ));
            others.push(build.clone());
            continue;
        }
        if definition.others.contains_key("cache_from") {
            out.warn(format_args!(
                "build.cache_from of {service} is not used: the node has its own cache"
            ));
        }
        if definition.platforms.len() > 1 {
            out.warn(format_args!(
                "{service} is built only for {platform}, the platform of the node"
            ));
        }
        let plan = Plan::new(build, definition, folder, host);
        plans.push(plan.with_context(|| format!("build service {service}"))?);
    }
    // An image that starts from one of `others` would get an old build, or the registry's image of that name.
    while let Some(at) =
        plans.iter().position(|plan| others.iter().any(|it| plan.starts_from(&it.image)))
    {
        let service = plans.remove(at).service;
        others.extend(builds.iter().filter(|it| it.service == service).cloned());
    }
    let mut digests = Digests::new();
    while !plans.is_empty() {
        let is_ready = |plan: &Plan| !plans.iter().any(|other| plan.needs(other));
        let next = plans.iter().position(is_ready).unwrap_or(0);
        let plan = plans.remove(next);
        let failed = format!("build service {}", plan.service);
        digests.insert(plan.image.clone(), plan.run(client, out).await.context(failed)?);
    }
    Ok((digests, others))
}

impl Definition {
    /// The first key that a node of `platform` cannot serve. The Compose Specification lets builders skip `cache_from`.
    fn unsupported(&self, platform: &str) -> Option<&str> {
        let is_remote = !self.context.is_empty() && !Path::new(&self.context).is_absolute();
        let mut others = self.others.keys().map(String::as_str);
        let other = others.find(|key| !key.starts_with("x-") && *key != "cache_from");
        // Every machine of an architecture runs its basic variant.
        let is_own = |it: &String| matches!(it.strip_prefix(platform), Some("" | "/v1" | "/v8"));
        let is_foreign = !self.platforms.is_empty() && !self.platforms.iter().any(is_own);
        other.or(is_remote.then_some("context")).or(is_foreign.then_some("platforms"))
    }
}

impl Plan {
    fn new(
        build: &Build,
        definition: Definition,
        project: &Path,
        host: &impl ClientHost,
    ) -> anyhow::Result<Self> {
        let folder = project.join(&definition.context);
        let file = folder.join(definition.dockerfile.as_deref().unwrap_or("Dockerfile"));
        let text = match (definition.dockerfile_inline, definition.dockerfile) {
            (Some(_), Some(_)) => {
                anyhow::bail!("dockerfile and dockerfile_inline exclude each other")
            }
            (Some(text), None) => text,
            (None, _) => {
                context::read(&file).with_context(|| format!("read {}", file.display()))?
            }
        };
        // An argument without a value is a variable of this machine, if there is one.
        let value = |(name, value): (String, Option<String>)| {
            value.or_else(|| host.variable(&name)).map(|value| (name, value))
        };
        let args: BTreeMap<_, _> = definition.args.into_iter().filter_map(value).collect();
        // Only the registries and the other builds matter here, and they do not depend on the platform.
        let bases = Dockerfile::parse(&text, &args, "linux/amd64").images(&definition.target);
        let bases = bases.into_iter().flatten().filter_map(|it| it.name.parse().ok()).collect();
        let builder = (BUILDER_LABEL.0.to_owned(), BUILDER_LABEL.1.to_owned());
        let options = v1::BuildOptions {
            tags: [build.image.clone()].into_iter().chain(definition.tags).collect(),
            dockerfile_text: Some(text),
            args,
            labels: definition.labels.into_iter().chain([builder]).collect(),
            target: definition.target,
            no_cache: definition.no_cache,
            pull: definition.pull,
            network: definition.network,
            extra_hosts: definition.extra_hosts,
            ..v1::BuildOptions::default()
        };
        let ignore = Ignore::of(&folder, &file)?;
        Ok(Self {
            service: build.service.clone(),
            image: build.image.clone(),
            folder,
            ignore,
            options,
            bases,
        })
    }

    /// Whether this build starts from the image of another service.
    fn needs(&self, other: &Self) -> bool {
        self.service != other.service && other.options.tags.iter().any(|tag| self.starts_from(tag))
    }

    fn starts_from(&self, image: &str) -> bool {
        let image = image.parse::<ImageRef>();
        image.is_ok_and(|image| self.bases.iter().any(|it| it.canonical() == image.canonical()))
    }

    /// Returns the digest of the image.
    async fn run(self, client: &Client, out: &mut Printer) -> anyhow::Result<String> {
        let Self { service, folder, ignore, mut options, bases, .. } = self;
        out.note(format_args!("Building {service}"));
        for base in &bases {
            let login = credentials::of_image(&base.to_string()).await?;
            options.logins.insert(base.domain().to_owned(), (&login).into());
        }
        let tar = tokio::task::spawn_blocking(move || context::pack(&folder, &ignore)).await??;
        let mut running = client.build_image(options, tokio::fs::File::from_std(tar)).await?;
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_builds_if_its_platform_is_among_the_platforms() {
        for (platforms, expected) in [
            (vec![], None),
            (vec!["linux/arm64"], None),
            (vec!["linux/amd64", "linux/arm64/v8"], None),
            (vec!["linux/amd64"], Some("platforms")),
        ] {
            let json = serde_json::json!({ "platforms": platforms });

            let definition: Definition = serde_json::from_value(json).unwrap();

            assert_eq!(definition.unsupported("linux/arm64"), expected, "{platforms:?}");
        }
    }
}
