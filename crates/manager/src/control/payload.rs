//! Secrets and configs: create, list, get, update labels, rotate, remove.
//!
//! Every answer is made by [`Served::without_data`] or [`Served::message`]. Neither has the data of a
//! secret.

use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_planner::{Rotation, Submitted, Version, admit_spec, rotation};
use swarm_proto::{DecodeError, field, v1};
use swarm_state::{Removal, Snapshot};
use swarm_types::spec::secret::{ConfigSpec, PayloadSpec, SecretSpec};
use swarm_types::spec::{Annotations, VERSION_OF_LABEL};
use swarm_types::{
    Change, Config, Expect, Expected, IdSource, Meta, ObjectId, Payload, RequestId, Secret,
    Sensitive,
};
use tonic::Status;

use super::outcome::was_applied;
use super::read::View;
use super::{Control, backup, invalid};
use crate::errors;

/// The differences between secrets and configs in the control API.
pub(super) trait Served:
    Payload<Spec: Submitted + TryFrom<<Self as Served>::SpecMessage, Error = DecodeError>>
{
    type Message;
    type SpecMessage: Send;

    const OBJECT: fn(Self::Id) -> ObjectId;
    const FIND: for<'s> fn(&'s Snapshot, &Self::Id) -> Option<&'s Arc<Self>>;
    const CREATE: fn(Self::Id, Self::Spec) -> Change;
    const UPDATE: fn(Self::Id, Box<Self::Spec>) -> Change;
    const RENAME: fn(Self::Id, Annotations) -> Change;
    const REMOVE: fn(Self::Id) -> Change;

    fn all(snapshot: &Snapshot) -> impl Iterator<Item = &Arc<Self>>;
    /// The object in a list.
    fn without_data(&self) -> Self::Message;
    /// The object in any other answer.
    fn message(&self) -> Self::Message;

    /// Refuses a new version that the cluster itself cannot use.
    fn check_rotation<'a>(_: &'a Snapshot, _: &'a Self::Spec) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async { Ok(()) })
    }
}

impl Served for Secret {
    type Message = v1::Secret;
    type SpecMessage = v1::SecretSpec;

    const OBJECT: fn(Self::Id) -> ObjectId = ObjectId::Secret;
    const FIND: for<'s> fn(&'s Snapshot, &Self::Id) -> Option<&'s Arc<Self>> = Snapshot::secret;
    const CREATE: fn(Self::Id, SecretSpec) -> Change = |id, spec| {
        Change::CreateSecret(Box::new(Self { id, meta: Meta::default(), spec, internal: false }))
    };
    const UPDATE: fn(Self::Id, Box<SecretSpec>) -> Change = Change::UpdateSecret;
    const RENAME: fn(Self::Id, Annotations) -> Change = Change::RenameSecret;
    const REMOVE: fn(Self::Id) -> Change = Change::RemoveSecret;

    fn all(snapshot: &Snapshot) -> impl Iterator<Item = &Arc<Self>> {
        snapshot.secrets().filter(|it| !it.internal)
    }

    fn without_data(&self) -> v1::Secret {
        let SecretSpec { annotations, data: _, templating, driver } = &self.spec;
        let spec = Some(v1::SecretSpec {
            annotations: Some(annotations.into()),
            data: Some((&Sensitive::default()).into()),
            templating: templating.as_ref().map(Into::into),
            driver: driver.as_ref().map(Into::into),
        });
        let id = field::put_id(self.id);
        let meta = Some((&self.meta).into());
        v1::Secret { id, meta, spec, internal: self.internal }
    }

    fn message(&self) -> v1::Secret {
        self.without_data()
    }

    fn check_rotation<'a>(
        snapshot: &'a Snapshot,
        spec: &'a SecretSpec,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(backup::check_rotation(snapshot, spec))
    }
}

impl Served for Config {
    type Message = v1::Config;
    type SpecMessage = v1::ConfigSpec;

    const OBJECT: fn(Self::Id) -> ObjectId = ObjectId::Config;
    const FIND: for<'s> fn(&'s Snapshot, &Self::Id) -> Option<&'s Arc<Self>> = Snapshot::config;
    const CREATE: fn(Self::Id, ConfigSpec) -> Change =
        |id, spec| Change::CreateConfig(Box::new(Self { id, meta: Meta::default(), spec }));
    const UPDATE: fn(Self::Id, Box<ConfigSpec>) -> Change = Change::UpdateConfig;
    const RENAME: fn(Self::Id, Annotations) -> Change = Change::RenameConfig;
    const REMOVE: fn(Self::Id) -> Change = Change::RemoveConfig;

    fn all(snapshot: &Snapshot) -> impl Iterator<Item = &Arc<Self>> {
        snapshot.configs()
    }

    fn without_data(&self) -> v1::Config {
        let ConfigSpec { annotations, data: _, templating } = &self.spec;
        let spec = Some(v1::ConfigSpec {
            annotations: Some(annotations.into()),
            data: Vec::new(),
            templating: templating.as_ref().map(Into::into),
        });
        v1::Config { id: field::put_id(self.id), meta: Some((&self.meta).into()), spec }
    }

    fn message(&self) -> v1::Config {
        self.into()
    }
}

impl Control {
    pub(super) async fn create_payload<P: Served>(
        &self,
        request: RequestId,
        spec: Option<P::SpecMessage>,
    ) -> Result<P::Message, Status> {
        let spec = admitted(field::part(spec, "spec").map_err(invalid)?)?;
        let id: P::Id = request.created();
        let expect = vec![Expect { object: P::OBJECT(id), what: Expected::Absent }];
        self.change(request, expect, P::CREATE(id, spec)).await?;
        self.changed_payload::<P>(id)
    }

    /// A `spec` without data keeps the stored data.
    pub(super) async fn update_payload<P: Served>(
        &self,
        request: RequestId,
        id: P::Id,
        spec_version: u64,
        spec: Option<P::SpecMessage>,
    ) -> Result<P::Message, Status> {
        let mut spec: P::Spec = field::part(spec, "spec").map_err(invalid)?;
        let snapshot = self.view(false).await?.snapshot;
        // A repeated request gets the first answer, even if the object has changed since.
        if !was_applied(&snapshot, request)? {
            let stored = found::<P>(&snapshot, id)?;
            if !spec.has_data() {
                spec.copy_data(stored.spec());
            }
            spec = admitted(spec)?;
        }
        let what = Expected::SpecVersion(spec_version);
        let expect = vec![Expect { object: P::OBJECT(id), what }];
        self.change(request, expect, P::UPDATE(id, Box::new(spec))).await?;
        self.changed_payload::<P>(id)
    }

    /// Points the name at a version with the data of `spec`, and switches all services to that version, in
    /// one write. If no version has the data, creates one with the id of the request.
    pub(super) async fn rotate_payload<P: Served>(
        &self,
        request: RequestId,
        id: P::Id,
        spec: Option<P::SpecMessage>,
    ) -> Result<P::Message, Status> {
        let snapshot = self.view(false).await?.snapshot;
        // A repeated request finds an older version, which has lost the name.
        let present = found::<P>(&snapshot, id)?.spec().annotations();
        let name = present.version_of().unwrap_or(&present.name);
        let mut spec: P::Spec = field::part(spec, "spec").map_err(invalid)?;
        name.clone_into(&mut spec.annotations_mut().name);
        spec.annotations_mut().labels.remove(VERSION_OF_LABEL);
        let spec = admitted(spec)?;
        P::check_rotation(&snapshot, &spec).await?;
        let rotation = rotation(spec.annotations(), &versions::<P>(&snapshot, &spec), P::RENAME);
        let Rotation { next, mut changes } = rotation.ok_or_else(|| not_found::<P>(id))?;
        let version = next.unwrap_or_else(|| request.created());
        if next.is_none() {
            changes.push(P::CREATE(version, spec));
        }
        // `id` may be an older version, for example if two clients rotate at once.
        let existing = P::FIND(&snapshot, &version);
        let is_repeated = existing.is_some_and(|it| it.spec().annotations().name == name);
        changes.extend(use_version(&snapshot, name, P::OBJECT(version), is_repeated));
        if let Ok(after) = snapshot.after(&changes)
            && let Some(refusal) =
                swarm_planner::closed_routes(&snapshot, &after).find_map(|(_, it)| it.err())
        {
            return Err(Status::failed_precondition(refusal.to_string()));
        }
        swarm_planner::check_rotation_writers(&snapshot, &changes)
            .map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        self.change_all(request, Vec::new(), changes).await?;
        self.changed_payload::<P>(version)
    }

    /// Returns warnings.
    pub(super) async fn remove_payload<P: Served>(
        &self,
        request: RequestId,
        id: P::Id,
        removal: Removal,
    ) -> Result<Vec<String>, Status> {
        let check = |snapshot: &Snapshot| {
            let name = &found::<P>(snapshot, id)?.spec().annotations().name;
            let backup = snapshot.cluster().and_then(|cluster| cluster.spec.backup.as_ref());
            let secret = backup.and_then(|backup| snapshot.secret_by_name(&backup.secret));
            if secret.is_some_and(|secret| P::OBJECT(id) == ObjectId::Secret(secret.id)) {
                return Err(Status::failed_precondition(format!(
                    "secret {name} is in use by the cluster's backups: first choose another one with \
                     `swarm update --backup-secret`"
                )));
            }
            Ok(())
        };
        self.remove_unneeded(request, P::OBJECT(id), P::REMOVE(id), removal, check).await
    }

    /// The object after a change.
    fn changed_payload<P: Served>(&self, id: P::Id) -> Result<P::Message, Status> {
        let snapshot = self.core.raft.snapshot();
        P::FIND(&snapshot, &id).map(|it| it.message()).ok_or_else(|| {
            Status::aborted(format!("{} {id} was changed, and removed right after that", P::KIND))
        })
    }
}

impl View {
    pub(super) fn payloads<P: Served>(&self) -> Vec<P::Message> {
        P::all(&self.snapshot).map(|it| it.without_data()).collect()
    }

    pub(super) fn payload<P: Served>(&self, id: P::Id) -> Result<P::Message, Status> {
        found::<P>(&self.snapshot, id).map(P::message)
    }
}

fn admitted<S: Submitted>(mut spec: S) -> Result<S, Status> {
    admit_spec(&mut spec, &mut IdSource::system()).map_err(|it| errors::rejected(&it))?;
    Ok(spec)
}

/// The object, unless it is an internal one of the cluster.
fn found<P: Served>(snapshot: &Snapshot, id: P::Id) -> Result<&P, Status> {
    let payload = P::FIND(snapshot, &id).filter(|it| !it.is_internal());
    payload.map(|it| &**it).ok_or_else(|| not_found::<P>(id))
}

fn not_found<P: Served>(id: P::Id) -> Status {
    Status::not_found(format!("{} {id} not found", P::KIND))
}

/// All objects of the kind, as candidates of a rotation to `wanted`.
fn versions<'s, P: Served>(snapshot: &'s Snapshot, wanted: &P::Spec) -> Vec<Version<'s, P::Id>> {
    let version = |it: &'s Arc<P>| Version {
        id: it.id(),
        annotations: it.spec().annotations(),
        is_wanted: it.spec().has_content_of(wanted),
    };
    P::all(snapshot).map(version).collect()
}

/// The changes that give `version` to all services that use another version of `name`.
/// A repeated rotation skips services in an unfinished update or rollback. Both of their specs would
/// get the version, and no rollback could undo the first rotation.
fn use_version(
    snapshot: &Snapshot,
    name: &str,
    version: ObjectId,
    is_repeated: bool,
) -> Vec<Change> {
    let users = snapshot
        .services()
        .filter(|service| service.needs_version(name, version))
        .filter(|service| !is_repeated || service.previous_in_use().is_none());
    users.map(|service| Change::UseVersion(service.id, version)).collect()
}

#[cfg(test)]
mod tests;
