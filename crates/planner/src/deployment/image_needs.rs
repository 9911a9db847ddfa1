//! Which images the nodes must keep, and which they may give up when a disk fills.
//!
//! The images of older revisions may go, because they would otherwise fill a small disk.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::{Referrer, Snapshot};
use swarm_types::image::ImageRef;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{ClusterTime, Deployment, DeploymentId};

use super::rollback::with_current_login;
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

/// Sorts the images of all specs that run or can return.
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
            _ => {
                required.insert(image.lookup_name());
            }
        }
    }
    let mut old = Vec::from_iter(last_users.into_iter().filter(|it| !required.contains(&it.0)));
    old.sort_by_key(|(_, deployment)| deployment.meta.spec_version);
    let old = old.into_iter().map(|(name, deployment)| {
        let newest = view.deployments_of(deployment.stack()).last().map_or(deployment, |it| it);
        OldImage { name, last_deploy_at: newest.meta.created_at }
    });
    ImageNeeds { old: old.collect(), required }
}

/// The `newest` deployment of a stack, the last completed one, and the target of `swarm stack rollback`.
/// After a rollback also the restored revision, from which jobs take their images. With history, also
/// the revisions that its snapshots belong to.
fn protected_revisions(view: &Snapshot, newest: &Deployment) -> Vec<DeploymentId> {
    let all: Vec<&Deployment> = view.deployments_of(newest.stack()).map(AsRef::as_ref).collect();
    let completed = all.iter().copied().rfind(|it| it.status.state == DeploymentState::Completed);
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
    let specs = deployment.services.iter().filter_map(|entry| {
        let present = service_of(view, deployment.stack(), &entry.name);
        if entry.is_one_shot(present) {
            return None;
        }
        let spec = entry.spec.as_ref()?;
        match present {
            Some(present) if present.spec.image() == spec.image() => None,
            Some(present) => Some(with_current_login(spec.clone(), &present.spec)),
            None => Some(spec.clone()),
        }
    });
    specs.collect()
}
