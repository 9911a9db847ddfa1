//! Which images the nodes must keep, and which they may give up when a disk fills.
//!
//! The images of older revisions may go, because they would otherwise fill a small disk.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::{Referrer, Snapshot};
use swarm_types::image::ImageRef;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{ClusterTime, Deployment, DeploymentId};

use super::{previous, revisions_in_history, service_of};

/// The images that specs name, by their [`ImageRef::lookup_name`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImageNeeds {
    /// Those of tasks, of the current and previous specs of services, and of each stack's current revision
    /// and rollback target. It doesn't matter whether a service has a task.
    pub required: BTreeSet<String>,
    /// Those that only older revisions name, the oldest revision first.
    pub old: Vec<OldImage>,
}

/// An image that only revisions before the rollback target name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OldImage {
    /// Its [`ImageRef::lookup_name`].
    pub name: String,
    /// When the newest deployment of its stack began.
    pub last_deploy_at: ClusterTime,
}

/// Divides the images that any stored spec names into those that nodes must keep and those that they may
/// remove.
#[must_use]
pub fn image_needs(view: &Snapshot) -> ImageNeeds {
    let protected: BTreeSet<DeploymentId> =
        view.newest_deployments().flat_map(|it| protected_revisions(view, it)).collect();
    let mut required = BTreeSet::new();
    // An image ranks by the newest revision that names it.
    let mut last_users = BTreeMap::<String, &Deployment>::new();
    for referrer in view.referrers() {
        let container = referrer.task_spec().container();
        let Some(image) = container.and_then(|it| it.image.parse::<ImageRef>().ok()) else {
            continue;
        };
        match referrer {
            Referrer::Revision(deployment, _) if !protected.contains(&deployment.id) => {
                let last = last_users.entry(image.lookup_name()).or_insert(deployment);
                if last.meta.spec_version < deployment.meta.spec_version {
                    *last = deployment;
                }
            }
            // A task, a service or a protected revision names the image.
            _ => {
                required.insert(image.lookup_name());
            }
        }
    }
    last_users.retain(|name, _| !required.contains(name));
    ImageNeeds { old: oldest_first(view, last_users), required }
}

/// Sorts images by the age of the last revision that names each.
fn oldest_first(view: &Snapshot, last_users: BTreeMap<String, &Deployment>) -> Vec<OldImage> {
    let mut by_age = Vec::from_iter(last_users);
    by_age.sort_by_key(|(_, last_user)| last_user.meta.spec_version);
    let mut images = Vec::new();
    for (name, last_user) in by_age {
        let newest = view.deployments_of(last_user.stack()).last();
        let last_deploy_at = newest.map_or(last_user.meta.created_at, |it| it.meta.created_at);
        images.push(OldImage { name, last_deploy_at });
    }
    images
}

/// The deployments of a stack whose images nodes must keep: the `newest`, the last completed one, and the
/// target of `swarm stack rollback`. After a rollback also the restored revision, from which jobs take their
/// images. If its volumes keep snapshots, also the revisions that those belong to.
fn protected_revisions(view: &Snapshot, newest: &Deployment) -> Vec<DeploymentId> {
    let all: Vec<&Deployment> = view.deployments_of(newest.stack()).map(AsRef::as_ref).collect();
    let completed = all.iter().copied().rfind(|it| it.status.state == DeploymentState::Completed);
    // `target_revision` is 0 unless `newest` is a rollback, and no revision has that number.
    let restored = all.iter().copied().find(|it| it.revision == newest.target_revision);
    let target = previous::revision(&all).ok().flatten();
    let in_history = revisions_in_history(view, newest.stack(), view.at());
    [Some(newest), completed, restored, target]
        .into_iter()
        .flatten()
        .chain(in_history)
        .map(|it| it.id)
        .collect()
}

/// The specs for which a rollback to `deployment` needs another image, with the logins that it would use.
/// A rollback leaves one-shots alone, and returns only to a completed revision.
#[must_use]
pub fn specs_with_earlier_images(view: &Snapshot, deployment: &Deployment) -> Vec<ServiceSpec> {
    if deployment.status.state != DeploymentState::Completed {
        return Vec::new();
    }
    let mut specs = Vec::new();
    for entry in &deployment.services {
        let present = service_of(view, deployment.stack(), &entry.name);
        if entry.is_one_shot(present) {
            continue;
        }
        let Some(spec) = &entry.spec else { continue };
        match present {
            // The service still runs that image.
            Some(present) if present.spec.image() == spec.image() => {}
            Some(present) => specs.push(spec.clone().with_current_login(&present.spec)),
            // The rollback would create the service again.
            None => specs.push(spec.clone()),
        }
    }
    specs
}
