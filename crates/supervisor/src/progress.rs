//! Finds main loops that no longer run.
//!
//! Each main loop answers a ping from within its own task. A loop that awaits a quorum, a disk or containerd
//! still answers. A loop that is deadlocked or spins does not, nor does one that the runtime has no thread for.

use std::convert::Infallible;
use std::sync::Mutex;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use crate::lock;

/// Each running main loop, with a queue that holds one ping.
static LOOPS: Mutex<Vec<(&'static str, mpsc::Sender<()>)>> = Mutex::new(Vec::new());

/// Answers the pings for a main loop, until the future is dropped.
pub(crate) async fn answer(name: &'static str) -> Infallible {
    let mut pings = register(name);
    while pings.recv().await.is_some() {}
    std::future::pending().await
}

fn register(name: &'static str) -> mpsc::Receiver<()> {
    let (sender, pings) = mpsc::channel(1);
    let mut loops = lock(&LOOPS);
    loops.retain(|(_, sender)| !sender.is_closed());
    loops.push((name, sender));
    pings
}

/// Pings all main loops, and returns the names of those that have not answered the previous call.
#[must_use]
pub fn stalled() -> Vec<&'static str> {
    let mut stalled = Vec::new();
    for (name, sender) in lock(&LOOPS).iter() {
        if let Err(TrySendError::Full(())) = sender.try_send(()) {
            stalled.push(*name);
        }
    }
    stalled
}
