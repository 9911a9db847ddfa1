//! Changes a service or node that others may change at the same time.
//!
//! Managers refuse a change if the object has a newer version than the one that was read. The
//! command then repeats its edit on the newer version. If both edits set the same value
//! differently, it fails, and the user decides.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use serde_json::Value;
use swarm_client::{Changed, Client, ClientError, Consistency, Managers, RefusalCode};
use swarm_types::disruption::Disruption;
use swarm_types::spec::node::NodeSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Node, Service};

use crate::view::json;

/// Lists whose order and repetitions matter, so that they are one value.
const ORDERED: [&str; 3] = ["Args", "Command", "Test"];

/// Maximum number of attempts. When several commands edit one object, one of them succeeds in each
/// round.
const ATTEMPTS: usize = 50;

/// Changes the spec of a service.
pub(crate) async fn service(
    name: &str,
    client: &Client,
    mut edit: impl AsyncFnMut(&Service) -> anyhow::Result<ServiceSpec>,
) -> anyhow::Result<Changed> {
    let mut service = client.service(name, Consistency::Linearizable).await?.value;
    let mut attempts = 0;
    loop {
        let spec = edit(&service).await?;
        let error = match client.update_service(&service, &spec).await {
            Ok(changed) => return Ok(changed),
            Err(error) => error,
        };
        attempts += 1;
        may_repeat(attempts, error).with_context(|| format!("update service {name}"))?;
        let present = client.service(service.id.as_str(), Consistency::Linearizable).await?.value;
        let summary = |spec: &ServiceSpec| {
            let service = Service { spec: spec.clone(), ..service.clone() };
            json::service(&service)["Spec"].take()
        };
        fits(&summary(&service.spec), &summary(&spec), &summary(&present.spec))
            .with_context(|| format!("update service {name}"))?;
        service = present;
    }
}

/// Changes the spec of a node. Returns the managers' warnings.
pub(crate) async fn node(
    name: &str,
    client: &Client,
    edit: impl Fn(&NodeSpec) -> anyhow::Result<NodeSpec>,
) -> anyhow::Result<Vec<String>> {
    node_with(name, Disruption::WithinBudget, client, edit).await
}

/// As [`node`], for an edit that may be a drain.
pub(crate) async fn node_with(
    name: &str,
    disruption: Disruption,
    client: &Client,
    edit: impl Fn(&NodeSpec) -> anyhow::Result<NodeSpec>,
) -> anyhow::Result<Vec<String>> {
    let mut node = client.node(name, Consistency::Linearizable).await?.value;
    let mut attempts = 0;
    loop {
        let spec = edit(&node.spec)?;
        let error = match client.update_node(&node, &spec, disruption).await {
            Ok(warnings) => return Ok(warnings),
            Err(error) => error,
        };
        attempts += 1;
        may_repeat(attempts, error).with_context(|| format!("update node {name}"))?;
        let present = client.node(node.id.as_str(), Consistency::Linearizable).await?.value;
        let summary = |spec: &NodeSpec| {
            let node = Node { spec: spec.clone(), ..node.clone() };
            json::node(&node, &Managers::default())["Spec"].take()
        };
        fits(&summary(&node.spec), &summary(&spec), &summary(&present.spec))
            .with_context(|| format!("update node {name}"))?;
        node = present;
    }
}

fn may_repeat(attempts: usize, error: ClientError) -> Result<(), ClientError> {
    let is_stale = error.refusal_code() == Some(RefusalCode::OutOfSequence);
    if is_stale && attempts < ATTEMPTS { Ok(()) } else { Err(error) }
}

/// Fails if `mine` and `theirs` set the same value differently. `before` is the object that both
/// started from.
fn fits(before: &Value, mine: &Value, theirs: &Value) -> anyhow::Result<()> {
    match collision(before, mine, theirs) {
        None => Ok(()),
        Some(path) => anyhow::bail!(
            "somebody else changed {} at the same time: check its current state, then run the \
             command again",
            path.join(".")
        ),
    }
}

/// Returns the path of the first value that both edits set differently.
fn collision(before: &Value, mine: &Value, theirs: &Value) -> Option<Vec<String>> {
    if mine == before || theirs == before || mine == theirs {
        return None;
    }
    let (Some(mine), Some(theirs)) = (parts(mine), parts(theirs)) else { return Some(Vec::new()) };
    let before = parts(before).unwrap_or_default();
    let keys: BTreeSet<&String> = mine.keys().chain(theirs.keys()).chain(before.keys()).collect();
    keys.into_iter().find_map(|key| {
        let [before, mine, theirs] =
            [&before, &mine, &theirs].map(|it| it.get(key).unwrap_or(&Value::Null));
        let mut path = if ORDERED.contains(&key.as_str()) && before != mine && before != theirs {
            (mine != theirs).then(Vec::new)
        } else {
            collision(before, mine, theirs)
        }?;
        path.insert(0, key.clone());
        Some(path)
    })
}

/// The values of an object, or the entries of a list: those of the form KEY=VALUE by key. `None` for any other
/// value.
fn parts(value: &Value) -> Option<BTreeMap<String, Value>> {
    let entry = |item: &Value| match item.as_str() {
        Some(text) => {
            let (key, value) = text.split_once('=').unwrap_or((text, text));
            (key.to_owned(), value.into())
        }
        None => (item.to_string(), item.clone()),
    };
    match value {
        Value::Object(fields) => {
            Some(fields.iter().map(|(key, value)| (key.clone(), value.clone())).collect())
        }
        Value::Array(items) => Some(items.iter().map(entry).collect()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn edits_collide_when_they_set_the_same_value() {
        let before = json!({
            "Labels": {"a": "1"},
            "TaskTemplate": {"ContainerSpec": {"Env": ["A=1"], "Args": ["sleep", "1"]}},
            "Mode": {"Replicated": {"Replicas": 1}},
        });
        let with = |path: &str, value: Value| {
            let mut spec = before.clone();
            *spec.pointer_mut(path).unwrap() = value;
            spec
        };
        let labels = |value| with("/Labels", value);
        let env = |value| with("/TaskTemplate/ContainerSpec/Env", value);
        let args = |value| with("/TaskTemplate/ContainerSpec/Args", value);
        let replicas = |value: u64| with("/Mode/Replicated/Replicas", value.into());

        for (mine, theirs, collides) in [
            (labels(json!({"a": "1", "b": "2"})), labels(json!({"a": "1", "c": "3"})), None),
            (labels(json!({"a": "2"})), labels(json!({"a": "3"})), Some("Labels.a")),
            (labels(json!({"a": "2"})), labels(json!({})), Some("Labels.a")),
            (labels(json!({})), replicas(2), None),
            (replicas(2), replicas(2), None),
            (replicas(2), replicas(3), Some("Mode.Replicated.Replicas")),
            (env(json!(["A=1", "B=1"])), env(json!(["C=1", "A=1"])), None),
            (env(json!(["A=2"])), env(json!(["A=3"])), Some("TaskTemplate.ContainerSpec.Env.A")),
            (
                args(json!(["sleep", "2"])),
                args(json!(["run", "1"])),
                Some("TaskTemplate.ContainerSpec.Args"),
            ),
        ] {
            let found = collision(&before, &mine, &theirs).map(|path| path.join("."));
            assert_eq!(found.as_deref(), collides, "{mine} {theirs}");
        }
    }
}
