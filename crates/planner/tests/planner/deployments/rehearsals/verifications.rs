//! The verification of the backups of stack `s`: what it restores, when it is due, and its problem.

use swarm_planner::{OperationRequest, due_verification, start_operation, update_labels};
use swarm_types::Volume;
use swarm_types::fault::{CopyFault, Output};
use swarm_types::object::volume_operation::{BackupRecord, OperationKind, PhaseResult};
use swarm_types::problem::{ProblemKind, Severity};
use swarm_types::spec::cluster::{BackupConfig, ClusterSpec};
use swarm_types::volume_policy::{BACKUP_SCHEDULE_LABEL, BACKUP_VERIFY_LABEL};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);
/// No scheduled backup starts during a test.
const LEAP_DAY: &str = "0 3 29 2 *";

/// A stack with the volumes `s_data` and `s_uploads`.
fn with_uploads(app: &str) -> StackSpec {
    let mut files = shop("migrate:1-ends", app);
    let source = "s_uploads".to_owned();
    let uploads = Mount { source, target: "/uploads".to_owned(), ..Mount::default() };
    container(&mut files.services[0].spec).mounts.push(uploads);
    files
}

/// That stack, running in a cluster with a repository. Only `s_data` is saved.
fn with_repository() -> Rig {
    let mut rig = Rig::with_disk();
    let backup = Some(BackupConfig { repository: "/backups".into(), secret: "env".into() });
    rig.world.found_as(ClusterSpec { backup, ..ClusterSpec::default() });
    assert_eq!(rig.deploy(&with_uploads("app:1")), DeploymentState::Completed);
    let off = [(BACKUP_SCHEDULE_LABEL.to_owned(), "off".to_owned())].into();
    let decision = update_labels(&rig.world.view(), &rig.tracked("s_uploads"), &off, &[]);
    rig.world.change_all(decision.expect("the label is valid").changes);
    rig
}

impl Rig {
    fn tracked(&self, name: &str) -> Volume {
        Volume::clone(self.world.view().volume_by_name(name).expect("it is tracked"))
    }

    /// Records a backup whose snapshot is called `NAME-backup`.
    fn record_backup(&mut self, name: &str, edit: impl FnOnce(&mut BackupRecord)) {
        let Volume { id, mut activity, .. } = self.tracked(name);
        let mut backup = BackupRecord {
            position: None,
            snapshot: format!("{name}-backup"),
            taken_at: self.world.clock().wall(),
            is_partial: false,
            at_rest: None,
            revision: None,
        };
        edit(&mut backup);
        activity.last_backup = Some(backup);
        self.world.change(Change::SetVolumeActivity(id, Box::new(activity)));
    }

    fn verify_hourly(&mut self, name: &str) {
        let labels = [(BACKUP_SCHEDULE_LABEL, LEAP_DAY), (BACKUP_VERIFY_LABEL, "@hourly")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let decision = update_labels(&self.world.view(), &self.tracked(name), &labels, &[]);
        self.world.change_all(decision.expect("the labels are valid").changes);
    }

    fn verification_request(&mut self) -> RehearsalRequest {
        let mut request = self.rehearsal_request(Trigger::Backup);
        request.data.states.clear();
        request
    }

    fn begin_verification(&mut self) {
        let request = self.verification_request();
        self.start_rehearsal(&request);
    }

    fn due(&self) -> Option<String> {
        due_verification(&self.world.view(), self.world.clock()).map(str::to_owned)
    }

    fn verification_problem(&self) -> Option<(Severity, String)> {
        let observed = swarm_planner::Observations { voters: 1, ..self.world.observations() };
        let mut all = swarm_planner::problems(&self.world.view(), &observed).into_iter();
        let found = all.find(|problem| problem.kind == ProblemKind::BackupVerification)?;
        Some((found.severity, found.text))
    }

    /// Lets the node end the backup of `s_data`.
    fn finish_backup(&mut self) {
        for _ in 0..5 {
            let Some(backup) = self.tracked("s_data").operation().cloned() else { return };
            let saved = self.world.view().volumes().filter(|it| it.operation().is_some()).count();
            let snapshots = vec!["a".to_owned(); saved];
            let result = PhaseResult { snapshots, ..PhaseResult::of(backup.phase) };
            let done = JobReport::Done(result);
            let view = self.world.view();
            let clock = self.world.clock();
            let decision = report_job(&view, backup.node, backup.id, &done, &mut self.ids, clock);
            self.world.change_all(decision.changes);
        }
        panic!("the backup does not end");
    }

    /// Lets the node report that the repository of `s_data` is damaged.
    fn find_damage(&mut self) {
        let copy = self.tracked("s-rehearsal_data").operation().cloned().expect("a restore");
        let address = "/backups/volumes/s_data".to_owned();
        let damaged = CopyFault::Damaged { address, output: Output::default() };
        let failed = JobReport::Failed(damaged.into());
        let view = self.world.view();
        let clock = self.world.clock();
        let decision = report_job(&view, copy.node, copy.id, &failed, &mut self.ids, clock);
        self.world.change_all(decision.changes);
    }
}

#[test]
fn newest_backup_comes_from_the_repository_and_an_unsaved_volume_is_named() {
    let mut rig = with_repository();
    rig.record_backup("s_data", |_| {});

    rig.begin_verification();

    let copy = rig.tracked("s-rehearsal_data");
    let source = copy.operation().and_then(|restore| restore.backup_source()).expect("a backup");
    assert_eq!((source.volume.as_str(), source.id.as_str()), ("s_data", "s_data-backup"));
    assert_outcome(&rig.verdict(), Verdict::Started, "");
    assert_eq!(rig.rehearsal().empty_volumes, ["s_uploads"]);
    rig.assert_cleans_up();
    assert_eq!(rig.verification_problem(), None);
}

#[test]
fn verification_waits_for_a_backup_and_runs_its_revision() {
    let mut rig = with_repository();
    let request = OperationRequest::new(rig.ids.draw(), OperationKind::Backup, "s_data");
    let backup = start_operation(&rig.world.view(), &request, &mut rig.ids, rig.world.now);
    rig.world.change_all(backup.expect("it is accepted").changes);
    let early = rig.verification_request();
    let refusal = rig.with_context(|cx, ids| start_rehearsal(cx, &early, ids)).err();
    assert_eq!(refusal, Some(RehearsalRefusal::BackupRuns { stack: "s".to_owned() }));
    rig.finish_backup();
    rig.pass(5);
    assert_eq!(rig.deploy(&with_uploads("app:2")), DeploymentState::Completed);

    rig.begin_verification();

    assert_eq!(rig.rehearsal().outcome, None);
    assert_eq!(rig.service("s-rehearsal_app").spec.image(), "app:1");
}

#[test]
fn dump_or_missing_backup_cannot_be_rehearsed() {
    let cases: [(fn(&mut Rig), _); 3] = [
        (|_| {}, "volume s_data has a schedule, but no backup"),
        (|rig| rig.record_backup("s_data", |backup| backup.is_partial = true), "only a dump"),
        (
            |rig| {
                rig.record_backup("s_data", |_| {});
                rig.verify_hourly("s_uploads");
            },
            "volume s_uploads has a schedule, but no backup",
        ),
    ];
    for (prepare, cause) in cases {
        let mut rig = with_repository();
        prepare(&mut rig);

        rig.begin_verification();

        assert_outcome(&rig.verdict(), Verdict::CannotRehearse, cause);
        assert_eq!(rig.leftovers(), [""; 0]);
        let (severity, text) = rig.verification_problem().expect(cause);
        assert!(severity == Severity::Warning && text.contains(cause), "{text}");
    }
}

#[test]
fn damaged_pack_fails_and_marks_the_source() {
    let mut rig = with_repository();
    rig.record_backup("s_data", |_| {});
    let severity = |rig: &Rig| rig.verification_problem().map(|(severity, _)| severity);
    rig.begin_verification();

    rig.find_damage();

    assert_outcome(&rig.verdict(), Verdict::Failed, "damaged");
    assert_eq!(rig.tracked("s_data").activity.damaged_snapshot, "s_data-backup");
    rig.assert_cleans_up();
    assert_eq!(severity(&rig), Some(Severity::Fault));

    // Neither an attempt without a result nor a running one resolves the alert.
    rig.record_backup("s_data", |backup| backup.is_partial = true);
    rig.begin_verification();
    assert_eq!(severity(&rig), Some(Severity::Fault));
    rig.record_backup("s_data", |_| {});
    rig.begin_verification();
    assert_eq!(severity(&rig), Some(Severity::Fault));

    assert_outcome(&rig.verdict(), Verdict::Started, "");
    assert_eq!(severity(&rig), None);
    assert_eq!(rig.tracked("s_data").activity.damaged_snapshot, "");
}

#[test]
fn missed_times_of_several_volumes_give_one_verification() {
    let mut rig = with_repository();
    rig.verify_hourly("s_data");
    rig.verify_hourly("s_uploads");
    rig.world.pass(8 * HOUR);
    assert_eq!((rig.due(), rig.verification_problem()), (None, None), "before the first backup");

    rig.record_backup("s_data", |_| {});
    rig.record_backup("s_uploads", |_| {});

    assert_eq!(rig.due().as_deref(), Some("s"));
    assert!(rig.verification_problem().is_some_and(|(_, text)| text.contains("overdue")));
    // The next full hour must not pass during the rehearsal.
    let wall = rig.world.clock().wall().since(swarm_types::Timestamp(0));
    rig.world.pass(Duration::from_secs(3660 - wall.as_secs() % 3600));
    rig.begin_verification();
    assert_eq!((rig.due(), rig.verification_problem()), (None, None), "while it runs");
    assert_outcome(&rig.verdict(), Verdict::Started, "");
    rig.assert_cleans_up();
    assert_eq!(rig.due(), None);
    rig.world.pass(HOUR);
    assert_eq!(rig.due().as_deref(), Some("s"));
}

#[test]
fn verification_waits_for_another_rehearsal() {
    let mut rig = with_repository();
    rig.verify_hourly("s_data");
    rig.record_backup("s_data", |_| {});
    rig.world.pass(HOUR);

    rig.begin_rehearsal(Trigger::Release);

    assert_eq!(rig.due(), None);
    rig.verdict();
    rig.assert_cleans_up();
    assert_eq!(rig.due().as_deref(), Some("s"));
}

#[test]
fn restore_that_fails_beside_a_backup_shows_no_damage() {
    let mut rig = with_repository();
    rig.record_backup("s_data", |_| {});
    rig.begin_verification();
    let request = OperationRequest::new(rig.ids.draw(), OperationKind::Backup, "s_data");
    let backup = start_operation(&rig.world.view(), &request, &mut rig.ids, rig.world.now);
    rig.world.change_all(backup.expect("it is accepted").changes);

    rig.find_damage();
    rig.world.settle();

    let outcome = rig.rehearsal().outcome.expect("it has a verdict");
    assert_outcome(&outcome, Verdict::CannotRehearse, "changed during the restore");
    assert_eq!(rig.tracked("s_data").activity.damaged_snapshot, "");
}
