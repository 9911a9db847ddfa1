use std::future::pending;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use swarm_transfer::{Error, Writers};
use testkit::eventually;

use crate::fixture::{Container, DEADLINE, Gate, child_argument, child_process, freezers};

/// A freeze that need not wait for its turn.
async fn frozen<T>(
    writers: &Writers,
    limit: Duration,
    work: impl Future<Output = Result<T, Error>> + Send,
) -> Result<(T, Duration), Error> {
    swarm_transfer::frozen(writers, limit, &Gate::default(), work).await
}

#[tokio::test]
#[ignore = "needs root"]
async fn frozen_writers_return_to_their_previous_state() {
    for freezer in freezers() {
        let [running, paused, mut exited] = [freezer; 3].map(Container::idle);
        paused.pause();
        exited.child.kill().unwrap();
        exited.child.wait().unwrap();
        let writers = Writers([&running, &paused, &exited].map(|one| one.child.id()).to_vec());

        let work = async { Ok(running.is_frozen()) };
        let (was_frozen, pause) = frozen(&writers, DEADLINE, work).await.unwrap();

        assert!(was_frozen && pause > Duration::ZERO, "{freezer:?}");
        assert!(!running.is_frozen() && paused.is_frozen(), "{freezer:?}");
    }
}

#[tokio::test]
async fn frozen_without_writers_has_no_limit() {
    let work = async { Ok(tokio::process::Command::new("true").status().await.is_ok()) };

    let result = frozen(&Writers::default(), Duration::ZERO, work).await;

    assert_eq!(result.unwrap(), (true, Duration::ZERO));
}

#[tokio::test]
#[ignore = "needs root"]
async fn frozen_past_the_limit_fails_and_thaws() {
    for container in freezers().into_iter().map(Container::idle) {
        let pause = Duration::from_millis(50);

        let result = frozen::<()>(&container.writers(), pause, pending()).await;

        let is_exceeded = matches!(result, Err(Error::PauseExceeded { limit }) if limit == pause);
        assert!(is_exceeded, "{result:?}");
        assert!(!container.is_frozen());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn frozen_with_early_thaw_fails() {
    for container in freezers().into_iter().map(Container::idle) {
        let work = async {
            container.resume();
            Ok(())
        };

        let result = frozen(&container.writers(), DEADLINE, work).await;

        assert!(matches!(result, Err(Error::PauseExceeded { .. })), "{result:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn frozen_waits_for_its_turn() {
    for container in freezers().into_iter().map(Container::idle) {
        let writers = container.writers();
        let gate = Gate::default();
        let guard = gate.0.lock().await;
        let mut freeze =
            Box::pin(swarm_transfer::frozen(&writers, DEADLINE, &gate, async { Ok(()) }));

        let early = tokio::time::timeout(Duration::from_millis(200), &mut freeze).await;

        assert!(early.is_err() && !container.is_frozen());
        drop(guard);
        freeze.await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn frozen_when_dropped_thaws() {
    for container in freezers().into_iter().map(Container::idle) {
        let writers = container.writers();

        tokio::select! {
            result = frozen::<()>(&writers, DEADLINE * 2, pending()) => panic!("{result:?}"),
            () = eventually("the container is frozen", || container.is_frozen()) => {}
        }

        assert!(!container.is_frozen());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn frozen_during_other_freeze_waits_without_using_its_limit() {
    let [shared, other] = [freezers()[0]; 2].map(Container::idle);
    let writers = shared.writers();
    let limit = Duration::from_secs(1);
    let gate = Gate::default();
    let first = swarm_transfer::frozen::<()>(&writers, DEADLINE, &gate, async {
        frozen(&other.writers(), DEADLINE, async { Ok(()) }).await.unwrap();
        pending().await
    });
    let second = async {
        eventually("the container is frozen", || shared.is_frozen()).await;
        swarm_transfer::frozen(&writers, limit, &gate, async { Ok(shared.is_frozen()) }).await
    };
    let start = std::time::Instant::now();

    let (cancelled, second) = tokio::join!(tokio::time::timeout(limit * 3 / 2, first), second);

    let (was_frozen, pause) = second.unwrap();
    assert!(cancelled.is_err() && was_frozen && !shared.is_frozen());
    assert!(start.elapsed() - pause > limit);
}

#[tokio::test]
#[ignore = "needs root"]
async fn watchdog_of_killed_or_stalled_daemon_thaws() {
    if let Some(argument) = child_argument() {
        let (pid, seconds) = argument.split_once(' ').unwrap();
        let limit = Duration::from_secs(seconds.parse().unwrap());
        let _ = frozen::<()>(&Writers(vec![pid.parse().unwrap()]), limit, pending()).await;
        return;
    }
    for container in freezers().into_iter().map(Container::idle) {
        for (signal, seconds) in [(Signal::KILL, 600), (Signal::STOP, 1)] {
            let test = "freeze::watchdog_of_killed_or_stalled_daemon_thaws";
            let argument = format!("{} {seconds}", container.child.id());
            let mut daemon = child_process(test, &argument).spawn().unwrap();
            eventually("the container is frozen", || container.is_frozen()).await;

            kill_process(Pid::from_child(&daemon), signal).unwrap();

            eventually("the container is thawed", || !container.is_frozen()).await;
            daemon.kill().unwrap();
            daemon.wait().unwrap();
        }
    }
}
