//! Keeps a second database [server](Server) off the data of the first one.
//!
//! A server has its data while it has a [claim](super::claims) and a process. It also keeps the data while it is
//! down, if its owner will start it again. Claims don't outlast a reboot, so that rule reads the records of the
//! containers, in which a label numbers the starts of rival servers.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use containerd_client::services::v1::Container;
use futures::future::join_all;
use swarm_types::database::{CommandLine, Server};
use tokio::time::timeout;

use super::claims::Claim;
use super::spec::without_init;
use super::storage::Storage;
use super::{RecordExtension, STARTED, list};
use crate::{Error, Runtime};

/// Label of a server that has started. Of those on the same data, the last to start has the highest number.
const TURN: &str = "io.swarm.server-turn";
/// How long a start looks for the files of another container. Its own have answered, so files that hang are others.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks what will become of the data of a container that has run.
#[derive(Clone, Copy, Debug)]
pub struct Earlier<'a> {
    /// The id of that container.
    pub container: &'a str,
    /// Where it mounts the data.
    pub target: &'a str,
    /// The id of the container that wants to start on the data.
    pub newcomer: &'a str,
}

/// The answer to [`Earlier`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tenure {
    /// The newcomer belongs to the same service.
    Inherited,
    /// Its owner will start a server there again.
    Kept,
    /// Any server may take the data once the process has ended.
    Released,
}

/// Knows the owners of all containers.
pub trait Owners: Debug + Send + Sync {
    /// Must not block.
    fn tenure(&self, earlier: Earlier<'_>) -> Tenure;
}

/// A server that is about to start.
pub(super) struct Newcomer<'a> {
    id: &'a str,
    server: Server,
    storage: &'a [Storage],
    ports: &'a [u16],
}

/// A server that has run on the newcomer's data.
struct Predecessor {
    turn: u64,
    tenure: Tenure,
    refusal: Error,
}

impl Runtime {
    /// Sets who answers for servers that are down. Until then, only a server with a process keeps its data.
    pub fn set_owners(&self, owners: Arc<dyn Owners>) {
        self.owners.send_replace(Some(owners));
    }

    /// `None` unless the container is a server.
    pub(super) async fn newcomer<'a>(
        &self,
        record: &'a Container,
        extension: &'a RecordExtension,
        storage: &'a [Storage],
    ) -> Result<Option<Newcomer<'a>>, Error> {
        if extension.exposed.is_empty() {
            return Ok(None);
        }
        let server = self.server_of(record).await?;
        Ok(server.map(|server| Newcomer {
            id: &record.id,
            server,
            storage,
            ports: &extension.exposed,
        }))
    }

    /// Fails if a server with a process has the newcomer's data. The caller holds the lock of the claims.
    pub(super) async fn refuse_beside_running(
        &self,
        newcomer: &Newcomer<'_>,
        claims: &BTreeMap<String, Claim>,
    ) -> Result<(), Error> {
        for (other, claim) in claims {
            if newcomer.has_port_of(&claim.exposed)
                && let Some((own, _)) = self.contested(newcomer, other, &claim.storage).await?
                && self.may_write(other).await
            {
                return Err(refusal(other, &claim.name, own));
            }
        }
        Ok(())
    }

    /// The number of the newcomer's turn. Fails if the last server on its data will return.
    pub(super) async fn next_turn(&self, newcomer: &Newcomer<'_>) -> Result<u64, Error> {
        let records = self.container_records().await?;
        let found = join_all(records.iter().map(|record| self.predecessor(newcomer, record))).await;
        let found =
            found.into_iter().filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()?;
        let next = found.iter().map(|it| it.turn + 1).max().unwrap_or(1);
        let claimants = found.into_iter().filter(|it| it.tenure != Tenure::Released);
        // Servers that version 0.9 has started all have turn 0. Each of them may then start first.
        match claimants.max_by_key(|it| (it.turn, it.tenure == Tenure::Inherited)) {
            Some(last) if last.tenure == Tenure::Kept => Err(last.refusal),
            _ => Ok(next),
        }
    }

    /// Records that a server is starting.
    pub(super) async fn take_turn(&self, id: &str, turn: u64) -> Result<(), Error> {
        self.mark(id, TURN, turn.to_string()).await
    }

    /// `None` unless the container has been a server on the newcomer's data.
    async fn predecessor(
        &self,
        newcomer: &Newcomer<'_>,
        record: &Container,
    ) -> Result<Option<Predecessor>, Error> {
        let turn = record.labels.get(TURN).and_then(|it| it.parse().ok());
        if turn.is_none() && !record.labels.contains_key(STARTED) {
            return Ok(None);
        }
        let extension = list::extension(record);
        if !newcomer.has_port_of(&extension.exposed) {
            return Ok(None);
        }
        let lookup = timeout(LOOKUP_TIMEOUT, self.find_storage(extension.writable));
        let Ok(storage) = lookup.await else { return Ok(None) };
        let storage = storage?;
        let Some((own, theirs)) = self.contested(newcomer, &record.id, &storage).await? else {
            return Ok(None);
        };
        let earlier =
            Earlier { container: &record.id, target: &theirs.mount.target, newcomer: newcomer.id };
        let tenure = self.tenure(earlier);
        let refusal = refusal(&record.id, &extension.name, own);
        Ok(Some(Predecessor { turn: turn.unwrap_or(0), tenure, refusal }))
    }

    fn tenure(&self, earlier: Earlier<'_>) -> Tenure {
        if earlier.container == earlier.newcomer {
            return Tenure::Inherited;
        }
        let owners = self.owners.borrow().clone();
        owners.map_or(Tenure::Released, |owners| owners.tenure(earlier))
    }

    /// The same data in the newcomer and in container `other`; `None` unless that is a rival server.
    async fn contested<'s>(
        &self,
        newcomer: &Newcomer<'s>,
        other: &str,
        storage: &'s [Storage],
    ) -> Result<Option<(&'s Storage, &'s Storage)>, Error> {
        let mut pairs = Vec::new();
        for own in newcomer.storage {
            pairs.extend(storage.iter().filter(|it| own.overlaps(it)).map(|theirs| (own, theirs)));
        }
        pairs.retain(|(own, theirs)| !own.mount.is_shared && !theirs.mount.is_shared);
        if pairs.is_empty() {
            return Ok(None);
        }
        let rival = match self.container(other).await {
            Err(Error::NotFound { .. }) => None,
            record => self.server_of(&record?).await?,
        };
        let server = &newcomer.server;
        let Some(rival) = rival.filter(|it| server.is_rival_of(it)) else { return Ok(None) };
        Ok(pairs.into_iter().find(|(own, theirs)| {
            (own.is_identical(theirs) || server.shares_subfolders_with(&rival))
                && server.keeps_data_at(&own.mount.target)
                && rival.keeps_data_at(&theirs.mount.target)
        }))
    }

    async fn server_of(&self, record: &Container) -> Result<Option<Server>, Error> {
        let image = self.image_config_in(record).await?;
        let spec = list::spec(record)?;
        let process = spec.process().clone().unwrap_or_default();
        let command = CommandLine {
            words: without_init(process.args().as_deref().unwrap_or_default()),
            image_entrypoint: &image.entrypoint,
            image_command: &image.cmd,
        };
        let env = process.env().as_deref().unwrap_or_default();
        let mounts = spec.mounts().iter().flatten();
        let writable =
            mounts.filter(|it| it.options().iter().flatten().all(|option| option != "ro"));
        let targets = writable.filter_map(|it| it.destination().to_str());
        Ok(Server::of(&image.metadata(), command, env, targets))
    }
}

impl Newcomer<'_> {
    /// A cheap test that each rival passes.
    fn has_port_of(&self, exposed: &[u16]) -> bool {
        self.ports.iter().any(|port| exposed.contains(port))
    }
}

fn refusal(id: &str, name: &str, storage: &Storage) -> Error {
    let storage = storage.mount.name.clone();
    Error::SecondServer { id: id.to_owned(), container: name.to_owned(), storage }
}
