//! `deploy`: how many tasks, where, and how they are updated.

use crate::fields::{Item, Read};
use crate::model::{
    Bytes, Deploy, DeviceRequest, Discrete, GenericResource, Limits, Placement, Preference,
    Reservations, Resources, RestartPolicy, Rollout,
};

pub(super) fn deploy(item: Item) -> Read<Deploy> {
    let mut fields = item.fields()?;
    let deploy = Deploy {
        mode: fields.text("mode")?,
        replicas: fields.maybe("replicas", Item::number)?,
        labels: fields.read("labels", Item::labels)?,
        update_config: fields.maybe("update_config", rollout)?,
        rollback_config: fields.maybe("rollback_config", rollout)?,
        resources: fields.read("resources", resources)?,
        restart_policy: fields.maybe("restart_policy", restart_policy)?,
        placement: fields.read("placement", placement)?,
        endpoint_mode: fields.text("endpoint_mode")?,
    };
    fields.finish()?;
    Ok(deploy)
}

fn rollout(item: Item) -> Read<Rollout> {
    let mut fields = item.fields()?;
    let rollout = Rollout {
        parallelism: fields.maybe("parallelism", Item::number)?,
        delay: fields.read("delay", Item::period)?,
        failure_action: fields.text("failure_action")?,
        monitor: fields.read("monitor", Item::period)?,
        max_failure_ratio: fields.read("max_failure_ratio", Item::fraction)?,
        order: fields.text("order")?,
    };
    fields.finish()?;
    Ok(rollout)
}

fn resources(item: Item) -> Read<Resources> {
    let mut fields = item.fields()?;
    let resources = Resources {
        limits: fields.maybe("limits", limits)?,
        reservations: fields.maybe("reservations", reservations)?,
    };
    fields.finish()?;
    Ok(resources)
}

fn bytes(item: Item) -> Read<Bytes> {
    item.parse(swarm_types::text::grammar::bytes).map(Bytes)
}

fn limits(item: Item) -> Read<Limits> {
    let mut fields = item.fields()?;
    let limits = Limits {
        cpus: fields.text("cpus")?,
        memory: fields.read("memory", bytes)?,
        pids: fields.read("pids", Item::number)?,
    };
    fields.finish()?;
    Ok(limits)
}

fn reservations(item: Item) -> Read<Reservations> {
    let mut fields = item.fields()?;
    let reservations = Reservations {
        cpus: fields.text("cpus")?,
        memory: fields.read("memory", bytes)?,
        generic_resources: fields
            .read("generic_resources", |it| it.items()?.into_iter().map(generic).collect())?,
        devices: fields.read("devices", device_requests)?,
    };
    fields.finish()?;
    Ok(reservations)
}

/// A list of requests, or `all` for all GPUs.
pub(super) fn device_requests(item: Item) -> Read<Vec<DeviceRequest>> {
    if item.value == "all" {
        return Ok(vec![DeviceRequest { count: Some(-1), ..DeviceRequest::default() }]);
    }
    let request = |item: Item| {
        let mut fields = item.fields()?;
        let count = |item: Item| if item.value == "all" { Ok(-1) } else { item.number() };
        let request = DeviceRequest {
            capabilities: fields.read("capabilities", Item::texts)?,
            driver: fields.text("driver")?,
            count: fields.maybe("count", count)?,
            device_ids: fields.read("device_ids", Item::texts)?,
        };
        fields.finish()?;
        Ok(request)
    };
    item.items()?.into_iter().map(request).collect()
}

fn generic(item: Item) -> Read<GenericResource> {
    let mut fields = item.fields()?;
    let discrete_resource_spec = fields.maybe("discrete_resource_spec", |item| {
        let mut fields = item.fields()?;
        let discrete =
            Discrete { kind: fields.text("kind")?, value: fields.read("value", Item::number)? };
        fields.finish()?;
        Ok(discrete)
    })?;
    fields.finish()?;
    Ok(GenericResource { discrete_resource_spec })
}

fn restart_policy(item: Item) -> Read<RestartPolicy> {
    let mut fields = item.fields()?;
    let policy = RestartPolicy {
        condition: fields.text("condition")?,
        delay: fields.maybe("delay", Item::period)?,
        max_attempts: fields.maybe("max_attempts", Item::number)?,
        window: fields.maybe("window", Item::period)?,
    };
    fields.finish()?;
    Ok(policy)
}

fn placement(item: Item) -> Read<Placement> {
    let mut fields = item.fields()?;
    let placement = Placement {
        constraints: fields.read("constraints", Item::texts)?,
        preferences: fields
            .read("preferences", |it| it.items()?.into_iter().map(preference).collect())?,
        max_replicas_per_node: fields.read("max_replicas_per_node", Item::number)?,
    };
    fields.finish()?;
    Ok(placement)
}

fn preference(item: Item) -> Read<Preference> {
    let mut fields = item.fields()?;
    let preference = Preference { spread: fields.text("spread")? };
    fields.finish()?;
    Ok(preference)
}
