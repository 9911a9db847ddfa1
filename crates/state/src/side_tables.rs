//! Replicated records other than objects: alerts, sessions of the web page, the status of backups,
//! ties to host folders, and rehearsals.
//!
//! They have no versions, and their writes cause no events. Plans depend only on the ties, which change
//! together with a service or a task, and on the active rehearsal, which is planned after every entry.

use swarm_proto::canonical;
use swarm_types::object::alert::Alert;
use swarm_types::object::cluster::ClusterBackupStatus;
use swarm_types::object::folder::FolderTie;
use swarm_types::rehearsal::Rehearsal;
use swarm_types::{PageSession, Record};

use crate::hash::Sum;
use crate::index::Tables;

#[derive(Clone, Default)]
pub(crate) struct SideTables {
    /// Sorted by name.
    pub(crate) alerts: Vec<Alert>,
    /// The oldest first.
    pub(crate) page_sessions: Vec<PageSession>,
    /// `None` before the first attempt with the present repository.
    pub(crate) backup_status: Option<ClusterBackupStatus>,
    /// Sorted by stack and service.
    pub(crate) folder_ties: Vec<FolderTie>,
    /// Sorted by stack and trigger.
    pub(crate) rehearsals: Vec<Rehearsal>,
}

impl SideTables {
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let alerts = self.alerts.iter().map(|it| Record::Alert(it.clone().into()));
        let sessions = self.page_sessions.iter().map(|it| Record::PageSession(it.clone().into()));
        let status = self.backup_status.iter().map(|it| Record::BackupStatus(it.clone().into()));
        let ties = self.folder_ties.iter().map(|it| Record::FolderTie(it.clone().into()));
        let rehearsals = self.rehearsals.iter().map(|it| Record::Rehearsal(it.clone().into()));
        alerts.chain(sessions).chain(status).chain(ties).chain(rehearsals)
    }

    fn digests(&self) -> impl Iterator<Item = Sum> {
        let alerts = self.alerts.iter().map(canonical::alert);
        let sessions = self.page_sessions.iter().map(canonical::page_session);
        let status = self.backup_status.iter().map(canonical::backup_status);
        let ties = self.folder_ties.iter().map(canonical::folder_tie);
        let rehearsals = self.rehearsals.iter().map(canonical::rehearsal);
        alerts
            .chain(sessions)
            .chain(status)
            .chain(ties)
            .chain(rehearsals)
            .map(|bytes| Sum::of(&bytes))
    }
}

impl Tables {
    /// Replaces the side tables by an edited copy, and updates the hash.
    pub(crate) fn edit_side(&mut self, edit: impl FnOnce(&mut SideTables)) {
        let mut side = SideTables::clone(&self.side);
        edit(&mut side);
        self.side.digests().for_each(|it| self.sum.subtract(it));
        side.digests().for_each(|it| self.sum.add(it));
        self.side = side.into();
    }
}
