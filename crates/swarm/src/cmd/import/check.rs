//! Finds the reasons for which the script would fail, before a service of the Docker swarm stops.

use std::path::Path;

use anyhow::Context;
use swarm_client::{Client, Consistency, PayloadApi};
use swarm_compose::{Object, Stack};
use swarm_import::read::{Import, StackFile};
use swarm_types::{Config, Node, Secret};

use crate::cmd::stack;
use crate::output::Printer;

/// Makes a dry run of each deploy. Reads the files from `dir`, because the user may have edited them.
pub(super) async fn stacks(
    found: &Import,
    files: &[StackFile],
    dir: &Path,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    for file in files {
        let path = dir.join(file.file_name());
        let checked = async {
            let mut stack = stack::load(&path, &file.stack, out)?;
            assume_created(&mut stack, found, client).await?;
            stack::dry_run(stack, client, out).await
        };
        let checked: anyhow::Result<()> = checked.await;
        checked.with_context(|| {
            format!("cannot deploy {}, so no service was stopped there", path.display())
        })?;
    }
    Ok(())
}

/// Warns of nodes whose labels the script cannot set. Tasks with a constraint on them would not start.
pub(super) fn labels(found: &Import, nodes: &[Node], out: &mut Printer) {
    let labelled = found.nodes.iter().filter(|node| !node.labels.is_empty());
    for name in labelled.map(|node| &node.hostname) {
        if nodes.iter().all(|node| node.description.hostname != *name) {
            out.warn(format_args!(
                "no node here gets the labels of node {name}: pass --node {name}=NODE"
            ));
        }
    }
}

/// Treats the external objects that the script or an earlier stack will create as objects of this stack.
/// The dry run would otherwise refuse them as missing.
async fn assume_created(stack: &mut Stack, found: &Import, client: &Client) -> anyhow::Result<()> {
    let objects = &found.objects;
    let present = client.networks(Consistency::Linearizable).await?.value;
    let missing = |name: &str| present.iter().all(|it| it.spec.annotations.name != name);
    for spec in objects.networks.values().filter(|it| missing(&it.annotations.name)) {
        own(&mut stack.networks, &spec.annotations.name, spec);
    }
    let present = Config::list(client, Consistency::Linearizable).await?.value;
    let missing = |name: &str| present.iter().all(|it| it.spec.annotations.name != name);
    for spec in objects.configs.iter().filter(|it| missing(&it.annotations.name)) {
        own(&mut stack.configs, &spec.annotations.name, spec);
    }
    // A compose file can only create a secret that has a driver.
    let secrets = objects.secrets.iter();
    let secrets = secrets.filter(|it| it.driver.is_some() && !it.annotations.stack().is_empty());
    let present = Secret::list(client, Consistency::Linearizable).await?.value;
    let missing = |name: &str| present.iter().all(|it| it.spec.annotations.name != name);
    for spec in secrets.filter(|it| missing(&it.annotations.name)) {
        own(&mut stack.secrets, &spec.annotations.name, spec);
    }
    for secret in &stack.secrets {
        if let Object::External(name) = secret {
            anyhow::ensure!(
                !missing(name),
                "secret {name} does not exist here: pass --secrets, or run `swarm secret create \
                 {name} FILE`"
            );
        }
    }
    Ok(())
}

/// Replaces the external object `name` by `spec`.
fn own<S: Clone>(objects: &mut [Object<S>], name: &str, spec: &S) {
    for object in objects {
        if matches!(object, Object::External(external) if external == name) {
            *object = Object::Own(spec.clone());
        }
    }
}
