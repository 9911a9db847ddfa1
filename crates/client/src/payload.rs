//! Secrets and configs: the calls of the control API, lookup by name, and rotation.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::secret::PayloadSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Config, Payload, Secret, Service};

use crate::resolve::pick;
use crate::retry::{call, read};
use crate::services::{answer, request_id};
use crate::{Answer, Client, ClientError, Consistency};

type Call<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

/// The effect of a secret or config rotation on one service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RotationEffect {
    /// Its spec got the version.
    Updated,
    /// Its spec got the version during a paused update, so its running tasks do not.
    Deferred,
    /// Its spec already had the version. Its tasks may still have another.
    Unchanged,
    /// Its spec has lost the version again, by a rollback or a later change.
    Undone,
}

/// The calls for a secret or config. No answer has the data of a secret.
pub trait PayloadApi: Payload {
    /// Creates one. Refused if the spec is invalid or the name is in use.
    fn create<'a>(client: &'a Client, spec: &'a Self::Spec) -> Call<'a, Self>;
    /// All of this kind by id, without their data.
    fn list(client: &Client, consistency: Consistency) -> Call<'_, Answer<Vec<Self>>>;
    /// Gets the secret or config by its id. [`Client::payload`] also accepts names.
    fn get(client: &Client, id: Self::Id, consistency: Consistency) -> Call<'_, Answer<Self>>;
    /// Replaces the labels. A `spec` without data keeps the stored data. Refused if `spec` changes
    /// more than labels, or if the stored spec is no longer at `spec_version`.
    fn update<'a>(
        client: &'a Client,
        id: Self::Id,
        spec_version: u64,
        spec: &'a Self::Spec,
    ) -> Call<'a, Self>;
    /// Rotates, and gives the new version to all services in the same write. Returns that version.
    fn rotate<'a>(client: &'a Client, id: Self::Id, spec: &'a Self::Spec) -> Call<'a, Self>;
    /// Removes one, and returns warnings. Refused if a service uses it, or if it does not exist.
    fn remove(client: &Client, id: Self::Id) -> Call<'_, Vec<String>>;
    /// Like [`Self::remove`], but also refused if the previous spec of a service needs the object.
    fn prune(client: &Client, id: Self::Id) -> Call<'_, ()>;
    /// Name and id of each reference of a container to this kind.
    fn references(container: &ContainerSpec) -> Vec<(&str, Self::Id)>;
}

/// Both kinds have their own messages, with the same fields.
macro_rules! payload_api {
    (
        $kind:ident $one:ident $all:ident:
        $create:ident($Create:ident), $list:ident($List:ident), $get:ident($Get:ident),
        $update:ident($Update:ident), $rotate:ident($Rotate:ident), $remove:ident($Remove:ident),
    ) => {
        impl PayloadApi for $kind {
            fn create<'a>(client: &'a Client, spec: &'a Self::Spec) -> Call<'a, Self> {
                Box::pin(async move {
                    let request = v1::$Create { request_id: request_id(), spec: Some(spec.into()) };
                    let created = call!(client.control().$create(request))?.$one;
                    field::part(created, Self::KIND).map_err(|error| client.unreadable(error))
                })
            }

            fn list(client: &Client, consistency: Consistency) -> Call<'_, Answer<Vec<Self>>> {
                Box::pin(async move {
                    let request = v1::$List { stale: consistency == Consistency::Stale };
                    let listed = read!(client.control().$list(request))?;
                    let all: Result<Vec<Self>, _> =
                        listed.$all.into_iter().map(Self::try_from).collect();
                    let all = all.map_err(|error| client.unreadable(error))?;
                    Ok(answer(all, listed.applied_index, listed.age_ms))
                })
            }

            fn get(
                client: &Client,
                id: Self::Id,
                consistency: Consistency,
            ) -> Call<'_, Answer<Self>> {
                Box::pin(async move {
                    let stale = consistency == Consistency::Stale;
                    let request = v1::$Get { id: field::put_id(id), stale };
                    let found = read!(client.control().$get(request))?;
                    let value = field::part(found.$one, Self::KIND);
                    let value = value.map_err(|error| client.unreadable(error))?;
                    Ok(answer(value, found.applied_index, found.age_ms))
                })
            }

            fn update<'a>(
                client: &'a Client,
                id: Self::Id,
                spec_version: u64,
                spec: &'a Self::Spec,
            ) -> Call<'a, Self> {
                Box::pin(async move {
                    let id = field::put_id(id);
                    let spec = Some(spec.into());
                    let request = v1::$Update { request_id: request_id(), id, spec_version, spec };
                    let updated = call!(client.control().$update(request))?.$one;
                    field::part(updated, Self::KIND).map_err(|error| client.unreadable(error))
                })
            }

            fn rotate<'a>(
                client: &'a Client,
                id: Self::Id,
                spec: &'a Self::Spec,
            ) -> Call<'a, Self> {
                Box::pin(async move {
                    let id = field::put_id(id);
                    let spec = Some(spec.into());
                    let request = v1::$Rotate { request_id: request_id(), id, spec };
                    let rotated = call!(client.control().$rotate(request))?;
                    field::part(rotated.$one, Self::KIND).map_err(|error| client.unreadable(error))
                })
            }

            fn remove(client: &Client, id: Self::Id) -> Call<'_, Vec<String>> {
                Box::pin(async move {
                    let request_id = request_id();
                    let id = field::put_id(id);
                    let request = v1::$Remove { request_id, id, prune: false };
                    Ok(call!(client.control().$remove(request))?.warnings)
                })
            }

            fn prune(client: &Client, id: Self::Id) -> Call<'_, ()> {
                Box::pin(async move {
                    let request_id = request_id();
                    let id = field::put_id(id);
                    let request = v1::$Remove { request_id, id, prune: true };
                    call!(client.control().$remove(request)).map(drop)
                })
            }

            fn references(container: &ContainerSpec) -> Vec<(&str, Self::Id)> {
                container.$all.iter().map(|it| (it.name.as_str(), it.id)).collect()
            }
        }
    };
}

payload_api! {
    Secret secret secrets:
    create_secret(CreateSecretRequest), list_secrets(ListSecretsRequest),
    get_secret(GetSecretRequest), update_secret(UpdateSecretRequest),
    rotate_secret(RotateSecretRequest), remove_secret(RemoveSecretRequest),
}

payload_api! {
    Config config configs:
    create_config(CreateConfigRequest), list_configs(ListConfigsRequest),
    get_config(GetConfigRequest), update_config(UpdateConfigRequest),
    rotate_config(RotateConfigRequest), remove_config(RemoveConfigRequest),
}

impl Client {
    /// Finds a secret or config by id, name or unique start of an id. Only a config has its data.
    ///
    /// # Errors
    ///
    /// [`ClientError::NotFound`], [`ClientError::Ambiguous`]; [`ClientError::Refused`] without a leader.
    pub fn payload<'a, P: PayloadApi>(&'a self, wanted: &'a str) -> Call<'a, P> {
        Box::pin(async move {
            let all = P::list(self, Consistency::Linearizable).await?.value;
            let all: Vec<_> = all.into_iter().map(|it| (it.id().to_string(), it)).collect();
            let (_, found) = pick(
                P::KIND,
                wanted,
                &all,
                |(id, _)| id.as_str(),
                |(_, it)| it.spec().annotations().name.as_str(),
            )?;
            Ok(P::get(self, found.id(), Consistency::Linearizable).await?.value)
        })
    }

    /// Rotates a secret or config, and updates all services that use it. Returns these services, also
    /// if the data is the same. The rotation starts no job, and a paused update stays paused.
    ///
    /// # Errors
    ///
    /// The first failed step. Repeat the call to finish the rotation.
    pub fn roll_out<'a, P: PayloadApi>(
        &'a self,
        present: &'a P,
        spec: &'a P::Spec,
    ) -> Call<'a, Vec<(Service, RotationEffect)>> {
        Box::pin(async move {
            let annotations = present.spec().annotations();
            let name = annotations.version_of().unwrap_or(&annotations.name);
            let before = self.services_using::<P>(name).await?;
            let wanted = P::rotate(self, present.id(), spec).await?.id();
            let after = self.services_using::<P>(name).await?;
            self.remove_old_versions::<P>(name).await?;
            let with_effect = |(new, service): (P::Id, Service)| {
                let effect = match before.iter().find(|(_, it)| it.id == service.id) {
                    _ if new != wanted => RotationEffect::Undone,
                    Some((old, _)) if *old == wanted => RotationEffect::Unchanged,
                    Some((_, it)) if it.is_paused() && service.is_paused() => {
                        RotationEffect::Deferred
                    }
                    _ => RotationEffect::Updated,
                };
                (service, effect)
            };
            Ok(after.into_iter().map(with_effect).collect())
        })
    }

    /// Removes the unused older versions of `name`. A version stays while a task, a service's spec or a
    /// rollback target refers to it.
    ///
    /// # Errors
    ///
    /// The first call that failed.
    pub fn remove_old_versions<'a, P: PayloadApi>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let mut old = P::list(self, Consistency::Linearizable).await?.value;
            old.retain(|it| it.spec().annotations().version_of() == Some(name));
            for version in old {
                match P::prune(self, version.id()).await {
                    Err(error) if !error.is_missing() && !error.is_in_the_way() => {
                        return Err(error);
                    }
                    _ => {}
                }
            }
            Ok(())
        })
    }

    /// The services that use the secret or config `name`, each with its version.
    async fn services_using<P: PayloadApi>(
        &self,
        name: &str,
    ) -> Result<Vec<(P::Id, Service)>, ClientError> {
        let rows = self.services(Consistency::Linearizable).await?.value.into_iter();
        let version = |service: Service| {
            let id = *references::<P>(&service.spec).get(name)?;
            Some((id, service))
        };
        Ok(rows.filter_map(|row| version(row.service)).collect())
    }
}

/// The ids of the secrets, or of the configs, that a service uses, by name.
fn references<P: PayloadApi>(spec: &ServiceSpec) -> BTreeMap<&str, P::Id> {
    spec.task.container().into_iter().flat_map(P::references).collect()
}
