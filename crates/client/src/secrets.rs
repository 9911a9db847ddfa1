//! Secrets: create, list, get, update labels, remove.

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::spec::secret::SecretSpec;
use swarm_types::{Secret, SecretId};

use crate::resolve::pick;
use crate::retry::call;
use crate::services::{answer, request_id};
use crate::{Answer, Client, ClientError, Consistency};

impl Client {
    /// Creates a secret.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the spec is invalid or the name is in use.
    pub fn create_secret<'a>(
        &'a self,
        spec: &'a SecretSpec,
    ) -> BoxFuture<'a, Result<Secret, ClientError>> {
        Box::pin(async move {
            let request =
                v1::CreateSecretRequest { request_id: request_id(), spec: Some(spec.into()) };
            let answer = call!(self.control().create_secret(request))?;
            field::part(answer.secret, "secret").map_err(|error| self.unreadable(error))
        })
    }

    /// All secrets by id, without their data.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn secrets(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<Secret>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListSecretsRequest { stale: consistency == Consistency::Stale };
            let listed = call!(self.control().list_secrets(request))?;
            let secrets: Result<Vec<Secret>, _> =
                listed.secrets.into_iter().map(Secret::try_from).collect();
            let value = secrets.map_err(|error| self.unreadable(error))?;
            Ok(answer(value, listed.applied_index, listed.age_ms))
        })
    }

    /// Finds a secret by id, name or unique start of an id. Returns it without its data.
    ///
    /// # Errors
    ///
    /// [`ClientError::NotFound`], [`ClientError::Ambiguous`], and those of [`Self::secrets`].
    pub fn secret<'a>(
        &'a self,
        wanted: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Secret>, ClientError>> {
        Box::pin(async move {
            let all = self.secrets(consistency).await?.value;
            let id = pick(
                "secret",
                wanted,
                &all,
                |it| it.id.as_str(),
                |it| it.spec.annotations.name.as_str(),
            )?
            .id;
            let stale = consistency == Consistency::Stale;
            let request = v1::GetSecretRequest { id: field::put_id(id), stale };
            let found = call!(self.control().get_secret(request))?;
            let value =
                field::part(found.secret, "secret").map_err(|error| self.unreadable(error))?;
            Ok(answer(value, found.applied_index, found.age_ms))
        })
    }

    /// Replaces the labels of a secret, unless they have changed since `secret` was read. The data
    /// cannot change. If `spec` has no data, the stored data is kept.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if `spec` changes more than labels, or if the labels have changed.
    pub fn update_secret<'a>(
        &'a self,
        secret: &'a Secret,
        spec: &'a SecretSpec,
    ) -> BoxFuture<'a, Result<Secret, ClientError>> {
        Box::pin(async move {
            let request = v1::UpdateSecretRequest {
                request_id: request_id(),
                id: field::put_id(secret.id),
                spec_version: secret.meta.spec_version,
                spec: Some(spec.into()),
            };
            let answer = call!(self.control().update_secret(request))?;
            field::part(answer.secret, "secret").map_err(|error| self.unreadable(error))
        })
    }

    /// Removes a secret. Returns warnings.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if a service uses the secret, or if it does not exist.
    pub fn remove_secret(&self, id: SecretId) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request =
                v1::RemoveSecretRequest { request_id: request_id(), id: field::put_id(id) };
            Ok(call!(self.control().remove_secret(request))?.warnings)
        })
    }
}
