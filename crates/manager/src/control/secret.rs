//! Secrets: create, list, get, update labels, remove. These calls never return the content of a
//! secret.

use swarm_planner::{Version, rotation};
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::spec::VERSION_OF_LABEL;
use swarm_types::spec::secret::SecretSpec;
use swarm_types::validate::validate;
use swarm_types::{
    Change, Expect, Expected, IdSource, Meta, ObjectId, RequestId, Secret, SecretId, Sensitive,
};
use tonic::Status;

use super::versions::{name_of, use_version};
use super::{Control, invalid, object_id};

impl Control {
    pub(super) async fn create_secret(
        &self,
        request: RequestId,
        spec: Option<v1::SecretSpec>,
    ) -> Result<v1::CreateSecretResponse, Status> {
        let spec = accepted(field::part(spec, "spec").map_err(invalid)?)?;
        let id: SecretId = request.created();
        let secret = Secret { id, meta: Meta::default(), spec, internal: false };
        let expect = vec![Expect { object: ObjectId::Secret(id), what: Expected::Absent }];
        self.change(request, expect, Change::CreateSecret(Box::new(secret))).await?;
        Ok(v1::CreateSecretResponse { secret: Some(stored(&self.core.raft.snapshot(), id)?) })
    }

    pub(super) async fn secrets(
        &self,
        request: v1::ListSecretsRequest,
    ) -> Result<v1::ListSecretsResponse, Status> {
        let view = self.view(request.stale).await?;
        Ok(v1::ListSecretsResponse {
            secrets: view
                .snapshot
                .secrets()
                .filter(|it| !it.internal)
                .map(|it| without_data(it))
                .collect(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn secret(
        &self,
        request: v1::GetSecretRequest,
    ) -> Result<v1::GetSecretResponse, Status> {
        let id: SecretId = object_id(&request.id)?;
        let view = self.view(request.stale).await?;
        let secret = found(&view.snapshot, id)?;
        Ok(v1::GetSecretResponse {
            secret: Some(without_data(secret)),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn update_secret(
        &self,
        request: RequestId,
        id: SecretId,
        update: v1::UpdateSecretRequest,
    ) -> Result<v1::UpdateSecretResponse, Status> {
        let mut spec: SecretSpec = field::part(update.spec, "spec").map_err(invalid)?;
        let snapshot = self.view(false).await?.snapshot;
        // A repeated request gets the first answer, even if the secret has changed since.
        if snapshot.request(&request).is_none() {
            let stored = found(&snapshot, id)?;
            if spec.data.expose().is_empty() {
                spec.data.clone_from(&stored.spec.data);
            }
            spec = validate(spec, &mut IdSource::system()).map_err(invalid)?.into_inner();
        }
        let what = Expected::SpecVersion(update.spec_version);
        let expect = vec![Expect { object: ObjectId::Secret(id), what }];
        self.change(request, expect, Change::UpdateSecret(id, Box::new(spec))).await?;
        Ok(v1::UpdateSecretResponse { secret: Some(stored(&self.core.raft.snapshot(), id)?) })
    }

    /// Gives the name of a secret to a version with other data.
    pub(super) async fn rotate_secret(
        &self,
        request: RequestId,
        id: SecretId,
        rotate: v1::RotateSecretRequest,
    ) -> Result<v1::RotateSecretResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        let name = name_of(&found(&snapshot, id)?.spec.annotations);
        let mut spec: SecretSpec = field::part(rotate.spec, "spec").map_err(invalid)?;
        name.clone_into(&mut spec.annotations.name);
        spec.annotations.labels.remove(VERSION_OF_LABEL);
        let spec = validate(spec, &mut IdSource::system()).map_err(invalid)?.into_inner();
        super::backup::check_rotation(&snapshot, &spec).await?;
        let has_data =
            |it: &Secret| it.spec.data == spec.data && it.spec.templating == spec.templating;
        let all = snapshot.secrets().filter(|it| !it.internal).map(|it| Version {
            id: it.id,
            annotations: &it.spec.annotations,
            is_wanted: has_data(it),
        });
        let rotation = rotation(&spec.annotations, &all.collect::<Vec<_>>(), Change::RenameSecret);
        let rotation = rotation.ok_or_else(|| not_found(id))?;
        let create = |id| {
            let secret = Secret { id, meta: Meta::default(), spec, internal: false };
            Change::CreateSecret(Box::new(secret))
        };
        let follow = |id| use_version(&snapshot, name, ObjectId::Secret(id));
        let next = self.rotate(request, rotation, create, follow).await?;
        let secret = Some(stored(&self.core.raft.snapshot(), next)?);
        Ok(v1::RotateSecretResponse { secret })
    }

    pub(super) async fn remove_secret(
        &self,
        request: RequestId,
        id: SecretId,
    ) -> Result<v1::RemoveSecretResponse, Status> {
        let name = |snapshot: &Snapshot| {
            Ok(format!("secret {}", found(snapshot, id)?.spec.annotations.name))
        };
        let removal = (ObjectId::Secret(id), Change::RemoveSecret(id));
        let warnings = self.remove_unneeded(request, removal, name).await?;
        Ok(v1::RemoveSecretResponse { warnings })
    }
}

/// The complete, valid spec to store. Fails if it has unsupported options.
pub(super) fn accepted(spec: SecretSpec) -> Result<SecretSpec, Status> {
    let spec = validate(spec, &mut IdSource::system()).map_err(invalid)?.into_inner();
    match spec.driver {
        Some(_) => Err(Status::unimplemented("not supported yet: Driver")),
        None => Ok(spec),
    }
}

/// The secret, unless it is an internal one of the cluster.
fn found(snapshot: &Snapshot, id: SecretId) -> Result<&Secret, Status> {
    let secret = snapshot.secret(&id).filter(|secret| !secret.internal);
    secret.map(AsRef::as_ref).ok_or_else(|| not_found(id))
}

fn not_found(id: SecretId) -> Status {
    Status::not_found(format!("secret {id} not found"))
}

/// The secret after a change.
fn stored(snapshot: &Snapshot, id: SecretId) -> Result<v1::Secret, Status> {
    let secret = snapshot.secret(&id).ok_or_else(|| {
        Status::aborted(format!("secret {id} was changed, and removed right after that"))
    })?;
    Ok(without_data(secret))
}

fn without_data(it: &Secret) -> v1::Secret {
    let SecretSpec { annotations, data: _, templating, driver } = &it.spec;
    let spec = v1::SecretSpec {
        annotations: Some(annotations.into()),
        data: Some((&Sensitive::default()).into()),
        templating: templating.as_ref().map(Into::into),
        driver: driver.as_ref().map(Into::into),
    };
    v1::Secret {
        id: field::put_id(it.id),
        meta: Some((&it.meta).into()),
        spec: Some(spec),
        internal: it.internal,
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::Annotations;
    use tonic::Code;

    use super::*;
    use crate::access::Access;
    use crate::testing::World;

    fn spec(name: &str, data: &[u8]) -> v1::SecretSpec {
        let annotations = Annotations { name: name.to_owned(), ..Annotations::default() };
        let data = Sensitive::new(data.to_vec());
        (&SecretSpec { annotations, data, ..SecretSpec::default() }).into()
    }

    fn data(secret: Option<v1::Secret>) -> Vec<u8> {
        secret.unwrap().spec.unwrap().data.unwrap().value.clone()
    }

    #[tokio::test]
    async fn secret_is_stored_and_never_returned() {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let request = world.request();
        let create = || control.create_secret(request, Some(spec("key", b"canary")));

        let created = create().await.unwrap();
        assert_eq!(created, create().await.unwrap(), "a retry gets the same answer");

        let id: SecretId = request.created();
        let stored = world.core.raft.snapshot().secret(&id).unwrap().clone();
        assert_eq!(stored.spec.data.expose(), b"canary");
        let get = v1::GetSecretRequest { id: field::put_id(id), stale: true };
        let list = v1::ListSecretsRequest { stale: true };
        let listed = control.secrets(list).await.unwrap().secrets.pop();
        for returned in [created.secret, control.secret(get).await.unwrap().secret, listed] {
            assert_eq!(data(returned), b"");
        }
    }

    #[tokio::test]
    async fn a_name_passes_to_the_version_with_the_data() {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let [one, two] = [world.request(), world.request()];
        control.create_secret(one, Some(spec("key", b"one"))).await.unwrap();
        let first: SecretId = one.created();
        let rotate = async |request, data: &[u8]| {
            let spec = Some(spec("other", data));
            let rotate = v1::RotateSecretRequest { spec, ..Default::default() };
            let rotated = control.rotate_secret(request, first, rotate).await.unwrap();
            rotated.secret.map(|it| field::id::<SecretId>(&it.id, "id").unwrap())
        };

        assert_eq!(rotate(two, b"two").await, Some(two.created()));
        assert_eq!(rotate(two, b"two").await, Some(two.created()), "repeated");
        assert_eq!(rotate(world.request(), b"one").await, Some(first));
        let snapshot = world.core.raft.snapshot();
        let named = |name| snapshot.secret_by_name(name).map(|it| it.id);
        assert_eq!([named("key"), named("key.v2")], [Some(first), Some(two.created())]);
    }

    #[tokio::test]
    async fn only_labels_of_a_secret_change() {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let request = world.request();
        control.create_secret(request, Some(spec("key", b"canary"))).await.unwrap();
        let id: SecretId = request.created();
        let update = |data: &[u8]| {
            let mut spec = spec("key", data);
            let labels = &mut spec.annotations.as_mut().unwrap().labels;
            labels.insert("stage".to_owned(), "test".to_owned());
            let stored = world.core.raft.snapshot().secret(&id).unwrap().meta.spec_version;
            v1::UpdateSecretRequest {
                spec_version: stored,
                spec: Some(spec),
                ..v1::UpdateSecretRequest::default()
            }
        };

        let refused = control.update_secret(IdSource::system().draw(), id, update(b"other")).await;
        control.update_secret(IdSource::system().draw(), id, update(b"")).await.unwrap();

        let refused = refused.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains("only updates to labels"), "{refused}");
        let stored = world.core.raft.snapshot().secret(&id).unwrap().clone();
        assert_eq!(stored.spec.data.expose(), b"canary");
        assert_eq!(stored.spec.annotations.labels["stage"], "test");
    }

    fn update(world: &World, id: SecretId) -> v1::UpdateSecretRequest {
        let stored = world.core.raft.snapshot().secret(&id).unwrap().meta.spec_version;
        let spec = Some(spec("key", b""));
        v1::UpdateSecretRequest { spec_version: stored, spec, ..Default::default() }
    }

    #[tokio::test]
    async fn retried_update_of_removed_secret_reports_already_applied() {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let (request, change) = (world.request(), world.request());
        control.create_secret(request, Some(spec("key", b"canary"))).await.unwrap();
        let id: SecretId = request.created();
        let asked = update(&world, id);
        control.update_secret(change, id, asked.clone()).await.unwrap();
        control.remove_secret(world.request(), id).await.unwrap();

        let again = control.update_secret(change, id, asked.clone()).await.unwrap_err();
        let other = control.update_secret(world.request(), id, asked).await.unwrap_err();

        assert_eq!((again.code(), other.code()), (Code::Aborted, Code::NotFound), "{again}");
    }

    #[tokio::test]
    async fn secrets_of_the_cluster_itself_are_not_found() {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let id: SecretId = world.ids.draw();
        let spec = field::part(Some(spec("key", b"canary")), "spec").unwrap();
        let secret = Secret { id, meta: Meta::default(), spec, internal: true };
        world.change(Change::CreateSecret(Box::new(secret))).await;
        let get = v1::GetSecretRequest { id: field::put_id(id), stale: true };
        let asked = update(&world, id);

        let refused = [
            control.secret(get).await.map(drop),
            control.update_secret(world.request(), id, asked).await.map(drop),
            control.remove_secret(world.request(), id).await.map(drop),
        ];

        assert!(refused.iter().all(|it| it.as_ref().unwrap_err().code() == Code::NotFound));
        assert!(world.core.raft.snapshot().secret(&id).is_some());
    }
}
