//! Docker's flags for services and the cluster, and how they change a spec.
//!
//! - [`settings`] and [`rolling`]: flags that `create` and `update` share. Each given flag sets one
//!   field.
//! - [`lists`]: flags that fill the lists of a new spec.
//! - [`edit`]: flags that change the lists of an existing spec.
//! - [`cluster`]: flags for the settings of the cluster.
//! - [`grammar`]: the notation of values.
//! - [`choices`]: values that are one of a few words.
//!
//! Files and variables are read first. The rest depends only on the flags and the spec.

pub(crate) mod choices;
pub(crate) mod cluster;
pub(crate) mod downgrade;
pub(crate) mod edit;
pub(crate) mod grammar;
pub(crate) mod lists;
pub(crate) mod payloads;
pub(crate) mod port_conflict;
pub(crate) mod rolling;
pub(crate) mod schedule;
pub(crate) mod settings;
pub(crate) mod show_values;
mod values;

use anyhow::Context;
use swarm_client::{Client, Consistency};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget, TaskRuntime};

/// Returns the container's part of a service spec. Fails for services without containers.
pub(crate) fn container(spec: &mut ServiceSpec) -> anyhow::Result<&mut ContainerSpec> {
    match &mut spec.task.runtime {
        TaskRuntime::Container(container) => Ok(container),
        _ => anyhow::bail!("the service runs no containers: its flags do not apply"),
    }
}

/// Networks that exist on every node and not in the cluster's state.
const OF_NODES: [&str; 4] = ["bridge", "default", "host", "none"];

/// Replaces the names of networks by their ids, for [`network`]. Each text is a name, or
/// `name=NAME,alias=NAME,...`.
///
/// # Errors
///
/// When a text is malformed, or there is no such network.
pub(crate) async fn look_up_networks(
    flag: &str,
    texts: &mut [String],
    client: &Client,
) -> anyhow::Result<()> {
    for text in texts {
        let (name, aliases) = network_fields(flag, text)?;
        if OF_NODES.contains(&name.as_str()) {
            continue;
        }
        let found = client.network(&name, Consistency::Linearizable).await;
        let id = found.with_context(|| format!("{flag} {name}"))?.value.id;
        let aliases = aliases.iter().map(|alias| format!(",alias={alias}"));
        *text = format!("name={id}{}", aliases.collect::<String>());
    }
    Ok(())
}

/// Parses the value of `flag`, after [`look_up_networks`] has replaced its name by an id. `None`
/// means the default, `bridge`.
pub(crate) fn network(flag: &str, text: &str) -> anyhow::Result<Option<NetworkAttachmentConfig>> {
    let (name, aliases) = network_fields(flag, text)?;
    let target = match name.as_str() {
        "bridge" | "default" => return Ok(None),
        "host" => NetworkTarget::Host,
        "none" => NetworkTarget::None,
        id => match id.parse() {
            Ok(id) => NetworkTarget::Network(id),
            Err(_) => anyhow::bail!(
                "{flag} {name}: no such network; use bridge, host, none, or a network that \
                 `swarm network ls` lists"
            ),
        },
    };
    Ok(Some(NetworkAttachmentConfig { target, aliases, ..NetworkAttachmentConfig::default() }))
}

/// Splits a flag's value into the network's name and its aliases.
fn network_fields(flag: &str, text: &str) -> anyhow::Result<(String, Vec<String>)> {
    if !text.contains('=') {
        return Ok((text.to_owned(), Vec::new()));
    }
    let mut name = String::new();
    let mut aliases = Vec::new();
    for field in text.split(',') {
        match field.split_once('=') {
            Some(("name", value)) => value.clone_into(&mut name),
            Some(("alias", value)) => aliases.push(value.to_ascii_lowercase()),
            Some(("driver-opt", _)) => {
                anyhow::bail!("{flag} {text}: driver-opt is not supported yet")
            }
            _ => anyhow::bail!("{flag} {text}: use NETWORK, or name=NETWORK,alias=NAME"),
        }
    }
    anyhow::ensure!(!name.is_empty(), "{flag} {text}: it names no network: add name=NETWORK");
    Ok((name, aliases))
}
