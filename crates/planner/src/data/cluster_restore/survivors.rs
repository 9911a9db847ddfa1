//! Finds data that has survived the loss of the managers.
//!
//! A backup is older than the data on a surviving node. So a volume is restored only if its node neither
//! connects nor answers at its address, and no other node has a copy.

use std::net::SocketAddr;

use swarm_types::object::cluster::RestorePoint;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::{Node, Volume};

use super::RecordedVolume;

/// Why a volume must not be restored from a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Survivor<'a> {
    /// Its node has connected, and has the volume.
    OwnNode(&'a Node),
    /// Another node has a copy that the volume can adopt.
    Copy(&'a Node),
    /// The restored state doesn't know the volume, but this node has it.
    UnrecordedCopy(&'a Node),
    /// This node has a standby copy that is newer than the last backup.
    Standby(&'a Node),
    /// Its node still answers at this address, but doesn't know the restored manager.
    UnconnectedNode(&'a Node, SocketAddr),
}

/// What is known about a volume just before its restore. Earlier volumes may have taken hours.
#[derive(Clone, Copy, Debug)]
pub struct SurvivorSearch<'a> {
    /// The volume's name.
    pub name: &'a str,
    /// `None` if the restored state doesn't know the volume.
    pub record: Option<RecordedVolume<'a>>,
    /// All nodes.
    pub nodes: &'a [Node],
    /// The restored manager, if it has a volume of this name. It may not have reported that yet.
    pub local_holder: Option<&'a Node>,
    /// Whether something accepts connections at the [`unreported_address`].
    pub is_answering: bool,
}

impl<'a> SurvivorSearch<'a> {
    /// The best surviving data; `None` if only a backup can bring the volume back.
    #[must_use]
    pub fn survivor(&self) -> Option<Survivor<'a>> {
        let connected = || self.nodes.iter().filter(|it| it.has_reported());
        let reporting = connected().filter(|it| it.volume(self.name).is_some());
        let holders: Vec<&Node> = reporting.chain(self.local_holder).collect();
        // The restored state doesn't know the volume, so any node that has one of that name has the
        // data.
        let Some(RecordedVolume { volume, is_standby_usable, .. }) = self.record else {
            return holders.first().copied().map(Survivor::UnrecordedCopy);
        };
        if let Some(own) = holders.iter().copied().find(|node| volume.node == Some(node.id)) {
            return Some(Survivor::OwnNode(own));
        }
        if let Some(other) = holders.first().copied() {
            return Some(Survivor::Copy(other));
        }
        // No connected node has the volume itself, but one still has its standby copy.
        if is_standby_usable
            && let Some(standby) = volume.activity.standby_unless_older()
            && let Some(node) = connected().find(|it| it.id == standby.node)
            && node.volume(&standby.name).is_some()
        {
            return Some(Survivor::Standby(node));
        }
        // What remains is the volume's own node, if it runs but hasn't connected.
        if !self.is_answering {
            return None;
        }
        let (node, address) = unreported_address(volume, self.nodes)?;
        Some(Survivor::UnconnectedNode(node, address))
    }
}

/// The volume's node and its address, if that node hasn't connected since the restore and may still run.
#[must_use]
pub fn unreported_address<'n>(
    volume: &Volume,
    nodes: &'n [Node],
) -> Option<(&'n Node, SocketAddr)> {
    let node = nodes.iter().find(|it| volume.node == Some(it.id) && !it.has_reported())?;
    let address = node.peer_addr()?;
    // A connected node has that address now, so an answer there would not come from the volume's node.
    let is_reused = nodes.iter().any(|it| it.has_reported() && it.peer_addr() == Some(address));
    (!is_reused).then_some((node, address))
}

/// Whether a user or an earlier run has chosen the volume's copy since the cluster was restored. Such a
/// volume stays as it is.
#[must_use]
pub fn has_new_copy(volume: &Volume, point: &RestorePoint) -> bool {
    // Versions are log indexes, so a higher one means a change after the restore. `Initial` is a volume
    // that no task has used yet, so nobody has chosen a copy for it.
    volume.meta.spec_version > point.index && volume.copy != CurrentCopy::Initial
}
