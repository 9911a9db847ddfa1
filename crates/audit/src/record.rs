//! Follows one call from its beginning to its outcome.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::{Frame, SizeHint};
use tonic::body::Body;
use tonic::codegen::Bytes;
use tonic::codegen::http::Response;
use tonic::{Code, Status};

use crate::AuditLog;
use crate::entry::{Actor, Entry, Outcome, shortened};
use crate::writer::{Line, Message};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// The call gets an entry only if it is refused.
    OnlyIfRefused,
    Unwritten,
    Written,
}

/// The entry of a call. Dropping it writes the outcome, so a caller cannot avoid that by hanging up.
#[derive(Debug)]
pub struct Record {
    log: AuditLog,
    actor: Actor,
    entry: Entry,
    state: State,
}

impl AuditLog {
    /// The record of a call that begins now.
    #[must_use]
    pub fn record(&self, actor: Actor, call: &str) -> Record {
        let entry = Entry::new(&actor, call);
        Record { log: self.clone(), actor, entry, state: State::Unwritten }
    }
}

impl Record {
    /// Names the user as whom a stranger has logged in. Call it before the entry is written.
    #[must_use]
    pub fn by_user(mut self, name: &str) -> Self {
        self.actor = Actor::user(name, self.actor.address, self.actor.api);
        self.entry.caller = shortened(&self.actor.name);
        self
    }

    /// Names the object of the call.
    #[must_use]
    pub fn object(mut self, object: &str) -> Self {
        self.entry.object = shortened(object);
        self
    }

    /// Says what the call does with its object. The text must not contain a secret.
    #[must_use]
    pub fn detail(mut self, detail: &str) -> Self {
        self.entry.detail = shortened(detail);
        self
    }

    /// Leaves no entry unless the call is refused.
    #[must_use]
    pub const fn only_if_refused(mut self) -> Self {
        self.state = State::OnlyIfRefused;
        self
    }

    /// Writes the entry before the call runs.
    pub async fn begin(&mut self) {
        if self.state != State::Unwritten {
            return;
        }
        // A late writer, or one whose caller has left, may still write the line.
        self.state = State::Written;
        let line = self.line();
        if self.log.ask(|reply| Message::Begin(line, reply)).await == Some(false) {
            self.state = State::Unwritten;
        }
    }

    /// Writes the outcome: a success, unless there is an error.
    pub fn end(mut self, error: Option<&Status>) {
        let Some(status) = error.filter(|it| it.code() != Code::Ok) else {
            self.entry.outcome = Outcome::Done;
            return;
        };
        if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) {
            self.entry.outcome = Outcome::Refused;
            self.entry.reason = shortened(status.message());
        } else {
            // Other messages can quote arguments, variables or the output of a build.
            self.entry.outcome = Outcome::Failed;
            self.entry.reason = format!("{:?}", status.code());
        }
    }

    /// Writes the status of a gRPC answer as the outcome, when the answer ends.
    pub fn follow(mut self, response: Response<Body>) -> Response<Body> {
        if let Some(status) = Status::from_header_map(response.headers()) {
            self.end(Some(&status));
            return response;
        }
        if self.state == State::Unwritten {
            self.log.send(Message::Accepted(self.line()));
            self.state = State::Written;
        }
        response.map(|body| Body::new(Followed { body, record: Some(self) }))
    }

    fn line(&self) -> Line {
        Line { group: self.actor.group.clone(), entry: self.entry.clone() }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if self.entry.outcome == Outcome::Started {
            self.entry.outcome = Outcome::Interrupted;
        }
        // Anybody can make a stranger's calls, so all that do not succeed count against the limit.
        let is_refused = self.entry.outcome == Outcome::Refused
            || self.actor.is_stranger() && self.entry.outcome != Outcome::Done;
        let message = match self.state {
            State::Written if is_refused => Message::RefusedLate,
            _ if is_refused => Message::Refused,
            State::OnlyIfRefused => return,
            State::Unwritten | State::Written => Message::Accepted,
        };
        self.log.send(message(self.line()));
    }
}

/// The body of an answer whose status is in its trailers.
struct Followed {
    body: Body,
    record: Option<Record>,
}

impl http_body::Body for Followed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let status = match &frame {
            Some(Ok(frame)) => frame.trailers_ref().and_then(Status::from_header_map),
            Some(Err(status)) => Some(status.clone()),
            None => None,
        };
        if let Some(status) = status
            && let Some(record) = self.record.take()
        {
            record.end(Some(&status));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
