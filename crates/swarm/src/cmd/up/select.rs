//! `swarm up SERVICE...`: leaves the other services of the files out of the deploy.
//!
//! The managers keep those services as they are, and `--prune` does not remove them. A dependency is
//! deployed too if the stack lacks it, because the named service would wait for it forever.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use swarm_client::{Client, LocalState};
use swarm_compose::{Build, Object, Stack, StackService};
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::{DependencyCondition, ServiceSpec};

use crate::output::Printer;

/// The services that a deploy is limited to.
#[derive(clap::Args, Debug)]
pub(super) struct Selection {
    /// Do not create the services that the named ones depend on
    #[arg(long, requires = "services")]
    no_deps: bool,
    /// Change only these services of the files [default: all]
    #[arg(value_name = "SERVICE", conflicts_with = "move_without_data")]
    pub(super) services: Vec<String>,
}

impl Selection {
    pub(super) const fn is_partial(&self) -> bool {
        !self.services.is_empty()
    }

    /// Removes the other services, and the builds, secrets and configs that only those need.
    pub(super) async fn apply(
        &self,
        stack: &mut Stack,
        builds: &mut Vec<Build>,
        client: &Client,
        out: &mut Printer,
    ) -> anyhow::Result<()> {
        if !self.is_partial() {
            return Ok(());
        }
        let rows = match client.info().await?.state {
            LocalState::Inactive => Vec::new(),
            _ => client.stack_services(&stack.name).await?,
        };
        let present = Vec::from_iter(rows.iter().map(|row| &row.service.spec));
        self.narrow(stack, &present)?.iter().for_each(|note| out.note(note));
        builds.retain(|build| stack.services.iter().any(|it| it.spec.image() == build.image));
        Ok(())
    }

    /// Returns notes for the user.
    fn narrow(&self, stack: &mut Stack, present: &[&ServiceSpec]) -> anyhow::Result<Vec<String>> {
        let exists = |service: &str| present.iter().any(|it| it.annotations.name == service);
        let chosen = self.with_dependencies(stack, exists)?;
        let others = stack.services.extract_if(.., |it| !chosen.contains(name(it)));
        let others = Vec::from_iter(others);
        others.iter().try_for_each(|other| check_mounts(other, present, &stack.services))?;
        stack.disabled.extend(others.iter().map(|it| name(it).to_owned()));
        let mut notes = BTreeSet::new();
        for spec in stack.services.iter_mut().map(|it| &mut it.spec) {
            spec.depends_on.retain(|it| chosen.contains(&it.service) || exists(&it.service));
            let awaited = spec.depends_on.iter().filter(|it| !chosen.contains(&it.service));
            let migrations = awaited.filter(|it| it.condition == DependencyCondition::Completed);
            notes.extend(migrations.map(|it| {
                format!(
                    "Migration {} does not run: name it too if this release needs it.",
                    it.service
                )
            }));
        }
        let services = &stack.services;
        stack.secrets.retain(|secret| {
            let Object::Own(secret) = secret else { return true };
            let name = &secret.annotations.name;
            services.iter().any(|it| {
                it.secrets.iter().any(|(own, _)| own == name)
                    || it.spec.route_secrets().any(|own| own == name)
            })
        });
        stack.configs.retain(|config| {
            let Object::Own(config) = config else { return true };
            let mut used = services.iter().flat_map(|it| &it.configs);
            used.any(|(own, _)| *own == config.annotations.name)
        });
        Ok(notes.into_iter().collect())
    }

    /// The full names of the services to deploy.
    fn with_dependencies(
        &self,
        stack: &Stack,
        exists: impl Fn(&str) -> bool,
    ) -> anyhow::Result<BTreeSet<String>> {
        let find = |wanted: &str| stack.services.iter().find(|it| name(it) == wanted);
        let mut pending = Vec::new();
        for short in &self.services {
            let service = find(&format!("{}_{short}", stack.name)).or_else(|| find(short));
            let service = service.with_context(|| {
                format!(
                    "no such service: {short}; `swarm up` without a name deploys all of the files"
                )
            })?;
            pending.push(service);
        }
        let mut chosen = BTreeSet::new();
        while let Some(service) = pending.pop() {
            if chosen.insert(name(service).to_owned()) && !self.no_deps {
                let needed = service.spec.depends_on.iter().map(|it| it.service.as_str());
                let missing = needed.chain(service.spec.task.primary()).filter(|it| !exists(it));
                pending.extend(missing.filter_map(find));
            }
        }
        Ok(chosen)
    }
}

fn name(service: &StackService) -> &str {
    &service.spec.annotations.name
}

/// The named volumes and host paths to which a spec writes.
fn written(spec: &ServiceSpec) -> BTreeSet<&str> {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    let stored = mounts.filter(|it| matches!(it.kind, MountKind::Volume | MountKind::Bind));
    stored.filter(|it| !it.read_only && !it.source.is_empty()).map(|it| &*it.source).collect()
}

/// Refuses data that the files pass from the `other` service to a chosen one. Both would write to it, and
/// the managers would take that for a declaration of the files.
fn check_mounts(
    other: &StackService,
    present: &[&ServiceSpec],
    chosen: &[StackService],
) -> anyhow::Result<()> {
    let written_now = |service: &StackService| {
        let spec = present.iter().find(|it| it.annotations.name == name(service));
        spec.map(|it| written(it)).unwrap_or_default()
    };
    let given_up = &written_now(other) - &written(&other.spec);
    for service in chosen {
        let added = &written(&service.spec) - &written_now(service);
        if let Some(data) = added.intersection(&given_up).next() {
            let new = name(service);
            let old = name(other);
            bail!(
                "{data} would have two writers: the files give it to service {new}, and service {old} \
                 still mounts it; name {old} too"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use swarm_compose::{Dialect, Source};

    use super::*;
    use crate::cmd::stack::files::Environment;

    const FILE: &str = "
services:
  web: {image: a, depends_on: [api], configs: [page]}
  api: {image: a, depends_on: [db]}
  db: {image: a, volumes: ['data:/data']}
  worker: {image: a, configs: [jobs]}
volumes: {data: }
configs: {page: {content: a}, jobs: {content: b}}
";

    fn load(text: &str) -> Stack {
        let sources = vec![Source { name: "a.yaml".to_owned(), text: text.into() }];
        let host = Environment::default();
        let project = swarm_compose::load(sources, Path::new("/"), &host, Dialect::Compose, true);
        project.unwrap().stack("s", &host).unwrap()
    }

    fn narrow(text: &str, service: &str, no_deps: bool, present: &[&str]) -> anyhow::Result<Stack> {
        let mut stack = load(text);
        let deployed = load(FILE);
        let deployed = deployed.services.iter().filter(|it| present.contains(&name(it)));
        let selection = Selection { no_deps, services: vec![service.to_owned()] };
        selection.narrow(&mut stack, &Vec::from_iter(deployed.map(|it| &it.spec)))?;
        Ok(stack)
    }

    #[test]
    fn only_missing_dependencies_are_deployed_with_a_named_service() {
        for (no_deps, present, expected, dependencies) in [
            (false, &[][..], &["s_api", "s_db", "s_web"][..], 1),
            (false, &["s_db"], &["s_api", "s_web"], 1),
            (false, &["s_api", "s_db", "s_web"], &["s_web"], 1),
            (true, &["s_api"], &["s_web"], 1),
            (true, &[], &["s_web"], 0),
        ] {
            let stack = narrow(FILE, "web", no_deps, present).unwrap();

            assert_eq!(Vec::from_iter(stack.services.iter().map(name)), expected);
            assert_eq!(stack.services.last().unwrap().spec.depends_on.len(), dependencies);
            assert_eq!((stack.disabled.len(), stack.configs.len()), (4 - expected.len(), 1));
        }
    }

    #[test]
    fn unknown_service_and_volume_of_an_unnamed_service_are_refused() {
        let moved =
            FILE.replace("db: {image: a, volumes", "db: {image: a}\n  pg: {image: a, volumes");
        let shared = FILE.replace("worker: {", "worker: {volumes: ['data:/data'], ");

        let refusal =
            |text, service| narrow(text, service, false, &["s_db"]).unwrap_err().to_string();

        assert!(refusal(FILE, "nope").starts_with("no such service: nope"));
        assert!(refusal(&moved, "pg").starts_with("s_data would have two writers"));
        assert!(narrow(&shared, "worker", false, &["s_db"]).is_ok());
    }
}
