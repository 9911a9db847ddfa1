//! What follows from a cluster's default backups and its recovery file, whichever request causes it.

use std::collections::BTreeSet;

use swarm_types::volume_policy::DEFAULTS_LEVEL;
use swarm_types::{Change, Cluster, Refusal, Secret, SecretId, Volume, VolumeId};

use super::{Txn, Writer};

impl Txn {
    /// As [`Cluster::stacks_without_defaults`], for the cluster that goes to that level.
    pub(super) fn stacks_without_defaults(&self, old: &Cluster, level: u32) -> Vec<String> {
        if old.level >= DEFAULTS_LEVEL || level < DEFAULTS_LEVEL || old.spec.backup.is_none() {
            return old.stacks_without_defaults.clone();
        }
        let services = self.tables.services.into_iter().map(|(_, it)| it.spec.annotations.stack());
        let volumes = self.tables.volumes.into_iter().map(|(_, it)| it.stack.as_str());
        BTreeSet::from_iter(services.chain(volumes)).into_iter().map(str::to_owned).collect()
    }

    /// Starts the default backups of the stacks that a user's changes deploy.
    pub(super) fn begin_defaults(&mut self, changes: &[Change]) -> Result<(), Refusal> {
        let Some(old) = &self.tables.cluster else { return Ok(()) };
        let deploys = |stack: &str| {
            changes.iter().any(|change| match change {
                Change::CreateDeployment(deployment) => deployment.stack() == stack,
                Change::CreateService(service) => service.spec.annotations.stack() == stack,
                Change::UpdateService(_, spec) => spec.annotations.stack() == stack,
                _ => false,
            })
        };
        if !old.stacks_without_defaults.iter().any(|it| deploys(it)) {
            return Ok(());
        }
        let mut cluster = Cluster::clone(old);
        cluster.stacks_without_defaults.retain(|it| !deploys(it));
        self.update(cluster, Writer::Report)
    }

    /// A secret that is rotated loses its name first. If it is the backup secret, the recovery file has its old content.
    pub(super) fn outdate_recovery_file(&mut self, renamed: SecretId) -> Result<(), Refusal> {
        let name = &self.need::<Secret>(renamed)?.spec.annotations.name;
        let Some(old) = &self.tables.cluster else { return Ok(()) };
        let is_backup_secret = old.spec.backup.as_ref().is_some_and(|it| it.secret == *name);
        if self.level < DEFAULTS_LEVEL || !is_backup_secret {
            return Ok(());
        }
        let cluster = Cluster { backup_key_needs_export: true, ..Cluster::clone(old) };
        self.update(cluster, Writer::Planner)
    }

    /// Ends a [routine](swarm_types::object::volume_operation::Operation::is_routine) operation of the volume, because a
    /// user replaces or removes its data. It leaves no outcome, so the other volumes are due again.
    pub(super) fn end_routine(&mut self, id: VolumeId) -> Result<(), Refusal> {
        let running = self.need::<Volume>(id)?.activity.operation.as_ref();
        let Some(routine) = running.filter(|it| it.is_routine()).map(|it| it.id) else {
            return Ok(());
        };
        if self.level < DEFAULTS_LEVEL {
            return Ok(());
        }
        let all = self.tables.volumes.into_iter().map(|(_, volume)| volume);
        let parts =
            all.filter(|it| it.activity.operation.as_ref().is_some_and(|it| it.id == routine));
        for mut volume in Vec::from_iter(parts.map(|it| Volume::clone(it))) {
            volume.activity.operation = None;
            self.update(volume, Writer::Planner)?;
        }
        Ok(())
    }
}
