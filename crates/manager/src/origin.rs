//! Where the changes of a call come from, for the changelog of the cluster.

use std::fs;
use std::sync::Arc;

use swarm_proto::COMMAND;
use swarm_state::Snapshot;
use swarm_types::{Change, NodeId, Origin};
use tonic::Request;
use tonic::transport::server::UdsConnectInfo;

use crate::access::Caller;

/// Maximum number of characters stored from a command's name.
const MAX_COMMAND_CHARS: usize = 64;

tokio::task_local! {
    /// The origin of the call that the present task serves.
    static ORIGIN: Origin;
    /// The user for whom this process calls the node's socket.
    static USER: Arc<str>;
}

/// Calls the node's socket for a user whom this process has authenticated. The changelog then names this
/// user instead of the socket.
pub async fn for_user<T>(user: Arc<str>, call: impl Future<Output = T>) -> T {
    USER.scope(user, call).await
}

/// The caller of the present call through the node's socket.
#[must_use]
pub fn local_caller() -> String {
    named_user().unwrap_or_else(|| Caller::Local.to_string())
}

/// The user for whom this process makes the present call; `None` for another process.
fn named_user() -> Option<String> {
    USER.try_with(ToString::to_string).ok()
}

/// Makes a call whose changes come from `origin`.
pub(crate) async fn within<T>(origin: Origin, call: impl Future<Output = T>) -> T {
    ORIGIN.scope(origin, call).await
}

/// The origin of the present call, for the group with its changes.
pub(crate) fn change(by: &swarm_access::Caller) -> Option<Change> {
    let origin = ORIGIN.try_with(Origin::clone).ok()?;
    Some(Change::Origin(Box::new(Origin { is_deployer: !by.is_admin(), ..origin })))
}

/// The caller of the present call, for people.
pub(crate) fn caller() -> String {
    ORIGIN.try_with(|origin| origin.caller.clone()).unwrap_or_default()
}

/// The origin of a request to the manager on the node `own`.
pub(crate) fn of<T>(
    caller: Caller,
    request: &Request<T>,
    snapshot: &Snapshot,
    own: NodeId,
) -> Origin {
    let hostname = |node: NodeId| {
        let found = snapshot.node(&node).map(|node| node.description.hostname.clone());
        found.filter(|name| !name.is_empty()).unwrap_or_else(|| node.to_string())
    };
    let caller = match caller {
        Caller::Local => {
            let user = named_user().or_else(|| user_of(request));
            format!("{} on {}", user.unwrap_or_else(|| caller.to_string()), hostname(own))
        }
        Caller::Node(node) => format!("node {}", hostname(node)),
        Caller::Stranger(_) => caller.to_string(),
    };
    let command = request.metadata().get(COMMAND).and_then(|text| text.to_str().ok());
    let (run, command) = command.and_then(|text| text.split_once(' ')).unwrap_or_default();
    Origin {
        caller,
        command: command.chars().take(MAX_COMMAND_CHARS).collect(),
        run: run.parse().ok(),
        is_deployer: false,
    }
}

/// The user whose process is connected to the socket.
pub(crate) fn user_of<T>(request: &Request<T>) -> Option<String> {
    let peer = request.extensions().get::<UdsConnectInfo>()?.peer_cred?;
    Some(account_name(peer.uid()))
}

/// The name of an account on this host. Reads the local users only: a directory service may take long to
/// answer.
#[must_use]
pub fn account_name(uid: u32) -> String {
    let id = uid.to_string();
    let users = fs::read_to_string("/etc/passwd");
    let users = users.unwrap_or_default();
    let mut names = users.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == id).then(|| name.to_owned())
    });
    names.next().unwrap_or_else(|| format!("user {id}"))
}
