//! A rehearsal starts only where there is room, and gives way to production.

use swarm_planner::{JobReport, report_job};
use swarm_types::fault::{CopyFault, TaskFault};
use swarm_types::history::SourceKind;
use swarm_types::object::host_facts::{DiskUse, OomCause, OomKill};
use swarm_types::object::node::NodeDescription;
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume::{CopyMark, ReportedVolume};
use swarm_types::object::volume_operation::StandbyCopy;
use swarm_types::rehearsal::{Phase, Trigger, Verdict};
use swarm_types::spec::cluster::{BackupConfig, ClusterSpec};
use swarm_types::{ClusterTime, CopyId, NodeId, TaskStatus};

use super::instances::project;
use super::rehearsals::{assert_outcome, running};
use super::*;

const MIB: u64 = 1 << 20;

/// A database that reserves that many of its node's 8 GiB.
fn database(stack: &str, gib: i64) -> StackSpec {
    let mut files = project(stack, "STACK:idle", "STACK_data");
    files.services[0].spec.task.resources.reservations.memory_bytes = gib << 30;
    files
}

fn home(rig: &Rig) -> NodeId {
    rig.world
        .view()
        .volume_by_name("s_data")
        .expect("the scenario has it")
        .node
        .expect("the scenario has it")
}

fn describe(rig: &mut Rig, edit: impl FnOnce(&mut NodeDescription)) {
    let node = home(rig);
    rig.world.up_as(node, edit);
}

fn report_tight_pool(rig: &mut Rig) {
    let view = rig.world.view();
    let node = view.node(&home(rig)).expect("the scenario has it");
    let pool = PoolReport { size: 9 << 30, used: 8 << 30, is_tight: true, ..PoolReport::default() };
    rig.world.change(Change::ReportVolumes {
        node: node.id,
        session: node.session.as_ref().expect("the scenario has it").id,
        volumes: node.volumes.clone(),
        pool: Some(Box::new(pool)),
    });
}

fn fork_task(rig: &Rig) -> TaskId {
    rig.world.wanted(rig.service("s-rehearsal_db").id)[0].id
}

/// Something that happens to the cluster, and a part of the cause that it gives.
type Case = (fn(&mut Rig), &'static str);

const SHORTAGES: [Case; 4] = [
    (|rig| describe(rig, |node| node.host.free_memory_bytes = Some(100 * MIB)), "only 100"),
    (|rig| describe(rig, |node| node.host.has_memory_pressure = true), "short of memory"),
    (report_tight_pool, "would push out history"),
    (
        |rig| {
            let disk = DiskUse { dir: "/var".to_owned(), percent_used: 93 };
            describe(rig, |node| node.host.nearly_full_disks = vec![disk]);
        },
        "93% full",
    ),
];

#[test]
fn rehearsal_does_not_start_on_a_node_that_is_short() {
    for (make_short, cause) in SHORTAGES {
        let mut rig = running(&database("s", 0));
        make_short(&mut rig);

        rig.begin_rehearsal(Trigger::Release);

        assert_outcome(&rig.rehearsal().outcome.unwrap(), Verdict::CannotRehearse, cause);
        assert_eq!(rig.leftovers(), [""; 0]);
    }
}

#[test]
fn fork_needs_its_reservations_free_beside_its_data() {
    for (free_mib, starts) in [(2100, false), (2600, true)] {
        let mut rig = running(&database("s", 2));
        // The memory of another node doesn't help a task with data.
        rig.world.node();
        describe(&mut rig, |node| node.host.free_memory_bytes = Some(free_mib * MIB));

        rig.begin_rehearsal(Trigger::Release);

        let cause = rig.rehearsal().outcome.map(|outcome| outcome.cause);
        assert_eq!(cause.is_none(), starts, "{cause:?}");
        assert!(cause.is_none_or(|cause| cause.contains("the fork needs 2")));
    }
}

#[test]
fn shortage_removes_even_a_fork_that_should_be_kept() {
    let kills: [Case; 2] = [
        (
            |rig| {
                let kill = OomKill { container: fork_task(rig), cause: OomCause::Host };
                describe(rig, |node| node.host.oom_kills = vec![kill]);
            },
            "ran out of memory",
        ),
        (
            |rig| {
                let task = fork_task(rig);
                let status = TaskStatus {
                    state: TaskState::Failed,
                    fault: Some(TaskFault::HostOutOfMemory { exit_code: 137 }),
                    ..rig.world.task(task).status.clone()
                };
                rig.world.observe(task, status).unwrap();
            },
            "ran out of memory",
        ),
    ];
    for (make_short, cause) in SHORTAGES.into_iter().chain(kills) {
        let mut rig = running(&database("s", 0));
        let mut request = rig.rehearsal_request(Trigger::Release);
        request.keeps_fork = true;
        rig.start_rehearsal(&request);
        rig.rehearse_until(Phase::Ready);

        make_short(&mut rig);
        rig.world.settle();

        assert_outcome(&rig.verdict(), Verdict::CannotRehearse, cause);
        rig.assert_cleans_up();
    }
}

#[test]
fn backup_that_does_not_fit_is_not_blamed() {
    let mut rig = running(&database("s", 0));
    rig.begin_rehearsal(Trigger::Backup);
    let view = rig.world.view();
    let copy = view.volume_by_name("s-rehearsal_data").unwrap().operation().unwrap();
    let failed = JobReport::Failed(CopyFault::NoSpace { needed: 5 * MIB, free: 2 * MIB }.into());

    let decision = report_job(&view, copy.node, copy.id, &failed, &mut rig.ids, rig.world.clock());
    rig.world.change_all(decision.changes);

    assert_outcome(&rig.verdict(), Verdict::CannotRehearse, "5 MiB needed, 2 MiB free");
}

#[test]
fn fork_keeps_no_task_pending_for_memory() {
    let mut rig = running(&database("s", 3));
    rig.begin_rehearsal(Trigger::Release);
    rig.rehearse_until(Phase::Ready);

    rig.submit(&database("t", 4), DeployOptions::default());
    rig.pass(10);

    assert_eq!(rig.running(), ["s:idle", "s:idle", "t:idle"]);
}

#[test]
fn backup_is_restored_on_the_standby_node_if_that_can_take_it() {
    type Edit = fn(&mut World, NodeId);
    let cases: [(Edit, bool); 3] = [
        (|_, _| {}, true),
        (World::down, false),
        (|world, node| world.up_as(node, |node| node.host.has_memory_pressure = true), false),
    ];
    for (change, uses_standby) in cases {
        let mut rig = Rig::with_disk();
        let backup = Some(BackupConfig { repository: "/backups".into(), secret: "env".into() });
        rig.world.found_as(ClusterSpec { backup, ..ClusterSpec::default() });
        assert_eq!(rig.deploy(&database("s", 0)), DeploymentState::Completed);
        let standby = rig.world.node();
        let volume = Arc::clone(rig.world.view().volume_by_name("s_data").unwrap());
        let mut activity = volume.activity.clone();
        activity.standby = Some(StandbyCopy {
            position: None,
            node: standby,
            name: "s_data.standby-1".to_owned(),
            snapshot: String::new(),
            round_started_at: rig.world.now,
            taken_at: rig.world.now,
            clock_ahead: Default::default(),
        });
        rig.world.change(Change::SetVolumeActivity(volume.id, Box::new(activity)));
        change(&mut rig.world, standby);
        let mut request = rig.rehearsal_request(Trigger::Backup);
        request.data.states[0].kind = SourceKind::Backup;

        rig.start_rehearsal(&request);

        let view = rig.world.view();
        let restore = view.volume_by_name("s-rehearsal_data").unwrap().operation().unwrap();
        assert_eq!(restore.node, if uses_standby { standby } else { home(&rig) });
    }
}

/// Gives `s_data` a standby copy on a new node. Returns that node and the copy's id.
fn add_standby_copy(rig: &mut Rig, taken_at: ClusterTime) -> (NodeId, CopyId) {
    let node = rig.world.node();
    let view = rig.world.view();
    let volume = view.volume_by_name("s_data").expect("the scenario has it");
    let name = "s_data.standby-1".to_owned();
    let id: CopyId = rig.ids.draw();
    let mark = Some(CopyMark { volume: volume.id, generation: 0, id, revision: 0 });
    rig.world.change(Change::ReportVolumes {
        node,
        session: view
            .node(&node)
            .expect("the scenario has it")
            .session
            .as_ref()
            .expect("the scenario has it")
            .id,
        volumes: vec![ReportedVolume { name: name.clone(), mark, ..ReportedVolume::default() }],
        pool: None,
    });
    let mut activity = volume.activity.clone();
    activity.standby = Some(StandbyCopy {
        position: None,
        node,
        name,
        snapshot: String::new(),
        round_started_at: taken_at,
        taken_at,
        clock_ahead: Default::default(),
    });
    rig.world.change(Change::SetVolumeActivity(volume.id, Box::new(activity)));
    (node, id)
}

#[test]
fn release_starts_on_a_standby_copy_that_fits_the_revision() {
    // The seconds since the deploy, and since the copy.
    for (idle, age, is_down, uses_standby) in [
        (10, 1, false, true),
        (10, 1, true, false),
        (400, 301, false, false),
        (10, 60, false, false),
    ] {
        let mut rig = running(&database("s", 0));
        rig.pass(idle);
        let taken_at = rig.world.now.before(Duration::from_secs(age));
        let copied_at = taken_at.wall(Duration::ZERO);
        let (standby, copy) = add_standby_copy(&mut rig, taken_at);
        if is_down {
            rig.world.down(standby);
        }
        let mut request = rig.rehearsal_request(Trigger::Release);
        request.data.states.clear();

        rig.start_rehearsal(&request);

        let view = rig.world.view();
        let operation = view.volume_by_name("s-rehearsal_data").unwrap().operation().unwrap();
        assert_eq!(operation.node, if uses_standby { standby } else { home(&rig) });
        assert_eq!(operation.restore.as_ref().unwrap().old_copy, uses_standby.then_some(copy));
        assert_eq!(rig.rehearsal().data_at == copied_at, uses_standby);
    }
}
