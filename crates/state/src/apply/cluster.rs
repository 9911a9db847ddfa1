//! The cluster object: founded once, never removed, its counters only grow.

use swarm_types::object::cluster::{ClusterBackupStatus, RepositoryState};
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::{Cluster, ObjectId, Refusal};

use super::{Txn, Writer, invalid};

impl Txn {
    pub(super) fn create_cluster(&mut self, cluster: &Cluster) -> Result<(), Refusal> {
        match &self.tables.cluster {
            Some(other) => Err(Refusal::Exists(ObjectId::Cluster(other.id))),
            None => self.create(cluster.clone()),
        }
    }

    pub(super) fn update_cluster(&mut self, spec: &ClusterSpec) -> Result<(), Refusal> {
        let Some(cluster) = &self.tables.cluster else { return invalid(NO_CLUSTER) };
        let repository = |it: &ClusterSpec| it.backup.as_ref().map(|it| it.repository.clone());
        let has_other_repository = repository(spec) != repository(&cluster.spec);
        let has_other_settings = spec.backup != cluster.spec.backup;
        let cluster = Cluster { spec: spec.clone(), ..(**cluster).clone() };
        if has_other_repository {
            self.forget_backups()?;
            self.tables.edit_side(|side| side.backup_status = None);
        } else if has_other_settings {
            self.tables
                .edit_side(|side| side.backup_status.iter_mut().for_each(|it| it.attempt = None));
        }
        self.update(cluster, Writer::User)?;
        self.update_all_leases()
    }

    pub(super) fn set_backup_status(&mut self, new: &ClusterBackupStatus) -> Result<(), Refusal> {
        self.tables.edit_side(|side| side.backup_status = Some(new.clone()));
        Ok(())
    }

    /// Removed nodes are kept: they may have changed since the manager read the object.
    pub(super) fn set_cluster(&mut self, new: &Cluster) -> Result<(), Refusal> {
        let Some(old) = &self.tables.cluster else { return invalid(NO_CLUSTER) };
        if new.id != old.id {
            return Err(Refusal::NotFound(ObjectId::Cluster(new.id)));
        }
        if new.spec != old.spec {
            return invalid("the cluster's settings changed meanwhile: read again");
        }
        if old.is_drill && !new.is_drill {
            return invalid("a drill cannot become a normal cluster");
        }
        if new.epoch < old.epoch || new.level < old.level || new.key_clock < old.key_clock {
            return invalid("epoch, level and key clock of the cluster only grow");
        }
        let removed_nodes = old.removed_nodes.clone();
        let stacks_without_defaults = self.stacks_without_defaults(old, new.level);
        let meta = old.meta.clone();
        let mut cluster = Cluster { meta, removed_nodes, stacks_without_defaults, ..new.clone() };
        let is_repository_changed = old.repository.state != new.repository.state;
        // The cluster was forced anew, and nodes of the old one may still write to the repository.
        if new.epoch > old.epoch {
            if new.repository.state == RepositoryState::Owned {
                cluster.repository.state = RepositoryState::Forced;
            }
            self.await_volume_reports()?;
        }
        if is_repository_changed {
            self.follow_repository(new.repository.state)?;
        }
        self.update(cluster, Writer::Planner)
    }

    /// Drops the records of backups that no longer hold after the repository has entered this state.
    fn follow_repository(&mut self, state: RepositoryState) -> Result<(), Refusal> {
        // The claim of this cluster has vanished, so its backups may have too.
        if state == RepositoryState::Missing {
            self.forget_backups()?;
            self.tables.edit_side(|side| side.backup_status = None);
            return Ok(());
        }
        if state == RepositoryState::Owned {
            self.forget_refused_backups()?;
        }
        // An attempt that failed under another owner must not delay the next backup.
        self.tables.edit_side(|side| {
            side.backup_status.iter_mut().for_each(|status| status.attempt = None)
        });
        Ok(())
    }
}

pub(super) const NO_CLUSTER: &str = "there is no cluster yet";
