//! Signals that this program receives while the user is connected with a process.

use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals by their number in a container, and their kind on this machine. The numbers of SIGUSR1 and SIGUSR2
/// differ between Linux and macOS.
const FORWARDED: [(u8, SignalKind); 6] = [
    (15, SignalKind::terminate()),
    (1, SignalKind::hangup()),
    (2, SignalKind::interrupt()),
    (3, SignalKind::quit()),
    (10, SignalKind::user_defined1()),
    (12, SignalKind::user_defined2()),
];

/// The signals to wait for, each with its number on Linux.
pub(crate) struct Signals(Vec<(u8, Signal)>);

impl Signals {
    /// Catches SIGTERM and SIGHUP. SIGINT is not caught, so it ends this program at once.
    pub(crate) fn that_end() -> std::io::Result<Self> {
        Self::of(&FORWARDED[..2])
    }

    /// Catches the signals that this program forwards to the process in the container.
    pub(crate) fn to_forward() -> std::io::Result<Self> {
        Self::of(&FORWARDED)
    }

    fn of(signals: &[(u8, SignalKind)]) -> std::io::Result<Self> {
        // `nohup` starts programs with SIGHUP ignored.
        let taken =
            signals.iter().filter(|(_, it)| *it != SignalKind::hangup() || !is_ignored(*it));
        let taken = taken.map(|(number, kind)| Ok((*number, signal(*kind)?)));
        taken.collect::<std::io::Result<_>>().map(Self)
    }

    /// Waits for the next signal, and returns its number. Cancel safe.
    pub(crate) async fn next(&mut self) -> u8 {
        std::future::poll_fn(|context| {
            let ready = self.0.iter_mut().find_map(|(number, signal)| {
                signal.poll_recv(context).is_ready().then_some(*number)
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Whether this process ignores the signal.
fn is_ignored(kind: SignalKind) -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only fills `present`.
    unsafe {
        let mut present: libc::sigaction = std::mem::zeroed();
        libc::sigaction(kind.as_raw_value(), std::ptr::null(), &raw mut present) == 0
            && present.sa_sigaction == libc::SIG_IGN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rust's runtime ignores SIGPIPE.
    #[test]
    fn ignored_signal_differs_from_default_one() {
        assert!(is_ignored(SignalKind::pipe()));
        assert!(!is_ignored(SignalKind::user_defined2()));
    }
}
