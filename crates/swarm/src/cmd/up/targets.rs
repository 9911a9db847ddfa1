//! Finds the builds that a command needs, and their order.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use swarm_compose::Build;
use swarm_types::image::ImageRef;

use super::build::Inputs;
use super::definition::Definition;
use super::dockerfile;

const IMAGE_PREFIX: &str = "docker-image://";

/// One build. Services with the same definition share it.
#[derive(Default)]
pub(super) struct Target {
    /// The first of its services.
    pub(super) service: String,
    /// The images of its services.
    pub(super) images: BTreeSet<String>,
    pub(super) definition: Definition,
    /// `None` if the builder fetches the context.
    pub(super) folder: Option<PathBuf>,
    pub(super) dockerfile_path: Option<PathBuf>,
    /// `None` if it is in a context that the builder fetches.
    pub(super) dockerfile: Option<Vec<u8>>,
    /// Further contexts by name, each an absolute path or a URL.
    pub(super) contexts: BTreeMap<String, String>,
    /// The images that it reads, by their names as contexts.
    pub(super) bases: BTreeMap<String, ImageRef>,
}

/// The chosen builds, each after the builds whose images it reads. Those are built too, because the tag of an
/// earlier build may be older than the files, or be missing on this node.
pub(super) fn resolve(
    chosen: &[Build],
    platform: &str,
    inputs: &Inputs<'_>,
) -> anyhow::Result<Vec<Target>> {
    let mut queue = Vec::from_iter(chosen);
    let mut targets = Vec::<Target>::new();
    let mut next = 0;
    while let Some(build @ Build { service, image, .. }) = queue.get(next).copied() {
        next += 1;
        let new = Target::read(build, platform, inputs)
            .with_context(|| format!("build service {service}"))?;
        for other in &inputs.declared {
            let tags = other.definition["tags"].as_array().into_iter().flatten();
            let mut tags = tags.filter_map(|it| it.as_str()).chain([other.image.as_str()]);
            if !queue.contains(&other)
                && tags.any(|tag| new.bases.values().any(|it| is_named(it, tag)))
            {
                queue.push(other);
            }
        }
        let is_same = |it: &Target| it.definition == new.definition;
        if let Some(other) = targets.iter().find(|it| it.images.contains(image) && !is_same(it)) {
            bail!(
                "services {} and {service} build the image {image} in different ways: give each its own image",
                other.service
            );
        }
        match targets.iter_mut().find(|it| is_same(it)) {
            Some(same) => same.images.extend(new.images),
            None => targets.push(new),
        }
    }
    sort(targets)
}

fn sort(mut waiting: Vec<Target>) -> anyhow::Result<Vec<Target>> {
    let mut sorted = Vec::new();
    while let Some(next) =
        waiting.iter().position(|it| !waiting.iter().any(|other| it.needs(other)))
    {
        sorted.push(waiting.remove(next));
    }
    let cycle = Vec::from_iter(waiting.into_iter().map(|it| it.service)).join(", ");
    ensure!(cycle.is_empty(), "the builds of {cycle} need each other's images: break that cycle");
    Ok(sorted)
}

impl Target {
    fn read(build: &Build, platform: &str, inputs: &Inputs<'_>) -> anyhow::Result<Self> {
        let mut definition: Definition = serde_json::from_value(build.definition.clone())?;
        definition.no_cache |= inputs.no_cache;
        definition.pull |= inputs.pull;
        let service = build.service.clone();
        let images = [build.image.clone()].into();
        let is_local = definition.context.is_empty() || build.local_context().is_some();
        let folder = is_local.then(|| inputs.host.folder.join(&definition.context));
        let mut target = Self { service, images, definition, folder, ..Self::default() };
        target.read_dockerfile()?;
        let stage = &target.definition.target;
        let args = target.definition.arguments(inputs.host);
        let names = dockerfile::images(&target.text(), stage, &args, platform);
        target.bases =
            names.iter().filter_map(|it| Some((context_name(it), it.parse().ok()?))).collect();
        for (name, source) in target.definition.additional_contexts.clone() {
            target.add_context(context_name(&name), source, &inputs.declared)?;
        }
        Ok(target)
    }

    fn read_dockerfile(&mut self) -> anyhow::Result<()> {
        let Definition { dockerfile, dockerfile_inline, .. } = &self.definition;
        if let Some(text) = dockerfile_inline {
            ensure!(
                dockerfile.is_none(),
                "dockerfile and dockerfile_inline cannot be used together"
            );
            self.dockerfile = Some(text.clone().into_bytes());
        } else if let Some(folder) = &self.folder {
            let path = self.dockerfile_path.insert(find(folder, dockerfile.as_deref()));
            self.dockerfile =
                Some(std::fs::read(&path).with_context(|| format!("read {}", path.display()))?);
        }
        Ok(())
    }

    fn add_context(
        &mut self,
        name: String,
        mut source: String,
        declared: &[Build],
    ) -> anyhow::Result<()> {
        if let Some(service) = source.strip_prefix("service:") {
            let Some(other) = declared.iter().find(|it| it.service == service) else {
                bail!("the context {source} names no service with `build` in the chosen profiles")
            };
            source = format!("{IMAGE_PREFIX}{}", other.image);
        }
        self.bases.remove(&name);
        if let Some(image) = source.strip_prefix(IMAGE_PREFIX) {
            self.bases
                .insert(name.clone(), image.parse().with_context(|| format!("context {name}"))?);
        }
        self.contexts.insert(name, source);
        Ok(())
    }

    /// The Dockerfile, if it is on this machine.
    pub(super) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.dockerfile.as_deref().unwrap_or_default())
    }

    /// All names of its result.
    pub(super) fn tags(&self) -> impl Iterator<Item = &String> {
        self.images.iter().chain(&self.definition.tags)
    }

    pub(super) fn yields(&self, image: &ImageRef) -> bool {
        self.tags().any(|tag| is_named(image, tag))
    }

    fn needs(&self, other: &Self) -> bool {
        self.service != other.service && self.bases.values().any(|base| other.yields(base))
    }
}

/// As in Docker, `dockerfile` stands in for a missing `Dockerfile`.
fn find(folder: &Path, name: Option<&str>) -> PathBuf {
    let default = ["Dockerfile", "dockerfile"].into_iter().find(|it| folder.join(it).exists());
    folder.join(name.or(default).unwrap_or("Dockerfile"))
}

/// BuildKit looks a context up by the short form of its name, without `:latest`.
fn context_name(name: &str) -> String {
    let short = name.parse::<ImageRef>().map_or_else(|_| name.to_owned(), |it| it.to_string());
    short.trim_end_matches(":latest").to_owned()
}

fn is_named(image: &ImageRef, tag: &str) -> bool {
    tag.parse::<ImageRef>().is_ok_and(|it| it.canonical() == image.canonical())
}
