//! The disruption budget, and the replacement of a lost member.

use swarm_planner::{Scope, check_disruption, check_reset, drain_members, lost_with};
use swarm_types::disruption::MAX_UNAVAILABLE_LABEL;
use swarm_types::object::service::UpdateState;
use swarm_types::object::volume_operation::OperationKind::{Backup, Move, Restore, Standby};
use swarm_types::problem::Severity;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::{Change, Group, NodeId, Reason, ServiceId, TaskId, TaskState};

use super::Rig;
use super::operations::{HOUR, SECOND, assert_has};
use crate::readiness;

/// The service `db` on a cluster with one spare node.
struct Db {
    rig: Rig,
    id: ServiceId,
}

impl Db {
    fn new(count: usize, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut rig = Rig::with_repository(count + 1);
        let id = rig.service("db", count as u64, &["pg{{.Task.Slot}}", "wal{{.Task.Slot}}"], edit);
        rig.finish();
        rig.wait(HOUR);
        Self { rig, id }
    }

    /// Three members, and the node of the third is down.
    fn degraded(edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut db = Self::new(3, edit);
        db.rig.world.down(db.node(3));
        db.rig.run();
        db
    }

    fn node(&self, slot: u64) -> NodeId {
        self.rig.status(&format!("pg{slot}")).node.expect("it has data")
    }

    fn running(&self) -> Vec<TaskId> {
        let view = self.rig.world.view();
        let tasks = self.rig.world.wanted(self.id);
        let running = tasks.iter().filter(|it| it.status.has_process() && !view.is_lost(it));
        running.map(|it| it.id).collect()
    }

    fn release(&mut self) {
        self.rig.world.update(self.id, |spec| spec.task.force_update += 1);
    }

    fn update(&self) -> (UpdateState, String) {
        let status = self
            .rig
            .world
            .view()
            .service(&self.id)
            .and_then(|it| it.update_status().cloned())
            .expect("it is updated");
        (status.state, status.message())
    }

    /// Runs planner and nodes in small steps. Returns the lowest number of running members.
    fn watch(&mut self, seconds: u32) -> usize {
        let mut lowest = usize::MAX;
        for _ in 0..seconds {
            self.rig.world.pass(SECOND);
            self.rig.world.settle();
            lowest = lowest.min(self.running().len());
            for task in self.rig.world.view().tasks() {
                self.rig.step(task);
            }
            self.rig.work();
        }
        lowest
    }

    /// The group that the control API would propose.
    fn admit(&mut self, changes: Vec<Change>) -> Result<Group, String> {
        let expect = check_disruption(&self.rig.world.view(), &changes, self.rig.world.now);
        Ok(Group {
            request: self.rig.ids.draw(),
            expect: expect.map_err(|it| it.to_string())?,
            changes,
        })
    }
}

fn restart(task: TaskId) -> Vec<Change> {
    vec![Change::SetDesired { task, desired: TaskState::Shutdown, reason: Reason::Restarted }]
}

fn pace(spec: &mut ServiceSpec, parallelism: u64, order: UpdateOrder) {
    let update = spec.update.get_or_insert_default();
    update.parallelism = parallelism;
    update.order = order;
}

#[test]
fn update_uses_exactly_the_budget_under_any_order() {
    for (budget, order) in
        [(1, UpdateOrder::StopFirst), (1, UpdateOrder::StartFirst), (2, UpdateOrder::StopFirst)]
    {
        let mut db = Db::new(5, |spec| {
            pace(spec, 0, order);
            spec.annotations.labels.insert(MAX_UNAVAILABLE_LABEL.into(), format!("{budget}"));
        });

        db.release();

        assert_eq!((db.watch(90), db.update().0), (5 - budget, UpdateState::Completed));
    }
}

#[test]
fn update_waits_for_a_missing_member_and_completes_after_its_return() {
    for parallelism in [0, 1, 2] {
        let mut db = Db::degraded(|spec| pace(spec, parallelism, UpdateOrder::StopFirst));
        let survivors = db.running();

        db.release();
        db.watch(120);

        assert_eq!((db.running(), db.update().0), (survivors, UpdateState::Updating));
        assert_has(&db.update().1, "allows 1 of its 3 members to be unavailable, and db.3 is on n");
        db.rig.up(db.rig.number(db.node(3)));
        assert_eq!((db.watch(90), db.update().0), (2, UpdateState::Completed));
    }
}

#[test]
fn node_that_no_longer_suits_keeps_its_member_while_another_is_missing() {
    let events: [fn(&mut Rig, NodeId); 3] = [
        |rig, node| rig.world.set_labels(node, &[("db", "no")]),
        |rig, node| rig.world.set_availability(node, Availability::Drain),
        |rig, node| rig.world.up_as(node, |it| it.memory_bytes = 1),
    ];
    for event in events {
        let mut db = Db::degraded(|spec| {
            spec.task.placement.constraints = vec!["node.labels.db!=no".into()];
            spec.task.resources.reservations.memory_bytes = 1 << 30;
        });
        let node = db.node(1);

        event(&mut db.rig, node);

        assert_eq!(db.watch(60), 2);
    }
}

#[test]
fn broken_members_get_a_fix_one_at_a_time() {
    let mut db = Db::degraded(|_| {});
    let broken = db.running();
    broken.iter().for_each(|it| db.rig.world.report_health(*it, TaskState::Running, true));

    db.release();

    assert_eq!(db.watch(30), 1);
    assert_eq!(db.running().iter().filter(|it| !broken.contains(it)).count(), 2);
}

#[test]
fn operations_on_a_survivor_need_force() {
    for kind in [Move, Backup, Restore] {
        let mut db = Db::new(3, |_| {});
        db.rig.begin(Backup, "pg1", None);
        db.rig.finish();
        db.rig.world.down(db.node(3));

        assert_has(&db.rig.start(kind, "pg1", None, |_| {}).unwrap_err(), "budget exceeded");

        db.rig.start(kind, "pg1", None, |it| it.force = true).unwrap();
        db.rig.finish();
        assert_eq!((db.rig.kind("pg1"), db.rig.error("pg1", kind)), (None, String::new()));
    }
}

#[test]
fn move_fails_with_the_reason_if_a_member_is_lost_during_its_copy() {
    let mut db = Db::new(3, |_| {});
    db.rig.begin(Move, "pg1", None);

    db.rig.world.down(db.node(3));

    assert_eq!(db.watch(310), 2);
    assert_has(&db.rig.error("pg1", Move), "budget exceeded");
}

#[test]
fn moves_and_an_update_take_turns() {
    let mut db = Db::new(3, |spec| pace(spec, 0, UpdateOrder::StopFirst));

    db.rig.begin(Move, "pg1", None);
    db.rig.begin(Move, "pg2", None);
    db.release();

    assert_eq!((db.watch(120), db.update().0), (2, UpdateState::Completed));
    assert_eq!(["pg1", "pg2"].map(|it| db.rig.error(it, Move)), ["", ""]);
}

#[test]
fn standby_rounds_take_turns_and_starve_no_update() {
    let mut db = Db::new(3, |_| {});
    let names = ["pg1", "pg2", "pg3"];
    db.rig.warm_up();
    names.iter().for_each(|it| _ = db.rig.label(it, "swarm.volume.standby", "1s").unwrap());

    for _ in 0..6 {
        db.rig.wait(2 * SECOND);
        assert_eq!(names.iter().filter(|it| db.rig.kind(it) == Some(Standby)).count(), 1);
        db.rig.work();
    }

    assert!(names.iter().all(|it| db.rig.activity(it).standby.is_some()));
    db.release();
    assert_eq!((db.watch(90), db.update().0), (2, UpdateState::Completed));
}

#[test]
fn only_the_first_of_two_racing_disruptions_is_applied() {
    for (first, second) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
        let mut db = Db::new(3, |_| {});
        db.rig.warm_up();
        db.rig.label("pg3", "swarm.volume.standby", "1m").unwrap();
        let groups = [
            db.admit(restart(db.running()[0])).unwrap(),
            db.admit(drain_members(&db.rig.world.view(), db.node(2))).unwrap(),
            db.rig.world.plan(Scope::All).groups.remove(0),
        ];

        let applied = db.rig.world.apply(vec![groups[first].clone(), groups[second].clone()]);

        assert!(applied.results[0].is_ok() && applied.results[1].is_err(), "{first} {second}");
    }
}

#[test]
fn drained_member_returns_under_every_restart_policy() {
    let mut db = Db::new(3, |spec| spec.task.restart.condition = RestartCondition::None);
    let node = db.node(1);
    db.rig.world.set_availability(node, Availability::Drain);
    db.rig.world.change_all(drain_members(&db.rig.world.view(), node));
    db.watch(30);
    assert_has(&db.admit(restart(db.running()[0])).unwrap_err(), "which is drained");

    db.rig.world.set_availability(node, Availability::Active);
    db.watch(5);

    assert_eq!(db.running().len(), 3);
}

#[test]
fn scale_does_not_wait_and_a_restarted_member_keeps_its_slot() {
    let mut db = Db::new(4, |_| {});
    db.rig.world.down(db.node(1));

    db.rig.world.scale(db.id, 2);
    db.rig.run();
    db.rig.world.change_all(restart(db.running()[1]));
    db.rig.run();

    assert_eq!(db.rig.world.slots(db.id), [2, 3]);
}

#[test]
fn only_the_advised_reset_starts_a_lost_member_and_on_a_node_of_its_own() {
    let mut db = Db::new(3, |_| {});
    let homes = [1, 2, 3].map(|slot| db.node(slot));
    db.rig.world.down(homes[0]);
    db.rig.wait(48 * HOUR);
    let advice =
        db.rig.world.problems().into_iter().map(|it| it.advice.to_string()).collect::<String>();
    assert_has(&advice, "`swarm volume reset --force pg1`");
    db.rig.world.change(Change::RemoveNode { node: homes[0], refuse_until: Default::default() });
    let view = db.rig.world.view();
    let volume = db.rig.status("pg1").volume;
    for replicas in [0, 3, 0] {
        db.rig.world.scale(db.id, replicas);
        db.watch(10);
        assert_eq!(db.rig.starts["pg1"].len(), 1);
    }
    // The spare node has the most tasks, and the other members do not run.
    let spare = db.rig.nodes.iter().position(|it| !homes.contains(it)).unwrap();
    db.rig.service("load", 3, &[], |spec| super::constrain(spec, spare));
    db.rig.run();

    assert!(lost_with(&db.rig.world.view(), &volume).is_empty(), "no member has the data");
    let lost = lost_with(&view, &volume).into_iter().map(|it| it.id).chain([volume.id]);
    db.rig.world.change_all(lost.map(Change::ResetVolume).collect());
    db.rig.world.scale(db.id, 3);
    db.watch(10);

    assert_eq!((db.running().len(), db.node(1)), (3, db.rig.nodes[spare]));
}

#[test]
fn primary_stops_last_with_any_parallelism_also_if_elected_during_the_update() {
    for (parallelism, is_elected_late) in [(0, false), (3, false), (0, true), (1, true)] {
        let mut db = Db::new(3, |spec| {
            readiness::check(spec, "is-primary");
            spec.update = Some(UpdateConfig { parallelism, ..UpdateConfig::default() });
        });
        let old = [1, 2, 3].map(|slot| db.rig.world.wanted_in(db.id, slot).id);

        db.release();
        if is_elected_late {
            db.rig.world.settle();
        }
        readiness::flip(&mut db.rig.world, old[0]);

        for _ in 0..200 {
            assert!(db.watch(1) >= 2);
            let [primary, two, three] = old.map(|task| db.running().contains(&task));
            assert!(primary || !(two || three), "{parallelism} {is_elected_late}");
        }
        assert_eq!(db.update().0, UpdateState::Completed);
    }
}

#[test]
fn reset_is_refused_for_a_survivor_only() {
    let db = Db::degraded(|_| {});
    let reset = |name: &str| {
        check_reset(&db.rig.world.view(), &db.rig.status(name).volume, db.rig.world.now)
    };

    assert_has(&reset("pg1").unwrap_err().to_string(), "db.1 is healthy");
    assert_eq!(reset("pg3"), Ok(()));
}

#[test]
fn late_backup_of_a_survivor_is_a_warning_that_names_the_budget() {
    let mut db = Db::degraded(|_| {});
    db.rig.label("pg1", "swarm.backup.schedule", "0 * * * *").unwrap();

    db.rig.wait(3 * HOUR);

    let late =
        db.rig.world.problems().into_iter().find(|it| it.key == "volume/pg1/backup").unwrap();
    assert_eq!(late.severity, Severity::Warning);
    assert_has(&late.text, "disruption budget");
    assert_has(&late.advice, "`swarm volume backup --force pg1`");
}

#[test]
fn drain_is_refused_during_the_restart_delay_of_a_survivor() {
    let mut db = Db::degraded(|spec| spec.task.restart.delay = HOUR);
    db.rig.crash(db.id);

    let refusal = db.admit(drain_members(&db.rig.world.view(), db.node(1))).unwrap_err();

    assert_has(&refusal, "which is down");
}

#[test]
fn scale_down_removes_an_unhealthy_member_first() {
    let mut db = Db::new(3, |_| {});
    db.rig.world.report_health(db.running()[0], TaskState::Running, true);

    db.rig.world.scale(db.id, 1);
    db.rig.run();

    assert_eq!(db.rig.world.slots(db.id), [2]);
}

#[test]
fn update_of_a_primary_begins_with_the_slot_of_its_broken_sidecar() {
    let mut db = Db::new(3, |_| {});
    let etcd = db.rig.service("etcd", 3, &["etcd{{.Task.Slot}}"], |spec| {
        if let TaskRuntime::Container(it) = &mut spec.task.runtime {
            "service:db".clone_into(&mut it.network_mode);
        }
    });
    db.watch(20);
    let before = db.running();
    let broken = db.rig.world.wanted_in(etcd, 2).id;
    db.rig.world.report_health(broken, TaskState::Running, true);

    db.release();
    db.watch(4);

    assert_eq!(
        Vec::from_iter(before.iter().map(|it| db.running().contains(it))),
        [true, false, true]
    );
    assert_eq!((db.watch(90), db.update().0), (2, UpdateState::Completed));
}

#[test]
fn members_that_ran_last_return_after_a_stop_or_a_removal() {
    let mut db = Db::new(3, |_| {});
    db.rig.world.report_health(db.running()[0], TaskState::Running, true);
    for replicas in [2, 0, 2] {
        db.rig.world.scale(db.id, replicas);
        db.watch(5);
    }
    assert_eq!(db.rig.world.slots(db.id), [2, 3]);

    db.rig.world.change(Change::RemoveService(db.id));
    db.rig.run();
    db.id = db.rig.service("db", 2, &["pg{{.Task.Slot}}", "wal{{.Task.Slot}}"], |_| {});
    db.watch(5);
    assert_eq!(db.rig.world.slots(db.id), [2, 3]);

    for replicas in [3, 2, 0, 2] {
        db.rig.world.scale(db.id, replicas);
        db.watch(5);
    }
    assert_eq!(db.rig.world.slots(db.id), [1, 2]);
}

#[test]
fn volume_of_a_member_keeps_its_scope() {
    let db = Db::new(3, |_| {});

    let checked = swarm_planner::check_per_node(&db.rig.world.view(), &db.rig.status("pg2").volume);

    assert_has(&checked.unwrap_err().to_string(), "would start empty");
}

#[test]
fn primary_returns_in_the_slots_of_the_volumes_of_its_sidecar() {
    let mut db = Db::new(3, |_| {});
    db.rig.world.report_health(db.running()[0], TaskState::Running, true);
    db.rig.world.scale(db.id, 2);
    db.watch(5);
    db.rig.world.change(Change::RemoveService(db.id));
    db.rig.run();

    let vpn = db.rig.service("vpn", 2, &[], |_| {});
    db.id = db.rig.service("db", 2, &["pg{{.Task.Slot}}", "wal{{.Task.Slot}}"], |spec| {
        if let TaskRuntime::Container(it) = &mut spec.task.runtime {
            "service:vpn".clone_into(&mut it.network_mode);
        }
    });
    db.watch(5);

    assert_eq!(db.rig.world.slots(vpn), [2, 3]);
    assert_eq!(db.rig.world.slots(db.id), [2, 3]);
}

#[test]
fn scale_down_keeps_the_ready_member() {
    let mut db = Db::new(3, |spec| readiness::check(spec, "is-primary"));
    let primary = db.rig.world.wanted_in(db.id, 3).id;
    readiness::flip(&mut db.rig.world, primary);

    for (replicas, slots) in [(2, vec![1, 3]), (1, vec![3])] {
        db.rig.world.scale(db.id, replicas);
        db.watch(5);

        assert_eq!(db.rig.world.slots(db.id), slots);
    }
    assert_eq!(db.running(), [primary]);

    db.rig.service("other", 1, &["pg1", "pg3"], |_| {});
    let problems = db.rig.world.problems().into_iter().map(|it| it.key);
    let shared = Vec::from_iter(problems.filter(|it| it.ends_with("second_writer")));
    assert_eq!(shared, ["volume/pg3/second_writer"]);
}

#[test]
fn scale_down_to_one_member_warns_of_no_volume() {
    let db = Db::new(3, |_| {});
    let view = db.rig.world.view();
    let old = &view.service(&db.id).unwrap().spec;
    let new = ServiceSpec { mode: ServiceMode::Replicated { replicas: 1 }, ..old.clone() };

    let review = swarm_planner::review_volumes(&view, db.id, Some(old), &new).unwrap();

    assert!(review.warnings.lines().is_empty(), "{review:?}");
}

#[test]
fn two_members_on_one_node_are_a_warning_until_the_advised_move() {
    let mut rig = Rig::new(3);
    let advice = |rig: &Rig| {
        rig.world
            .problems()
            .into_iter()
            .find(|it| it.key == "service/db/spread")
            .map(|it| it.advice.to_string())
    };
    rig.world.down(rig.nodes[2]);
    rig.service("db", 3, &["pg{{.Task.Slot}}"], |_| {});
    rig.finish();
    rig.wait(HOUR);
    assert_eq!(advice(&rig), None);

    rig.up(2);
    let text = advice(&rig).unwrap();
    let volume =
        text.strip_prefix("run `swarm volume move ").and_then(|it| it.strip_suffix(" n2`"));
    rig.begin(Move, volume.expect(&text), Some(2));
    rig.finish();

    assert_eq!(advice(&rig), None);
    assert_eq!(rig.status(volume.unwrap()).node, Some(rig.nodes[2]));
}
