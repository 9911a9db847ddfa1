//! Chooses and removes the volumes of `swarm down --volumes`.
//!
//! A volume is removed only if something shows that the stack has declared it. In doubt it stays, with a note.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};

use anyhow::{Context, ensure};
use swarm_client::{Client, Consistency};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_names::{is_folder_volume_name, overlap};

use crate::cmd::stack::files::Located;
use crate::cmd::volume::rm::remove_everywhere;
use crate::output::Printer;
use crate::prompt;
use crate::view::volumes::ClusterVolumes;

/// What the files and the running services say about volumes. The names may have placeholders.
#[derive(Default)]
struct Claims {
    /// The stack declares them as its own.
    own: Vec<String>,
    /// The files call them `external`.
    external: Vec<String>,
    /// The stack's services mount them without its label.
    unlabeled: Vec<String>,
    /// Services outside the stack mount them. Only exact names count.
    foreign: Vec<String>,
    /// The files were read, so `external` is complete.
    has_files: bool,
}

impl Claims {
    fn add_service(&mut self, stack: &str, spec: &ServiceSpec) {
        let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
        for mount in mounts.filter(|it| it.kind == MountKind::Volume && !it.source.is_empty()) {
            let list = if spec.annotations.stack() != stack {
                &mut self.foreign
            } else if is_declared_by(mount, stack) {
                &mut self.own
            } else {
                &mut self.unlabeled
            };
            list.push(mount.source.clone());
        }
    }

    /// Why the volume stays; `None` if it is removed.
    fn reason_to_keep(
        &self,
        cluster: &ClusterVolumes,
        stack: &str,
        name: &str,
    ) -> Option<&'static str> {
        let volume = cluster.volume(name).map(|it| &it.volume);
        // Swarm has made these volumes, so no file declares them. That includes a fork's copy of a host folder.
        let is_folder = is_folder_volume_name(name);
        let is_anonymous = is_folder || volume.is_some_and(|it| !it.anonymous_path.is_empty());
        // With `volumes_from`, a service mounts another one's anonymous volume by name.
        let is_mounted_as_external = has(&self.unlabeled, name) && !is_anonymous;
        if has(&self.external, name) || is_mounted_as_external {
            return Some("it is external");
        }
        if volume.is_some_and(|it| it.stack != stack) {
            return Some("it doesn't belong to this stack");
        }
        // The mounts of `volumes_from` and of an external volume look the same.
        if has(&self.unlabeled, name) && !self.has_files && !is_folder {
            return Some("only the compose files can tell whether it is external");
        }
        if self.foreign.iter().any(|it| it == name) {
            return Some("a service outside this stack mounts it");
        }
        // The managers also record an external volume under the stack that mounts it first.
        let is_marked = volume.is_some_and(|it| {
            it.annotations.stack() == stack || it.annotations.fields.fork.is_some()
        });
        if is_anonymous || is_marked || has(&self.own, name) {
            return None;
        }
        Some("the stack doesn't declare it")
    }

    /// The volumes that the stack has or names, sorted. The managers don't track those with options.
    fn candidates<'c>(&self, cluster: &'c ClusterVolumes, stack: &str) -> BTreeSet<&'c str> {
        let named = [&self.own, &self.external, &self.unlabeled];
        let is_named = |name: &str| named.into_iter().flatten().any(|it| it == name);
        let tracked = cluster.volumes.iter().map(|it| &it.volume);
        let tracked = tracked.filter(|it| it.stack == stack || is_named(it.name()));
        let reported = cluster.nodes.iter().flat_map(|node| &node.volumes);
        let untracked = reported.filter(|it| it.is_unmanaged && self.own.contains(&it.name));
        tracked.map(|it| it.name()).chain(untracked.map(|it| it.name.as_str())).collect()
    }
}

fn has(sources: &[String], name: &str) -> bool {
    sources.iter().any(|source| overlap(source, name))
}

/// As in Docker, the mount of an external volume lacks the stack's label.
fn is_declared_by(mount: &Mount, stack: &str) -> bool {
    let label = mount.volume.as_ref().and_then(|it| it.labels.get(NAMESPACE_LABEL));
    label.is_some_and(|it| it == stack)
}

/// Lists the volumes that will be removed and those that stay. Returns the names of the former.
pub(super) async fn choose(
    project: &Located,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<String>> {
    let stack = project.name.as_str();
    let mut claims = Claims::default();
    if !project.sources.is_empty() {
        let files = project.load().context("cannot tell which volumes are external")?;
        claims.has_files = true;
        for (name, is_external) in files.declared_volumes(stack) {
            let list = if is_external { &mut claims.external } else { &mut claims.own };
            list.push(name);
        }
    }
    let cluster = read(client).await?;
    for row in client.services(Consistency::Linearizable).await?.value {
        let spec = &row.service.spec;
        claims.add_service(stack, spec);
        // The managers have filled in the placeholders.
        if spec.annotations.stack() != stack {
            let mounted =
                cluster.volumes.iter().filter(|it| it.services.contains(&spec.annotations.name));
            claims.foreign.extend(mounted.map(|it| it.volume.name().to_owned()));
        }
    }
    let mut chosen = Vec::new();
    for name in claims.candidates(&cluster, stack) {
        match claims.reason_to_keep(&cluster, stack, name) {
            Some(why) => out.note(format_args!("Volume {name} stays: {why}.")),
            None => chosen.push(name.to_owned()),
        }
    }
    if !chosen.is_empty() {
        out.stderr_line(format_args!("This removes stack {stack} and these volumes:"));
    }
    for name in &chosen {
        out.stderr_line(format_args!("  {name}: {}", consequence(&cluster, name)));
    }
    Ok(chosen)
}

fn consequence(cluster: &ClusterVolumes, name: &str) -> &'static str {
    match cluster.volume(name) {
        None => "the files on its server or device stay",
        Some(it) if it.volume.folder.is_some() => "Swarm forgets it, and the host folder stays",
        Some(it) if it.history.is_some() => "its history stays until it expires",
        Some(it) if it.volume.activity.last_backup.is_some() => "only its backups stay",
        Some(_) => "its data is deleted permanently",
    }
}

pub(super) fn confirm(out: &mut Printer) -> anyhow::Result<()> {
    ensure!(io::stdin().is_terminal(), "nothing was removed: check the volumes, and add --yes");
    let is_agreed = prompt::agreed("Continue? [y/N] ", out)?;
    ensure!(is_agreed, "nothing was removed: the list was not confirmed");
    Ok(())
}

/// Removes as many of the volumes as it can.
pub(super) async fn remove(
    names: &[String],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let cluster = read(client).await?;
    let mut failed = Vec::new();
    for name in names {
        if !out.quiet() {
            // A closed stdout must not stop the removal halfway.
            drop(out.line(format_args!("Removing volume {name}")));
        }
        match remove_everywhere(&cluster, name, client).await {
            Ok(warnings) => out.warn_once(&warnings),
            Err(error) => failed.push(format!("`swarm volume rm {name}` failed: {error:#}")),
        }
    }
    crate::cmd::all_done(&failed)
}

async fn read(client: &Client) -> anyhow::Result<ClusterVolumes> {
    let cluster = ClusterVolumes::read(client).await?;
    cluster.context("this node is not a manager: run `swarm down` on one")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::volumes::tests::cluster;

    #[test]
    fn only_a_volume_that_the_stack_alone_has_declared_is_removed() {
        for (owner, claimed, anonymous_path, expected) in [
            ("shop", "own", "", None),
            ("shop", "", "/data", None),
            ("shop", "", "", Some("the stack doesn't declare it")),
            ("shop", "own external", "", Some("it is external")),
            ("shop", "external", "/data", Some("it is external")),
            ("shop", "own unlabeled", "", Some("it is external")),
            ("shop", "unlabeled files", "/data", None),
            (
                "shop",
                "unlabeled",
                "/data",
                Some("only the compose files can tell whether it is external"),
            ),
            ("shop", "own foreign", "", Some("a service outside this stack mounts it")),
            ("shop", "foreign", "/data", Some("a service outside this stack mounts it")),
            ("blog", "own", "", Some("it doesn't belong to this stack")),
            ("", "own", "", Some("it doesn't belong to this stack")),
        ] {
            let mut cluster = cluster();
            cluster.volumes[0].volume.stack = owner.to_owned();
            cluster.volumes[0].volume.anonymous_path = anonymous_path.to_owned();
            let list = |kind: &str| Vec::from_iter(claimed.contains(kind).then(|| "pg".to_owned()));
            let claims = Claims {
                own: list("own"),
                external: list("external"),
                unlabeled: list("unlabeled"),
                foreign: list("foreign"),
                has_files: claimed.contains("files"),
            };

            assert!(claims.candidates(&cluster, "shop").contains("pg"));
            assert_eq!(
                claims.reason_to_keep(&cluster, "shop", "pg"),
                expected,
                "{owner} {claimed}"
            );
        }
    }
}
