//! Codes of refusals that callers react to. The text of a refusal is for people and may change.

use swarm_types::{AbortReason, StartFailure};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Trailer with the code.
const TRAILER: &str = "swarm-refusal";
/// The state stores this much of a message. Messages may quote the caller's input.
const MAX_STORED_BYTES: usize = 1024;

/// Cause of a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RefusalCode {
    /// The object was changed since the caller read it.
    OutOfSequence,
    /// Tasks that are about to end use the object.
    TasksEnd,
    /// The restart of a task would exceed a disruption budget.
    BudgetExceeded,
    /// The node is part of a swarm.
    Member,
    /// The node is not part of a swarm.
    NoMember,
    /// The node is not a manager, and not part of a swarm.
    NoManager,
    /// The node is a worker.
    Worker,
    /// A manager leaves only if it is forced to.
    ManagerStays,
    /// The last manager leaves only if it is forced to.
    LastManagerStays,
    /// The manager waits for the unlock key.
    Locked,
    /// The leader's disk has no room for the change.
    DiskFull,
    /// A migration or a rollout must end before the stack can be deployed.
    Blocked,
    /// Another object of the kind has the name. Networks have no code, because Docker words that refusal
    /// differently.
    NameTaken,
    /// A registry has refused the login, or needs one.
    RegistryDenied,
    /// The container has no such file.
    FileMissing,
    /// The container's command does not exist.
    CommandNotFound,
    /// The container's command cannot be executed.
    CommandNotExecutable,
    /// The cluster has no backup repository.
    NoRepository,
    /// The change stops services or deletes a last copy, and the request does not say that the user has agreed.
    Unconfirmed,
}

const WORDS: [(RefusalCode, &str); 19] = [
    (RefusalCode::OutOfSequence, "out-of-sequence"),
    (RefusalCode::TasksEnd, "tasks-end"),
    (RefusalCode::BudgetExceeded, "budget-exceeded"),
    (RefusalCode::Member, "member"),
    (RefusalCode::NoMember, "no-member"),
    (RefusalCode::NoManager, "no-manager"),
    (RefusalCode::Worker, "worker"),
    (RefusalCode::ManagerStays, "manager-stays"),
    (RefusalCode::LastManagerStays, "last-manager-stays"),
    (RefusalCode::Locked, "locked"),
    (RefusalCode::DiskFull, "disk-full"),
    (RefusalCode::Blocked, "blocked"),
    (RefusalCode::NameTaken, "name-taken"),
    (RefusalCode::RegistryDenied, "registry-denied"),
    (RefusalCode::FileMissing, "file-missing"),
    (RefusalCode::CommandNotFound, "command-not-found"),
    (RefusalCode::CommandNotExecutable, "command-not-executable"),
    (RefusalCode::NoRepository, "no-repository"),
    (RefusalCode::Unconfirmed, "unconfirmed"),
];

impl RefusalCode {
    /// The stable name, such as `disk-full`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        WORDS.iter().find(|(code, _)| *code == self).map_or("", |(_, word)| word)
    }

    /// Adds the code to a refusal.
    #[must_use]
    pub fn on(self, mut status: Status) -> Status {
        status.metadata_mut().insert(TRAILER, MetadataValue::from_static(self.as_str()));
        status
    }

    /// Why a container's command did not start, if the code says so.
    #[must_use]
    pub const fn start_failure(self) -> Option<StartFailure> {
        match self {
            Self::CommandNotFound => Some(StartFailure::NotFound),
            Self::CommandNotExecutable => Some(StartFailure::NotExecutable),
            _ => None,
        }
    }

    /// The code of a refusal; `None` if it has none, or one of a newer version.
    #[must_use]
    pub fn of(status: &Status) -> Option<Self> {
        let word = status.metadata().get(TRAILER)?;
        WORDS.iter().find(|(_, known)| word == known).map(|(code, _)| *code)
    }
}

/// Whether an error holds for all attempts with the same request id. After any other error, an earlier
/// attempt may still take effect.
#[must_use]
pub fn is_final(status: &Status) -> bool {
    use RefusalCode::{DiskFull, Locked, NoManager, NoMember, Worker};
    let concerns_request = matches!(
        status.code(),
        Code::InvalidArgument
            | Code::Unimplemented
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::Aborted
            | Code::Internal
    );
    concerns_request
        && !matches!(
            RefusalCode::of(status),
            Some(DiskFull | Locked | NoManager | NoMember | Worker)
        )
}

/// An error as the state stores it.
#[must_use]
pub fn abort_reason(status: &Status) -> AbortReason {
    let word = status.metadata().get(TRAILER).and_then(|word| word.to_str().ok());
    let start = status.message().char_indices().take_while(|(at, _)| *at < MAX_STORED_BYTES);
    AbortReason {
        status_code: status.code().into(),
        refusal_code: word.unwrap_or_default().to_owned(),
        message: start.map(|(_, char)| char).collect(),
    }
}

/// The inverse of [`abort_reason`].
#[must_use]
pub fn abort_status(reason: &AbortReason) -> Status {
    let status = Status::new(reason.status_code.into(), &reason.message);
    match WORDS.iter().find(|(_, word)| *word == reason.refusal_code) {
        Some((code, _)) => code.on(status),
        None => status,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_travels_with_its_refusal() {
        for (code, _) in WORDS {
            let answer = code.on(Status::failed_precondition("why")).into_http::<()>();
            let status = Status::from_header_map(answer.headers()).unwrap();
            assert_eq!(RefusalCode::of(&status), Some(code));
            assert_eq!(RefusalCode::of(&abort_status(&abort_reason(&status))), Some(code));
        }
        assert_eq!(RefusalCode::of(&Status::failed_precondition("out of sequence")), None);
    }
}
