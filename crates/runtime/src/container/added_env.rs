//! Environment variables that are known only when a container starts.

use containerd_client::services::v1::{Container, UpdateContainerRequest};
use futures::future::BoxFuture;
use prost_types::{Any, FieldMask};

use super::list;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime};

/// Annotation with the number of added variables. They come last in the environment.
const ADDED: &str = "io.swarm.added-env";

impl Runtime {
    /// Adds `KEY=VALUE` pairs to the environment of later processes of a container, in place of those
    /// of the last call. The container's own variables keep their values.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such container.
    pub fn set_added_env<'a>(
        &'a self,
        id: &'a str,
        pairs: Vec<String>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let _turn = self.lives.lock(id).await;
            let mut record = self.container(id).await?;
            let mut spec = list::spec(&record)?;
            let annotations = spec.annotations().as_ref();
            let before = annotations.and_then(|all| all.get(ADDED)?.parse().ok()).unwrap_or(0);
            let Some(process) = spec.process_mut() else { return Ok(()) };
            let added = replace(process.env_mut().get_or_insert_default(), before, pairs);
            spec.annotations_mut().get_or_insert_default().insert(ADDED.into(), added.to_string());
            let value = serde_json::to_vec(&spec)
                .map_err(|why| Error::BadConfig { field: "env", why: why.to_string() })?;
            let spec = record.spec.take().map(|known| Any { value, ..known });
            let request = UpdateContainerRequest {
                container: Some(Container { id: id.into(), spec, ..Container::default() }),
                update_mask: Some(FieldMask { paths: vec!["spec".into()] }),
            };
            rpc("update container", RPC_TIMEOUT, self.link.containers().update(request))
                .await
                .map(drop)
        })
    }
}

/// Replaces the last `before` entries by the pairs whose keys are new. Returns their number.
fn replace(env: &mut Vec<String>, before: usize, pairs: Vec<String>) -> usize {
    let own = env.len().saturating_sub(before);
    env.truncate(own);
    for pair in pairs {
        if env.iter().all(|known| known.split('=').next() != pair.split('=').next()) {
            env.push(pair);
        }
    }
    env.len() - own
}
