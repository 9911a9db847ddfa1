//! What `swarm doctor` and alerts say about history.

use std::time::Duration;
use swarm_types::fault::{JobFault, OperationFault};
use swarm_types::object::pool::{HistoryShortfall, PoolReport};
use swarm_types::problem::{Incident, Problem, ProblemKind, Severity};
use swarm_types::volume_policy::{HISTORY_LABEL, STANDBY_LABEL};

use super::Rig;
use super::agents::failed;
use super::operations::{HOUR, assert_has};

/// Only `pg` has the label, and `wal` is in its group.
fn labeled() -> Rig {
    let (mut rig, _) = Rig::with_database(&["pg", "wal"]);
    rig.label("pg", HISTORY_LABEL, "24h").expect("it is valid");
    rig
}

/// A pool that has cut the volume's history to `reach`.
fn cut(rig: &Rig, name: &str, reach: Option<Duration>) -> PoolReport {
    let now = rig.world.now.wall(Duration::ZERO);
    let shortfall = HistoryShortfall {
        volume: rig.id(name),
        name: name.to_owned(),
        fault: None,
        is_cut: true,
        oldest: reach.map(|it| now.before(it)),
    };
    PoolReport { histories: vec![shortfall], ..PoolReport::default() }
}

/// The root cause of each incident that concerns history.
fn roots(rig: &Rig) -> Vec<Problem> {
    let problems = rig.world.problems();
    let mut incidents = Incident::group(&problems);
    incidents.retain(|it| it.problems().any(|it| it.kind == ProblemKind::History));
    incidents.iter().map(|it| it.root.clone()).collect()
}

#[track_caller]
fn only_root(rig: &Rig) -> Problem {
    let mut roots = roots(rig);
    assert_eq!(roots.len(), 1, "{roots:#?}");
    roots.remove(0)
}

#[test]
fn cut_history_warns_with_its_reach_until_it_has_grown_back() {
    let mut rig = labeled();
    assert_eq!(roots(&rig), []);
    rig.set_pool(rig.nodes[0], cut(&rig, "wal", None));
    assert_has(&only_root(&rig).text, "volume wal has no history left");

    rig.set_pool(rig.nodes[0], cut(&rig, "wal", Some(3 * HOUR)));

    let problem = only_root(&rig);
    assert_has(&problem.text, "wal reaches back 3 hours instead of 24 hours");
    assert_eq!(problem.severity, Severity::Warning);
    rig.wait(21 * HOUR);
    assert_eq!(roots(&rig), []);
}

#[test]
fn failing_snapshots_are_a_fault_only_if_the_own_node_reports_them() {
    let mut rig = labeled();
    let mut pool = cut(&rig, "pg", Some(3 * HOUR));
    pool.histories[0].fault = Some(OperationFault::Job(JobFault::WriterStarted));
    rig.set_pool(rig.nodes[1], pool.clone());
    assert_eq!(roots(&rig), []);

    rig.set_pool(rig.nodes[0], pool.clone());

    let problem = only_root(&rig);
    assert_eq!(problem.severity, Severity::Fault);
    assert_has(&problem.text, "pg gets no new snapshots: a container started");
    assert_has(&problem.text, "reaches back 3 hours");
    rig.set_pool(rig.nodes[0], PoolReport { is_full: true, ..pool });
    assert_eq!(only_root(&rig).kind, ProblemKind::Disk);
}

#[test]
fn plain_group_is_one_incident_until_its_conversion_succeeds() {
    for kind in [ProblemKind::History, ProblemKind::Standby] {
        let mut rig = labeled();
        rig.unpool(&["pg", "wal"]);
        if kind == ProblemKind::Standby {
            rig.label("wal", STANDBY_LABEL, "1h").expect("it is valid");
        }
        let waiting = only_root(&rig);
        assert_has(&waiting.text, "pg gets no history before its conversion");
        assert_eq!(waiting.severity, Severity::Warning);
        rig.warm_up();
        assert_eq!(roots(&rig), [], "it runs");

        rig.fail_and_retry(&failed("no btrfs"), 5);

        let problem = only_root(&rig);
        assert_eq!((problem.kind, problem.severity), (kind, Severity::Fault));
        assert_has(&problem.text, "no btrfs");
        let names_standby = rig.world.problems().iter().any(|it| it.kind == ProblemKind::Standby);
        assert_eq!(names_standby, kind == ProblemKind::Standby);
        rig.finish();
        assert_eq!(roots(&rig), []);
    }
}
