//! Gives a container [sockets of its own](crate::sockets) in place of those of the node's APIs.

use std::io;
use std::path::Path;

use super::ContainerConfig;
use crate::sockets::{Binding, Owner, Protocol, Sockets, file};
use crate::{Error, Options, Runtime};

/// The socket that a container gets for a bind mount of `source`; `None` for any other file.
pub(super) fn binding(
    config: &ContainerConfig,
    source: &Path,
    options: &Options,
) -> Option<Binding> {
    let sockets = options.sockets.as_ref()?;
    let protocol = protocol(source, options)?;
    let owner = Owner::Container { name: config.name.clone(), access: config.api_access.clone() };
    Some(Binding { path: sockets.path(&config.id, protocol), protocol, owner })
}

fn protocol(source: &Path, options: &Options) -> Option<Protocol> {
    options.api_sources.get(source).copied().or_else(|| {
        // A link to a socket counts too. Other names are not looked up: an NFS server could hang.
        let linked = file(Some(source).filter(|it| it.extension() == Some("sock".as_ref()))?)?;
        let found = options.api_sources.iter().find(|(path, _)| file(path) == Some(linked));
        found.map(|(_, protocol)| *protocol)
    })
}

impl Runtime {
    /// Opens the sockets of a container before each start, because a reboot removes them.
    pub(super) async fn open_sockets(&self, bindings: Vec<Binding>) -> Result<(), Error> {
        if bindings.is_empty() {
            return Ok(());
        }
        let open = move |sockets: &Sockets| bindings.iter().try_for_each(|it| sockets.open(it));
        self.with_sockets(open).await.map_err(Error::io("open the API's socket for a container"))
    }

    pub(super) async fn close_sockets(&self, id: &str) -> Result<(), Error> {
        let id = id.to_owned();
        let closed = self.with_sockets(move |sockets| sockets.close(&id)).await;
        closed.map_err(Error::io("remove the API's socket of a container"))
    }

    async fn with_sockets(
        &self,
        work: impl FnOnce(&Sockets) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let Some(sockets) = self.options.sockets.clone() else { return Ok(()) };
        tokio::task::spawn_blocking(move || work(&sockets)).await?
    }
}
