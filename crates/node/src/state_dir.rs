//! Names in the state directory. Removes files of a former role or cluster.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use swarm_crypto::ca::{CertificateFiles, SealedCertificates};
use swarm_crypto::key_file::KeyFileError;
use swarm_crypto::{KeyFile, UnlockKey};
use swarm_types::Sensitive;
use swarm_types::spec::node::NodeRole;

use crate::NodeError;
use crate::node_config::NodeConfig;
use crate::state::{Files, Store};

/// Directories that exist with and without a cluster.
pub(crate) const AUDIT: &str = "audit";
pub(crate) const SPOOL: &str = "spool";
pub(crate) const BUILD: &str = "build";
pub(crate) const LOGS: &str = "logs";
pub(crate) const USAGE: &str = "usage";
pub(crate) const VOLUMES: &str = "volumes";

/// The store of a manager.
const RAFT: &str = "raft";
/// A store that is removed together with its keys.
const REMOVED: &str = "raft.removed";
/// A store that is removed, while its keys stay for the next one.
const REPLACED: &str = "raft.replaced";
const WORKER: &str = "worker";
const CERTIFICATES: &str = "certificates";
/// Entries that belong to a cluster.
pub(crate) const OF_CLUSTER: [&str; 5] = [RAFT, REMOVED, REPLACED, WORKER, CERTIFICATES];

/// The state directory.
#[derive(Clone, Debug)]
pub(crate) struct StateDir(PathBuf);

impl StateDir {
    pub(crate) fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn raft(&self) -> PathBuf {
        self.0.join(RAFT)
    }

    /// The reason why managers refused this one as a copy. The file is part of the store.
    pub(crate) fn refused(&self) -> PathBuf {
        self.raft().join("refused")
    }

    /// The store of the agent.
    pub(crate) fn worker(&self) -> PathBuf {
        self.0.join(WORKER)
    }

    pub(crate) fn certificates(&self) -> PathBuf {
        self.0.join(CERTIFICATES)
    }

    /// The keys of the manager's store.
    pub(crate) fn key_file(&self) -> PathBuf {
        self.certificates().join("raft.key")
    }

    /// The manager's own keys, sealed like its store.
    pub(crate) fn manager_keys(&self) -> SealedCertificates {
        SealedCertificates::at(self.certificates().join("swarm-manager.sealed"))
    }

    pub(crate) fn certificate_files(&self) -> Result<CertificateFiles, NodeError> {
        CertificateFiles::open(&self.certificates()).map_err(NodeError::certificates)
    }

    /// Reads the files that decide the state of a node with that role.
    pub(crate) fn files(&self, role: NodeRole) -> Files {
        let keys = KeyFile::load(&self.key_file());
        Files {
            role: Some(role),
            store: self.raft().exists(),
            removed_store: self.0.join(REMOVED).exists(),
            refused: self.refused().exists(),
            // Other errors matter only to a manager, which reports them when it opens the keys.
            locked_keys: matches!(keys, Err(KeyFileError::Locked { .. })),
        }
    }

    /// The keys of the store, or new keys if there is no store either.
    pub(crate) fn open_keys(&self) -> Result<KeyFile, NodeError> {
        let open = if self.raft().exists() { KeyFile::load } else { KeyFile::load_or_create };
        open(&self.key_file()).map_err(|error| match error {
            KeyFileError::Locked { .. } => NodeError::Locked,
            other => NodeError::certificates(other),
        })
    }

    /// Keys for the store of a new cluster, under its unlock key if it has one.
    pub(crate) fn new_keys(&self, unlock_key: &Sensitive) -> Result<KeyFile, NodeError> {
        let mut keys = self.open_keys()?;
        if !unlock_key.expose().is_empty() {
            let lock = UnlockKey::parse(unlock_key).map_err(NodeError::certificates)?;
            keys.relock(&self.key_file(), Some(lock)).map_err(NodeError::certificates)?;
        }
        Ok(keys)
    }

    /// The error of a manager that was refused as a copy.
    pub(crate) fn refusal(&self) -> NodeError {
        let file = self.refused();
        match fs::read_to_string(&file) {
            Ok(why) => NodeError::Refused { why, file },
            Err(error) => NodeError::io("read", &file)(error),
        }
    }

    /// Brings the store into the condition that the state needs, and removes former stores.
    pub(crate) fn prepare(&self, store: Store) -> Result<(), NodeError> {
        if store == Store::Remove {
            if self.raft().exists() {
                self.rename_store(REMOVED)?;
            }
            // Remove the keys first. After a crash, `raft.removed` leads to another attempt.
            let keys = self.key_file();
            gone(fs::remove_file(&keys)).map_err(NodeError::io("remove", &keys))?;
            self.manager_keys().remove().map_err(NodeError::certificates)?;
        }
        self.remove_former_stores()
    }

    /// Sets the store aside and keeps its keys, because the cluster accepts no other manager's key of
    /// this node. The next start removes the store.
    pub(crate) fn replace_store(&self) -> Result<(), NodeError> {
        self.rename_store(REPLACED)
    }

    /// Renames the store, so that a crash leaves no part of it behind under the usual name.
    fn rename_store(&self, name: &str) -> Result<(), NodeError> {
        self.remove_former_stores()?;
        let renamed = fs::rename(self.raft(), self.0.join(name));
        gone(renamed.and_then(|()| File::open(&self.0)?.sync_all()))
            .map_err(NodeError::io("remove", &self.raft()))
    }

    fn remove_former_stores(&self) -> Result<(), NodeError> {
        for dir in [REMOVED, REPLACED].map(|name| self.0.join(name)) {
            gone(fs::remove_dir_all(&dir)).map_err(NodeError::io("remove", &dir))?;
        }
        Ok(())
    }

    /// Removes files of an interrupted `init`, `join` or `leave`. Refuses to remove files of a member
    /// whose `node.toml` is lost.
    pub(crate) fn clear(&self) -> Result<(), NodeError> {
        let is_interrupted = NodeConfig::is_announced(&self.0);
        for dir in OF_CLUSTER.map(|name| self.0.join(name)) {
            let is_empty = fs::read_dir(&dir).map_or(true, |mut files| files.next().is_none());
            if !is_empty && !is_interrupted {
                return Err(NodeConfig::lost(&self.0));
            }
            if !is_empty {
                fs::remove_dir_all(&dir).map_err(NodeError::io("remove", &dir))?;
            }
        }
        Ok(())
    }

    /// Removes all files of the cluster that the node leaves. `node.toml` goes first: after a crash
    /// the node is either still a member or in no cluster.
    pub(crate) fn forget(&self) -> Result<(), NodeError> {
        NodeConfig::forget_joining(&self.0)?;
        NodeConfig::end(&self.0)?;
        for dir in OF_CLUSTER.map(|name| self.0.join(name)) {
            gone(fs::remove_dir_all(&dir)).map_err(NodeError::io("remove", &dir))?;
        }
        NodeConfig::forget(&self.0)
    }
}

/// Accepts that the file is already gone.
fn gone(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
