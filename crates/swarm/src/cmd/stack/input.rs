//! What `stack deploy` and `stack diff` read: compose files, and credentials for their images.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use swarm_client::{Client, ImageLookup, ResolveImage};
use swarm_compose::{Dialect, Stack};
use swarm_types::Sensitive;
use swarm_types::spec::stack::StackSpec;

use super::files::{self, Environment};
use super::name;
use crate::credentials;
use crate::output::Printer;

/// A stack and its files.
#[derive(clap::Args, Debug)]
pub(super) struct Files {
    /// Compose file; - reads stdin. May be repeated: later files override the first
    #[arg(
        long = "compose-file",
        short = 'c',
        value_name = "FILE",
        value_delimiter = ',',
        required = true
    )]
    pub(super) files: Vec<String>,
    /// Remove services that are no longer in the files
    #[arg(long)]
    pub(super) prune: bool,
    /// Leave out what Swarm does not support, with a warning for each part
    #[arg(long)]
    ignore_unsupported: bool,
    #[arg(value_parser = name)]
    pub(super) stack: String,
}

/// Flags for the lookup of a stack's images in their registries.
#[derive(clap::Args, Debug)]
pub(crate) struct Images {
    /// Send the credentials for the images' registries to the nodes
    #[arg(long)]
    pub(super) with_registry_auth: bool,
    /// When to look up the digests of images in their registries: always, changed (only for changed
    /// images) or never
    #[arg(long, value_name = "WHEN", default_value = "always")]
    pub(super) resolve_image: ResolveImage,
}

impl Files {
    /// Reads the files.
    pub(super) fn load(&self, out: &mut Printer) -> anyhow::Result<Stack> {
        let environment = Environment::default();
        let mut project = files::load(&self.files, &environment, Dialect::Stack)?;
        if self.ignore_unsupported {
            project.ignore_unsupported();
        }
        project.warnings.drain(..).for_each(|warning| out.warn(warning));
        project.choose_profiles(&files::profiles(&[], &environment));
        project.applied_unlike_docker().iter().for_each(|line| out.warn(line));
        Ok(project.stack(&self.stack, &environment)?)
    }
}

/// Reads a stack as `swarm stack deploy -c FILE STACK` does.
pub(crate) fn load(file: &Path, stack: &str, out: &mut Printer) -> anyhow::Result<Stack> {
    let (files, stack) = (vec![file.display().to_string()], stack.to_owned());
    Files { files, prune: false, ignore_unsupported: false, stack }.load(out)
}

/// The request for the managers, with the digests of the images. Prints the warnings.
pub(crate) async fn prepare(
    stack: Stack,
    images: &Images,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<StackSpec> {
    stack.warnings.iter().for_each(|warning| out.warn(warning));
    let lookup = ImageLookup {
        resolve: images.resolve_image,
        logins: logins(&stack, images, out).await?,
        with_registry_auth: images.with_registry_auth,
    };
    let (spec, warnings) = client.prepare_stack(stack, &lookup).await?;
    out.warn_once(&warnings);
    Ok(spec)
}

/// Returns the credentials for the registry of each image. Without `--with-registry-auth` the
/// deployment works without them, so a failing credential helper only causes a warning.
async fn logins(
    stack: &Stack,
    images: &Images,
    out: &mut Printer,
) -> anyhow::Result<BTreeMap<String, Sensitive>> {
    if images.resolve_image == ResolveImage::Never && !images.with_registry_auth {
        return Ok(BTreeMap::new());
    }
    let names = stack.services.iter().filter_map(|it| it.spec.task.container());
    let names: BTreeSet<&String> = names.map(|container| &container.image).collect();
    let mut logins = BTreeMap::new();
    for image in names {
        match credentials::of_image(image).await {
            Ok(login) => drop(logins.insert(image.clone(), login)),
            Err(why) if images.with_registry_auth => return Err(why),
            Err(why) => out.warn(format_args!("{image}: looked up without a login: {why:#}")),
        }
    }
    Ok(logins)
}
