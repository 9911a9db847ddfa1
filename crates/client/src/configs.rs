//! Configs: create, list, get, update labels, remove.

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::spec::secret::ConfigSpec;
use swarm_types::{Config, ConfigId};

use crate::resolve::pick;
use crate::retry::call;
use crate::services::{answer, request_id};
use crate::{Answer, Client, ClientError, Consistency};

impl Client {
    /// Creates a config.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the spec is invalid or the name is in use.
    pub fn create_config<'a>(
        &'a self,
        spec: &'a ConfigSpec,
    ) -> BoxFuture<'a, Result<Config, ClientError>> {
        Box::pin(async move {
            let request =
                v1::CreateConfigRequest { request_id: request_id(), spec: Some(spec.into()) };
            let answer = call!(self.control().create_config(request))?;
            field::part(answer.config, "config").map_err(|error| self.unreadable(error))
        })
    }

    /// All configs by id, without their data.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn configs(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<Config>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListConfigsRequest { stale: consistency == Consistency::Stale };
            let listed = call!(self.control().list_configs(request))?;
            let configs: Result<Vec<Config>, _> =
                listed.configs.into_iter().map(Config::try_from).collect();
            let value = configs.map_err(|error| self.unreadable(error))?;
            Ok(answer(value, listed.applied_index, listed.age_ms))
        })
    }

    /// Finds a config by id, name or unique start of an id. Returns it with its data.
    ///
    /// # Errors
    ///
    /// [`ClientError::NotFound`], [`ClientError::Ambiguous`], and those of [`Self::configs`].
    pub fn config<'a>(
        &'a self,
        wanted: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Config>, ClientError>> {
        Box::pin(async move {
            let all = self.configs(consistency).await?.value;
            let id = pick(
                "config",
                wanted,
                &all,
                |it| it.id.as_str(),
                |it| it.spec.annotations.name.as_str(),
            )?
            .id;
            let stale = consistency == Consistency::Stale;
            let request = v1::GetConfigRequest { id: field::put_id(id), stale };
            let found = call!(self.control().get_config(request))?;
            let value =
                field::part(found.config, "config").map_err(|error| self.unreadable(error))?;
            Ok(answer(value, found.applied_index, found.age_ms))
        })
    }

    /// Replaces the labels of a config, unless they have changed since `config` was read. The data
    /// cannot change. If `spec` has no data, the stored data is kept.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if `spec` changes more than labels, or if the labels have changed.
    pub fn update_config<'a>(
        &'a self,
        config: &'a Config,
        spec: &'a ConfigSpec,
    ) -> BoxFuture<'a, Result<Config, ClientError>> {
        Box::pin(async move {
            let request = v1::UpdateConfigRequest {
                request_id: request_id(),
                id: field::put_id(config.id),
                spec_version: config.meta.spec_version,
                spec: Some(spec.into()),
            };
            let answer = call!(self.control().update_config(request))?;
            field::part(answer.config, "config").map_err(|error| self.unreadable(error))
        })
    }

    /// Removes a config. Returns warnings.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if a service uses the config, or if it does not exist.
    pub fn remove_config(&self, id: ConfigId) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request =
                v1::RemoveConfigRequest { request_id: request_id(), id: field::put_id(id) };
            Ok(call!(self.control().remove_config(request))?.warnings)
        })
    }
}
