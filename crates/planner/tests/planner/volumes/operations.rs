//! The commands of a user for operations on volumes.

use std::time::Duration;

use swarm_planner::{
    JobReport, OperationRequest, VolumeDecision, cancel_operation, start_operation, update_labels,
};
use swarm_types::fault::OperationFault;
use swarm_types::object::volume_operation::{
    Operation, OperationKind, StandbyCopy, VolumeActivity,
};
use swarm_types::spec::cluster::{BackupConfig, ClusterSpec};
use swarm_types::volume_policy::STANDBY_LABEL;
use swarm_types::{Change, Cluster, Group, ServiceId};

use super::Rig;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const HOUR: Duration = Duration::from_secs(3600);
pub(super) const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

impl Rig {
    /// Its stacks are from before the upgrade, so only labels start backups.
    pub(super) fn with_repository(count: usize) -> Self {
        Self::with_repository_except(count, &["", "shop"])
    }

    /// All volumes get default backups, except those of these stacks.
    pub(super) fn with_repository_except(count: usize, stacks: &[&str]) -> Self {
        let mut rig = Self::new(count);
        let backup = Some(BackupConfig { repository: "/backups".into(), secret: "env".into() });
        let spec = ClusterSpec { backup, task_history_limit: 2, ..ClusterSpec::default() };
        let stacks_without_defaults = stacks.iter().map(|it| (*it).to_owned()).collect();
        let cluster = Cluster { spec, stacks_without_defaults, ..rig.world.new_cluster() };
        rig.world.change(Change::CreateCluster(Box::new(cluster)));
        rig
    }

    /// Three nodes and a repository. The service `db` runs on n0 with these volumes.
    pub(super) fn with_database(volumes: &[&str]) -> (Self, ServiceId) {
        let mut rig = Self::with_repository(3);
        volumes.iter().for_each(|name| rig.create_on(0, name));
        let db = rig.service("db", 1, volumes, |_| {});
        rig.finish();
        (rig, db)
    }

    /// As [`Self::with_database`], with a standby copy of `pg` that is renewed every 10 s.
    pub(super) fn with_standby() -> (Self, ServiceId) {
        let (mut rig, db) = Self::with_database(&["pg"]);
        rig.warm_up();
        rig.label("pg", STANDBY_LABEL, "10s").expect("it is valid");
        rig.finish();
        (rig, db)
    }

    #[track_caller]
    pub(super) fn standby(&self) -> StandbyCopy {
        self.activity("pg").standby.expect("pg has a standby copy")
    }

    /// Lets the tasks write, and waits for the start of the next round.
    pub(super) fn next_round(&mut self) {
        self.write();
        self.wait(10 * SECOND);
    }

    /// Fails the running operation of `pg`, and asserts that the next one starts after that many seconds.
    #[track_caller]
    pub(super) fn fail_and_retry(&mut self, report: &JobReport, seconds: u32) {
        let Operation { id, kind, .. } = self.operation("pg");
        self.send(self.nodes[0], id, report);
        self.run();
        self.wait((seconds - 1) * SECOND);
        assert_eq!(self.kind("pg"), None, "before {seconds} s");
        self.wait(SECOND);
        assert_eq!(self.kind("pg"), Some(kind), "after {seconds} s");
    }

    pub(super) fn remove_standby_label(&mut self) {
        let keys = [STANDBY_LABEL.to_owned()];
        let decision =
            update_labels(&self.world.view(), &self.status("pg").volume, &[].into(), &keys);
        self.commit(decision.expect("pg has the label"));
    }

    /// Makes these volumes plain directories.
    pub(super) fn unpool(&mut self, names: &[&str]) {
        for name in names {
            let node = self.number(self.status(name).node.expect("it has data"));
            self.edit_disk(node, |disk| disk.get_mut(*name).expect("it exists").is_pooled = false);
        }
    }

    /// As [`Self::run`], and the nodes also do their jobs.
    pub(super) fn finish(&mut self) {
        for _ in 0..50 {
            self.run();
            if !self.work() {
                return;
            }
        }
        panic!("the jobs do not end");
    }

    /// Lets time pass, and runs the planner and the tasks.
    pub(super) fn wait(&mut self, time: Duration) {
        self.world.pass(time);
        self.run();
    }

    /// Waits until the running tasks no longer delay a first standby round.
    pub(super) fn warm_up(&mut self) {
        self.wait(30 * SECOND);
    }

    /// Returns the warnings of the decision.
    pub(super) fn commit(&mut self, decision: VolumeDecision) -> Vec<String> {
        let VolumeDecision { expect, changes, warnings } = decision;
        if !changes.is_empty() {
            let group = Group { request: self.ids.draw(), expect, changes };
            self.world.apply(vec![group]).results.remove(0).expect("the state accepts it");
        }
        warnings
    }

    pub(super) fn start(
        &mut self,
        kind: OperationKind,
        name: &str,
        node: Option<usize>,
        edit: impl FnOnce(&mut OperationRequest),
    ) -> Result<Vec<String>, String> {
        let mut request = OperationRequest::new(self.ids.draw(), kind, name);
        request.node = node.map(|number| self.nodes[number]);
        edit(&mut request);
        let decision = start_operation(&self.world.view(), &request, &mut self.ids, self.world.now)
            .map_err(|refusal| refusal.to_string())?;
        Ok(self.commit(decision))
    }

    /// Starts an operation without options, which must be accepted.
    #[track_caller]
    pub(super) fn begin(&mut self, kind: OperationKind, name: &str, node: Option<usize>) {
        self.start(kind, name, node, |_| {}).expect("it is accepted");
    }

    pub(super) fn cancel(&mut self, name: &str) -> Result<Vec<String>, String> {
        let decision =
            cancel_operation(&self.world.view(), &self.status(name).volume, self.world.now)
                .map_err(|refusal| refusal.to_string())?;
        Ok(self.commit(decision))
    }

    pub(super) fn label(
        &mut self,
        name: &str,
        key: &str,
        value: &str,
    ) -> Result<Vec<String>, String> {
        let labels = [(key.to_owned(), value.to_owned())].into();
        let decision = update_labels(&self.world.view(), &self.status(name).volume, &labels, &[])
            .map_err(|refusal| refusal.to_string())?;
        Ok(self.commit(decision))
    }

    pub(super) fn activity(&self, name: &str) -> VolumeActivity {
        self.status(name).volume.activity.clone()
    }

    #[track_caller]
    pub(super) fn operation(&self, name: &str) -> Operation {
        self.status(name).volume.operation().cloned().expect("an operation runs")
    }

    /// The kind of the running operation.
    pub(super) fn kind(&self, name: &str) -> Option<OperationKind> {
        self.status(name).volume.operation().map(|it| it.kind)
    }

    /// The error of the last operation of that kind; empty after a success.
    #[track_caller]
    pub(super) fn error(&self, name: &str, kind: OperationKind) -> String {
        self.activity(name)
            .outcome(kind)
            .expect("it has ended")
            .fault
            .as_ref()
            .map(OperationFault::with_advice)
            .unwrap_or_default()
    }

    /// Why tasks cannot use the volume, and what to do; empty if they can.
    pub(super) fn problem(&self, name: &str) -> String {
        self.status(name).problem.map(|it| it.with_advice()).unwrap_or_default()
    }

    /// The faults of the volume's backups and standby copy, one per line.
    pub(super) fn faults(&self, name: &str) -> String {
        let faults = self.status(name).faults(self.world.clock());
        Vec::from_iter(faults.iter().map(|it| it.with_advice())).join("\n")
    }
}

#[track_caller]
pub(super) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}
