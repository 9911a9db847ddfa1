//! The rights of a user, which can change while its connection is open.

use std::sync::Arc;

use swarm_access::Caller;
use swarm_manager::ManagerHandle;
use swarm_raft::WatchError;
use swarm_types::{Principal, UserId};
use tonic::Status;

/// The user with the rights that it has now.
pub(super) fn caller(manager: &ManagerHandle, id: UserId) -> Result<Caller, Status> {
    let user = manager.active_user(id)?;
    Ok(Caller { principal: Principal::User(id), name: user.annotations.name, rights: user.rights })
}

/// Resolves with the reason when the user is removed or gets other rights. Its open calls end then,
/// because they were checked with the old rights.
pub(super) async fn changed(manager: ManagerHandle, id: UserId, admitted: Arc<Caller>) -> Status {
    let (_, mut watch) = manager.raft().watch();
    loop {
        match caller(&manager, id) {
            Ok(now) if now == *admitted => {}
            Ok(now) => {
                let text = format!("the rights of {now} have changed: repeat the command");
                return Status::permission_denied(text);
            }
            Err(refusal) => return refusal,
        }
        match watch.next().await {
            Ok(_) => {}
            Err(WatchError::Lagged) => watch = manager.raft().watch().1,
            Err(stopped @ WatchError::Stopped(_)) => {
                return Status::unavailable(stopped.to_string());
            }
        }
    }
}
