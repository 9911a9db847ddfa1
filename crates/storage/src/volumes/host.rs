//! What the volumes need from the node that runs containers on them.

use std::collections::HashMap;
use std::fmt::Debug;

use futures::future::BoxFuture;

use super::{Error, Held, Volume};

/// The containers, events and disk reserve of a node. `swarm-runtime` implements it.
pub trait Host: Debug + Send + Sync {
    /// The ids of the containers, running or not, that have each volume. Unused volumes are omitted.
    fn volume_users(&self) -> BoxFuture<'_, Result<HashMap<String, Vec<String>>, Error>>;

    /// Whether the container runs, or has yet to start.
    fn is_live<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<bool, Error>>;

    /// Keeps all containers away from the volume's files. Fails with [`Error::VolumeInUse`] if one may write.
    fn hold_idle<'a>(&'a self, volume: &'a Volume) -> BoxFuture<'a, Result<Idle, Error>>;

    /// Frees some space, so that a removal succeeds on a full disk.
    fn make_room(&self) -> BoxFuture<'_, ()>;

    /// Called once a volume exists.
    fn created(&self, volume: &str);

    /// Called once a volume is gone.
    fn removed(&self, volume: &str);
}

/// While it exists, no container reaches the files of a volume.
pub struct Idle {
    /// The volume's lock.
    pub held: Held,
    /// The host's own locks.
    pub guards: Box<dyn Send>,
}
