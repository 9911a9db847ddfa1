//! The progress of a pull or push.

use swarm_proto::v1;

/// Progress of a layer during a pull or push.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PullProgress {
    /// The layer's digest.
    pub digest: String,
    /// Its current phase.
    pub phase: PullPhase,
    /// Transferred bytes.
    pub done_bytes: u64,
    /// Total bytes; 0 if unknown.
    pub total_bytes: u64,
}

/// Phase of a layer during a pull or push.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PullPhase {
    /// The download has not started.
    Waiting,
    /// It is being downloaded.
    Downloading,
    /// The download is complete and verified.
    Downloaded,
    /// It is being unpacked.
    Unpacking,
    /// It is unpacked.
    Done,
    /// It was there already.
    Present,
    /// It is being sent to a registry.
    Uploading,
    /// The registry has it now.
    Uploaded,
    /// The registry took it from another of its repositories.
    Mounted,
}

impl PullProgress {
    /// `None` for a phase that this version does not know. Such progress is not shown.
    pub(crate) fn read(progress: v1::PullProgress) -> Option<Self> {
        use v1::pull_progress::Phase;
        let phase = match progress.phase() {
            Phase::Unspecified => return None,
            Phase::Waiting => PullPhase::Waiting,
            Phase::Downloading => PullPhase::Downloading,
            Phase::Downloaded => PullPhase::Downloaded,
            Phase::Unpacking => PullPhase::Unpacking,
            Phase::Done => PullPhase::Done,
            Phase::Present => PullPhase::Present,
            Phase::Uploading => PullPhase::Uploading,
            Phase::Uploaded => PullPhase::Uploaded,
            Phase::Mounted => PullPhase::Mounted,
        };
        let v1::PullProgress { digest, done_bytes, total_bytes, .. } = progress;
        Some(Self { digest, phase, done_bytes, total_bytes })
    }
}
