//! `CheckHostAccess`: a worker knows neither users nor the authors of services, so it asks a manager.

use std::collections::BTreeSet;

use swarm_access::exposure_refusal;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::NodeId;
use swarm_types::host_access::Exposure;
use swarm_types::object::volume::is_volume_name;
use tonic::Status;

use super::{Dispatcher, check_epoch};
use crate::errors::invalid;

/// Maximum length of each list in a request.
const MAX_ENTRIES: usize = 1000;

impl Dispatcher {
    pub(super) fn check_exposure(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::CheckHostAccessRequest,
    ) -> Result<v1::CheckHostAccessResponse, Status> {
        let v1::CheckHostAccessRequest { session_id, epoch, settings, mut volumes, tasks } =
            request;
        check_epoch(snapshot, epoch)?;
        self.live(node, &session_id)?;
        if settings.len().max(volumes.len()).max(tasks.len()) > MAX_ENTRIES {
            return Err(invalid(format!("more than {MAX_ENTRIES} settings, volumes or tasks")));
        }
        volumes.retain(|it| is_volume_name(it));
        let named = BTreeSet::from_iter(tasks);
        let own = snapshot.tasks_on_node(&node).map(|it| it.id);
        let tasks = own.filter(|id| named.contains(&field::put_id(*id))).collect();
        let refusal = exposure_refusal(snapshot, &Exposure { settings, volumes, tasks });
        Ok(v1::CheckHostAccessResponse { refusal })
    }
}
