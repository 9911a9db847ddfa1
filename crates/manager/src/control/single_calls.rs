//! Finds the last `docker stack deploy` of a stack in the changelog, so that it can be rolled back.
//!
//! Docker's client sends one call for each service, and does not say which calls belong together. Changes
//! by the same caller with short pauses between them count as one deploy.

use std::collections::BTreeMap;

use swarm_planner::{EarlierSpec, RollbackTarget};
use swarm_proto::records::decode_object;
use swarm_state::{ChangelogEntry, Snapshot};
use swarm_types::object::deployment::VersionChange;
use swarm_types::object::revision::RevisionKind;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Object, ObjectId, PastChange, Timestamp};
use tonic::Status;

/// The state before the last deploy by single calls; `None` if a deployment came after that, or if that
/// deploy created the stack.
///
/// # Errors
///
/// `FAILED_PRECONDITION` if the changelog may lack that deploy, or a part of it.
pub(super) fn rollback_target(
    view: &Snapshot,
    stack: &str,
) -> Result<Option<RollbackTarget>, Status> {
    let since = view.deployments_of(stack).last().map_or(0, |it| it.meta.spec_version);
    let changelog = view.changelog();
    let mut specs = BTreeMap::<String, EarlierSpec>::new();
    let mut later = None::<&PastChange>;
    let mut versions = Vec::new();
    for entry in changelog.iter().take_while(|entry| entry.change.index > since) {
        let change = entry.change;
        let origin = &entry.change.origin;
        // Commands of `swarm` have a run, and the managers have no caller.
        let is_single_call = origin.run.is_none() && !origin.caller.is_empty();
        if !is_single_call || !matches!(change.object, ObjectId::Service(_)) {
            continue;
        }
        let before = service_spec(&change.before);
        let after = service_spec(&entry.after);
        let Some(spec) = after.as_ref().or(before.as_ref()) else { continue };
        if spec.annotations.stack() != stack {
            continue;
        }
        // `docker service rollback` is not a deploy, and undoing it would bring the failed release back.
        let mut revisions =
            view.service_by_name(&spec.annotations.name).into_iter().flat_map(|it| &it.revisions);
        if revisions.any(|it| it.index == change.index && it.kind == RevisionKind::Rollback) {
            continue;
        }
        // The changelog is read backwards, and this call belongs to an earlier deploy.
        if later.is_some_and(|later| !change.is_same_command(&later.origin, later.at)) {
            break;
        }
        // A merged entry may span several deploys.
        if change.merged > 0 {
            return Err(incomplete(stack));
        }
        // Scaling or a restart after the last deploy is no deploy of its own.
        if later.is_none() && !is_release(before.as_ref(), after.as_ref()) {
            continue;
        }
        later = Some(change);
        let name = spec.annotations.name.clone();
        versions.extend(before.iter().zip(&after).flat_map(|(old, new)| rotations(old, new)));
        let present = view.service_by_name(&name).map(|service| service.spec.mode);
        let keeps_scale = present != after.map(|spec| spec.mode);
        specs.entry(name).or_insert(EarlierSpec { spec: None, keeps_scale }).spec = before;
    }
    if has_forgotten_part(view, &changelog, stack, since, later) {
        return Err(incomplete(stack));
    }
    // No single call has deployed the stack since its last deployment.
    if later.is_none() {
        return Ok(None);
    }
    // A deploy that created all services of the stack leaves nothing to return to.
    let mut services = view.services().filter(|service| service.spec.annotations.stack() == stack);
    let existed = specs.values().any(|earlier| earlier.spec.is_some())
        || services.any(|service| !specs.contains_key(&service.spec.annotations.name));
    Ok(existed.then_some(RollbackTarget::Specs(specs, versions)))
}

/// Whether the changelog has dropped a change after the log index `since` that may belong to the last deploy.
/// `first` is the first known change of that deploy.
fn has_forgotten_part(
    view: &Snapshot,
    changelog: &[ChangelogEntry<'_>],
    stack: &str,
    since: u64,
    first: Option<&PastChange>,
) -> bool {
    for (index, at) in forgotten_changes(view, changelog, stack) {
        let is_before_deploy = first
            .is_some_and(|first| index < first.index && first.at.since(at) > PastChange::MAX_PAUSE);
        if index > since && !is_before_deploy {
            return true;
        }
    }
    false
}

fn incomplete(stack: &str) -> Status {
    Status::failed_precondition(format!(
        "cannot tell what to undo in stack {stack}: the history no longer has all of its last changes; \
         deploy the earlier compose file, or add --revision with one from `swarm stack status --all {stack}`"
    ))
}

/// The log index and the time of each service's last change that the changelog has dropped. The changelog drops
/// an object's entries from the oldest on, so that change wrote the oldest spec that is still known.
fn forgotten_changes(
    view: &Snapshot,
    changelog: &[ChangelogEntry<'_>],
    stack: &str,
) -> Vec<(u64, Timestamp)> {
    let mut oldest = BTreeMap::new();
    for entry in
        changelog.iter().filter(|entry| matches!(entry.change.object, ObjectId::Service(_)))
    {
        oldest.insert(entry.change.object, &entry.change.before);
    }
    let mut forgotten = Vec::new();
    for service in view.services_in(stack) {
        if !oldest.contains_key(&ObjectId::Service(service.id))
            && let Some(revision) = service.current_revision()
        {
            forgotten.push((revision.index, service.meta.wall_time(revision.created_at)));
        }
    }
    for before in oldest.into_values() {
        if let Ok(Object::Service(service)) = decode_object(before)
            && service.spec.annotations.stack() == stack
        {
            forgotten.push((service.meta.spec_version, service.meta.wall_updated_at()));
        }
    }
    forgotten
}

fn service_spec(encoded: &[u8]) -> Option<ServiceSpec> {
    match decode_object(encoded).ok()? {
        Object::Service(service) => Some(service.spec.clone()),
        _ => None,
    }
}

/// The secrets and configs that have the same name in both specs, and another version.
fn rotations(old: &ServiceSpec, new: &ServiceSpec) -> Vec<VersionChange> {
    let references = |spec: &ServiceSpec| -> BTreeMap<(&'static str, String), ObjectId> {
        let Some(container) = spec.task.container() else { return BTreeMap::new() };
        let secrets = container.secrets.iter().map(|it| (&it.name, ObjectId::Secret(it.id)));
        let configs = container.configs.iter().map(|it| (&it.name, ObjectId::Config(it.id)));
        secrets.chain(configs).map(|(name, id)| ((id.kind(), name.clone()), id)).collect()
    };
    let new = references(new);
    let rotation = |(key, before): ((&'static str, String), ObjectId)| {
        let after = new.get(&key).copied().filter(|after| *after != before)?;
        Some(VersionChange { name: key.1, before, after })
    };
    references(old).into_iter().filter_map(rotation).collect()
}

/// False for scaling and for a forced restart.
fn is_release(before: Option<&ServiceSpec>, after: Option<&ServiceSpec>) -> bool {
    let (Some(before), Some(after)) = (before, after) else { return true };
    let mut same = ServiceSpec { mode: after.mode, ..before.clone() };
    same.task.force_update = after.task.force_update;
    same != *after
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::NAMESPACE_LABEL;
    use swarm_types::spec::service::ServiceMode;
    use swarm_types::{Change, Origin, Service};

    use super::*;
    use crate::testing::World;

    /// Writes a service of the stack `shop`. With `is_swarm`, the call is part of a command of `swarm`.
    async fn write(world: &mut World, is_swarm: bool, name: &str, version: &str, replicas: u64) {
        let mut spec =
            ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..Default::default() };
        name.clone_into(&mut spec.annotations.name);
        let labels = [(NAMESPACE_LABEL, "shop"), ("version", version)];
        spec.annotations.labels = labels.map(|(key, it)| (key.to_owned(), it.to_owned())).into();
        swarm_types::labels::derive(&mut spec);
        let change = match world.core.raft.snapshot().service_by_name(name) {
            Some(present) => Change::UpdateService(present.id, Box::new(spec)),
            None => Change::CreateService(Box::new(Service::new(world.ids.draw(), spec))),
        };
        let run = is_swarm.then(|| world.request());
        let origin = Origin { caller: "ann".to_owned(), run, ..Origin::default() };
        world.change_all(vec![Change::Origin(Box::new(origin)), change]).await;
    }

    #[tokio::test]
    async fn calls_of_one_deploy_are_undone_together_and_later_scaling_stays() {
        let mut world = World::new().await;
        let target = |world: &World| rollback_target(&world.core.raft.snapshot(), "shop").unwrap();
        write(&mut world, true, "app", "1", 1).await;
        assert!(target(&world).is_none());
        for (name, version, replicas) in [("app", "2", 1), ("new", "2", 1), ("app", "2", 5)] {
            write(&mut world, false, name, version, replicas).await;
        }

        let Some(RollbackTarget::Specs(specs, _)) = target(&world) else { panic!("no target") };

        let earlier = specs.values().map(|it| {
            (
                it.spec.as_ref().map(|spec| spec.annotations.labels["version"].as_str()),
                it.keeps_scale,
            )
        });
        assert_eq!(earlier.collect::<Vec<_>>(), [(Some("1"), true), (None, false)]);
    }

    #[tokio::test]
    async fn rollback_is_refused_after_a_flood_has_merged_or_dropped_the_deploy() {
        for is_one_caller in [true, false] {
            let mut world = World::new().await;
            write(&mut world, true, "app", "1", 1).await;
            write(&mut world, false, "app", "2", 1).await;
            assert!(rollback_target(&world.core.raft.snapshot(), "shop").unwrap().is_some());
            let app = Service::clone(world.core.raft.snapshot().service_by_name("app").unwrap());

            for number in 0..70 {
                let mut spec = app.spec.clone();
                let text = format!("{number}{}", "a".repeat(1 << 18));
                spec.annotations.labels.insert("text".to_owned(), text);
                // Commands of `swarm` under many names hide Docker's deploy by dropping it.
                let caller = if is_one_caller { "eve".to_owned() } else { format!("eve {number}") };
                let run = (!is_one_caller).then(|| world.request());
                let origin = Origin { caller, run, is_deployer: true, ..Origin::default() };
                let update = Change::UpdateService(app.id, Box::new(spec));
                world.change_all(vec![Change::Origin(Box::new(origin)), update]).await;
            }

            let refusal = rollback_target(&world.core.raft.snapshot(), "shop").err().unwrap();
            assert!(refusal.message().contains("no longer has all"), "{refusal}");
        }
    }
}
