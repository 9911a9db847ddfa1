//! The lists of this crate are global, so each test has parts of its own.

use std::future::pending;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::*;

fn why(part: &str) -> Option<String> {
    failures().into_iter().find(|it| it.part == part).map(|it| it.why)
}

/// The times in milliseconds at which a part starts, if each run panics after one of these times.
async fn starts(name: &'static str, lives: &[Duration]) -> Vec<u128> {
    let began = Instant::now();
    let mut lives = lives.iter();
    let mut starts = Vec::new();
    supervise(name, || {
        starts.push(began.elapsed().as_millis());
        let life = lives.next();
        async move {
            if let Some(life) = life {
                sleep(*life).await;
                panic!("a bug");
            }
        }
    })
    .await;
    starts
}

#[tokio::test(start_paused = true)]
async fn pause_doubles_up_to_five_seconds() {
    let starts = starts("doubling", &[Duration::ZERO; 8]).await;

    assert_eq!(starts, [0, 100, 300, 700, 1500, 3100, 6300, 11_300, 16_300]);
}

#[tokio::test(start_paused = true)]
async fn pause_is_short_again_after_a_good_run() {
    let lives = [Duration::ZERO, Duration::ZERO, Duration::from_secs(30)];

    assert_eq!(starts("recovered", &lives).await, [0, 100, 300, 30_400]);
}

#[tokio::test(start_paused = true)]
async fn error_restarts_a_part_and_is_listed_until_it_is_well() {
    let mut outcomes = [Err("no descriptor"), Ok(7)].into_iter();

    let done = supervise("erring", || std::future::ready(outcomes.next().unwrap())).await;

    assert_eq!(done, 7);
    sleep(Duration::from_secs(29)).await;
    assert_eq!(why("erring").as_deref(), Some("no descriptor"));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(why("erring"), None);
}

#[tokio::test(start_paused = true)]
async fn stop_ends_a_part_that_always_panics() {
    let tracker = TaskTracker::new();
    let stop = CancellationToken::new();
    spawn_until(&tracker, &stop, "hopeless", || -> std::future::Ready<()> { panic!("a bug") });
    sleep(Duration::from_secs(600)).await;
    assert_eq!(why("hopeless").as_deref(), Some("a bug"));

    let began = Instant::now();
    stop.cancel();
    tracker.close();
    tracker.wait().await;

    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn caught_panic_is_returned_and_listed() {
    let caught: Result<(), _> = catch("caught", async { panic!("bug {}", 7) }).await;

    assert_eq!(caught, Err("bug 7".to_owned()));
    assert_eq!(why("caught").as_deref(), Some("bug 7"));
}

#[test]
fn thread_restarts_after_a_panic() {
    let mut runs = 0;

    Part::new("thread").run_blocking(|| {
        runs += 1;
        assert!(runs > 1, "the first run");
    });

    assert_eq!((runs, why("thread").as_deref()), (2, Some("the first run")));
}

#[tokio::test]
async fn blocked_main_loop_is_stalled_but_a_waiting_one_is_not() {
    let _waiting = spawn(Part::main_loop("waiting"), pending::<()>);
    let lock = Arc::new(Barrier::new(2));
    let (entered, is_inside) = oneshot::channel();
    let blocked = catch(Part::main_loop("blocked"), {
        let lock = Arc::clone(&lock);
        async move {
            entered.send(()).unwrap();
            lock.wait();
        }
    });
    let thread = std::thread::spawn(|| futures::executor::block_on(blocked));
    is_inside.await.unwrap();
    yield_now().await;

    assert_eq!(stalled(), [""; 0]);
    yield_now().await;
    assert_eq!(stalled(), ["blocked"]);

    lock.wait();
    thread.join().unwrap().unwrap();
    yield_now().await;
    assert_eq!(stalled(), [""; 0]);
}
