//! Addresses of tasks. A task gets a node only after it has its addresses.

use std::net::IpAddr;
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::task::NetworkAttachment;
use swarm_types::spec::service::PublishMode;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::{
    Change, Network, NetworkId, NodeId, ObjectId, Reason, Task, TaskId, TaskState, Template,
};

use super::address::take_all;
use crate::data::placement::folders::Home;
use crate::facts::constraint::has_node;
use crate::plan::builder::{Missing, PendingTask, PlanBuilder, TargetGroup};

/// Allocates for the tasks of a service in state NEW.
pub(crate) fn tasks(builder: &mut PlanBuilder<'_>, tasks: &[Arc<Task>]) {
    for new in tasks {
        task(builder, new);
    }
}

/// Gives a task in state NEW its addresses and passes it to the scheduler, or stores why it must wait.
pub(crate) fn task(builder: &mut PlanBuilder<'_>, task: &Task) {
    let needs_addresses = task.status.state == TaskState::New && task.wanted();
    if !needs_addresses || builder.touched(task.id) {
        return;
    }
    // A task whose service waits for a dependency stays in state NEW, and shows that as its fault.
    let unmet_dependency = task.service().and_then(|service| builder.held_back(service)).cloned();
    let outcome = match unmet_dependency {
        Some(fault) => Err(Some(fault)),
        None => pending(builder, task.id, &task.template),
    };
    match outcome {
        Ok(set_pending) => {
            let group = builder.decide_on(task, Reason::Allocated, Vec::new(), vec![set_pending]);
            if let Some(group) = group {
                builder.wait(PendingTask::of(task, TargetGroup::Existing(group)));
            }
        }
        // The task already shows this fault, or has none and only waits for the next round.
        Err(missing) if missing == task.status.fault => {}
        Err(missing) => {
            let explanation = Change::ExplainTask(task.id, missing);
            builder.decide_on(task, Reason::NotAllocated, Vec::new(), vec![explanation]);
        }
    }
}

/// The change that gives a new task an address on each of its networks and makes it PENDING.
///
/// # Errors
///
/// The missing part. The task stays in state NEW.
pub(crate) fn pending(
    builder: &mut PlanBuilder<'_>,
    id: TaskId,
    template: &Template,
) -> Result<Change, Missing> {
    let service = template.service;
    // This plan has already found that the service, or another of its tasks, lacks something.
    if let Some(missing) = service.and_then(|service| builder.lacks(service)) {
        return Err(missing.clone());
    }
    match attachments(builder, template) {
        Ok(attachments) => Ok(Change::SetTaskPending(id, attachments)),
        Err(missing) => {
            // Record the lack, so that the task is planned again when an address is released.
            let owner = service.map_or(ObjectId::Task(id), ObjectId::Service);
            builder.lack(owner, missing.clone());
            Err(missing)
        }
    }
}

/// Whether `new` cannot get its addresses before `old` has ended, because `old` has one that it asks for.
pub(crate) fn awaits_address(new: &Task, old: &Task) -> bool {
    new.status.state == TaskState::New
        && new.spec().fixed_addresses().any(|(network, address)| holds(old, network, address))
}

/// Whether a task on the `down` node gives up its fixed address, although its container may still run.
/// Peers on an overlay network reach only the new holder.
pub(crate) fn yields_address(view: &Snapshot, task: &Task, down: NodeId) -> bool {
    let Some(service) = task.service() else { return false };
    if !task.spec().has_fixed_address() {
        return false;
    }
    // On a macvlan network, both containers would answer.
    let mut networks = task.spec().fixed_addresses().filter_map(|(id, _)| view.network(&id));
    if networks.any(|network| network.spec.is_macvlan()) {
        return false;
    }
    // One of its volumes is on that node, so no successor could run elsewhere.
    let mut volumes =
        task.volumes.iter().filter_map(|used| view.volume(&used.copy.as_ref()?.volume));
    if volumes.any(|volume| volume.node == Some(down)) {
        return false;
    }
    // The same holds for the host folders of its service.
    let home = view.service(&service).and_then(|service| Home::of_spec(view, &service.spec));
    if home.is_some_and(|home| home.is(down)) {
        return false;
    }
    // The task has been told to stop, so it no longer needs the address.
    if !task.wanted() {
        return true;
    }
    // Otherwise it keeps the address until a successor that has a node to run on waits for it.
    view.tasks_of_service(&service)
        .any(|new| new.wanted() && has_node(view, new.spec()) && awaits_address(new, task))
}

/// Whether the task has that address on that network.
pub(super) fn holds(task: &Task, network: NetworkId, address: IpAddr) -> bool {
    let attachments = task.networks.iter().filter(|it| it.network == network);
    !task.status.state.is_terminal()
        && attachments.flat_map(|it| &it.addresses).any(|it| it.ip() == address)
}

/// Takes addresses on the networks that the spec names, and on those that its routes and published ports need.
fn attachments(
    builder: &mut PlanBuilder<'_>,
    template: &Template,
) -> Result<Vec<NetworkAttachment>, Missing> {
    let mut attachments = Vec::new();
    for wanted in &template.spec.networks {
        let NetworkTarget::Network(id) = wanted.target else { continue };
        let network = builder.view.network(&id).cloned();
        let network =
            network.ok_or_else(|| TaskFault::NetworkRemoved { network: id.to_string() })?;
        attachments.push(attach(builder, &network, wanted.aliases.clone(), Some(wanted))?);
    }
    // The proxy reaches a task with routes over its own network. An unfinished update can leave a slot
    // with such a spec after the last route has gone, and the cluster then needs no proxy.
    if template.is_routed() && builder.view.needs_proxy() {
        let network = builder.view.proxy_network().cloned();
        // This plan is only now creating the proxy's network, so the task waits without a fault.
        let Some(network) = network else { return Err(None) };
        attachments.push(attach(builder, &network, Vec::new(), None)?);
    }
    if template.endpoint.ports.iter().any(|port| port.mode == PublishMode::Ingress) {
        let ingress = builder.view.ingress().cloned();
        let ingress = ingress.ok_or(TaskFault::IngressRemoved)?;
        attachments.push(attach(builder, &ingress, Vec::new(), None)?);
    }
    Ok(attachments)
}

fn attach(
    builder: &mut PlanBuilder<'_>,
    network: &Network,
    aliases: Vec<String>,
    wanted: Option<&NetworkAttachmentConfig>,
) -> Result<NetworkAttachment, Missing> {
    let addresses = take_all(builder, network, wanted, &[])?;
    Ok(NetworkAttachment { network: network.id, addresses, aliases })
}
