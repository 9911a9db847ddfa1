//! Answers the calls of a builder.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hyper::HeaderMap;
use prost::Message;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;

use crate::context::Selection;
use crate::grpc::{self, Connection, Request, Response, Scope};
use crate::messages::{
    CHECK_AGENT, CONTEXT_HEADER, DIFF_COPY, Data, FORWARD_AGENT, GET_LOGIN, Lookup, login_domain,
};
use crate::patterns::Patterns;
use crate::{Agent, Context, Packet, transfer};

const AGENT_HEADER: &str = "buildkit.ssh.id";

/// Returns the login for a registry as in Docker's X-Registry-Auth header, which the node converts for the
/// builder. The error is a message for the user.
pub type LoginSource = fn(String) -> BoxFuture<'static, Result<Vec<u8>, String>>;

/// Everything that the builder can read from this machine during one build.
#[derive(Debug, Default)]
pub struct Session {
    /// By the name under which the builder asks for them.
    pub contexts: BTreeMap<String, Context>,
    /// By id.
    pub agents: BTreeMap<String, Agent>,
    /// `None` if the options of the build have all its logins.
    pub logins: Option<LoginSource>,
}

impl Session {
    /// Serves until the connection ends. Dropping the future ends all transfers.
    pub async fn serve(self, connection: Connection) {
        let (scope, _tasks) = Scope::new(&TaskTracker::new(), &CancellationToken::new());
        let session = Arc::new(self);
        let tasks = scope.clone();
        let handler = move |request| session.clone().call(request, tasks.clone()).boxed();
        scope.serve(connection, Arc::new(handler)).await;
    }

    async fn call(self: Arc<Self>, request: Request, scope: Scope) -> Result<Response, Status> {
        let (head, body) = request.into_parts();
        let value = |name| values(&head.headers, name).pop().unwrap_or_default();
        match head.uri.path() {
            DIFF_COPY => {
                let name = value(CONTEXT_HEADER);
                let Some(context) = self.contexts.get(&name).cloned() else {
                    let refusal = Packet::error(format!("the build has no context {name:?}"));
                    return Ok(grpc::reply(&refusal));
                };
                let packets = transfer::start(context, selection(&head.headers), body, &scope);
                let encoded = packets.await.map(|it| it.encode_to_vec());
                Ok(grpc::response(grpc::streamed_body(encoded.boxed())))
            }
            CHECK_AGENT => {
                let lookup: Lookup = grpc::decode(&grpc::message(body).await?)?;
                self.agent(&lookup.key).map(|_| grpc::reply(&()))
            }
            FORWARD_AGENT => {
                let agent = self.agent(&value(AGENT_HEADER))?;
                agent.forward(body).await.map(grpc::response)
            }
            GET_LOGIN => {
                let logins =
                    self.logins.ok_or_else(|| Status::not_found("the build has its logins"))?;
                let lookup: Lookup = grpc::decode(&grpc::message(body).await?)?;
                let domain = login_domain(&lookup.key).to_owned();
                let header = logins(domain).await.map_err(Status::failed_precondition)?;
                Ok(grpc::reply(&Data { data: header.into() }))
            }
            other => Err(Status::unimplemented(other)),
        }
    }

    fn agent(&self, id: &str) -> Result<&Agent, Status> {
        let id = if id.is_empty() { "default" } else { id };
        let missing = || Status::not_found(format!("build.ssh does not list {id}"));
        self.agents.get(id).ok_or_else(missing)
    }
}

fn selection(headers: &HeaderMap) -> Selection {
    let patterns = |name| Patterns::new(values(headers, name).iter().map(String::as_str));
    Selection {
        included: patterns("include-patterns"),
        excluded: patterns("exclude-patterns"),
        followed: values(headers, "followpaths"),
    }
}

/// BuildKit escapes all values of a header if one of them is not ASCII.
fn values(headers: &HeaderMap, name: &str) -> Vec<String> {
    let is_escaped = headers.contains_key(format!("{name}-encoded"));
    let decode = |bytes: &[u8]| {
        if is_escaped {
            form_urlencoded::parse(bytes).map(|(text, _)| text.into_owned()).collect::<String>()
        } else {
            String::from_utf8_lossy(bytes).into_owned()
        }
    };
    headers.get_all(name).iter().map(|it| decode(it.as_bytes())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_unescaped_only_if_the_builder_says_so() {
        let mut headers = HeaderMap::new();
        headers.append("followpaths", "caf%C3%A9+a%3Db".parse().unwrap());
        assert_eq!(values(&headers, "followpaths"), ["caf%C3%A9+a%3Db"]);

        headers.append("followpaths-encoded", "1".parse().unwrap());

        assert_eq!(values(&headers, "followpaths"), ["café a=b"]);
    }
}
