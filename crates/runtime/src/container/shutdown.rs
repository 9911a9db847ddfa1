//! Records that a shutdown of the host ends a container. The exit code does not show that.

use futures::future::BoxFuture;

use super::SHUTDOWN;
use crate::{Error, Runtime};

impl Runtime {
    /// Marks a running container before the shutdown sends its stop signal. The mark survives the reboot.
    ///
    /// # Errors
    ///
    /// containerd does not answer, or cannot write the record.
    pub fn mark_shutdown<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.mark(id, SHUTDOWN, "1".into()))
    }

    /// Whether the container was [marked](Self::mark_shutdown) since its last start.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such container.
    pub fn was_shut_down<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            Ok(self.container(id).await?.labels.get(SHUTDOWN).is_some_and(|it| !it.is_empty()))
        })
    }
}
