//! Frees the services that only a device ties to a node that was lost before a restore.
//!
//! A tie is the stored record of the node that has a service's host folders and devices.

use swarm_types::object::folder::FolderTie;
use swarm_types::{Change, ObjectId, Reason};

use crate::plan::builder::{PlanBuilder, decided_service};

/// In a restored cluster, frees the services that only devices tie to a lost node. A device holds no data,
/// and the next assignment records another node.
pub(crate) fn release_devices(builder: &mut PlanBuilder<'_>) {
    let view = builder.view;
    let Some(cluster) = view.cluster() else { return };
    if cluster.restored.is_none() {
        return;
    }
    for tie in view.all_folder_ties() {
        // A folder may hold data, so its tie stays.
        if tie.folders.iter().any(|folder| !folder.is_device) {
            continue;
        }
        let Some(node) = view.tied_node(tie) else { continue };
        // Wait until the node is declared down, so that a worker that has survived keeps its services.
        let is_lost = cluster.is_former_node(node) && view.is_down(node.id);
        if !is_lost {
            continue;
        }
        let mut expect = vec![builder.unchanged(node.id)];
        if let Some(service) = view.service_by_name(&tie.service) {
            expect.extend(decided_service(service));
            // Changing a tie causes no event, so the service must be planned again explicitly.
            builder.wake(service.id, builder.now);
        }
        // A tie without folders no longer binds the service to a node.
        let freed = Box::new(FolderTie { folders: Vec::new(), ..tie.clone() });
        let about = ObjectId::Node(node.id);
        builder.decide(Reason::NodeInvalid, about, expect, vec![Change::SetFolderTie(freed)]);
    }
}
