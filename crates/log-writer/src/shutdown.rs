//! Stops a log writer on SIGTERM from its shim.
//!
//! The shim sends SIGTERM after it has copied all output, and holds its locks until the writer
//! exits: until then containerd answers no call about the container. The pipes may still be open,
//! since a process whose start was interrupted holds them. The writer ignores a SIGTERM of any
//! other sender, such as an init system that stops services, because the container goes on.

use std::os::fd::{AsFd, BorrowedFd};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::process::{Pid, getppid};

/// A pollable descriptor for SIGTERM, which this process blocks.
#[derive(Debug)]
pub(crate) struct ShutdownSignal {
    /// `None` if it cannot be created. The writer then runs until the output ends.
    signals: Option<SignalFd>,
    shim: i32,
}

impl ShutdownSignal {
    /// Call this early, while the shim that started this process is still its parent.
    pub(crate) fn watch() -> Self {
        let term: SigSet = [Signal::SIGTERM].into_iter().collect();
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        Self { signals: SignalFd::with_flags(&term, flags).ok(), shim: Pid::as_raw(getppid()) }
    }

    pub(crate) fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.signals.as_ref().map(AsFd::as_fd)
    }

    /// Whether the signal that came is the shim's.
    pub(crate) fn by_shim(&self) -> bool {
        let sent = self.signals.as_ref().and_then(|signals| signals.read_signal().ok().flatten());
        let sender = sent.and_then(|signal| i32::try_from(signal.ssi_pid).ok());
        sender == Some(self.shim)
    }
}
