//! Lets the restored manager run the services whose constraints select lost nodes.
//!
//! The specs stay as they are. A label of the node waives the constraints, until an admin removes it.

use std::collections::BTreeSet;
use std::slice;

use anyhow::Context;
use swarm_client::Consistency::Linearizable;
use swarm_client::{Client, ClusterVolume};
use swarm_planner::meets_constraints;
use swarm_types::Node;
use swarm_types::constraint::{Constraint, Key, WAIVER_LABEL};
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::service::ServiceSpec;

use super::volumes::has_reported;
use crate::cmd::edits;
use crate::output::Printer;

/// Waives the constraints that no connected node satisfies, and names the data that no backup has.
pub(super) async fn prepare(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let info = client.info().await?;
    let nodes = client.nodes(Linearizable).await?.value;
    let here = nodes.iter().find(|it| info.node == Some(it.id)).context("this node was removed")?;
    let volumes = client.cluster_volumes(Linearizable).await?.value;
    let mut unmet = Vec::new();
    let mut guards = Vec::new();
    for row in client.services(Linearizable).await?.value {
        let spec = &row.service.spec;
        let name = &spec.annotations.name;
        let texts = &spec.task.placement.constraints;
        let parse = |text: &String| text.parse::<Constraint>().ok();
        let unsaved = unsaved_data(spec, &volumes).join(", ");
        if !unsaved.is_empty() {
            out.warn(format_args!(
                "data of service {name} is in no backup, and is not restored: {unsaved}"
            ));
            guards.extend(texts.iter().filter_map(parse).filter(|_| !info.is_drill));
        }
        let suitable: Vec<&Node> = nodes.iter().filter(|it| meets_constraints(texts, it)).collect();
        // A service that had no node before stays without one. A drill knows no former nodes.
        if (info.is_drill || !suitable.is_empty()) && !suitable.into_iter().any(has_reported) {
            let broken = texts.iter().filter(|it| !meets_constraints(slice::from_ref(*it), here));
            unmet.extend(broken.filter_map(parse));
        }
    }
    unmet.retain(|it| may_waive(it, &guards));
    if unmet.is_empty() {
        return Ok(());
    }
    let earlier = here.spec.annotations.fields.waived_constraints.iter().cloned();
    let all: BTreeSet<String> = unmet.iter().map(ToString::to_string).chain(earlier).collect();
    let list = Vec::from_iter(all).join(",");
    edits::node(here.id.as_str(), client, |spec| {
        let mut spec = spec.clone();
        spec.annotations.labels.insert(WAIVER_LABEL.to_owned(), list.clone());
        Ok(spec)
    })
    .await?;
    out.note(format_args!(
        "This node replaces lost nodes, so it gets the label {WAIVER_LABEL}={list}."
    ));
    Ok(())
}

/// The host folders and `per-node` volumes of a service.
fn unsaved_data(spec: &ServiceSpec, volumes: &[ClusterVolume]) -> Vec<String> {
    let folders = HostFolder::all(&spec.task).map(|it| format!("folder {}", it.path));
    let own = volumes.iter().filter(|it| it.services.contains(&spec.annotations.name));
    let per_node = own.filter(|it| it.volume.scope == VolumeScope::PerNode);
    folders.chain(per_node.map(|it| format!("volume {}", it.volume.name()))).collect()
}

/// `guards` are the constraints of services with unsaved data. A waiver would start them empty.
fn may_waive(constraint: &Constraint, guards: &[Constraint]) -> bool {
    match constraint.key {
        Key::PlatformOs | Key::PlatformArch | Key::Unknown(_) => false,
        // A role selects no particular host.
        Key::NodeRole => true,
        _ => !guards.contains(constraint),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_and_guards_of_data_are_not_waived() {
        let parse = |text: &str| text.parse::<Constraint>().unwrap();
        let guards = ["node.role==worker", "node.hostname == db1"].map(parse);
        for (text, is_waived) in [
            ("node.role==worker", true),
            ("node.labels.disk==ssd", true),
            ("node.hostname==web1", true),
            ("node.hostname==db1", false),
            ("node.platform.arch==aarch64", false),
        ] {
            assert_eq!(may_waive(&parse(text), &guards), is_waived, "{text}");
        }
    }
}
