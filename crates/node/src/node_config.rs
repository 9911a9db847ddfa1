//! `node.toml` in the state directory: the cluster and role of this node.
//!
//! Joining or creating a cluster writes `founding.toml` first and renames it at the end. Leaving
//! removes `node.toml`. Without `node.toml` the node is in no cluster. While `founding.toml` exists,
//! the data was never acknowledged and may be replaced. Data with neither file is refused, since it may
//! be valuable.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use swarm_crypto::ca::{self, JoinToken, NodeKey};
use swarm_disk::{AtomicWrite, Durability};
use swarm_types::spec::node::{Availability, NodeRole};
use swarm_types::{ClusterId, NodeId};

use crate::data_path::DataPath;
use crate::{NodeError, Options};

/// Newest format of the file this version reads and writes.
const FORMAT: u32 = 2;
const FILE: &str = "node.toml";
/// The file while the node joins or leaves a cluster.
const ANNOUNCED: &str = "founding.toml";
/// A file that is being written.
const FRESH: &str = "node.toml.new";
/// The key file of an unfinished join, and its temporary file.
const JOINING: [&str; 2] = ["joining.key", ".joining.key.tmp"];
/// All names that this module uses.
pub(crate) const FILES: [&str; 5] = [FILE, ANNOUNCED, FRESH, JOINING[0], JOINING[1]];

/// Which cluster the node is part of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NodeConfig {
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) part: Part,
    /// Address for the traffic of containers; `None` when it is the advertised one.
    pub(crate) data_path: Option<DataPath>,
    /// Address of the port for other nodes; `None` when it is that of the daemon.
    pub(crate) listen: Option<SocketAddr>,
    /// Whether the cluster is a drill. After a reboot, containers start before a manager answers.
    pub(crate) is_drill: bool,
}

/// The node's part in its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    Manager {
        /// The address at which other nodes reach this manager.
        advertise: SocketAddr,
        /// Managers through which the node joined, `HOST:PORT` each; empty for the first one.
        managers: Vec<String>,
    },
    Worker {
        /// The advertise address. With `None`, the managers use the source address of the node's
        /// connection.
        advertise: Option<SocketAddr>,
        /// Managers through which the node joined, `HOST:PORT` each.
        managers: Vec<String>,
    },
}

impl Part {
    pub(crate) const fn role(&self) -> NodeRole {
        match self {
            Self::Manager { .. } => NodeRole::Manager,
            Self::Worker { .. } => NodeRole::Worker,
        }
    }

    /// The advertise address, if this node chose it.
    pub(crate) const fn advertise(&self) -> Option<SocketAddr> {
        match self {
            Self::Manager { advertise, .. } => Some(*advertise),
            Self::Worker { advertise, .. } => *advertise,
        }
    }

    /// Known managers, `HOST:PORT` each.
    pub(crate) const fn managers(&self) -> &Vec<String> {
        let (Self::Manager { managers, .. } | Self::Worker { managers, .. }) = self;
        managers
    }
}

/// The part of the file that all formats share.
#[derive(Deserialize)]
struct Numbered {
    format: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    format: u32,
    node: String,
    cluster: String,
    role: Role,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    drill: bool,
    advertise: Option<SocketAddr>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    managers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    listen: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_path: Option<DataPath>,
}

#[derive(Serialize, Deserialize, Clone, Copy)]
#[serde(rename_all = "snake_case")]
enum Role {
    Manager,
    Worker,
}

impl NodeConfig {
    /// Address of the port for other nodes.
    pub(crate) fn listened(&self, options: &Options) -> SocketAddr {
        self.listen.unwrap_or(options.listen_addr)
    }

    /// The membership in a state directory; `None` when the node is part of no cluster.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>, NodeError> {
        let file = dir.join(FILE);
        let text = match fs::read_to_string(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(NodeError::io("read", &file)(error)),
        };
        parse(&text).map(Some).map_err(|why| NodeError::Damaged { file, dir: dir.to_owned(), why })
    }

    /// Writes `founding.toml`, before the node joins the cluster. Durable when it returns. Files that
    /// are written before [`Self::confirm`] may be removed by the next attempt.
    pub(crate) fn announce(&self, dir: &Path) -> Result<(), NodeError> {
        let file = dir.join(ANNOUNCED);
        let fresh = dir.join(FRESH);
        let stored = Stored {
            format: FORMAT,
            node: self.node.to_string(),
            cluster: self.cluster.to_string(),
            role: match self.part.role() {
                NodeRole::Manager => Role::Manager,
                NodeRole::Worker => Role::Worker,
            },
            advertise: self.part.advertise(),
            managers: self.part.managers().clone(),
            listen: self.listen,
            drill: self.is_drill,
            data_path: self.data_path.clone(),
        };
        let text = toml::to_string(&stored)
            .map_err(|error| NodeError::io("write", &file)(io::Error::other(error)))?;
        let write = AtomicWrite { draft: &fresh, mode: 0o666, durability: Durability::Full };
        write.replace(&file, text.as_bytes()).map_err(NodeError::io("write", &file))
    }

    /// Replaces `node.toml` of a member, or writes that of a node that has joined. Durable when it
    /// returns.
    pub(crate) fn save(&self, dir: &Path) -> Result<(), NodeError> {
        self.announce(dir)?;
        Self::confirm(dir)
    }

    /// Ends the membership: renames `node.toml` to `founding.toml`, after which all files may be removed.
    /// Durable when it returns.
    pub(crate) fn end(dir: &Path) -> Result<(), NodeError> {
        let file = dir.join(FILE);
        fs::rename(&file, dir.join(ANNOUNCED))
            .and_then(|()| File::open(dir)?.sync_all())
            .map_err(NodeError::io("remove", &file))
    }

    /// Removes `founding.toml`, as the last file of a membership.
    pub(crate) fn forget(dir: &Path) -> Result<(), NodeError> {
        let file = dir.join(ANNOUNCED);
        match fs::remove_file(&file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(NodeError::io("remove", &file)(error))
            }
            _ => Ok(()),
        }
    }

    /// The key to join with. A repeated join uses the same key, so that the cluster, which may have
    /// admitted the node before, does not create a second one.
    pub(crate) fn joining_key(
        dir: &Path,
        token: &JoinToken,
        availability: Availability,
    ) -> Result<NodeKey, NodeError> {
        let key = ca::joining_key(&dir.join(JOINING[0]), token, availability.as_str());
        key.map_err(NodeError::certificates)
    }

    /// Removes the key of a join that is complete, so that the next join creates another node.
    pub(crate) fn forget_joining(dir: &Path) -> Result<(), NodeError> {
        ca::forget_joining_key(&dir.join(JOINING[0])).map_err(NodeError::certificates)
    }

    /// The error for a store without `node.toml`.
    pub(crate) fn lost(dir: &Path) -> NodeError {
        let why = "it is missing, but its directory has a Raft store".to_owned();
        NodeError::Damaged { file: dir.join(FILE), dir: dir.to_owned(), why }
    }

    /// Whether an announced membership was never confirmed.
    pub(crate) fn is_announced(dir: &Path) -> bool {
        dir.join(ANNOUNCED).exists()
    }

    /// Renames `founding.toml` to `node.toml`: the node is a member now. Durable when it returns.
    pub(crate) fn confirm(dir: &Path) -> Result<(), NodeError> {
        let file = dir.join(FILE);
        fs::rename(dir.join(ANNOUNCED), &file)
            .and_then(|()| File::open(dir)?.sync_all())
            .map_err(NodeError::io("write", &file))
    }
}

fn parse(text: &str) -> Result<NodeConfig, String> {
    let Numbered { format } = toml::from_str(text).map_err(|error| error.to_string())?;
    // Check the format first, because a newer one may have other fields.
    if format > FORMAT {
        return Err(format!(
            "it has format {format}, this version reads up to {FORMAT}: install the newer version \
             again"
        ));
    }
    let stored: Stored = toml::from_str(text).map_err(|error| error.to_string())?;
    let part = match (stored.role, stored.advertise) {
        (Role::Manager, Some(advertise)) => Part::Manager { advertise, managers: stored.managers },
        (Role::Manager, None) => return Err("advertise is missing".to_owned()),
        (Role::Worker, advertise) => Part::Worker { advertise, managers: stored.managers },
    };
    Ok(NodeConfig {
        node: stored.node.parse().map_err(|error| format!("node: {error}"))?,
        cluster: stored.cluster.parse().map_err(|error| format!("cluster: {error}"))?,
        part,
        data_path: stored.data_path,
        listen: stored.listen,
        is_drill: stored.drill,
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;
    use crate::advertise;

    #[test]
    fn a_membership_survives_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut ids = IdSource::seeded(1);
        let advertise = SocketAddr::from(([10, 0, 0, 1], 2377));
        let managers = vec!["10.0.0.2:2377".to_owned()];
        let loopback = DataPath::choose("127.0.0.1", &advertise::interfaces()).unwrap();
        for part in [
            Part::Manager { advertise, managers: Vec::new() },
            Part::Manager { advertise, managers: managers.clone() },
            Part::Worker { advertise: Some(advertise), managers: Vec::new() },
            Part::Worker { advertise: None, managers },
        ] {
            let is_worker = part.role() == NodeRole::Worker;
            let data_path = if is_worker { loopback.clone() } else { None };
            let listen = is_worker.then_some(advertise);
            let node = ids.draw();
            let cluster = ids.draw();
            let is_drill = part.managers().is_empty();
            let config = NodeConfig { node, cluster, part, data_path, listen, is_drill };
            assert_eq!(NodeConfig::load(dir.path()).unwrap(), None);

            config.announce(dir.path()).unwrap();
            assert!(NodeConfig::is_announced(dir.path()));
            assert_eq!(NodeConfig::load(dir.path()).unwrap(), None);
            NodeConfig::confirm(dir.path()).unwrap();

            assert_eq!(NodeConfig::load(dir.path()).unwrap(), Some(config));
            assert!(!NodeConfig::is_announced(dir.path()));
            NodeConfig::end(dir.path()).unwrap();
            assert!(NodeConfig::is_announced(dir.path()));
            NodeConfig::forget(dir.path()).unwrap();
            assert!(!NodeConfig::is_announced(dir.path()));
        }
    }

    #[test]
    fn file_without_a_role_is_refused() {
        let id = "a".repeat(swarm_types::ID_LEN);
        let text = format!(
            "format = 2\nnode = \"{id}\"\ncluster = \"{id}\"\nadvertise = \"10.0.0.1:2377\"\n"
        );

        assert!(parse(&text).unwrap_err().contains("missing field `role`"));
    }

    #[test]
    fn damage_and_newer_formats_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        for text in [
            "",
            "format = 2",
            "format = 2\nnode = \"x\"\ncluster = \"y\"\nrole = \"worker\"\nadvertise = \"1.2.3.4:1\"",
            "\0\0",
        ] {
            fs::write(dir.path().join(FILE), text).unwrap();
            let refusal = NodeConfig::load(dir.path()).unwrap_err().to_string();
            assert!(refusal.contains(FILE), "{refusal}");
        }
        for newer in ["format = 3\nnode = \"\"", "format = 3\nwhat = \"is not known here\""] {
            assert!(parse(newer).unwrap_err().contains("newer version"), "{newer}");
        }
    }
}
