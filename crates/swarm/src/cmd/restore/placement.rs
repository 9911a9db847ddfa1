//! Lets the restored manager run the services whose constraints select lost nodes.
//!
//! The specs stay as they are. A label of the node waives the constraints, until an admin removes it.

use std::collections::BTreeSet;

use anyhow::Context;
use swarm_client::Client;
use swarm_client::Consistency::Linearizable;
use swarm_planner::{constraints_to_waive, unsaved_data};
use swarm_types::constraint::WAIVER_LABEL;
use swarm_types::object::folder::FolderUse;

use super::volumes::recorded;
use crate::cmd::edits;
use crate::output::Printer;

/// Waives the constraints that no connected node satisfies, and names the data that no backup has.
pub(super) async fn prepare(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let info = client.info().await?;
    let nodes = client.nodes(Linearizable).await?.value;
    let here = nodes.iter().find(|it| info.node == Some(it.id)).context("this node was removed")?;
    let volumes = client.cluster_volumes(Linearizable).await?.value;
    let records = Vec::from_iter(volumes.iter().map(recorded));
    let services = client.services(Linearizable).await?.value;
    let specs = Vec::from_iter(services.iter().map(|it| &it.service.spec));
    for spec in &specs {
        let name = &spec.annotations.name;
        let unsaved = unsaved_data(spec, &records).join(", ");
        if !unsaved.is_empty() {
            out.warn(format_args!(
                "data of service {name} is in no backup, and is not restored: {unsaved}"
            ));
        }
        let has_only_devices = |user: FolderUse<'_>| user.folders.iter().all(|it| it.is_device);
        if !info.is_drill && FolderUse::of_spec(spec).is_some_and(has_only_devices) {
            out.note(format_args!(
                "If the node of service {name} is lost, it starts on another one, which needs its devices."
            ));
        }
    }
    let unmet = constraints_to_waive(&specs, &records, &nodes, here, info.is_drill);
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
