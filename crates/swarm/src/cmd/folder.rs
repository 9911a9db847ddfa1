//! Short names: in the folder of a project, `web` means the service or volume `web` of that project's stack.
//!
//! A name that the project defines never means anything else, also if the stack lacks that service. All
//! other names keep their meaning, so full names and ids work in every folder.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use swarm_client::{Client, Consistency, ServiceRow};

use super::stack::files::ProjectArgs;
use super::task::SHORT_ID;
use crate::view::volumes::ClusterVolumes;

/// Returns the full name for `SERVICE`, `SERVICE.SLOT` or `SERVICE.NODE` of this folder's project, and any
/// other text unchanged.
pub(super) async fn full_name(typed: &str, client: &Client) -> anyhow::Result<String> {
    let (stack, keys) = match project() {
        Ok(Some(project)) => project,
        Ok(None) => return Ok(typed.to_owned()),
        // A broken compose file must not prevent reading logs by full name or id.
        Err(_) if typed.contains('_') || is_id(typed) => return Ok(typed.to_owned()),
        Err(error) => {
            return Err(error).with_context(|| {
                format!(
                    "cannot tell which stack this folder has, so name the service as STACK_{typed}"
                )
            });
        }
    };
    // A worker cannot list services, but it may have a container of that name.
    if !keys.iter().any(|key| is_of(typed, key)) {
        return Ok(typed.to_owned());
    }
    // Some commands work without a quorum. A lagging replica causes an error, never another service.
    let rows = client.services(Consistency::Stale).await?.value;
    let services = rows.iter().map(|row| &row.service.spec.annotations);
    let services = Vec::from_iter(services.map(|it| (it.stack(), it.name.as_str())));
    resolve(typed, &stack, &keys, &services)
}

/// [`full_name`] for each name.
pub(super) async fn full_names(typed: &[String], client: &Client) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for name in typed {
        names.push(full_name(name, client).await?);
    }
    Ok(names)
}

/// [`full_name`] for a command that changes or removes the service. Refuses a name that a service outside of
/// the stack has too, because the user may mean that one.
pub(super) async fn name_to_change(typed: &str, client: &Client) -> anyhow::Result<String> {
    let name = full_name(typed, client).await?;
    if name != typed {
        let rows = client.services(Consistency::Stale).await?.value;
        let is_namesake =
            |it: &ServiceRow| it.service.spec.annotations.name.eq_ignore_ascii_case(typed);
        ensure!(!rows.iter().any(is_namesake), ambiguous("service", typed, &name));
    }
    Ok(name)
}

/// [`full_name`] for a service that may have been removed.
pub(super) fn past_name(typed: &str) -> String {
    stack_that_defines(typed).map_or_else(|| typed.to_owned(), |stack| format!("{stack}_{typed}"))
}

/// Returns the full name for a volume of this folder's project, and any other text unchanged. Refuses a name
/// that another volume has too.
pub(super) async fn volume_name(typed: &str, client: &Client) -> anyhow::Result<String> {
    let Some(name) = volume_of_project(typed).filter(|it| it != typed) else {
        return Ok(typed.to_owned());
    };
    let has_namesake = match ClusterVolumes::read(client).await? {
        Some(cluster) => {
            cluster.volume(typed).is_some()
                || cluster.nodes.iter().any(|it| it.volume(typed).is_some())
        }
        None => client.volumes().await?.iter().any(|it| it.name == typed),
    };
    ensure!(!has_namesake, ambiguous("volume", typed, &name));
    Ok(name)
}

/// The name of the volume with this key. A broken compose file gives none, so that it blocks no command.
fn volume_of_project(key: &str) -> Option<String> {
    if !ProjectArgs::has_default_files() {
        return None;
    }
    let located = ProjectArgs::default().locate().ok().filter(|it| !it.name.is_empty())?;
    // The user's shell may lack variables that only a deploy needs.
    let project = located.load().or_else(|_| located.load_without_variables()).ok()?;
    // A fixed or external name may depend on variables of the deploy, or belong to another stack.
    project.volume_name(&located.name, key).filter(|it| *it == format!("{}_{key}", located.name))
}

fn ambiguous(kind: &str, typed: &str, full: &str) -> String {
    format!(
        "{typed} is ambiguous: it means {full} in this folder, but a {kind} named {typed} exists too; \
         write {full}, or run the command in another folder"
    )
}

/// This folder's stack, if its files define the service that the text names.
pub(super) fn stack_that_defines(typed: &str) -> Option<String> {
    let (stack, keys) = project().ok()??;
    keys.iter().any(|key| is_of(typed, key)).then_some(stack)
}

/// The `given` stack, or else that of this folder.
pub(super) fn stack_or_default(given: Option<String>) -> anyhow::Result<String> {
    if let Some(stack) = given {
        return Ok(stack);
    }
    let name = ProjectArgs::default().locate()?.name;
    anyhow::ensure!(
        !name.is_empty(),
        "this folder has no compose file: name a stack that `swarm stack ls` lists"
    );
    Ok(name)
}

/// The name of this folder's stack, and the services in its files; `None` outside of a project.
fn project() -> anyhow::Result<Option<(String, BTreeSet<String>)>> {
    if !ProjectArgs::has_default_files() {
        return Ok(None);
    }
    let project = ProjectArgs::default().locate()?;
    if project.name.is_empty() {
        return Ok(None);
    }
    // Only a complete project knows its included files, but it needs all required variables.
    let keys = match project.load() {
        Ok(loaded) => loaded.service_keys().cloned().collect(),
        Err(_) => swarm_compose::service_keys(&project.sources)?,
    };
    Ok(Some((project.name, keys)))
}

/// `services` are those of the cluster, each as stack and name.
fn resolve(
    typed: &str,
    stack: &str,
    keys: &BTreeSet<String>,
    services: &[(&str, &str)],
) -> anyhow::Result<String> {
    let full = format!("{stack}_{typed}");
    // A deployer of this stack must not capture another name by a service that the files lack.
    let Some(key) = keys.iter().find(|key| is_of(typed, key)) else { return Ok(typed.to_owned()) };
    if services.iter().any(|(of, name)| *of == stack && is_of(&full, name)) {
        return Ok(full);
    }
    let namesake = services.iter().find(|(of, name)| *name == format!("{of}_{key}"));
    let other = namesake.map(|(_, name)| format!(", or name another stack's, such as {name}"));
    bail!(
        "no such service: {stack}_{key} (the full name of {key} in this folder); deploy it with \
         `swarm up`{}",
        other.unwrap_or_default()
    )
}

/// Whether the text names the service or one of its tasks.
fn is_of(text: &str, service: &str) -> bool {
    let Some((name, rest)) = text.split_at_checked(service.len()) else { return false };
    name.eq_ignore_ascii_case(service) && (rest.is_empty() || rest.starts_with('.'))
}

fn is_id(text: &str) -> bool {
    text.len() >= SHORT_ID && text.chars().all(|it| it.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_the_project_means_its_service_or_nothing() {
        let keys = ["web", "db", "eu_api"].map(str::to_owned).into();
        let services = [
            ("shop", "shop_web"),
            ("shop", "shop_old"),
            ("", "web"),
            ("", "db"),
            ("blog", "blog_db"),
            ("shop_eu", "shop_eu_api"),
        ];
        for (typed, expected) in [
            ("web", Ok("shop_web")),
            ("web.2", Ok("shop_web.2")),
            ("old", Ok("old")),
            ("shop_web", Ok("shop_web")),
            ("blog_db", Ok("blog_db")),
            ("webs", Ok("webs")),
            ("db", Err("such as blog_db")),
            ("db.1", Err("no such service: shop_db")),
            ("eu_api", Err("no such service: shop_eu_api")),
        ] {
            match (resolve(typed, "shop", &keys, &services), expected) {
                (Ok(name), Ok(expected)) => assert_eq!(name, expected),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
                (other, _) => panic!("{typed}: {other:?}"),
            }
        }
    }
}
