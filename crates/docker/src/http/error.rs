//! Refusals, as `{"message": "..."}` with the status that clients expect.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use swarm_client::{ClientError, RefusalCode};
use swarm_types::text::printable;
use tonic::{Code, Status};

use crate::read::ReadError;
use crate::schema::system::Refusal;
use crate::view::filter::FilterError;

/// Docker's text for a version conflict. Clients compare its end before they retry.
const OUT_OF_SEQUENCE: &str = "rpc error: code = Unknown desc = update out of sequence";

/// A refusal.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// The code of the refusal that this error reports.
    pub(crate) cause: Option<RefusalCode>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        // `docker` prints the message as it is, and it may quote the spec of another user.
        Self { status, message: printable(&message.into()), cause: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(kind: &str, name: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("{kind} {name} not found"))
    }

    pub(crate) fn not_supported(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = serde_json::to_string(&Refusal { message: &self.message });
        let mut response = Response::new(Body::from(body.unwrap_or_default() + "\n"));
        *response.status_mut() = self.status;
        // Clients read the message only under exactly this type.
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert(CONTENT_TYPE, json);
        response
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match &error {
            ReadError::Invalid { .. } | ReadError::Refused(_) => Self::invalid(error.to_string()),
            ReadError::Unsupported { .. } => Self::not_supported(error.to_string()),
        }
    }
}

impl From<FilterError> for ApiError {
    fn from(error: FilterError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        match &error {
            ClientError::NotFound { kind, name, .. } => Self::not_found(kind, name),
            ClientError::Ambiguous { kind, name, count } => {
                Self::invalid(format!("{kind} {name} is ambiguous ({count} matches found)"))
            }
            ClientError::Refused(status) => {
                Self { cause: RefusalCode::of(status), ..refused(status) }
            }
            ClientError::Archive(_) | ClientError::Backup(_) => Self::invalid(error.to_string()),
            ClientError::Unreachable { .. }
            | ClientError::Forbidden { .. }
            | ClientError::Interrupted { .. } => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
            }
            ClientError::Unreadable { .. } => {
                Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
            }
        }
    }
}

/// Docker's text for a refusal; scripts search for it. `None` where ours is shown.
const fn dockers_text(code: RefusalCode) -> Option<&'static str> {
    Some(match code {
        RefusalCode::Member => {
            "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join \
             another one."
        }
        RefusalCode::NoMember => "This node is not part of a swarm",
        RefusalCode::NoManager => {
            "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect \
             this node to swarm and try again."
        }
        RefusalCode::Worker => {
            "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. \
             Please run this command on a manager node or promote the current node to a manager."
        }
        RefusalCode::ManagerStays => {
            "You are attempting to leave the swarm on a node that is participating as a manager. Use \
             `--force` to suppress this message."
        }
        RefusalCode::LastManagerStays => {
            "You are attempting to leave the swarm on a node that is participating as a manager. Removing \
             the last manager erases all current state of the swarm. Use `--force` to ignore this message."
        }
        RefusalCode::Locked => {
            "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm \
             unlock\" to unlock it."
        }
        RefusalCode::OutOfSequence
        | RefusalCode::TasksEnd
        | RefusalCode::BudgetExceeded
        | RefusalCode::Blocked
        | RefusalCode::DiskFull
        | RefusalCode::NameTaken
        | RefusalCode::NoRepository
        | RefusalCode::Unconfirmed
        | RefusalCode::RegistryDenied
        | RefusalCode::FileMissing
        | RefusalCode::CommandNotFound
        | RefusalCode::CommandNotExecutable => {
            return None;
        }
    })
}

fn refused(status: &Status) -> ApiError {
    let message = status.message();
    let cause = RefusalCode::of(status);
    if cause == Some(RefusalCode::OutOfSequence) {
        return ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, OUT_OF_SEQUENCE);
    }
    if let Some(text) = cause.and_then(dockers_text) {
        return ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text);
    }
    let code = match status.code() {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists if cause == Some(RefusalCode::NameTaken) => {
            let message = format!("rpc error: code = AlreadyExists desc = {message}");
            return ApiError::new(StatusCode::CONFLICT, message);
        }
        Code::AlreadyExists => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable | Code::ResourceExhausted => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    ApiError::new(code, message)
}

#[cfg(test)]
mod tests {
    use swarm_types::Refusal;

    use super::*;

    #[test]
    fn refusals_have_the_status_that_clients_expect() {
        let status = |code, text: &str| {
            let error = ClientError::Refused(Box::new(Status::new(code, text)));
            ApiError::from(error).status.as_u16()
        };

        assert_eq!(status(Code::FailedPrecondition, "is in use by the following service"), 400);
        assert_eq!(status(Code::AlreadyExists, "web already exists"), 409);
        assert_eq!(status(Code::Unimplemented, "not supported yet: X"), 501);
    }

    #[test]
    fn error_messages_match_docker() {
        let text = |code, text: &str| {
            ApiError::from(ClientError::Refused(Box::new(Status::new(code, text)))).message
        };
        let conflict = |kind: &str, code: Option<RefusalCode>| {
            let refusal = Refusal::NameTaken { kind: kind.to_owned(), name: "x".to_owned() };
            let status = Status::already_exists(refusal.to_string());
            let status = code.into_iter().fold(status, |status, code| code.on(status));
            ApiError::from(ClientError::Refused(Box::new(status))).message
        };

        let known = |code: RefusalCode| {
            let status = code.on(Status::failed_precondition("ours"));
            let error = ApiError::from(ClientError::Refused(Box::new(status)));
            (error.status.as_u16(), error.message)
        };
        let (status, docker) = known(RefusalCode::NoManager);
        assert_eq!(status, 503);
        assert!(docker.starts_with("This node is not a swarm manager. Use \"docker swarm init\""));
        let (status, docker) = known(RefusalCode::OutOfSequence);
        assert!(status == 500 && docker.ends_with("update out of sequence"), "{docker}");
        assert_eq!(known(RefusalCode::TasksEnd), (400, "ours".to_owned()));
        assert_eq!(
            conflict("secret", Some(RefusalCode::NameTaken)),
            "rpc error: code = AlreadyExists desc = secret x already exists"
        );
        assert!(
            conflict("service", Some(RefusalCode::NameTaken))
                .contains("name conflicts with an existing object")
        );
        assert_eq!(conflict("network", None), "network with name x already exists");
        let of_a_node = "network with name own already exists";
        assert_eq!(text(Code::AlreadyExists, of_a_node), of_a_node);
    }
}
