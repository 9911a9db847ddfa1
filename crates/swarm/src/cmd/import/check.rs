//! Finds the reasons for which the script would fail, before a service of the Docker swarm stops.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use swarm_client::{Client, Consistency, PayloadApi};
use swarm_compose::{Object, Stack};
use swarm_import::deployed::Port;
use swarm_import::read::{Answers, Import, ImportedVolume, StackFile};
use swarm_import::script::{self, MISSING_VOLUME};
use swarm_types::constraint::{NODE_LABELS, label_after};
use swarm_types::object::volume::SCOPE_LABEL;
use swarm_types::spec::node::NodeSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Config, Node, Secret};
use tokio::time::{Instant, sleep};

use super::SCRIPT;
use crate::cmd::{edits, stack};
use crate::output::Printer;

/// Maximum time until the managers know the copies.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time until nodes report a free port. That takes two checks, which are up to 30 s apart.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(90);
/// Interval at which the reports are polled.
const PAUSE: Duration = Duration::from_millis(500);

/// Refuses to write a stack file that lacks the constraint of a stopped service. This check must run
/// before the files are written, because the next import keeps them.
pub(super) fn new_files(
    found: &Import,
    answers: &Answers,
    files: &[StackFile],
    dir: &Path,
) -> anyhow::Result<()> {
    for file in files {
        let path = dir.join(file.file_name());
        let names = found.unpinnable(answers, &file.stack);
        anyhow::ensure!(
            names.is_empty() || path.exists(),
            "services could start on empty volumes: an earlier import has stopped {}, so no task \
             shows which nodes have the data; restore {} from that import, or run `docker service \
             rollback NAME` there, check that the tasks have their data, and import again; if a \
             service runs here already, run `docker service rm NAME` there instead",
            names.join(", "),
            path.display()
        );
    }
    Ok(())
}

/// Reads the stacks that the script in `dir` deploys. The files may be edited or from an earlier import.
/// Refuses files with which a task could start on a node without its data.
pub(super) fn load(
    found: &Import,
    files: &[StackFile],
    dir: &Path,
    out: &mut Printer,
) -> anyhow::Result<Vec<Stack>> {
    let path = dir.join(SCRIPT);
    let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    anyhow::ensure!(
        script::labels_data_nodes(found, &text),
        "tasks with volumes run on other nodes than {} says: remove that file, and run this command \
         again",
        path.display()
    );
    let mut stacks = Vec::new();
    for file in files {
        let path = dir.join(file.file_name());
        if !script::deploys(&text, file) {
            out.warn(format_args!(
                "stack {} stays on the old cluster: {SCRIPT} does not deploy it",
                file.stack
            ));
            continue;
        }
        let loaded = stack::load(&path, &file.stack, out).with_context(|| refusal(&file.stack))?;
        for spec in specs(&loaded) {
            if let Some(constraint) = found.missing_constraint(spec) {
                anyhow::bail!(
                    "service {} could start on an empty volume: give it the constraint {constraint} \
                     in {}; for a cache, give the volume the label {SCOPE_LABEL}=per-node",
                    spec.annotations.name,
                    path.display()
                );
            }
        }
        stacks.push(loaded);
    }
    Ok(stacks)
}

/// The services of a stack.
pub(super) fn specs(stack: &Stack) -> Vec<&ServiceSpec> {
    stack.services.iter().map(|service| &service.spec).collect()
}

fn refusal(stack: &str) -> String {
    format!("cannot deploy stack {stack}, so no service was stopped on the old cluster")
}

/// Makes a dry run of a deploy.
pub(super) async fn dry_run(
    found: &Import,
    mut stack: Stack,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let refused = refusal(&stack.name);
    assume_created(&mut stack, found, client).await.with_context(|| refused.clone())?;
    stack::dry_run(stack, client, out).await.context(refused)
}

/// The stack without its constraints on node labels, for a dry run before the nodes have the labels.
/// The managers refuse a constraint that excludes the node of a volume.
pub(super) fn without_label_constraints(stack: &Stack) -> Stack {
    let mut stack = stack.clone();
    for service in &mut stack.services {
        let constraints = &mut service.spec.task.placement.constraints;
        constraints.retain(|it| label_after(NODE_LABELS, it.trim_start()).is_none());
    }
    stack
}

/// Warns of labels that no node here gets.
pub(super) fn warn_of_lost_labels(found: &Import, nodes: &[Node], out: &mut Printer) {
    let labelled = found.nodes.iter().filter(|node| !node.labels.is_empty());
    for name in labelled.map(|node| &node.hostname) {
        if nodes.iter().all(|node| node.description.hostname != *name) {
            out.warn(format_args!(
                "no node here gets the labels of node {name}: pass --node {name}=NODE"
            ));
        }
    }
}

/// Gives each node the labels of the node whose place it takes.
pub(super) async fn label_nodes(
    found: &Import,
    nodes: &[Node],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    for node in nodes {
        let relabel = |spec: &NodeSpec| {
            let mut spec = spec.clone();
            found.relabel(&node.description.hostname, &mut spec.annotations.labels);
            spec
        };
        if relabel(&node.spec) != node.spec {
            let warnings = edits::node(node.id.as_str(), client, |spec| Ok(relabel(spec))).await?;
            warnings.iter().for_each(|warning| out.warn(warning));
        }
    }
    Ok(())
}

/// Warns of each volume that is neither copied nor on a node here. Returns whether there is one.
pub(super) fn lacks_volumes(
    needed: &BTreeSet<String>,
    copied: &[ImportedVolume],
    nodes: &[Node],
    out: &mut Printer,
) -> bool {
    let mut lacks = false;
    for name in needed {
        let is_here = nodes.iter().any(|node| node.volume(name).is_some());
        if !is_here && copied.iter().all(|it| it.name != *name) {
            out.warn(format_args!("volume {name} {MISSING_VOLUME}"));
            lacks = true;
        }
    }
    lacks
}

/// Waits until the managers know each copy. Before that, they would place its tasks on any node.
pub(super) async fn reported(copied: &[ImportedVolume], client: &Client) -> anyhow::Result<()> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        let nodes = client.nodes(Consistency::Linearizable).await?.value;
        let is_reported = |copy: &ImportedVolume| {
            let mut holders = nodes.iter().filter(|it| it.volume(&copy.name).is_some());
            holders.any(|it| it.description.hostname == copy.node.hostname)
        };
        let Some(late) = copied.iter().find(|copy| !is_reported(copy)) else { return Ok(()) };
        anyhow::ensure!(
            Instant::now() < deadline,
            "node {} does not report volume {}, so nothing was deployed: when `swarm node ls` shows \
             it as ready, run apply.sh",
            late.node.hostname,
            late.name
        );
        sleep(PAUSE).await;
    }
}

/// Waits until all nodes report `ports` as free, because managers refuse to publish a port in use.
/// Returns `Ok` after a timeout too. Only the deploy of the stack with the busy port fails then.
pub(super) async fn released(ports: &[Port], client: &Client) -> anyhow::Result<()> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let listens = |node: &Node| ports.iter().any(|it| node.description.host.listens(it.0, it.1));
    while Instant::now() < deadline
        && client.nodes(Consistency::Linearizable).await?.value.iter().any(listens)
    {
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Treats the external objects that the script or an earlier stack will create as objects of this stack.
/// The dry run would otherwise refuse them as missing.
async fn assume_created(stack: &mut Stack, found: &Import, client: &Client) -> anyhow::Result<()> {
    // The import copies the volumes later, and has its own check for them.
    stack.external_volumes.clear();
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
