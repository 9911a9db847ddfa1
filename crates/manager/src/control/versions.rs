//! Rotates secrets and configs. [`swarm_planner::rotation`] decides which version gets the name.

use swarm_planner::Rotation;
use swarm_state::Snapshot;
use swarm_types::spec::Annotations;
use swarm_types::{Change, FreshId, ObjectId, RequestId};
use tonic::Status;

use super::Control;

impl Control {
    /// Carries out a rotation. If no version has the data, `create` makes one with the id of the request.
    /// Returns the version that has the name then.
    ///
    /// `follow` returns the changes that give the version to services. They are part of the same write.
    pub(super) async fn rotate<I: FreshId + Copy>(
        &self,
        request: RequestId,
        Rotation { next, mut changes }: Rotation<I>,
        create: impl FnOnce(I) -> Change,
        follow: impl FnOnce(I) -> Vec<Change>,
    ) -> Result<I, Status> {
        let version = next.unwrap_or_else(|| request.created());
        if next.is_none() {
            changes.push(create(version));
        }
        changes.extend(follow(version));
        if !changes.is_empty() {
            self.change_all(request, Vec::new(), changes).await?;
        }
        Ok(version)
    }
}

/// The changes that give `version` to all services that use another version of the secret or config `name`.
pub(super) fn use_version(snapshot: &Snapshot, name: &str, version: ObjectId) -> Vec<Change> {
    let users = snapshot.services().filter(|service| service.needs_version(name, version));
    users.map(|service| Change::UseVersion(service.id, version)).collect()
}

/// The name that leads to an object. An older version, which a repeated request finds, has lost it.
pub(super) fn name_of(annotations: &Annotations) -> &str {
    annotations.version_of().unwrap_or(&annotations.name)
}
