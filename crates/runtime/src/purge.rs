//! Deletes a containerd namespace and everything in it, and anonymous volumes. All of it belongs
//! to this node. Named volumes stay.

use std::collections::BTreeSet;
use std::time::Duration;

use containerd_client::services::v1::{
    DeleteNamespaceRequest, ListImagesRequest, ListNamespacesRequest, ListRequest, ListTasksRequest,
};
use swarm_types::defaults::ANONYMOUS_LABEL;
use tokio::time::{Instant, sleep};

use crate::error::Tolerate;
use crate::image::Dropped;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime, Spare, lease};

/// How long containerd may take to see that the namespace is empty.
const EMPTY: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(100);

/// Objects that a purge removed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Purged {
    /// Ids of containers.
    pub containers: Vec<String>,
    /// Names of anonymous volumes.
    pub volumes: Vec<String>,
    /// Names of images; their content went with them.
    pub images: Vec<String>,
    /// The namespace, when there was one.
    pub namespace: Option<String>,
}

impl Runtime {
    /// Removes all containers (running or not), anonymous volumes, images and leases, then the namespace.
    /// Each removed object is added to `purged`, which is therefore accurate even after a failure.
    ///
    /// # Errors
    ///
    /// The first failure; call again.
    pub async fn purge(self, purged: &mut Purged) -> Result<(), Error> {
        self.remove_objects(purged).await?;
        self.ballasts().iter().try_for_each(|ballast| match std::fs::remove_file(&ballast.0) {
            Err(absent) if absent.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(Error::io("remove the ballast file")),
        })
    }

    async fn remove_objects(&self, purged: &mut Purged) -> Result<(), Error> {
        for id in self.everything().await? {
            self.remove(&id).await?;
            purged.containers.push(id);
        }
        let volumes = self.storage().volumes().await?.into_iter();
        for volume in volumes.filter(|it| it.labels.contains_key(ANONYMOUS_LABEL)) {
            self.storage().remove_volume(&volume.name).await?;
            purged.volumes.push(volume.name);
        }
        // Check first: the requests below would create the namespace.
        let request = ListNamespacesRequest::default();
        let found =
            rpc("list namespaces", RPC_TIMEOUT, self.link.namespaces().list(request)).await?;
        if !found.namespaces.iter().any(|it| it.name == self.options.namespace) {
            return Ok(());
        }
        let request = ListImagesRequest::default();
        let images =
            rpc("list images", RPC_TIMEOUT, self.link.images().list(request)).await?.images;
        for image in images {
            if self.drop_name(&image, Spare::Used).await? == Dropped::Gone {
                purged.images.push(image.name);
            }
        }
        // This lease is deleted last. Containerd then deletes everything that nothing refers to.
        let last = lease::take(&self.link, "purge").await?;
        let request = ListRequest::default();
        let leases =
            rpc("list leases", RPC_TIMEOUT, self.link.leases().list(request)).await?.leases;
        for lease in leases.iter().filter(|lease| lease.id != last) {
            lease::release(&self.link, &lease.id).await?;
        }
        lease::release(&self.link, &last).await?;
        self.drop_namespace().await?;
        purged.namespace = Some(self.options.namespace.clone());
        Ok(())
    }

    /// Ids of containers, and of processes whose record is gone.
    async fn everything(&self) -> Result<BTreeSet<String>, Error> {
        let records = self.container_records().await?;
        let request = ListTasksRequest::default();
        let tasks =
            rpc("list tasks", RPC_TIMEOUT * 3, self.link.tasks().list(request)).await?.tasks;
        let ids = records.into_iter().map(|it| it.id);
        Ok(ids.chain(tasks.into_iter().map(|it| it.id)).collect())
    }

    async fn drop_namespace(&self) -> Result<(), Error> {
        let deadline = Instant::now() + EMPTY;
        loop {
            let request = DeleteNamespaceRequest { name: self.options.namespace.clone() };
            let mut namespaces = self.link.namespaces();
            match rpc("delete namespace", RPC_TIMEOUT, namespaces.delete(request)).await.or_absent()
            {
                Ok(_) => return Ok(()),
                // containerd counts collected objects for a moment longer.
                Err(refusal) if refusal.is(tonic::Code::FailedPrecondition) => {
                    if Instant::now() > deadline {
                        return Err(refusal);
                    }
                    sleep(PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }
}

/// Returns the version of the containerd at this socket. Changes nothing there.
///
/// # Errors
///
/// # Errors
///
/// [`Error::Unavailable`] when containerd does not answer.
pub async fn containerd_version(socket: &std::path::Path) -> Result<String, Error> {
    let link = crate::rpc::Link::new(socket, "swarm")?;
    Ok(rpc("version", RPC_TIMEOUT, link.version().version(())).await?.version)
}
