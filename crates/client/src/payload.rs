//! Versions of secrets and configs, which are handled alike.

use std::collections::BTreeMap;
use std::future::Future;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::spec::Annotations;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Config, ConfigId, FreshId, Secret, SecretId, Service};

use crate::retry::call;
use crate::services::request_id;
use crate::{Client, ClientError, Consistency};

/// A secret or config.
pub(crate) trait Payload: Sized + Send {
    type Id: Copy + PartialEq + FreshId + Send;
    type Spec: Sync;

    fn id(&self) -> Self::Id;
    fn annotations(&self) -> &Annotations;
    fn all(client: &Client) -> impl Future<Output = Result<Vec<Self>, ClientError>> + Send;
    /// Rotates, and gives the new version to all services in the same write.
    fn roll_out(
        &self,
        client: &Client,
        spec: &Self::Spec,
    ) -> impl Future<Output = Result<(), ClientError>> + Send;
    fn remove(&self, client: &Client) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Name and id of each reference of a container.
    fn references(container: &mut ContainerSpec) -> Vec<(&str, &mut Self::Id)>;
}

macro_rules! payload {
    ($kind:ident $id:ident $spec:ident $request:ident $all:ident $rotate:ident $remove:ident) => {
        impl Payload for $kind {
            type Id = $id;
            type Spec = $spec;

            fn id(&self) -> $id {
                self.id
            }
            fn annotations(&self) -> &Annotations {
                &self.spec.annotations
            }
            async fn all(client: &Client) -> Result<Vec<Self>, ClientError> {
                Ok(client.$all(Consistency::Linearizable).await?.value)
            }
            async fn roll_out(&self, client: &Client, spec: &$spec) -> Result<(), ClientError> {
                let request = v1::$request {
                    request_id: request_id(),
                    id: field::put_id(self.id),
                    spec: Some(spec.into()),
                };
                call!(client.control().$rotate(request)).map(drop)
            }
            async fn remove(&self, client: &Client) -> Result<(), ClientError> {
                client.$remove(self.id).await.map(drop)
            }
            fn references(container: &mut ContainerSpec) -> Vec<(&str, &mut $id)> {
                let all = container.$all.iter_mut();
                all.map(|reference| (reference.name.as_str(), &mut reference.id)).collect()
            }
        }
    };
}

payload! { Secret SecretId SecretSpec RotateSecretRequest secrets rotate_secret remove_secret }
payload! { Config ConfigId ConfigSpec RotateConfigRequest configs rotate_config remove_config }

impl Client {
    /// Rotates a secret, and updates all services that use it. Returns these services. The rotation
    /// starts no job, and a paused update stays paused.
    ///
    /// # Errors
    ///
    /// The first step that failed. The same call completes the others.
    pub fn roll_out_secret<'a>(
        &'a self,
        secret: &'a Secret,
        spec: &'a SecretSpec,
    ) -> BoxFuture<'a, Result<Vec<Service>, ClientError>> {
        Box::pin(async move { self.roll_out(secret, spec).await })
    }

    /// As [`Self::roll_out_secret`], for a config.
    ///
    /// # Errors
    ///
    /// As there.
    pub fn roll_out_config<'a>(
        &'a self,
        config: &'a Config,
        spec: &'a ConfigSpec,
    ) -> BoxFuture<'a, Result<Vec<Service>, ClientError>> {
        Box::pin(async move { self.roll_out(config, spec).await })
    }

    /// Removes the older versions of the secret `name` that no service uses or can be rolled back to.
    ///
    /// # Errors
    ///
    /// The first call that failed.
    pub fn remove_old_secrets<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.remove_old_versions::<Secret>(|it| it.version_of() == Some(name)).await
        })
    }

    /// As [`Self::remove_old_secrets`], for configs.
    ///
    /// # Errors
    ///
    /// As there.
    pub fn remove_old_configs<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.remove_old_versions::<Config>(|it| it.version_of() == Some(name)).await
        })
    }

    async fn roll_out<T: Payload>(
        &self,
        present: &T,
        spec: &T::Spec,
    ) -> Result<Vec<Service>, ClientError> {
        let annotations = present.annotations();
        let name = annotations.version_of().unwrap_or(&annotations.name);
        let before = self.users::<T>(name).await?;
        present.roll_out(self, spec).await?;
        let mut after = self.users::<T>(name).await?;
        after.retain(|(new, service)| {
            before.iter().any(|(old, it)| it.id == service.id && old != new)
        });
        let updated = after.into_iter().map(|(_, service)| service).collect();
        self.remove_old_versions::<T>(|it| it.version_of() == Some(name)).await?;
        Ok(updated)
    }

    /// The services that use the secret or config `name`, each with its version.
    async fn users<T: Payload>(&self, name: &str) -> Result<Vec<(T::Id, Service)>, ClientError> {
        let rows = self.services(Consistency::Linearizable).await?.value.into_iter();
        let version = |service: Service| Some((*ids::<T>(&service.spec).get(name)?, service));
        Ok(rows.filter_map(|row| version(row.service)).collect())
    }

    /// Removes the older versions that no service has in its spec, or in the spec that it can be rolled back
    /// to. Those that a task still uses stay until the next call.
    ///
    /// `is_meant` limits this to the caller's own objects: the rollback of another stack may need the others.
    async fn remove_old_versions<T: Payload>(
        &self,
        is_meant: impl Fn(&Annotations) -> bool + Send,
    ) -> Result<(), ClientError> {
        let mut old = T::all(self).await?;
        old.retain(|it| it.annotations().version_of().is_some() && is_meant(it.annotations()));
        if old.is_empty() {
            return Ok(());
        }
        let services = self.services(Consistency::Linearizable).await?.value;
        for row in services {
            let previous = row.service.previous.map(|previous| previous.spec);
            for spec in [row.service.spec].iter().chain(&previous) {
                let used = ids::<T>(spec);
                old.retain(|it| used.values().all(|id| *id != it.id()));
            }
        }
        for version in old {
            match version.remove(self).await {
                Err(error) if !error.is_missing() && !error.is_in_the_way() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Names and ids of the secrets, or of the configs, that a service uses.
fn references<T: Payload>(spec: &mut ServiceSpec) -> Vec<(&str, &mut T::Id)> {
    match &mut spec.task.runtime {
        TaskRuntime::Container(container) => T::references(container),
        _ => Vec::new(),
    }
}

/// The ids of the secrets, or of the configs, that a service uses, by name.
fn ids<T: Payload>(spec: &ServiceSpec) -> BTreeMap<String, T::Id> {
    let mut spec = spec.clone();
    references::<T>(&mut spec).into_iter().map(|(name, id)| (name.to_owned(), *id)).collect()
}
