//! Starts a container again, and pauses it.

use containerd_client::services::v1::{
    Container, PauseTaskRequest, ResumeTaskRequest, UpdateContainerRequest,
};
use futures::future::BoxFuture;

use super::{ENDED, SHUTDOWN, STARTED, Status, list};
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime};

impl Runtime {
    /// Whether containerd has a process of the container, running or ended. It has none after a reboot.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] and the like.
    pub fn knows_process<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move { Ok(self.process(id).await?.is_some()) })
    }

    /// Allows a stopped or lost container to start again, keeping its files and its log. Does nothing for a
    /// container that is running or never ran.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such container. [`Error::BadConfig`] when one of its CDI
    /// devices is gone.
    pub fn allow_start<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let _turn = self.lives.lock(id).await;
            let record = self.container(id).await?;
            let task = self.process(id).await?;
            match list::status(task.as_ref(), &record) {
                Status::Stopped(_) | Status::Lost => {}
                Status::Created | Status::Running { .. } | Status::Paused { .. } => return Ok(()),
            }
            let mut spec = list::spec(&record)?;
            if crate::cdi::renew_devices(&mut spec, &self.options.cdi_dirs)? {
                self.store_spec(&record, &spec).await?;
            }
            self.delete_task(id).await?;
            // containerd removes labels that are empty.
            let labels = [STARTED, ENDED, SHUTDOWN].map(|label| (label.to_owned(), String::new()));
            let paths = labels.iter().map(|(label, _)| format!("labels.{label}")).collect();
            let container =
                Container { id: id.into(), labels: labels.into(), ..Container::default() };
            let request = UpdateContainerRequest {
                container: Some(container),
                update_mask: Some(prost_types::FieldMask { paths }),
            };
            rpc("mark container", RPC_TIMEOUT, self.link.containers().update(request))
                .await
                .map(drop)
        })
    }

    /// Freezes the processes of a container.
    ///
    /// # Errors
    ///
    /// [`Error::Containerd`] when it does not run.
    pub fn pause<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // Otherwise the thaw after a copy would end this pause.
            let _thawed = self.await_thaw(id).await?;
            let request = PauseTaskRequest { container_id: id.into() };
            rpc("pause", RPC_TIMEOUT, self.link.tasks().pause(request)).await.map(drop)
        })
    }

    /// Resumes paused processes.
    ///
    /// # Errors
    ///
    /// [`Error::Containerd`] when they are not paused.
    pub fn resume<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // A copy relies on a paused container staying frozen.
            let _thawed = self.await_thaw(id).await?;
            let request = ResumeTaskRequest { container_id: id.into() };
            rpc("resume", RPC_TIMEOUT, self.link.tasks().resume(request)).await.map(drop)
        })
    }
}
