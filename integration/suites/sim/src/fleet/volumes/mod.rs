//! Services with `single` volumes, and a user who moves, saves and restores them.
//!
//! [`disk`] has the copies of a node, and [`jobs`] carries out the work that the managers list for
//! it. Both follow the rules of the agent. [`ledger`] knows all writes, and has the invariants.
//! [`repository`] has the snapshots, and checks which of them a restored cluster would choose.
//! [`old_rules`] checks each removal of a copy against the rules of 0.9.0.

mod disk;
mod jobs;
mod ledger;
mod old_rules;
mod points;
mod repository;
mod restores;

use swarm_access::Caller;
use swarm_planner::{
    OperationRefusal, OperationRequest, VolumeDecision, as_proposed, cancel_operation,
    start_operation,
};
use swarm_types::history::RestoreSource;
use swarm_types::labels::Kind;
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::Annotations;
use swarm_types::spec::mount::{Mount, VolumeOptions};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::volume_policy::STANDBY_LABEL;
use swarm_types::{Change, Group, Volume};

use super::Fleet;
use crate::cluster::{PLAIN, ROLLS_BACK, STARTS_FIRST};
pub(super) use disk::{Disk, Provided};
pub(super) use jobs::Jobs;
pub(super) use ledger::Ledger;

/// The volumes that a service may mount. The second set links two others to a group.
const MOUNTS: [&[&str]; 4] = [&["v1"], &["v1", "v2"], &["v2"], &["v3"]];

/// The content of a copy. Each write is a unique number.
type Writes = Vec<usize>;

impl Fleet {
    /// True if an operation of that kind has succeeded, and is the last of its kind for a volume.
    #[must_use]
    pub fn has_completed(&self, kind: OperationKind) -> bool {
        let view = self.cluster.view();
        view.volumes().filter_map(|it| it.activity.outcome(kind)).any(|it| it.fault.is_none())
    }

    /// A new service with one replica and volumes.
    pub(super) fn service_with_volumes(&mut self) -> Option<Change> {
        let kind = self.dice.pick(&[PLAIN, STARTS_FIRST, ROLLS_BACK])?;
        let volumes = self.dice.pick(&MOUNTS)?;
        Some(self.service_mounting(kind, volumes))
    }

    pub(super) fn service_mounting(&mut self, kind: u64, volumes: &[&str]) -> Change {
        let mut change = self.cluster.service(kind, 1);
        if let Change::CreateService(service) = &mut change
            && let TaskRuntime::Container(container) = &mut service.spec.task.runtime
        {
            container.mounts = volumes.iter().copied().map(mount).collect();
        }
        change
    }

    /// A user may ask for something, and a node may lose its jobs or its disk.
    pub(super) fn use_volumes(&mut self) {
        use OperationKind::{Backup, Failover, Move};
        let view = self.cluster.view();
        let volumes: Vec<&Volume> = view.volumes().map(AsRef::as_ref).collect();
        if !self.faults {
            // A cluster with standby rounds never comes to rest.
            for volume in volumes.iter().filter(|it| !it.annotations.labels.is_empty()) {
                self.ask(Change::SetVolumeLabels(volume.id, Annotations::default()));
            }
            return;
        }
        let Some(volume) = self.dice.pick(&volumes) else { return };
        let agent = usize::try_from(self.dice.roll(self.agents.len() as u64)).unwrap();
        match self.dice.roll(100) {
            0..=17 if self.has_operator => {}
            0..=5 => self.operate(Move, volume, agent),
            6..=7 => self.operate(Backup, volume, agent),
            8..=9 if volume.activity.last_backup.is_some() => {
                self.restore(volume, agent, self.ticks)
            }
            10..=13 => self.operate(Failover, volume, agent),
            14..=15 => self.ask_for(cancel_operation(&view, volume, self.cluster.now)),
            16..=17 => self.keep_standby(volume),
            // The daemon restarts.
            18..=19 => {
                self.agents[agent].session = None;
                self.agents[agent].jobs = Jobs::default();
            }
            21..=22 if volume.needs_pool() && !self.has_operator => self.leave_pool(volume),
            20 if !self.agents[agent].up => self.agents[agent].disk.wipe(),
            _ => {}
        }
    }

    pub(super) fn keep_standby(&mut self, volume: &Volume) {
        let labels = [(STANDBY_LABEL.to_owned(), "10s".to_owned())].into();
        let labels = Annotations::of(Kind::Volume, String::new(), labels);
        self.ask(Change::SetVolumeLabels(volume.id, labels));
    }

    /// An admin removes all labels of a volume.
    fn leave_pool(&mut self, volume: &Volume) {
        let labels = Change::SetVolumeLabels(volume.id, Annotations::default());
        let changes = as_proposed(&Caller::local_admin(), &[labels]);
        self.ask_for(Ok(VolumeDecision { changes, ..VolumeDecision::default() }));
    }

    /// True if a volume has returned from its node's pool to a plain directory.
    #[must_use]
    pub fn has_left_pool(&self) -> bool {
        self.cluster.view().volumes().any(|volume| {
            let converted = volume.activity.outcome(OperationKind::Convert);
            let mut disks = self.agents.iter().filter(|it| Some(it.node) == volume.node);
            let copy =
                disks.find_map(|it| it.disk.accepted(volume.name(), &volume.required_copy()?));
            volume.activity.leaves_pool
                && converted.is_some_and(|it| it.fault.is_none())
                && copy.is_some_and(|it| !it.is_pooled)
        })
    }

    pub(super) fn operate(&mut self, kind: OperationKind, volume: &Volume, target: usize) {
        let last = volume.activity.last_backup.as_ref().map(|it| it.snapshot.clone());
        self.operate_with(kind, volume, target, last);
    }

    /// Restores the volume's backup with that number, counted in a circle. It may be an abandoned one.
    pub(super) fn restore(&mut self, volume: &Volume, target: usize, number: u64) {
        let all = self.ledger.repository.snapshots_of(volume);
        let index = usize::try_from(number).unwrap() % all.len();
        self.operate_with(OperationKind::Restore, volume, target, Some(all[index].clone()));
    }

    fn operate_with(
        &mut self,
        kind: OperationKind,
        volume: &Volume,
        target: usize,
        snapshot: Option<String>,
    ) {
        let mut request = OperationRequest::new(self.cluster.ids.draw(), kind, volume.name());
        request.node = Some(self.agents[target].node);
        request.force = self.dice.roll(2) == 0;
        request.source = snapshot.map(|id| RestoreSource::backup(volume.name(), &id));
        let view = self.cluster.view();
        let now = self.cluster.now;
        let decision = start_operation(&view, &request, &mut self.cluster.ids, now);
        self.ask_for(decision);
    }

    /// A user gives up a request that is refused.
    fn ask_for(&mut self, decision: Result<VolumeDecision, OperationRefusal>) {
        let group = decision.ok().map(|it| self.group_of(it));
        self.unanswered.extend(group);
    }

    fn group_of(&mut self, VolumeDecision { expect, changes, .. }: VolumeDecision) -> Group {
        Group { request: self.cluster.ids.draw(), expect, changes }
    }
}

fn mount(name: &str) -> Mount {
    let labels = [(SCOPE_LABEL.to_owned(), VolumeScope::Single.as_str().to_owned())].into();
    let Annotations { labels, fields, .. } = Annotations::of(Kind::Volume, String::new(), labels);
    let volume = Some(VolumeOptions { labels, fields, ..VolumeOptions::default() });
    Mount { source: name.to_owned(), target: format!("/{name}"), volume, ..Mount::default() }
}
