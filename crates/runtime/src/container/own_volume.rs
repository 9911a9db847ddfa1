//! Turns the anonymous volume of a container into a named one, even while the container runs.

use std::path::Path;
use std::time::Duration;

use containerd_client::services::v1::{Container, UpdateContainerRequest};
use futures::future::BoxFuture;
use prost_types::{Any, FieldMask};
use swarm_storage::volumes::store;
use swarm_types::spec::mount::anonymous_volume;
use tokio::time::timeout;

use super::{EXTENSION_KEY, list};
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime};

const ACTION: &str = "name an anonymous volume";
/// How long a start or a `cp` may keep the container. Callers try again.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);

impl Runtime {
    /// Gives the container's own volume at `target` that `name`, unless another volume has it. Returns whether
    /// the container mounts the volume `name` afterwards. A repeated call completes an interrupted one.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] without the container, and [`Error::TimedOut`] while it is busy.
    pub fn name_own_volume<'a>(
        &'a self,
        id: &'a str,
        target: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let late = |_| Error::TimedOut { call: ACTION, waited: TURN_TIMEOUT };
            let _turn = timeout(TURN_TIMEOUT, self.lives.lock(id)).await.map_err(late)?;
            let record = self.container(id).await?;
            let own = anonymous_volume(id, target);
            let mounted = list::extension(&record).volumes;
            if mounted.iter().all(|it| it.name != own) {
                return Ok(mounted.iter().any(|it| it.name == name));
            }
            let old = own.clone();
            let new = name.to_owned();
            let held = self.storage().hold_volumes([old.clone(), new.clone()].into()).await?;
            let rename =
                move |dir: &Path| store::name_anonymous(dir, &old, &new).map_err(Error::io(ACTION));
            let is_named = self.change(&held, ACTION, rename).await?;
            if is_named {
                self.follow_rename(&record, &own, name).await?;
            }
            Ok(is_named)
        })
    }

    /// Backups find the containers to freeze by their records, and a restart in place mounts what the spec says.
    async fn follow_rename(&self, record: &Container, old: &str, new: &str) -> Result<(), Error> {
        let [from, to] = [old, new].map(|name| store::data(&self.options.volume_dir, name));
        let mut spec = list::spec(record)?;
        for mount in spec.mounts_mut().iter_mut().flatten() {
            if mount.source().as_ref() == Some(&from) {
                mount.set_source(Some(to.clone()));
            }
        }
        self.store_spec(record, &spec).await?;
        let mut extension = list::extension(record);
        for volume in extension.volumes.iter_mut().filter(|it| it.name == old) {
            new.clone_into(&mut volume.name);
        }
        for mount in extension.writable.iter_mut().filter(|it| it.source == from) {
            mount.name = format!("volume {new}");
            mount.source.clone_from(&to);
        }
        let value = serde_json::to_vec(&extension).map_err(|it| Error::io(ACTION)(it.into()))?;
        let extensions =
            [(EXTENSION_KEY.into(), Any { type_url: EXTENSION_KEY.into(), value })].into();
        let request = UpdateContainerRequest {
            container: Some(Container {
                id: record.id.clone(),
                extensions,
                ..Container::default()
            }),
            update_mask: Some(FieldMask { paths: vec!["extensions".into()] }),
        };
        rpc("update container", RPC_TIMEOUT, self.link.containers().update(request)).await.map(drop)
    }
}
