//! Codes of refusals that callers react to. The text of a refusal is for people and may change.

use tonic::Status;
use tonic::metadata::MetadataValue;

/// Trailer with the code.
const TRAILER: &str = "swarm-refusal";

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
}

const WORDS: [(RefusalCode, &str); 10] = [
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
];

impl RefusalCode {
    /// Adds the code to a refusal.
    #[must_use]
    pub fn on(self, mut status: Status) -> Status {
        if let Some((_, word)) = WORDS.iter().find(|(code, _)| *code == self) {
            status.metadata_mut().insert(TRAILER, MetadataValue::from_static(word));
        }
        status
    }

    /// The code of a refusal; `None` if it has none, or one of a newer version.
    #[must_use]
    pub fn of(status: &Status) -> Option<Self> {
        let word = status.metadata().get(TRAILER)?;
        WORDS.iter().find(|(_, known)| word == known).map(|(code, _)| *code)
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
        }
        assert_eq!(RefusalCode::of(&Status::failed_precondition("out of sequence")), None);
    }
}
