//! The one cluster that may write below an address.
//!
//! The repository `ADDRESS/owner` has an empty snapshot for each claim. The claim with the highest
//! generation wins, so no clock decides. One record covers all volumes, also those without a backup.

use swarm_types::Sensitive;
use swarm_types::object::volume_job::BackupRepository;

use super::environment::Environment;
use super::jobs::{BACKUP, CLUSTER_DEPTH};
use super::run::Access;
use super::{DATA, Repository, Root, Snapshot, Tags};
use crate::transfer::Error;
use crate::transfer::sandbox::Sandbox;

const CLAIMS: &str = "owner";

/// The id under which a cluster writes, and the repository of the claims.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Writer {
    pub(super) id: String,
    address: String,
    environment: Environment,
}

impl Root {
    /// Allows writes to the repositories as long as the winning claim has this id.
    #[must_use]
    pub fn writing_as(self, id: &str) -> Self {
        let Repository { address, environment, .. } = self.derive(CLAIMS);
        Self { writer: Some(Writer { id: id.to_owned(), address, environment }), ..self }
    }

    /// The id of the owner; `None` without a claim. Takes no lock.
    ///
    /// # Errors
    ///
    /// As [`Repository::snapshots`].
    pub async fn owner(&self) -> Result<Option<String>, Error> {
        Ok(self.derive(CLAIMS).winning_claim().await?.map(|claim| claim.cluster))
    }

    /// Makes this cluster the owner. The next write of the former owner fails.
    ///
    /// # Errors
    ///
    /// [`Error::NotOwner`] without [`Self::writing_as`], or if a concurrent claim has won. Otherwise
    /// as [`Repository::snapshots`].
    pub async fn claim(&self) -> Result<(), Error> {
        let claims = self.derive(CLAIMS);
        let id = &claims.writer()?.id;
        let generation = match claims.winning_claim().await? {
            Some(claim) if claim.cluster == *id => return Ok(()),
            Some(claim) => claim.generation.saturating_add(1),
            None => claims.unlock_or_init(CLUSTER_DEPTH).await.map(|()| 1)?,
        };
        let tags = Tags { generation, ..Tags::default() }.arguments(id);
        let run = claims.restic(Sandbox::default().scratch(DATA), Access::Write(None))?;
        run.args(BACKUP).args(tags).args([DATA]).short().finish().await?;
        claims.require_owner().await
    }
}

impl Repository {
    pub(super) fn writer(&self) -> Result<&Writer, Error> {
        self.writer.as_ref().ok_or_else(|| Error::NotOwner { address: self.address.clone() })
    }

    /// Reads the claims, and fails unless this cluster is the owner.
    pub(super) async fn require_owner(&self) -> Result<(), Error> {
        let Writer { id, address, environment } = self.writer()?.clone();
        let claims = Self { address, environment, writer: None };
        match claims.winning_claim().await? {
            Some(claim) if claim.cluster == id => Ok(()),
            Some(_) => Err(Error::NotOwner { address: self.address.clone() }),
            None => Err(Error::NoOwner { address: self.address.clone() }),
        }
    }

    async fn winning_claim(&self) -> Result<Option<Snapshot>, Error> {
        let claims = self.snapshots().await?;
        Ok(claims.into_iter().max_by_key(|claim| (claim.generation, claim.id.clone())))
    }
}

impl From<&Repository> for BackupRepository {
    fn from(repository: &Repository) -> Self {
        let writer = repository.writer.clone();
        let (writer, claims_address, claims_env_file) = writer
            .map(|it| (it.id, it.address, Sensitive::new(it.environment.to_file())))
            .unwrap_or_default();
        let address = repository.address.clone();
        let env_file = Sensitive::new(repository.env_file());
        Self { address, env_file, writer, claims_address, claims_env_file }
    }
}

impl TryFrom<&BackupRepository> for Repository {
    type Error = Error;

    fn try_from(sent: &BackupRepository) -> Result<Self, Error> {
        let mut repository = Self::new(sent.address.clone(), sent.env_file.expose())?;
        if !sent.writer.is_empty() {
            let Self { address, environment, .. } =
                Self::new(sent.claims_address.clone(), sent.claims_env_file.expose())?;
            repository.writer = Some(Writer { id: sent.writer.clone(), address, environment });
        }
        Ok(repository)
    }
}
