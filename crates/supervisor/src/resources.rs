//! Threads and file descriptors, which the host may refuse for a while.

use std::convert::Infallible;
use std::fs::File;
use std::thread;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// About what a manager and an agent need to start.
const DESCRIPTORS: usize = 32;
const THREADS: usize = 8;
/// Half the time after which tokio ends an idle blocking thread.
const USE_INTERVAL: Duration = Duration::from_secs(5);

/// Whether this process can open a few more files.
#[must_use]
pub fn has_descriptors() -> bool {
    let opened: Result<Vec<File>, _> = (0..DESCRIPTORS).map(|_| File::open("/dev/null")).collect();
    opened.is_ok()
}

/// Whether this process can start a few more threads.
#[must_use]
pub fn has_threads() -> bool {
    // Each thread starts the next one, so that all exist at the same time.
    fn starts(count: usize) -> bool {
        let rest = move || count == 1 || starts(count - 1);
        thread::Builder::new().spawn(rest).is_ok_and(|thread| thread.join().unwrap_or(false))
    }
    starts(THREADS)
}

/// Keeps one of tokio's blocking threads alive. If the host refuses a thread, `spawn_blocking` and `tokio::fs`
/// then queue their work for this one. Without any blocking thread, they would panic.
pub async fn keep_blocking_thread() -> Infallible {
    loop {
        // Not awaited: if all threads hang, only a later call starts another one for the queued work.
        drop(spawn_blocking(|| ()));
        sleep(USE_INTERVAL).await;
    }
}
