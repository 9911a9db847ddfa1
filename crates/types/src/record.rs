//! Records of a snapshot of the replicated state, in the order they are written.

use crate::object::alert::Alert;
use crate::object::cluster::ClusterBackupStatus;
use crate::object::folder::FolderTie;
use crate::rehearsal::Rehearsal;
use crate::{AbortReason, ClockOffset, ClusterTime, Object, PageSession, PastChange, RequestId};

/// One record of a snapshot. The header comes first. Objects come in any order, alerts by name,
/// and sessions, requests and past changes in the order they were applied in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// Where in the log the snapshot was taken.
    Header(SnapshotHeader),
    /// An object. Tasks that share a template share it on disk too.
    Object(Object),
    /// An alert.
    Alert(Box<Alert>),
    /// A session or login link of the web page.
    PageSession(Box<PageSession>),
    /// The results of the cluster's backups.
    BackupStatus(Box<ClusterBackupStatus>),
    /// The node with the host folders of a service. Ties are sorted by stack and service.
    FolderTie(Box<FolderTie>),
    /// The latest rehearsal of a stack. Rehearsals are sorted by stack and trigger.
    Rehearsal(Box<Rehearsal>),
    /// A request that may still be retried.
    Request(RememberedRequest),
    /// An entry of the changelog.
    PastChange(PastChange),
}

/// The log position of a snapshot, with the state's clock and hash at that position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SnapshotHeader {
    /// Index of the last entry applied; 0 before the first.
    pub applied: u64,
    /// The clamped clock of the state: the largest `Entry.at` seen.
    pub at: ClusterTime,
    /// How far `at` was ahead of the leader's wall clock. The hash doesn't cover it.
    pub clock_ahead: ClockOffset,
    /// The state hash there; `None` once the records were converted from an older format.
    pub hash: Option<[u8; 32]>,
}

/// A request that was applied or aborted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RememberedRequest {
    /// The request.
    pub request: RequestId,
    /// When that happened, on the state's clock.
    pub at: ClusterTime,
    /// Index of the entry that applied it, or why it was aborted.
    pub outcome: Result<u64, Box<AbortReason>>,
}
