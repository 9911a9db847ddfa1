//! The list of problems. Those of volumes are in `volumes/problems.rs`.

use std::time::Duration;

use swarm_planner::{Observations, problems};
use swarm_types::fault::{HostFault, Output, TaskFault};
use swarm_types::object::host_facts::{CrashingContainer, DiskUse};
use swarm_types::object::job::{JobStatus, RunOutcome, RunResult};
use swarm_types::object::node::NodeDescription;
use swarm_types::problem::ProblemKind::{self, *};
use swarm_types::problem::Severity::{self, Fault, Warning};
use swarm_types::schedule::SCHEDULE_LABEL;
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::service::{Dependency, DependencyCondition, ServiceMode, ServiceSpec};
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Change, NodeId, ServiceId, StopNotice, TaskState, TaskStatus};

use crate::world::{World, host_port};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

type Expected = Option<(ProblemKind, Severity, &'static str)>;

#[track_caller]
fn assert_only(world: &World, observed: &Observations, expected: Expected, case: &str) {
    let found = problems(&world.view(), observed);
    let kinds: Vec<_> = found.iter().map(|it| (it.kind, it.severity)).collect();
    assert_eq!(kinds, Vec::from_iter(expected.map(|it| (it.0, it.1))), "{case}: {found:?}");
    assert!(expected.is_none_or(|it| found[0].text.contains(it.2)), "{case}: {found:?}");
}

fn service(world: &mut World, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
    world.service_of(1, |spec| {
        name.clone_into(&mut spec.annotations.name);
        spec.task.restart.delay = Duration::ZERO;
        edit(spec);
    })
}

fn exclude_all_nodes(spec: &mut ServiceSpec) {
    spec.task.placement.constraints = vec!["node.labels.disk==ssd".to_owned()];
}

/// Ends the task of the service after a second, and lets the planner replace it.
fn end(world: &mut World, service: ServiceId, state: TaskState, fault: Option<TaskFault>) {
    world.pass(SECOND);
    let task = world.wanted(service)[0].id;
    let status = TaskStatus { state, fault, ..TaskStatus::default() };
    world.observe(task, status).expect("the report is taken");
    world.settle();
}

const fn exit(exit_code: i32) -> Option<TaskFault> {
    Some(TaskFault::NonZeroExit { exit_code, access: None })
}

fn no_image(image: &str) -> Option<TaskFault> {
    Some(TaskFault::ImageMissing { image: image.to_owned(), output: Output::default() })
}

fn crash(world: &mut World, service: ServiceId, times: usize) {
    for _ in 0..times {
        end(world, service, TaskState::Failed, exit(3));
        world.run();
    }
}

#[test]
fn tasks_of_a_service_make_one_problem() {
    use TaskState::{Complete, Failed, Rejected, Running};
    type Case = (&'static str, fn(&mut ServiceSpec), fn(&mut World, ServiceId), Expected);
    fn never_restarts(spec: &mut ServiceSpec) {
        spec.task.restart.condition = RestartCondition::None;
    }
    let short = |text| Some((ShortOfTasks, Fault, text));
    let cases: [Case; 16] = [
        ("healthy", |_| {}, |_, _| {}, None),
        (
            "unschedulable",
            exclude_all_nodes,
            |_, _| {},
            short("runs 0 of 1 tasks: no suitable node"),
        ),
        ("scaled to 0", exclude_all_nodes, |world, web| world.scale(web, 0), None),
        (
            "global without a node",
            |spec| {
                spec.mode = ServiceMode::Global;
                exclude_all_nodes(spec);
            },
            |_, _| {},
            short("runs no task: no suitable node (constraints: node.labels.disk==ssd)"),
        ),
        (
            "global without its image",
            |spec| spec.mode = ServiceMode::Global,
            |world, web| end(world, web, Rejected, no_image("web")),
            short("runs 0 of 1 tasks: last try: no such image"),
        ),
        (
            "digest",
            |_| {},
            |world, web| {
                end(world, web, Rejected, no_image(&format!("web@sha256:{}!", "a".repeat(64))))
            },
            short("no such image: web@sha256:aaaaaaaaaaaa!"),
        ),
        (
            "update under way",
            |_| {},
            |world, web| {
                world.update(web, |spec| spec.task.force_update += 1);
                world.settle();
                world.pass(60 * SECOND);
            },
            None,
        ),
        (
            "start that does not end",
            |_| {},
            |world, web| {
                world.scale(web, 2);
                world.settle();
                world.pass(300 * SECOND);
            },
            short("runs 1 of 2 tasks: a task stays in the state"),
        ),
        ("two crashes", |_| {}, |world, web| crash(world, web, 2), None),
        (
            "three crashes",
            |_| {},
            |world, web| crash(world, web, 3),
            Some((CrashLoop, Fault, "service web is in a crash loop: non-zero exit (3)")),
        ),
        (
            "crashes before a stable minute",
            |_| {},
            |world, web| {
                crash(world, web, 3);
                world.pass(60 * SECOND);
            },
            None,
        ),
        (
            "crashes of an earlier spec",
            |_| {},
            |world, web| {
                crash(world, web, 3);
                world.update(web, |spec| spec.task.force_update += 1);
                world.run();
            },
            None,
        ),
        ("work that is done", never_restarts, |world, web| end(world, web, Complete, None), None),
        (
            "server that has ended",
            |spec| {
                never_restarts(spec);
                spec.endpoint = host_port(8080);
            },
            |world, web| end(world, web, Complete, None),
            short("starts no other task after: exit code 0"),
        ),
        (
            "no further attempt",
            never_restarts,
            |world, web| end(world, web, Failed, exit(137)),
            short("starts no other task after: non-zero exit (137)"),
        ),
        (
            "unhealthy",
            |_| {},
            |world, web| {
                let task = world.wanted(web)[0].id;
                let fault = Some(TaskFault::Unhealthy {
                    exit_code: None,
                    output: Output("exit 1".into()),
                    access: None,
                });
                let status = TaskStatus { state: Running, fault, ..TaskStatus::default() };
                let status = TaskStatus { unhealthy: true, revision: 1, ..status };
                world.observe(task, status).expect("the report is taken");
            },
            Some((Unhealthy, Fault, "task web.1 is unhealthy: exit 1")),
        ),
    ];
    for (case, edit, event, expected) in cases {
        let mut world = World::new(1);
        let web = service(&mut world, "web", edit);
        world.run();

        event(&mut world, web);

        assert_only(&world, &world.observations(), expected, case);
    }
}

#[test]
fn crash_loop_of_a_global_service_names_its_node() {
    let mut world = World::new(1);
    let agent = service(&mut world, "agent", |spec| spec.mode = ServiceMode::Global);
    world.run();

    crash(&mut world, agent, 3);

    let expected = Some((CrashLoop, Fault, "service agent is in a crash loop on "));
    assert_only(&world, &world.observations(), expected, "global");
}

#[test]
fn slow_crash_loop_lasts_while_its_tasks_run() {
    let mut world = World::new(1);
    let web = service(&mut world, "web", |_| {});
    world.run();

    for round in 1..=8 {
        world.pass(200 * SECOND);
        let keys = Vec::from_iter(world.problems().into_iter().map(|it| it.key));
        assert_eq!(keys, Vec::from_iter((round > 3).then_some("service/web")), "{round}");
        crash(&mut world, web, 1);
    }

    world.pass(402 * SECOND);
    assert_eq!(world.problems(), []);
}

#[test]
fn dead_node_is_the_cause_of_its_services_and_of_those_that_wait_for_them() {
    let mut world = World::new(1);
    let ssd = world.node_of(&[("disk", "ssd")], |it| "w1".clone_into(&mut it.hostname));
    service(&mut world, "db", exclude_all_nodes);
    service(&mut world, "agent", |spec| {
        spec.mode = ServiceMode::Global;
        exclude_all_nodes(spec);
    });
    service(&mut world, "everywhere", |spec| spec.mode = ServiceMode::Global);
    world.run();

    world.down(ssd);
    service(&mut world, "shop", |spec| {
        let condition = DependencyCondition::Healthy;
        spec.depends_on = vec![Dependency { service: "db".to_owned(), condition, restart: false }];
    });
    world.run();

    let found = world.problems();
    let key = format!("node/{ssd}");
    let causes = Vec::from_iter(found.iter().map(|it| (it.object.as_str(), it.cause.as_ref())));
    let cause = Some(&key);
    assert_eq!(causes, [("w1", None), ("agent", cause), ("db", cause), ("shop", cause)]);
    assert!(found[0].advice.contains("is lost: `swarm node rm w1`"), "{found:?}");
}

#[test]
fn dependency_without_a_task_is_the_cause_of_an_unhealthy_service() {
    let mut world = World::new(1);
    let db = service(&mut world, "db", |spec| spec.task.restart.condition = RestartCondition::None);
    world.run();
    let api = service(&mut world, "api", |spec| {
        let condition = DependencyCondition::Started;
        spec.depends_on = vec![Dependency { service: "db".to_owned(), condition, restart: false }];
    });
    world.run();
    let cause = |world: &World| {
        world.problems().into_iter().find(|it| it.kind == Unhealthy).map(|it| it.cause)
    };

    let task = world.wanted(api)[0].id;
    let fault = Some(TaskFault::Unhealthy {
        exit_code: None,
        output: Output("exit 1".into()),
        access: None,
    });
    let status = TaskStatus { state: TaskState::Running, fault, ..TaskStatus::default() };
    let status = TaskStatus { unhealthy: true, revision: 1, ..status };
    world.observe(task, status).expect("the report is taken");
    assert_eq!(cause(&world), Some(None));

    end(&mut world, db, TaskState::Failed, exit(137));
    assert_eq!(cause(&world), Some(Some("service/db".to_owned())));
}

/// Redaction finds a health check's output only through the problem's fault.
#[test]
fn problem_that_quotes_a_health_check_carries_its_output() {
    const SECRET: &str = "password hunter2 refused";
    for (crashes, is_update) in [(1, false), (3, false), (1, true)] {
        let mut world = World::new(1);
        let web = service(&mut world, "web", |_| {});
        world.run();
        if is_update {
            world.update(web, |spec| spec.task.force_update += 1);
            world.run();
        }
        for round in 1..=crashes {
            let sick = TaskFault::Unhealthy {
                exit_code: Some(143),
                output: Output(SECRET.into()),
                access: None,
            };
            end(&mut world, web, TaskState::Failed, Some(sick));
            if round < crashes {
                world.run();
            }
        }

        let mut problems = world.problems();
        problems.retain(|it| it.text.contains(SECRET));

        assert!(!problems.is_empty(), "{crashes} {is_update}: {:?}", world.problems());
        for problem in problems {
            let mut faults = problem.fault.iter().flat_map(|it| it.chain());
            assert!(faults.any(|it| it.output == SECRET), "{problem:?}");
        }
    }
}

#[test]
fn nodes_and_the_cluster_have_problems() {
    type Event = fn(&mut World, NodeId, &mut Observations);
    fn describe(world: &mut World, node: NodeId, edit: impl FnOnce(&mut NodeDescription)) {
        world.up_as(node, |it| {
            "n1".clone_into(&mut it.hostname);
            edit(it);
        });
    }
    fn fill(it: &mut NodeDescription) {
        it.host.nearly_full_disks = vec![DiskUse { dir: "/var".to_owned(), percent_used: 93 }];
    }
    let cases: [(Event, (ProblemKind, Severity, &str)); 12] = [
        (
            |world, node, _| world.down(node),
            (NodeDown, Warning, "node n1 is down (heartbeat failure)"),
        ),
        (
            |world, node, _| world.stop(node, StopNotice::Daemon),
            (NodeDown, Warning, "node n1 is disconnected"),
        ),
        (
            |world, node, observed| {
                world.down(node);
                observed.leaderless = Some(node);
            },
            (NoQuorum, Fault, "no manager leads, as far as n1 knows"),
        ),
        (
            |_, node, observed| {
                observed.voters = 5;
                observed.unreachable = [(node, "a:2377".into())].into();
            },
            (ManagerUnreachable, Fault, "do not reach its manager"),
        ),
        (|_, node, observed| observed.behind = [node].into(), (Host, Fault, "network changes")),
        (
            |world, node, _| describe(world, node, |it| it.warnings = vec![shadowed(22)]),
            (Host, Fault, "node n1: port 22/tcp is published"),
        ),
        (
            |world, node, _| describe(world, node, |it| it.host.has_memory_pressure = true),
            (Memory, Warning, "node n1 is short of memory"),
        ),
        (
            |world, node, _| {
                let crashing = vec![CrashingContainer { name: "cron".to_owned() }];
                describe(world, node, |it| it.host.crashing_containers = crashing);
            },
            (ContainerCrashLoop, Fault, "node n1: container cron is in a crash loop"),
        ),
        (|world, node, _| describe(world, node, fill), (Disk, Warning, "/var is 93 % full")),
        (
            |world, node, _| {
                describe(world, node, |it| {
                    fill(it);
                    it.warnings =
                        vec![HostFault::DiskFull { dir: "/var".into(), reserve: "1 GiB".into() }];
                });
            },
            (Disk, Fault, "node n1: the disk is full"),
        ),
        (
            |world, node, observed| {
                let end = observed.now.after(72 * HOUR);
                describe(world, node, |it| {
                    it.host.certificate_expires_at = Some(end.latest_wall());
                    it.host.is_renewal_overdue = true;
                });
            },
            (NodeCertificate, Warning, "expires in 3 days"),
        ),
        (
            |_, _, observed| {
                observed.root_expires_at = Some(observed.now.latest_wall().after(72 * HOUR))
            },
            (RootCertificate, Warning, "expires in 3 days"),
        ),
    ];
    for (event, expected) in cases {
        let mut world = World::new(0);
        let node = world.node();
        describe(&mut world, node, |_| {});
        let mut observed = world.observations();
        assert_only(&world, &observed, None, expected.2);

        event(&mut world, node, &mut observed);

        assert_only(&world, &observed, Some(expected), expected.2);
    }
}

#[test]
fn dead_manager_of_three_puts_the_quorum_at_risk() {
    let mut world = World::new(2);
    let node = world.node();
    world.down(node);
    let unreachable = [(node, "192.0.2.3:2377".to_owned())].into();

    let found =
        problems(&world.view(), &Observations { voters: 3, unreachable, ..world.observations() });

    assert_eq!(Vec::from_iter(found.iter().map(|it| it.kind)), [QuorumAtRisk, NodeDown]);
    assert_eq!(found[0].cause.as_ref(), Some(&found[1].key));
}

#[test]
fn failed_and_hanging_runs_are_problems() {
    let at = |hours: u32| World::new(0).now.before(hours * HOUR);
    let running = JobStatus { iteration: 1, last_execution: at(4), ..JobStatus::default() };
    let ended = |outcome, failures| {
        let ended_at = at(2).latest_wall();
        let succeeded_at = at(4).latest_wall();
        let run = RunResult { iteration: 1, outcome, ended_at, failures, succeeded_at };
        JobStatus { last_run: Some(run), ..running }
    };
    let failed = "the last run of job backup failed 2 hours ago (3 in a row); the last success was \
                  4 hours ago";
    let hangs = "job backup skips runs: the run that started 4 hours ago has not finished";
    let hanging = JobStatus { skipped: 1, last_missed: at(3).latest_wall(), ..running };
    for (status, is_scheduled, expected) in [
        (running, true, None),
        (ended(RunOutcome::Succeeded, 0), true, None),
        (ended(RunOutcome::Failed, 3), true, Some((JobFailed, Fault, failed))),
        (ended(RunOutcome::Failed, 3), false, Some((JobFailed, Warning, failed))),
        (hanging, true, Some((JobOverdue, Warning, hangs))),
    ] {
        let mut world = World::new(1);
        let job = service(&mut world, "backup", |spec| {
            spec.mode = ServiceMode::GlobalJob;
            let label = is_scheduled.then(|| (SCHEDULE_LABEL.to_owned(), "0 9 * * *".to_owned()));
            spec.annotations.labels.extend(label);
        });

        world.change(Change::SetJobStatus(job, status));

        assert_only(&world, &world.observations(), expected, &format!("{status:?}"));
    }
}

fn shadowed(port: u16) -> HostFault {
    HostFault::PortShadowed { port, protocol: "tcp".to_owned() }
}

#[test]
fn host_problem_keeps_its_key_when_a_similar_one_ends() {
    let mut world = World::new(0);
    let node = world.node();
    let mut report = |warnings| {
        world.up_as(node, |it| it.warnings = warnings);
        world.problems()
    };

    let both = report(vec![shadowed(22), shadowed(80), shadowed(80)]);
    let second = report(vec![shadowed(80)]);

    assert_eq!(both[1..], second);
    assert_eq!(second[0].fault, Some(shadowed(80).to_fault()));
    assert_eq!(second[0].advice, "move one of them to another port");
}

#[test]
fn down_node_is_listed_with_its_expired_certificate_and_the_cure() {
    // Days off; whether the text names the certificate, and whether the advice is a join.
    for (role, days, expected) in [
        (NodeRole::Worker, 89, (false, false)),
        (NodeRole::Worker, 119, (true, false)),
        (NodeRole::Worker, 130, (true, true)),
        (NodeRole::Manager, 130, (true, false)),
    ] {
        let mut world = World::new(1);
        let node = world.node();
        world.change(Change::SetNodeRole(node, role));
        let end = world.now.latest_wall().after(90 * 24 * HOUR);
        world.up_as(node, |it| it.host.certificate_expires_at = Some(end));
        assert_eq!(world.problems(), []);

        world.down(node);
        world.pass(days * 24 * HOUR);

        let problem = world.problems().remove(0);
        let names_it = problem.text.contains("its certificate expired");
        assert_eq!((names_it, problem.advice.contains("swarm join --token")), expected, "{days}");
    }
}
