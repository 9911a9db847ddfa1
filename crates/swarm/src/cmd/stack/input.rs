//! What `stack deploy` reads: compose files, and credentials for their images.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::str::FromStr;

use swarm_client::Consistency::Stale;
use swarm_client::{Client, ImageLookup, ResolveImage};
use swarm_compose::{Dialect, Source, Stack};
use swarm_types::Sensitive;
use swarm_types::compose_labels::ONE_OFF;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::StackSpec;

use super::files::{self, Environment};
use super::name;
use crate::credentials;
use crate::flags::choices::offering;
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
    /// images) or never [default: always]
    #[arg(
        long,
        value_name = "WHEN",
        value_parser = offering(&["always", "changed", "never"], ResolveImage::from_str),
        hide_possible_values = true
    )]
    pub(crate) resolve_image: Option<ResolveImage>,
}

impl Files {
    /// Reads the files.
    pub(super) fn load(&self, out: &mut Printer) -> anyhow::Result<Stack> {
        let environment = Environment::default();
        let (sources, folder) = files::read(&self.files)?;
        let stack = self.convert(sources, &folder, &environment, out);
        // The hint also explains an error, as for a required variable.
        environment.dotenv_hint(&folder).iter().for_each(|hint| out.warn(hint));
        stack
    }

    fn convert(
        &self,
        sources: Vec<Source>,
        folder: &Path,
        environment: &Environment,
        out: &mut Printer,
    ) -> anyhow::Result<Stack> {
        let mut project = swarm_compose::load(sources, folder, environment, Dialect::Stack, true)?;
        if self.ignore_unsupported {
            project.ignore_unsupported();
        }
        project.warnings.drain(..).for_each(|warning| out.warn(warning));
        project.choose_profiles(&files::profiles(&[], environment));
        project.applied_unlike_docker().iter().for_each(|line| out.warn(line));
        Ok(project.stack(&self.stack, environment)?)
    }
}

/// Reads a stack as `swarm stack deploy -c FILE STACK` does.
pub(crate) fn load(file: &Path, stack: &str, out: &mut Printer) -> anyhow::Result<Stack> {
    let files = vec![file.display().to_string()];
    let stack = stack.to_owned();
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
        resolve: images.resolve_image.unwrap_or_default(),
        logins: logins(&stack, images, out).await?,
        with_registry_auth: images.with_registry_auth,
    };
    let (spec, warnings) = client.prepare_stack(stack, &lookup).await?;
    out.warn_once(&warnings);
    // If the managers do not answer, the deploy reports that.
    if let Ok(rows) = client.services(Stale).await
        && let Some(last) =
            rows.value.iter().find_map(|row| other_command(&row.service.spec, &spec))
    {
        out.warn(format_args!(
            "stack {} was last deployed with `{last}`, which reads files differently: switching \
             commands restarts its services, even if the files are unchanged",
            spec.name
        ));
    }
    Ok(spec)
}

/// Detects a switch between `swarm up` and `swarm stack deploy`. Returns the command that deployed
/// the stored service `present`, or `None` if `stack` uses the same command or lacks that service.
fn other_command(present: &ServiceSpec, stack: &StackSpec) -> Option<&'static str> {
    // Only `swarm up` sets this label. The service's label `swarm.volumes` would outlast a switch.
    let command = |spec: &ServiceSpec| {
        let is_up = spec.task.container().is_some_and(|it| it.labels.contains_key(ONE_OFF));
        if is_up { "swarm up" } else { "swarm stack deploy" }
    };
    let new =
        stack.services.iter().find(|it| it.spec.annotations.name == present.annotations.name)?;
    let last = command(present);
    (present.annotations.stack() == stack.name && last != command(&new.spec)).then_some(last)
}

/// Returns the credentials for the registry of each image. Without `--with-registry-auth` the
/// deployment works without them, so an unreadable config file only causes a warning.
async fn logins(
    stack: &Stack,
    images: &Images,
    out: &mut Printer,
) -> anyhow::Result<BTreeMap<String, Sensitive>> {
    if images.resolve_image == Some(ResolveImage::Never) && !images.with_registry_auth {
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

#[cfg(test)]
mod tests {
    use swarm_types::spec::container::ContainerSpec;
    use swarm_types::spec::stack::StackServiceSpec;
    use swarm_types::spec::task::TaskRuntime;

    use super::*;

    fn service(name: &str, container_label: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        name.clone_into(&mut spec.annotations.name);
        spec.annotations.fields.stack = "shop".to_owned();
        let labels = [(container_label.to_owned(), String::new())].into();
        let container = ContainerSpec { labels, ..ContainerSpec::default() };
        spec.task.runtime = TaskRuntime::Container(Box::new(container));
        spec
    }

    #[test]
    fn switch_of_the_command_names_the_last_one() {
        for (name, present, new, expected) in [
            ("shop_db", ONE_OFF, "other", Some("swarm up")),
            ("shop_db", "other", ONE_OFF, Some("swarm stack deploy")),
            ("shop_db", ONE_OFF, ONE_OFF, None),
            ("shop_db", "other", "other", None),
            ("shop_manual", "other", ONE_OFF, None),
        ] {
            let new =
                StackServiceSpec { spec: service("shop_db", new), ..StackServiceSpec::default() };
            let stack =
                StackSpec { name: "shop".to_owned(), services: vec![new], ..StackSpec::default() };

            assert_eq!(
                other_command(&service(name, present), &stack),
                expected,
                "{name} {present}"
            );
        }
    }
}
