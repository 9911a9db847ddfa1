use super::accounts::{Problem, followed_revision};
use super::*;
use crate::scene::example::Example;

const COMPLETE: &str = "Revision 2 of stack s is complete: see `swarm stack ps s`";
const ROLLED_BACK: &str = "Revision 2 of stack s failed and was rolled back";
const KEPT: &str = "Revision 2 of stack s failed and was not rolled back: `swarm stack rollback s`";
const KEPT_ROW: &str = "s_db   witness:1 -> witness:2   0/1   not rolled back";

/// A release of `s_db` that has replaced its witness, and what Swarm says about it.
struct Case {
    example: Example,
    accounts: Accounts,
}

impl Case {
    fn new(steps: &str, code: i32, output: &str) -> Self {
        let mut example = Example::new("set db mount=a", steps);
        example.event.code = Some(code);
        example.prints(output);
        example.stop(0);
        let services = vec![Service::of(&example.start("db").release)];
        Self { example, accounts: Accounts { status: None, problems: Vec::new(), services } }
    }

    fn completed() -> Self {
        Self::new("set db value=2; swarm up", 0, COMPLETE).status("completed", COMPLETE)
    }

    /// The new image crashes, and the service still has it.
    fn crashed(output: &str, state: &str, text: &str) -> Self {
        let steps = "set db image=witness:2 mode=crash-after-write; swarm up";
        Self::new(steps, 1, &format!("{output}\n{text}")).status(state, text).fault("s", text)
    }

    fn kept() -> Self {
        Self::crashed(KEPT_ROW, "not rolled back", KEPT)
    }

    /// `service update` has set the value 2.
    fn update(code: i32, state: &str, output: &str) -> Self {
        let steps = "set db value=2; swarm service update --env-add VALUE=2 s_db";
        let mut case = Self::new(steps, code, output);
        case.accounts.services[0].0["UpdateStatus"]["State"] = state.into();
        case
    }

    fn status(mut self, state: &str, text: &str) -> Self {
        let has_succeeded = state == "completed";
        let status = Status { revision: 2, state: state.into(), has_succeeded, text: text.into() };
        self.accounts.status = Some(status);
        self
    }

    /// Makes this the only entry of `doctor`.
    fn fault(mut self, object: &str, text: &str) -> Self {
        let problem = Problem { is_fault: true, object: object.into(), text: text.into() };
        self.accounts.problems = vec![problem];
        self
    }

    fn only_warns(mut self) -> Self {
        self.accounts.problems[0].is_fault = false;
        self
    }

    /// The first release runs again.
    fn returned(mut self) -> Self {
        let old = self.example.witnesses[0].release.clone();
        self.accounts.services[0].0["Spec"] = Service::of(&old).0["Spec"].take();
        self.example.stop(1);
        let witness = self.example.start("db");
        witness.release = old;
        witness.exit_code = None;
        witness.last_served = Some(witness.started + Duration::from_secs(3600));
        self
    }

    fn with(mut self, change: impl FnOnce(&mut Example)) -> Self {
        change(&mut self.example);
        self
    }

    fn verdict(&self) -> String {
        let scene = self.example.scene();
        let ending = check_accounts(&scene, &self.accounts).and_then(|outcome| {
            let Some(outcome) = outcome else { return Ok("continues".to_owned()) };
            check_outages(&scene, &self.accounts)?;
            check_witnesses(&scene, &self.accounts, &outcome)?;
            Ok(format!("{:?}", outcome.ending))
        });
        ending.unwrap_or_else(|it| it.to_string().split(':').next().unwrap().to_owned())
    }
}

#[track_caller]
fn assert_verdicts<const N: usize>(cases: [(Case, &str); N]) {
    for (index, (case, expected)) in cases.iter().enumerate() {
        assert_eq!(case.verdict(), *expected, "case {index}");
    }
}

#[test]
fn completed_release_has_no_fault() {
    let crash = |it: &mut Example| it.witnesses[1].exit_code = Some(1);
    let exits =
        || Case::new("set db mode=complete; swarm up", 0, COMPLETE).status("completed", COMPLETE);

    assert_verdicts([
        (Case::completed(), "Completed"),
        (Case::completed().fault("s_a", "a backup has failed"), "Completed"),
        (Case::completed().fault("s_db", "two writers").only_warns(), "Completed"),
        (Case::completed().fault("s_db", "crash loop").with(crash), "Completed"),
        (Case::completed().fault("s_db", "runs 0 of 1 tasks"), "G4/fault-after-success"),
        (exits().fault("s_db", "runs 0 of 1 tasks"), "G4/fault-after-success"),
        (Case::completed().fault("s", ROLLED_BACK).only_warns(), "G4/fault-after-success"),
        (Case::completed().status("failed", ""), "G4/accounts-differ+exit-code"),
        (Case::completed().with(|it| it.event.code = Some(1)), "G4/accounts-differ+exit-code"),
    ]);
}

#[test]
fn rolled_back_means_that_the_failed_release_is_gone() {
    let claimed = || Case::crashed("service s_db: a task failed", "rolled back", ROLLED_BACK);
    let still_serves = |it: &mut Example| {
        it.witnesses[1].exit_code = None;
        it.witnesses[1].last_served = it.witnesses[2].last_served;
    };
    let crashed_before = |it: &mut Example| {
        let start = it.event.start;
        it.start("db").started = start;
    };

    assert_verdicts([
        (claimed().returned().only_warns(), "RolledBack"),
        (claimed(), "G4/not-rolled-back"),
        (claimed().with(crashed_before), "G4/not-rolled-back"),
        (claimed().returned().with(still_serves), "G4/not-rolled-back"),
        (claimed().returned().fault("s_a", "no backup"), "G4/failure-not-listed"),
        (claimed().returned().fault("s", KEPT), "G4/accounts-differ+doctor"),
    ]);
}

#[test]
fn each_account_of_a_kept_image_says_so_and_names_the_way_back() {
    let no_way_back = KEPT.split(':').next().unwrap();

    assert_verdicts([
        (Case::kept(), "Kept"),
        (Case::kept().fault("s", ROLLED_BACK), "G4/accounts-differ+doctor"),
        (Case::kept().fault("s", no_way_back), "G4/accounts-differ+doctor"),
        (Case::kept().status("failed", ROLLED_BACK), "G4/accounts-differ+stack-status"),
        (Case::kept().status("rolled back", KEPT), "G4/accounts-differ+output"),
        (Case::kept().only_warns(), "G4/outage-not-listed"),
        (Case::kept().returned(), "G4/not-kept"),
    ]);
}

#[test]
fn deadline_does_not_pass_while_the_old_task_drains() {
    let late = || Case::crashed("service s_db: no progress for 20s", "rolled back", ROLLED_BACK);
    let drain = |it: &mut Example| it.witnesses[0].drained = Some(it.witnesses[1].started);
    let never_start = |it: &mut Example| _ = it.witnesses.remove(1);

    assert_verdicts([
        (late().returned().with(drain), "RolledBack"),
        (late().returned().with(never_start), "RolledBack"),
        (late().returned().with(drain).with(never_start), "G4/grace-period-counted"),
    ]);
}

#[test]
fn service_update_agrees_with_its_state_and_with_doctor() {
    let kept = "not rolled back: `swarm service rollback s_db`";

    assert_verdicts([
        (Case::update(0, "completed", ""), "Completed"),
        (Case::update(1, "updating", ""), "continues"),
        (Case::update(1, "rollback_completed", "").returned(), "RolledBack"),
        (Case::update(1, "paused", "").fault("s_db", "is paused"), "Failed"),
        (Case::update(1, "paused", kept).fault("s_db", kept), "Kept"),
        (Case::update(0, "paused", ""), "G4/accounts-differ+exit-code"),
        (Case::update(0, "completed", "").fault("s_db", ""), "G4/fault-after-success"),
        (Case::update(1, "rollback_completed", ""), "G4/not-rolled-back"),
        (Case::update(1, "paused", ""), "G4/failure-not-listed"),
        (Case::update(1, "paused", kept).fault("s_db", "is paused"), "G4/accounts-differ+doctor"),
    ]);
}

#[test]
fn conclusion_names_the_followed_revision() {
    for (output, expected) in [
        (COMPLETE, Some(2)),
        ("Error: service s_db: a task failed\nRevision 12 of stack s failed", Some(12)),
        ("Stack s is back at revision 1, as revision 3: see `swarm stack ps s`", Some(3)),
        ("Revision 2 does not cover these services", None),
        ("Stack s is up to date.", None),
    ] {
        assert_eq!(followed_revision(&Case::new("swarm up", 0, output).example.event), expected);
    }
}
