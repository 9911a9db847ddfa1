//! Deployments that watch requests. Each running task gets 10 requests a second, which fail if its image has
//! `500` in its name. All requests fail while a server has no task.

use std::sync::Arc;

use swarm_planner::{Dirty, RequestSeries, RollbackTarget, Scope};
use swarm_types::object::deployment::{DeploymentState, RolloutState};
use swarm_types::route::requests::{MAX_ERROR_RATE_LABEL, RequestCounts, Tally};
use swarm_types::route::{LABEL, PORT_LABEL};
use swarm_types::spec::service::{FailureAction, ServiceMode, UpdateOrder};
use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};

use super::failures::database;
use super::{Rig, SECOND, container, service, stack};

fn web(image: &str) -> StackServiceSpec {
    let mut web = service("web", image);
    let labels = [(LABEL, "a.internal"), (PORT_LABEL, "80"), (MAX_ERROR_RATE_LABEL, "5%")];
    web.spec.annotations.labels.extend(labels.map(|(key, value)| (key.into(), value.into())));
    web
}

fn deployed(files: &StackSpec) -> Rig {
    let mut rig = Rig::with_disk();
    rig.world.set_history_limit(5);
    assert_eq!(rig.deploy(files), DeploymentState::Completed);
    (0..60).for_each(|_| visit(&mut rig));
    rig
}

fn record(rig: &mut Rig, requests: u64, errors: u64) {
    let counts = RequestCounts { tally: Tally { requests, errors }, ..Default::default() };
    let route = (rig.service("web").id, "a.internal".to_owned());
    Arc::make_mut(&mut rig.world.requests).record(route, &counts, rig.world.now);
}

/// Lets one second pass.
fn visit(rig: &mut Rig) {
    let running = rig.running();
    let count = |word: &str| 10 * running.iter().filter(|it| it.contains(word)).count() as u64;
    let has_gap = ["web", "db"].iter().any(|it| count(it) == 0 && !rig.started(it).is_empty());
    if has_gap {
        record(rig, 1000, 1000)
    } else {
        record(rig, count("web") + count("db"), count("500"))
    }
    rig.pass(1);
}

/// Calls `each` with every second of a release. Returns its result and its seconds.
fn release_with(
    rig: &mut Rig,
    files: &StackSpec,
    each: impl Fn(&mut Rig, u32),
) -> (DeploymentState, u32) {
    rig.submit(files, DeployOptions::default());
    let seconds = (0..2000).find(|second| {
        each(rig, *second);
        !rig.newest().state.is_active()
    });
    (rig.newest().state, seconds.expect("the deployment ends"))
}

fn release(rig: &mut Rig, files: &StackSpec) -> (DeploymentState, u32) {
    release_with(rig, files, |rig, _| visit(rig))
}

fn warning(rig: &Rig) -> String {
    rig.newest().services.into_iter().map(|it| it.warning).collect()
}

#[test]
fn failing_release_goes_back_each_time_and_a_good_one_stays() {
    let mut rig = deployed(&stack([web("web:1")]));

    for _ in 0..2 {
        assert_eq!(release(&mut rig, &stack([web("web:500")])).0, DeploymentState::RolledBack);
        assert_eq!(rig.newest().failures[0].fault.to_fault().code, "requests_failed");
    }
    let (state, seconds) = release(&mut rig, &stack([web("web:2")]));

    assert_eq!((state, warning(&rig).as_str()), (DeploymentState::Completed, ""));
    assert!((40..70).contains(&seconds), "{seconds}");
}

#[test]
fn slow_rollout_stops_at_its_first_failing_task() {
    let mut rig = deployed(&stack([web("web:1")]));
    let mut slow = web("web:500");
    slow.spec.update.as_mut().unwrap().delay = 60 * SECOND;

    assert_eq!(release(&mut rig, &stack([slow])).0, DeploymentState::RolledBack);
    assert_eq!(rig.started("web:500").len(), 1);
}

#[test]
fn gap_of_the_service_or_its_backend_does_not_count() {
    let files = |front, back| {
        stack([web(front), service("db", back)].map(|mut it| {
            it.spec.mode = ServiceMode::Replicated { replicas: 1 };
            it.spec.update.as_mut().unwrap().order = UpdateOrder::StopFirst;
            it
        }))
    };
    let mut rig = deployed(&files("web:1", "db:1"));

    for files in [files("web:2", "db:1"), files("web:2", "db:2"), files("web:3", "db:3")] {
        assert_eq!(release(&mut rig, &files).0, DeploymentState::Completed);
        assert_eq!(warning(&rig), "");
    }
    assert!(
        rig.world.requests.total(&(rig.service("web").id, "a.internal".into())).tally.errors
            >= 2000
    );
}

#[test]
fn errors_count_only_after_the_retries_of_the_proxy_have_ended() {
    for (replicas, expected) in [(1, DeploymentState::RolledBack), (2, DeploymentState::Completed)]
    {
        let files = |image| {
            let mut web = web(image);
            web.spec.mode = ServiceMode::Replicated { replicas };
            stack([web])
        };
        let mut rig = deployed(&files("web:1"));

        let (state, _) = release_with(&mut rig, &files("web:2"), |rig, second| {
            if second == 18 {
                record(rig, 1000, 1000);
            }
            visit(rig);
        });

        assert_eq!(state, expected, "{replicas} replicas");
    }
}

#[test]
fn broken_backend_goes_back_unless_it_has_written_to_its_volume() {
    for (image, outcome, expected) in [
        ("db:idle-500", DeploymentState::RolledBack, RolloutState::RolledBack),
        ("db:500", DeploymentState::NotRolledBack, RolloutState::Retained),
    ] {
        let files = |image| {
            let mut db = service("db", image);
            database(&mut db);
            stack([web("web:1"), db])
        };
        let mut rig = deployed(&files("db:1"));

        assert_eq!(release(&mut rig, &files(image)).0, outcome);

        assert_eq!((rig.state_of("db"), rig.started("web").len()), (expected, 2));
    }
}

#[test]
fn errors_of_old_tasks_do_not_roll_back_their_fix() {
    let mut rig = deployed(&stack([web("web:500")]));
    let mut fix = web("web:2");
    fix.spec.update.as_mut().unwrap().delay = 60 * SECOND;
    record(&mut rig, 4000, 400);

    assert_eq!(release(&mut rig, &stack([fix])).0, DeploymentState::Completed);
}

#[test]
fn release_without_proof_passes_with_the_reason() {
    for (requests, expected) in
        [(0, "no proxy has reported"), (1, "too few"), (99, "not clearly worse")]
    {
        let mut rig = deployed(&stack([web("web:500")]));

        let (state, _) = release_with(&mut rig, &stack([web("web:2")]), |rig, _| {
            record(rig, requests, requests);
            rig.pass(5);
        });

        assert_eq!(state, DeploymentState::Completed);
        assert!(warning(&rig).contains(expected), "{}", warning(&rig));
    }
}

#[test]
fn restarted_leader_keeps_the_baseline_and_watches_again() {
    for (old, expected) in
        [("web:1", DeploymentState::RolledBack), ("web:500", DeploymentState::Completed)]
    {
        let mut rig = deployed(&stack([web(old)]));

        let (state, _) = release_with(&mut rig, &stack([web("web:500b")]), |rig, second| {
            if second == 0 {
                rig.pass(25);
                rig.world.pass(60 * SECOND);
                rig.world.requests = Arc::new(RequestSeries::new(rig.world.now));
                rig.world.dirty = Dirty::default();
                rig.world.dirty.mark(Scope::All);
                rig.pass(3);
            }
            visit(rig);
        });

        assert_eq!(state, expected);
    }
}

#[test]
fn named_failure_action_holds() {
    for action in [FailureAction::Pause, FailureAction::Continue] {
        let mut rig = deployed(&stack([web("web:1")]));
        let mut bad = web("web:500");
        bad.names_failure_action = true;
        bad.spec.update.as_mut().unwrap().failure_action = action;

        assert_eq!(release(&mut rig, &stack([bad])).0, DeploymentState::Failed);
    }
}

#[test]
fn unwatched_change_names_the_label() {
    let mut rig = deployed(&stack([web("web:1")]));
    rig.deploy(&stack([web("web:2")]));

    let update = rig.plan_update("web", |it| container(it).image = "web:3".into()).unwrap();
    let scale =
        rig.plan_update("web", |it| it.mode = ServiceMode::Replicated { replicas: 3 }).unwrap();
    rig.roll_back(RollbackTarget::Previous);

    let warnings = [update.warnings.concat(), scale.warnings.concat(), warning(&rig)];
    assert_eq!(warnings.map(|it| it.contains(MAX_ERROR_RATE_LABEL)), [true, false, true]);
}

#[test]
fn failure_action_of_a_changed_backend_holds() {
    for action in [FailureAction::Pause, FailureAction::Continue] {
        let mut rig = deployed(&stack([web("web:1"), service("db", "db:1")]));
        let mut bad = service("db", "db:500");
        bad.names_failure_action = true;
        bad.spec.update.as_mut().unwrap().failure_action = action;

        assert_eq!(release(&mut rig, &stack([web("web:1"), bad])).0, DeploymentState::Failed);
    }
}

#[test]
fn protected_route_does_not_open_by_itself() {
    for (option, value, expected) in [
        ("forward-auth", "missing", DeploymentState::Completed),
        ("allow", "192.0.2.0/24", DeploymentState::Failed),
    ] {
        let mut rig = deployed(&stack([web("web:1")]));
        let mut bad = web("web:500");
        bad.spec.annotations.labels.insert(format!("{LABEL}.{option}"), value.into());

        assert_eq!(release(&mut rig, &stack([bad])).0, expected, "{option}");
    }
}
