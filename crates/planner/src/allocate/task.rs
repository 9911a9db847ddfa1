//! Addresses of tasks. A task gets a node only after it has its addresses.

use std::sync::Arc;

use swarm_types::object::task::NetworkAttachment;
use swarm_types::spec::service::PublishMode;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::{Change, Network, ObjectId, Reason, Task, TaskId, TaskState, Template};

use super::address::take_all;
use crate::plan_builder::{PendingTask, PlanBuilder, TargetGroup};

/// Allocates for the tasks of a service in state NEW.
pub(crate) fn tasks(builder: &mut PlanBuilder<'_>, tasks: &[Arc<Task>]) {
    for new in tasks {
        task(builder, new);
    }
}

/// Allocates for a task in state NEW.
pub(crate) fn task(builder: &mut PlanBuilder<'_>, task: &Task) {
    let due = task.status.state == TaskState::New && task.wanted();
    if !due || builder.touched(task.id) {
        return;
    }
    let waits = task.service().and_then(|service| builder.held_back(service)).cloned();
    match waits.map_or_else(|| pending(builder, task.id, &task.template), Err) {
        Ok(pending) => {
            let group = builder.decide_on(task, Reason::Allocated, Vec::new(), vec![pending]);
            if let Some(group) = group {
                builder.wait(PendingTask::of(task, TargetGroup::Existing(group)));
            }
        }
        Err(missing) if missing != task.status.err => {
            let explanation = Change::ExplainTask(task.id, missing);
            builder.decide_on(task, Reason::NotAllocated, Vec::new(), vec![explanation]);
        }
        Err(_) => {}
    }
}

/// The change that gives a new task an address on each of its networks and makes it PENDING.
///
/// # Errors
///
/// A sentence for `service ps` that names the missing part. The task stays in state NEW.
pub(crate) fn pending(
    builder: &mut PlanBuilder<'_>,
    id: TaskId,
    template: &Template,
) -> Result<Change, String> {
    let service = template.service;
    if let Some(missing) = service.and_then(|service| builder.lacks(service)) {
        return Err(missing.clone());
    }
    let attachments = attachments(builder, template);
    if let Err(missing) = &attachments {
        let lacking = service.map_or(ObjectId::Task(id), ObjectId::Service);
        builder.lack(lacking, missing.clone());
    }
    attachments.map(|attachments| Change::SetTaskPending(id, attachments))
}

/// Whether `new` cannot get its addresses before `old` has ended, because `old` has one that it asks for.
pub(crate) fn awaits_address(new: &Task, old: &Task) -> bool {
    let is_held = |wanted: &NetworkAttachmentConfig| {
        let on =
            old.networks.iter().filter(|it| wanted.target == NetworkTarget::Network(it.network));
        let asked = wanted.address(std::net::IpAddr::is_ipv4);
        on.flat_map(|it| &it.addresses).any(|it| Some(it.ip()) == asked)
    };
    new.status.state == TaskState::New && new.spec().networks.iter().any(is_held)
}

fn attachments(
    builder: &mut PlanBuilder<'_>,
    template: &Template,
) -> Result<Vec<NetworkAttachment>, String> {
    let mut attachments = Vec::new();
    for wanted in &template.spec.networks {
        let NetworkTarget::Network(network) = wanted.target else { continue };
        let network = builder.view.network(&network).cloned();
        let network = network.ok_or("a network of the service was removed")?;
        // An address in the spec of a service is its virtual address. A macvlan network has none.
        let fixed = (template.service.is_none() || network.spec.is_macvlan()).then_some(wanted);
        attachments.push(attach(builder, &network, wanted.aliases.clone(), fixed)?);
    }
    // An unfinished update can leave a slot with a routed spec after the last route has gone.
    if template.is_routed() && builder.view.needs_proxy() {
        let network = builder.view.proxy_network().cloned();
        let network = network.ok_or("the network of the proxy does not exist yet")?;
        attachments.push(attach(builder, &network, Vec::new(), None)?);
    }
    if template.endpoint.ports.iter().any(|port| port.mode == PublishMode::Ingress) {
        let ingress = builder.view.ingress().cloned();
        let ingress = ingress.ok_or("the ingress network was removed: create it again")?;
        attachments.push(attach(builder, &ingress, Vec::new(), None)?);
    }
    Ok(attachments)
}

fn attach(
    builder: &mut PlanBuilder<'_>,
    network: &Network,
    aliases: Vec<String>,
    wanted: Option<&NetworkAttachmentConfig>,
) -> Result<NetworkAttachment, String> {
    let addresses = take_all(builder, network, wanted, &[])?;
    Ok(NetworkAttachment { network: network.id, addresses, aliases })
}
