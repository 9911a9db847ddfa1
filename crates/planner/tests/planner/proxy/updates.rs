//! The proxy's image after an upgrade of Swarm, and updates of the proxy that fail.

use std::time::Duration;

use swarm_types::component::TRAEFIK;
use swarm_types::fault::{Output, TaskFault};
use swarm_types::object::task::TaskStatus;
use swarm_types::problem::Severity;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Task, TaskState};

use super::{ids, proxy, routed, set};
use crate::world::World;

const OLD: &str = "traefik:v3.0.1";

/// A cluster whose proxy runs the default image of another release. The planner has not seen it yet.
fn upgraded_from(version: &str) -> World {
    let (mut world, _) = routed();
    let id = proxy(&world).id;
    let image = format!("traefik:v{version}");
    set(&mut world, |https| https.proxy_image.clone_from(&image));
    world.finish(id);
    let mut cluster = world.view().cluster().expect("the cluster exists").spec.clone();
    cluster.https.proxy_image.clear();
    world.change(swarm_types::Change::UpdateCluster(Box::new(cluster)));
    world.update(id, |spec| {
        let label = "org.opencontainers.image.version".to_owned();
        spec.annotations.labels.insert(label, version.to_owned());
        assert!(matches!(&spec.task.runtime, TaskRuntime::Container(it) if it.image == image));
    });
    world
}

fn image_of(task: &Task) -> &str {
    &task.spec().container().expect("the proxy has a container").image
}

/// The images of the proxies that serve, sorted.
fn serving(world: &World) -> Vec<String> {
    let tasks = world.wanted(proxy(world).id);
    let healthy = tasks.iter().filter(|it| it.status.is_healthy());
    let mut images = Vec::from_iter(healthy.map(|it| image_of(it).to_owned()));
    images.sort();
    images
}

/// Runs the cluster for some minutes. A task of the default image ends with the state that `fails` returns for
/// it. Returns the minutes at which that happened.
fn run_for(
    world: &mut World,
    minutes: u64,
    fails: impl Fn(&Task) -> Option<TaskState>,
) -> Vec<u64> {
    let mut failures = Vec::new();
    let start = world.now;
    let end = start.after(Duration::from_secs(minutes * 60));
    while world.now < end {
        loop {
            world.settle();
            let tasks = world.wanted(proxy(world).id);
            let new = tasks.iter().filter(|it| it.may_run());
            let mut new = new.filter(|it| image_of(it) == TRAEFIK.default_image());
            if let Some((task, state)) = new.find_map(|it| Some((it.id, fails(it)?))) {
                let output = Output("toomanyrequests".to_owned());
                let fault = TaskFault::ImageNotCopied { image: TRAEFIK.default_image(), output };
                let status = TaskStatus { state, fault: Some(fault), ..TaskStatus::default() };
                world.observe(task, status).expect("the report is taken");
                failures.push(world.now.since(start).as_secs() / 60);
            } else if world.run_agents() == 0 {
                break;
            }
        }
        world.now = world.step().wake_at.map_or(end, |at| at.min(end));
    }
    failures
}

fn report(world: &World) -> Option<String> {
    let problems = world.problems();
    let problem = problems.iter().find(|it| it.key == "service/swarm-proxy/update")?;
    assert_eq!(problem.severity, Severity::Warning);
    Some(format!("{} | {}", problem.text, problem.advice))
}

#[test]
fn upgrade_rolls_out_a_newer_default_image_and_never_an_older_one() {
    for (version, expected) in
        [("3.0.1", TRAEFIK.default_image()), ("99.0.0", "traefik:v99.0.0".to_owned())]
    {
        let mut world = upgraded_from(version);

        run_for(&mut world, 1, |_| None);

        assert_eq!(serving(&world), [expected.as_str(); 3]);
    }
}

#[test]
fn image_of_an_admin_stays_until_the_admin_returns_to_the_default() {
    for image in [OLD, "traefik:v99.0.0"] {
        let (mut world, _) = routed();

        set(&mut world, |https| https.proxy_image = image.to_owned());
        run_for(&mut world, 1, |_| None);
        assert_eq!(serving(&world), [image; 3]);

        set(&mut world, |https| https.proxy_image.clear());
        run_for(&mut world, 1, |_| None);
        assert_eq!(serving(&world), [TRAEFIK.default_image().as_str(); 3]);
    }
}

#[test]
fn failed_pull_stops_no_proxy_and_is_retried_with_backoff() {
    let mut world = upgraded_from("3.0.1");
    let id = proxy(&world).id;
    let before = ids(&world, id);

    let failures = run_for(&mut world, 150, |_| Some(TaskState::Rejected));

    assert_eq!(failures, [0, 1, 5, 21, 81, 141]);
    assert_eq!(ids(&world, id), before);
    let told = report(&world).unwrap();
    assert!(told.contains("toomanyrequests") && told.contains("tries again in 5"), "{told}");

    run_for(&mut world, 60, |_| None);
    assert_eq!(serving(&world), [TRAEFIK.default_image().as_str(); 3]);
    assert_eq!(report(&world), None);
}

#[test]
fn node_that_cannot_pull_restarts_no_other_proxy() {
    let mut world = upgraded_from("3.0.1");
    let id = proxy(&world).id;
    let last = world.view().nodes().map(|it| it.id).max();
    let cut_off = |task: &Task| (task.node == last).then_some(TaskState::Rejected);
    run_for(&mut world, 3, cut_off);
    let before = ids(&world, id);

    assert_eq!(run_for(&mut world, 20, cut_off).len(), 2);

    let new = TRAEFIK.default_image();
    assert_eq!(serving(&world), [OLD, &new, &new]);
    assert_eq!(ids(&world, id), before);

    // Nor does a new node on which no proxy starts.
    let joined = Some(world.node());
    run_for(&mut world, 1, |task| (task.node == joined).then_some(TaskState::Rejected));
    assert_eq!(serving(&world), [OLD, &new, &new]);
}

#[test]
fn proxy_that_crashes_is_rolled_back_and_retried_with_backoff() {
    let mut world = upgraded_from("3.0.1");
    let crashes = |task: &Task| task.status.is_healthy().then_some(TaskState::Failed);

    let failures = run_for(&mut world, 150, crashes);

    assert_eq!(failures.len(), 6, "{failures:?}");
    assert_eq!(serving(&world), [OLD; 3]);
    assert!(report(&world).unwrap().contains("failed and was rolled back"));

    run_for(&mut world, 60, |_| None);
    assert_eq!(serving(&world), [TRAEFIK.default_image().as_str(); 3]);
    assert_eq!(report(&world), None);
}

#[test]
fn admin_ends_the_backoff_with_a_restart_or_another_image() {
    for state in [TaskState::Rejected, TaskState::Failed] {
        let fails = |task: &Task| {
            (state == TaskState::Rejected || task.status.is_healthy()).then_some(state)
        };
        let mut restarted = upgraded_from("3.0.1");
        let mut pinned = upgraded_from("3.0.1");
        run_for(&mut restarted, 7, fails);
        run_for(&mut pinned, 7, fails);

        restarted.update(proxy(&restarted).id, |spec| spec.task.force_update += 1);
        set(&mut pinned, |https| https.proxy_image = OLD.to_owned());
        run_for(&mut restarted, 1, |_| None);
        run_for(&mut pinned, 1, |_| None);

        assert_eq!(serving(&restarted), [TRAEFIK.default_image().as_str(); 3]);
        assert_eq!(serving(&pinned), [OLD; 3]);
        assert_eq!(report(&restarted).or(report(&pinned)), None);
    }
}
