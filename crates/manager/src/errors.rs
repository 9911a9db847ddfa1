//! Translates errors into status codes. Each code stands for one reaction of the client.

use std::time::Duration;

use swarm_access::{Action, Caller, authorize};
use swarm_planner::{DeployError, Rejection};
use swarm_proto::RefusalCode;
use swarm_raft::{MembershipError, ProposeError, ReadError, StopReason};
use swarm_state::Snapshot;
use swarm_types::Refusal;
use tonic::{Code, Status};

/// Trailer with the time after which the caller should try again, in milliseconds.
pub(crate) const RETRY_AFTER: &str = "retry-after-ms";

/// Retry delay during an election. It is a fraction of the election time, because callers retry a few times.
const ELECTION_RETRY_AFTER: Duration = Duration::from_millis(600);

/// Managers that send no message for this long may be lost, and not only slow.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// The words of a message, any of which may be an id.
fn words(status: &Status) -> impl Iterator<Item = &str> {
    status.message().split(|letter: char| !letter.is_ascii_alphanumeric())
}

/// Replaces the ids of nodes in a message by their host names. Raft knows only ids.
pub(crate) fn with_hostnames(status: &Status, snapshot: &Snapshot) -> Status {
    let nodes = || snapshot.nodes().map(AsRef::as_ref);
    let named = words(status).filter_map(|word| snapshot.node(&word.parse().ok()?));
    let text = named.fold(status.message().to_owned(), |text, node| {
        text.replace(node.id.as_str(), &node.reference(nodes()))
    });
    Status::with_metadata(status.code(), text, status.metadata().clone())
}

/// Replaces the id of the object that a message is about by its name, if the caller may read that object.
/// Such a message begins with `KIND ID`. Further ids stay, as in Docker.
pub(crate) fn with_subject_name(
    status: &Status,
    snapshot: &Snapshot,
    caller: &Caller,
) -> Option<Status> {
    let id = words(status).nth(1)?;
    let service = || Some(&snapshot.service(&id.parse().ok()?)?.spec.annotations);
    let network = || Some(&snapshot.network(&id.parse().ok()?)?.spec.annotations);
    let secret =
        || Some(&snapshot.secret(&id.parse().ok()?).filter(|it| !it.internal)?.spec.annotations);
    let config = || Some(&snapshot.config(&id.parse().ok()?)?.spec.annotations);
    let subject = service().or_else(network).or_else(secret).or_else(config)?;
    authorize(caller, Action::Read(subject.stack())).ok()?;
    let text = status.message().replacen(id, &subject.name, 1);
    Some(Status::with_metadata(status.code(), text, status.metadata().clone()))
}

pub(crate) fn refused(refusal: &Refusal) -> Status {
    let code = match refusal {
        Refusal::NotFound(_) => Code::NotFound,
        Refusal::Exists(_) | Refusal::NameTaken { .. } => Code::AlreadyExists,
        Refusal::Stale { .. } | Refusal::InUse { .. } | Refusal::Superseded(_) => {
            Code::FailedPrecondition
        }
        Refusal::Taken(_) | Refusal::Invalid(_) => Code::InvalidArgument,
        Refusal::Panicked(_) => Code::Internal,
        Refusal::Aborted(reason) => return swarm_proto::abort_status(reason),
    };
    let status = Status::new(code, refusal.to_string());
    match refusal {
        Refusal::Stale { .. } => RefusalCode::OutOfSequence.on(status),
        Refusal::InUse { by_task: true, .. } => RefusalCode::TasksEnd.on(status),
        Refusal::NameTaken { kind, .. } if kind != "network" => RefusalCode::NameTaken.on(status),
        _ => status,
    }
}

pub(crate) fn rejected(rejection: &Rejection) -> Status {
    let code = match rejection {
        Rejection::Invalid(_) | Rejection::Conflict(_) => Code::InvalidArgument,
        Rejection::Unsupported(_) => Code::Unimplemented,
        Rejection::Denied(_) => Code::PermissionDenied,
        Rejection::Proxy(_) => Code::FailedPrecondition,
        Rejection::Refused(refusal) => return refused(refusal),
        Rejection::Deploy(error) => match error {
            DeployError::Missing { .. } => Code::NotFound,
            DeployError::Foreign { .. } | DeployError::NameTaken { .. } => Code::AlreadyExists,
            DeployError::NotUpdatable { .. } => Code::Unimplemented,
            DeployError::Conflict { .. } => Code::InvalidArgument,
            DeployError::NoRollbackTarget { .. } | DeployError::VolumeRemoved { .. } => {
                Code::FailedPrecondition
            }
            DeployError::Denied(_) => Code::PermissionDenied,
            DeployError::Refused(refusal) => return refused(refusal),
        },
    };
    Status::new(code, rejection.to_string())
}

pub(crate) fn not_proposed(error: &ProposeError) -> Status {
    let text = error.to_string();
    match error {
        ProposeError::Refused(refusal) => refused(refusal),
        ProposeError::Busy { retry_after } => busy(text, *retry_after),
        // A store that stopped may have written the change before.
        ProposeError::Unknown { .. } | ProposeError::Stopped(_) => {
            Status::deadline_exceeded(format!(
                "{text}; the change may still happen: check whether it did before you repeat it, \
                 or repeat it with the same request id"
            ))
        }
        ProposeError::TooLarge { .. } => Status::invalid_argument(text),
        ProposeError::DiskFull { .. } => {
            RefusalCode::DiskFull.on(Status::failed_precondition(text))
        }
        ProposeError::NotLeader { .. } => {
            let text = format!("{text}; nothing was changed: try again");
            later(Status::unavailable(text), ELECTION_RETRY_AFTER)
        }
    }
}

/// Commands that change an object read it first, so the advice must fit these commands too.
pub(crate) fn not_read(error: &ReadError) -> Status {
    match error {
        ReadError::Busy { retry_after } => busy(error.to_string(), *retry_after),
        ReadError::Election | ReadError::Late { .. } | ReadError::NotLeader { .. } => {
            later(Status::unavailable(format!("{error}; try again")), ELECTION_RETRY_AFTER)
        }
        ReadError::NoQuorum { silence, .. } if *silence < LOST_AFTER => {
            Status::unavailable(format!(
                "{error}; they may be overloaded or restarting: try again; `swarm info` shows which \
             managers answer"
            ))
        }
        ReadError::NoQuorum { silence, .. } => Status::unavailable(format!(
            "{error} for {} s; start their daemons, or repair the network to them; \
             `swarm info` shows which managers answer; when \
             a majority is lost permanently, run `swarm init --force-new-cluster` on the one with \
             the newest data",
            silence.as_secs()
        )),
        ReadError::Stopped(StopReason::ShutDown) => Status::unavailable(
            "this node is changing its role, or is stopping: use another manager, or try again",
        ),
        ReadError::Stopped(_) => Status::unavailable(format!("{error}; try again")),
    }
}

pub(crate) fn not_changed(error: &MembershipError) -> Status {
    let text = error.to_string();
    match error {
        MembershipError::Busy { retry_after } => busy(text, *retry_after),
        MembershipError::NotLeader { .. } | MembershipError::Behind { .. } => {
            Status::unavailable(text)
        }
        MembershipError::Quorum { .. }
        | MembershipError::Unreachable { .. }
        | MembershipError::NotVoter { .. }
        | MembershipError::Ahead { .. }
        | MembershipError::LastManager => Status::failed_precondition(text),
        MembershipError::Removed { .. } => Status::aborted(text),
        MembershipError::Copy { .. } => Status::already_exists(text),
        // The call may be repeated.
        MembershipError::Unknown { .. } | MembershipError::Stopped(_) => {
            Status::deadline_exceeded(text)
        }
    }
}

fn busy(text: String, retry_after: Duration) -> Status {
    later(Status::resource_exhausted(text), retry_after)
}

/// Adds the time after which the caller should try again.
fn later(mut status: Status, retry_after: Duration) -> Status {
    let millis = u64::try_from(retry_after.as_millis()).unwrap_or(u64::MAX);
    status.metadata_mut().insert(RETRY_AFTER, millis.into());
    status
}

/// A request that no state would accept.
pub(crate) fn invalid(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn each_outcome_has_its_code() {
        let ids = &mut IdSource::seeded(1);
        let second = Duration::from_secs(1);
        let stale = Refusal::Stale {
            object: swarm_types::ObjectId::Service(ids.draw()),
            expected: 1,
            found: 2,
        };
        let taken = Refusal::NameTaken { kind: "service".to_owned(), name: "web".to_owned() };
        for (error, code) in [
            (ProposeError::NotLeader { leader: None }, Code::Unavailable),
            (ProposeError::Busy { retry_after: second }, Code::ResourceExhausted),
            (ProposeError::TooLarge { size: 2, limit: 1 }, Code::InvalidArgument),
            (ProposeError::DiskFull { node: ids.draw() }, Code::FailedPrecondition),
            (ProposeError::Unknown { waited: second }, Code::DeadlineExceeded),
            (ProposeError::Stopped(StopReason::ShutDown), Code::DeadlineExceeded),
            (ProposeError::Refused(stale), Code::FailedPrecondition),
            (ProposeError::Refused(taken), Code::AlreadyExists),
            (ProposeError::Refused(Refusal::Invalid(String::new())), Code::InvalidArgument),
        ] {
            let status = not_proposed(&error);
            assert_eq!(status.code(), code, "{error}");
            let expected = match error {
                ProposeError::Refused(Refusal::Stale { .. }) => Some(RefusalCode::OutOfSequence),
                ProposeError::Refused(Refusal::NameTaken { .. }) => Some(RefusalCode::NameTaken),
                ProposeError::DiskFull { .. } => Some(RefusalCode::DiskFull),
                _ => None,
            };
            assert_eq!(RefusalCode::of(&status), expected, "{error}");
        }
    }

    #[test]
    fn last_resort_is_advised_only_after_a_long_silence() {
        for (seconds, is_advised) in [(2, false), (29, false), (30, true)] {
            let reachable = vec![];
            let missing = vec![];
            let silence = Duration::from_secs(seconds);

            let status = not_read(&ReadError::NoQuorum { reachable, missing, silence });

            assert_eq!(status.code(), Code::Unavailable);
            assert!(status.message().contains("`swarm info`"), "{status}");
            assert_eq!(status.message().contains("--force-new-cluster"), is_advised, "{status}");
        }
    }

    #[test]
    fn an_election_is_no_lost_quorum() {
        let status = not_read(&ReadError::Election);

        assert!(status.message().starts_with("an election is under way"), "{status}");
        assert!(!status.message().contains("--force-new-cluster"), "{status}");
        assert!(status.metadata().contains_key(RETRY_AFTER));
    }

    #[test]
    fn a_manager_that_is_demoted_sends_its_callers_to_another() {
        let status = not_read(&ReadError::Stopped(StopReason::ShutDown));

        assert!(status.message().contains("use another manager"), "{status}");
    }

    #[test]
    fn busy_manager_returns_retry_delay() {
        let status = not_read(&ReadError::Busy { retry_after: Duration::from_millis(50) });

        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(status.metadata().get(RETRY_AFTER).unwrap(), "50");
    }
}
