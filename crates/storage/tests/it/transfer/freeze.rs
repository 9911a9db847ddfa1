use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use swarm_storage::transfer::{Error, Writers};
use testkit::eventually;

use crate::transfer::fixture::{
    Container, DEADLINE, child_argument, child_process, freezers, turn,
};

/// A freeze that waits for no turn, and ends with its work.
async fn frozen<T>(
    writers: &Writers,
    limit: Duration,
    work: impl Future<Output = Result<T, Error>> + Send,
) -> Result<(T, Duration), Error> {
    let ended = swarm_storage::transfer::frozen(writers, limit, turn(), work, ready(())).await;
    ended.map(|(value, pause)| (value, pause.duration))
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
async fn hold_keeps_the_writers_frozen_until_the_limit() {
    for container in freezers().into_iter().map(Container::idle) {
        let limit = Duration::from_secs(1);
        let hold = async {
            assert!(container.is_frozen());
            pending().await
        };

        let ended = swarm_storage::transfer::frozen(
            &container.writers(),
            limit,
            turn(),
            ready(Ok(7)),
            hold,
        )
        .await;

        let (value, pause) = ended.unwrap();
        assert!(value == 7 && !pause.has_held && pause.duration >= limit, "{pause:?}");
        assert!(!container.is_frozen());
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
async fn cancelled_freeze_keeps_its_turn_until_its_watchdog_has_thawed() {
    let container = Container::idle(freezers()[0]);
    let writers = container.writers();
    let gate = Arc::new(tokio::sync::Mutex::new(()));
    let turn = Arc::new(Arc::clone(&gate).lock_owned().await);
    let first =
        swarm_storage::transfer::frozen::<()>(&writers, DEADLINE, turn, pending(), ready(()));

    tokio::select! {
        result = first => panic!("{result:?}"),
        () = eventually("the container is frozen", || container.is_frozen()) => {}
    }

    assert!(gate.try_lock().is_err());
    let _next = gate.lock().await;
    let (was_frozen, _) =
        frozen(&writers, DEADLINE, async { Ok(container.is_frozen()) }).await.unwrap();
    assert!(was_frozen && !container.is_frozen());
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
            let test = "transfer::freeze::watchdog_of_killed_or_stalled_daemon_thaws";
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
