//! The changelog of the cluster, for users.

use swarm_proto::records::decode_object;
use swarm_proto::v1;
use swarm_state::ChangelogEntry;
use tonic::Status;

use super::Control;

impl Control {
    pub(super) async fn changelog(
        &self,
        request: v1::ListHistoryRequest,
    ) -> Result<v1::ListHistoryResponse, Status> {
        let view = self.view(request.stale).await?;
        let mut entries = view.snapshot.changelog();
        if !request.stack.is_empty() || !request.object.is_empty() {
            entries.retain(|entry| is_wanted(entry, &request));
        }
        let entries = entries.into_iter().map(|entry| v1::HistoryEntry {
            change: Some(entry.change.into()),
            after: entry.after.into_owned(),
        });
        Ok(v1::ListHistoryResponse {
            entries: entries.collect(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }
}

fn is_wanted(entry: &ChangelogEntry<'_>, request: &v1::ListHistoryRequest) -> bool {
    let newest = if entry.after.is_empty() { &entry.change.before[..] } else { &entry.after };
    let Ok(object) = decode_object(newest) else { return false };
    let has_id = object.id().as_str().starts_with(&request.object);
    (request.stack.is_empty() || object.annotations().stack() == request.stack)
        && (has_id || object.name() == request.object)
}

#[cfg(test)]
mod tests {
    use swarm_proto::v1::control_client::ControlClient;
    use swarm_proto::{COMMAND, field};
    use swarm_types::{Origin, PastChange};
    use tonic::Request;

    use super::*;
    use crate::access::Access;
    use crate::testing::{World, create, spec};

    #[tokio::test]
    async fn a_change_has_its_caller_and_command() {
        let mut world = World::new().await;
        let mut control = ControlClient::new(crate::control_server(&world.core, Access::Local));
        let run = world.request();
        let mut request = Request::new(create(spec("web", 1)));
        request.metadata_mut().insert(COMMAND, format!("{run} stack deploy").parse().unwrap());
        control.create_service(request).await.unwrap();

        let mut list = async |stack: &str, object: &str| {
            let stack = stack.to_owned();
            let object = object.to_owned();
            let request = v1::ListHistoryRequest { stale: true, stack, object };
            control.list_history(request).await.unwrap().into_inner().entries
        };
        let newest: PastChange =
            field::part(list("", "").await.remove(0).change, "change").unwrap();
        let caller = format!("local socket on {}", world.node);
        let expected = Origin {
            caller,
            command: "stack deploy".to_owned(),
            run: Some(run),
            is_deployer: false,
        };
        assert_eq!(newest.origin, expected);
        assert!(list("shop", "").await.is_empty());
        assert_eq!((list("", "web").await.len(), list("", "other-name").await.len()), (1, 0));
    }
}
